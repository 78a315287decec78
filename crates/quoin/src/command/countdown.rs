//! Reads a line from the terminal, unless no key is pressed in time. It does not judge what was typed.
//!
//! A terminal normally reveals nothing before Enter. So this takes single keys, and does the terminal's work itself: it
//! echoes and erases, and sends the signals for Ctrl-C and the like only after it has restored the usual mode.

use quoin_os::clock;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{ioctl_fionread, retry_on_intr};
use rustix::process::{self, Signal};
use rustix::termios::{self, LocalModes, OptionalActions, SpecialCodeIndex, Termios};
use std::io::{self, IsTerminal, Write};
use std::time::Duration;
use tokio::signal::unix::{self, SignalKind};

/// What is typed beyond this is dropped.
pub(super) const LINE_BYTES_MAX: usize = 1024;
const SIGNAL_KEYS: [(SpecialCodeIndex, Signal); 3] = [
    (SpecialCodeIndex::VINTR, Signal::INT),
    (SpecialCodeIndex::VQUIT, Signal::QUIT),
    (SpecialCodeIndex::VSUSP, Signal::TSTP),
];

enum Typed {
    Nothing,
    Line(Vec<u8>),
    Signal(Signal),
}

/// Whether standard input is a terminal that this process may read. In the background, that would stop it.
pub(super) fn has_keyboard() -> bool {
    let is_in_background = termios::tcgetpgrp(io::stdin()).is_ok_and(|group| group != process::getpgrp());
    io::stdin().is_terminal() && !is_in_background
}

/// Shows the warnings, the countdown and the prompt, and returns the line. `None` if no key was pressed `within` that time.
pub(super) async fn read_line(warnings: &str, prompt: &str, within: Duration) -> io::Result<Option<Vec<u8>>> {
    let mut terminate = unix::signal(SignalKind::terminate())?;
    let line = tokio::select! {
        line = read_across_pauses(warnings, prompt, within) => line,
        _ = terminate.recv() => end_as_terminated(),
    };
    // A handler cannot be taken back, so the signal would no longer end the command.
    tokio::spawn(async move {
        if terminate.recv().await.is_some() {
            end_as_terminated()
        }
    });
    line
}

fn end_as_terminated() -> ! {
    std::process::exit(128 + Signal::TERM.as_raw())
}

async fn read_across_pauses(warnings: &str, prompt: &str, within: Duration) -> io::Result<Option<Vec<u8>>> {
    let mut within = Some(within);
    loop {
        let mode = SingleKeys::begin()?;
        let (usual, typed_ahead) = (mode.usual.clone(), ioctl_fionread(io::stdin())?);
        let notice =
            within.map(|time| format!("Unless you press a key, this goes on after {} s.\n", time.as_secs()));
        show(format!("{warnings}{}{prompt}", notice.unwrap_or_default()).as_bytes())?;
        // The runtime must keep answering the managers' pings, or they close the connection.
        let typed = tokio::task::spawn_blocking(move || read_keys(&usual, typed_ahead, within)).await??;
        drop(mode);
        show(b"\n")?;
        let signal = match typed {
            Typed::Nothing => return Ok(None),
            Typed::Line(line) => return Ok(Some(line)),
            Typed::Signal(signal) => signal,
        };
        // Like the terminal, this also reaches the script that has started the command.
        match termios::tcgetpgrp(io::stdin()) {
            Ok(_) => process::kill_current_process_group(signal)?,
            Err(_) => process::kill_process(process::getpid(), signal)?,
        }
        if signal != Signal::TSTP || !has_keyboard() {
            return Ok(Some(Vec::new()));
        }
        // Ctrl-Z was a key, so the countdown is over.
        within = None;
    }
}

/// The terminal passes on every key as it is, until this is dropped.
struct SingleKeys {
    usual: Termios,
}

impl SingleKeys {
    fn begin() -> io::Result<Self> {
        let usual = termios::tcgetattr(io::stdin())?;
        let mut single = usual.clone();
        single.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO | LocalModes::ISIG);
        single.special_codes[SpecialCodeIndex::VMIN] = 1;
        single.special_codes[SpecialCodeIndex::VTIME] = 0;
        termios::tcsetattr(io::stdin(), OptionalActions::Now, &single)?;
        Ok(Self { usual })
    }
}

impl Drop for SingleKeys {
    fn drop(&mut self) {
        // This only fails if the terminal is gone.
        let _ = termios::tcsetattr(io::stdin(), OptionalActions::Now, &self.usual);
    }
}

fn read_keys(usual: &Termios, mut typed_ahead: u64, mut within: Option<Duration>) -> io::Result<Typed> {
    let (began, mut line) = (clock::now(), Vec::new());
    loop {
        if !wait_for_key(|| within.map(|time| time.saturating_sub(clock::now().since(began))))? {
            return Ok(Typed::Nothing);
        }
        // One byte at a time, because what follows the line is meant for the next command.
        let mut key = [0];
        if retry_on_intr(|| rustix::io::read(io::stdin(), &mut key))? == 0 {
            return Ok(Typed::Line(Vec::new()));
        }
        // An earlier end of the input, as with `script … </dev/null`, arrives as a zero. Nobody has pressed that.
        if key == [0] && typed_ahead > 0 {
            typed_ahead -= 1;
            continue;
        }
        (typed_ahead, within) = (typed_ahead.saturating_sub(1), None);
        if let Some(typed) = edit(&mut line, key[0], usual)? {
            return Ok(typed);
        }
    }
}

fn wait_for_key(left: impl Fn() -> Option<Duration>) -> io::Result<bool> {
    let stdin = io::stdin();
    let wait = || {
        let left = left().and_then(|left| Timespec::try_from(left).ok());
        poll(&mut [PollFd::new(&stdin, PollFlags::IN)], left.as_ref())
    };
    Ok(retry_on_intr(wait)? > 0)
}

/// Applies a key to the line and to the screen. Returns the result if the key ends the line.
fn edit(line: &mut Vec<u8>, key: u8, usual: &Termios) -> io::Result<Option<Typed>> {
    // A function that has no key has the code 0.
    let is = |function: SpecialCodeIndex| key != 0 && usual.special_codes[function] == key;
    if let Some((_, signal)) = SIGNAL_KEYS.into_iter().find(|(function, _)| is(*function)) {
        return Ok(Some(Typed::Signal(signal)));
    }
    match key {
        b'\r' | b'\n' => return Ok(Some(Typed::Line(std::mem::take(line)))),
        _ if is(SpecialCodeIndex::VEOF) => return Ok(Some(Typed::Line(Vec::new()))),
        _ if is(SpecialCodeIndex::VERASE) || key == b'\x08' => erase(line, 1)?,
        _ if is(SpecialCodeIndex::VKILL) || is(SpecialCodeIndex::VWERASE) => erase(line, LINE_BYTES_MAX)?,
        _ if line.len() < LINE_BYTES_MAX => {
            line.push(key);
            show(&[if key.is_ascii_control() { b'?' } else { key }])?;
        }
        _ => {}
    }
    Ok(None)
}

fn erase(line: &mut Vec<u8>, characters: usize) -> io::Result<()> {
    for _ in 0..characters {
        let Some(start) = line.iter().rposition(|byte| !(0x80..0xc0).contains(byte)) else { break };
        line.truncate(start);
        show(b"\x08 \x08")?;
    }
    Ok(())
}

fn show(text: &[u8]) -> io::Result<()> {
    io::stderr().write_all(text)
}
