//! Asks for a token on the terminal. What people paste may have several lines.

use quoin_identity::{Token, TokenError};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::termios::{self, LocalModes, OptionalActions};
use std::io::{self, BufRead, Stdin};

/// The lines of one paste follow each other faster than this, also through SSH.
const GAP_MAX: Timespec = Timespec { tv_sec: 0, tv_nsec: 300_000_000 };

/// Returns what was entered, which may be no token.
pub(super) fn ask(terminal: &Stdin) -> io::Result<Vec<u8>> {
    let usual = termios::tcgetattr(terminal)?;
    let mut hidden = usual.clone();
    hidden.local_modes.remove(LocalModes::ECHO);
    termios::tcsetattr(terminal, OptionalActions::Now, &hidden)?;
    eprint!("Paste the token, which is not shown, and press Enter: ");
    let mut text = Vec::new();
    let read = read_paste(terminal, &mut text);
    eprintln!();
    // What follows a plain token was typed ahead. The rest of any other paste must not be run by the shell.
    let when = if matches!(read, Ok(true)) { OptionalActions::Now } else { OptionalActions::Flush };
    termios::tcsetattr(terminal, when, &usual)?;
    read.map(|_| text)
}

/// Returns whether the first line had the whole token.
fn read_paste(terminal: &Stdin, text: &mut Vec<u8>) -> io::Result<bool> {
    read_line(terminal, text)?;
    if Token::parse(text).is_ok() {
        return Ok(true);
    }
    let mut asked_at = None;
    loop {
        if !has_line(terminal)? {
            let has_given_up = asked_at.is_some_and(|length: usize| text[length..].trim_ascii().is_empty());
            if has_given_up || !may_go_on(text) {
                return Ok(false);
            }
            eprint!("\nThe token is not complete yet. Paste the rest if there is any, and press Enter: ");
            asked_at = Some(text.len());
        }
        if read_line(terminal, text)? == 0 {
            return Ok(false);
        }
    }
}

/// The last line of a paste arrives only when the user presses Enter, and may have the token or its end.
fn may_go_on(text: &[u8]) -> bool {
    match Token::parse(text) {
        Err(TokenError::Damaged) => true,
        Err(TokenError::Other) => text.trim_ascii_start().split_inclusive(|byte| *byte == b'\n').count() > 1,
        Ok(_) | Err(TokenError::Several) => false,
    }
}

fn read_line(terminal: &Stdin, text: &mut Vec<u8>) -> io::Result<usize> {
    let room = quoin_input::TEXT_BYTES_MAX.saturating_sub(text.len() as u64);
    io::Read::take(terminal.lock(), room).read_until(b'\n', text)
}

fn has_line(terminal: &Stdin) -> io::Result<bool> {
    Ok(poll(&mut [PollFd::new(terminal, PollFlags::IN)], Some(&GAP_MAX))? > 0)
}
