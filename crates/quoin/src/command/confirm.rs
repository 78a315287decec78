//! Asks the user before something that cannot be undone.

use crate::failure::Failure;
use std::io::{self, BufRead, IsTerminal, Write};

/// Asks for confirmation on the terminal. `otherwise` says what has happened if the answer is no.
pub(super) fn confirm(question: &str, otherwise: &str) -> Result<(), Failure> {
    let mut stderr = io::stderr().lock();
    let mut answer = String::new();
    let shown = stderr.write_all(question.as_bytes()).and_then(|()| stderr.flush());
    shown
        .and_then(|()| io::stdin().lock().read_line(&mut answer))
        .map_err(|error| Failure::io("ask for confirmation", &error))?;
    match answer.trim().to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::failed(format!("not confirmed, {otherwise}")).hint("--yes skips the question")),
    }
}

/// Shows what is about to happen, and asks. Without a terminal the answer is no, so scripts have to say `--yes`.
pub(super) fn insist(consequences: &str, question: &str) -> Result<(), Failure> {
    if !io::stdin().is_terminal() {
        let message = format!("not confirmed, nothing was changed\n{consequences}");
        return Err(Failure::failed(message).hint("--yes confirms it"));
    }
    confirm(&format!("{consequences}{question} [y/N] "), "nothing was changed")
}
