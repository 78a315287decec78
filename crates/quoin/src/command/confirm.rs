//! Asks the user before something that cannot be undone.

use crate::failure::Failure;
use rustix::{process, termios};
use std::io::{self, BufRead, IsTerminal, Read, Write};

/// A longer answer is a no.
const LINE_BYTES_MAX: usize = 1024;

/// Asks for confirmation on the terminal. `otherwise` says what has happened if the answer is no.
pub(super) async fn confirm(question: &str, otherwise: &'static str) -> Result<(), Failure> {
    let question = question.to_owned();
    // The runtime must keep answering the managers' pings, or they close the connection.
    tokio::task::spawn_blocking(move || ask(&question, otherwise)).await.expect("asking does not panic")
}

fn ask(question: &str, otherwise: &str) -> Result<(), Failure> {
    let answer = io::stderr().write_all(question.as_bytes()).and_then(|()| read_answer(io::stdin().lock()));
    match is_yes(&answer.map_err(|error| Failure::io("ask for confirmation", &error))?) {
        true => Ok(()),
        false => Err(Failure::failed(format!("not confirmed, {otherwise}")).hint("--yes skips the question")),
    }
}

/// Shows what is about to happen, and asks. Without a terminal the answer is no, so scripts have to say `--yes`.
pub(super) fn insist(consequences: &str, question: &str) -> Result<(), Failure> {
    if !io::stdin().is_terminal() {
        let message = format!("not confirmed, nothing was changed\n{consequences}");
        return Err(Failure::failed(message).hint("--yes confirms it"));
    }
    ask(&format!("{consequences}{question} [y/N] "), "nothing was changed")
}

/// Whether standard input is a terminal that this process may read. In the background, that would stop it.
pub(super) fn has_keyboard() -> bool {
    let is_in_background = termios::tcgetpgrp(io::stdin()).is_ok_and(|group| group != process::getpgrp());
    io::stdin().is_terminal() && !is_in_background
}

pub(super) fn read_answer(mut input: impl BufRead) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    input.by_ref().take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut line)?;
    // The shell would run the rest of a long line as a command.
    if line.len() == LINE_BYTES_MAX && !line.ends_with(b"\n") {
        input.skip_until(b'\n')?;
    }
    Ok(line)
}

/// An answer without the marks that a terminal may put around pasted text.
pub(super) fn text_of(answer: &[u8]) -> String {
    String::from_utf8_lossy(answer).replace("\x1b[200~", "").replace("\x1b[201~", "")
}

/// Pasting may add a byte order mark, and spaces of any kind.
fn is_yes(answer: &[u8]) -> bool {
    let text = text_of(answer);
    let word = text.trim_matches(|one: char| one.is_whitespace() || matches!(one, '\u{feff}' | '\u{200b}'));
    let is_whole = answer.len() < LINE_BYTES_MAX;
    is_whole && ["y", "yes"].iter().any(|yes| word.eq_ignore_ascii_case(yes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_yes_counts_however_it_was_pasted() {
        for yes in ["y", "YES\r\n", "\u{feff}\t Yes\u{a0}\u{200b}\n", "\x1b[200~yes\x1b[201~\n"] {
            assert!(is_yes(yes.as_bytes()), "{yes:?}");
        }
        for no in ["", "\n", "n\n", "ye\n", "y es\n", "yes, but\n", "\x1b[Ay\n"] {
            assert!(!is_yes(no.as_bytes()), "{no:?}");
        }
    }

    #[test]
    fn a_long_line_is_a_no_and_none_of_it_is_left_over() {
        let text = format!("y{}no\nyes\n", " ".repeat(10 * LINE_BYTES_MAX));
        let mut input = text.as_bytes();
        let first = read_answer(&mut input).unwrap();
        assert!(first.len() <= LINE_BYTES_MAX && !is_yes(&first));
        assert_eq!(input, b"yes\n");
    }
}
