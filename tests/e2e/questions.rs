//! Questions on a real terminal, which `script` provides.

use crate::PATIENCE;
use crate::identity::command;
use quoin_e2e::command::binary;
use quoin_e2e::processes::{self, Signal};
use quoin_e2e::{Cluster, Roles, program, until};
use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::time::Duration;

const ASKED: &str = "[y/N] ";

/// A shell script on a terminal of its own.
struct Terminal {
    child: Child,
    screen: PathBuf,
}

impl Terminal {
    fn start(roles: &Roles, name: &str, script: &str) -> Self {
        let screen = roles.beside(&format!("{name}.screen"));
        let script = script.replace("quoin ", &format!("'{}' ", binary().display()));
        let line = format!("trap : INT; stty -g; {script}; echo \"ended with $?.\"; stty -g");
        // Whoever has started the tests may ignore some signals.
        let mut terminal = program("env", &["--default-signal", "script", "-qec", &line, "/dev/null"]);
        terminal.envs(roles.command(&[]).get_envs().filter_map(|(name, value)| Some((name, value?))));
        terminal.env("SHELL", "/bin/sh").current_dir(roles.beside(""));
        let child = terminal.stdin(Stdio::piped()).stdout(File::create(&screen).unwrap()).spawn().unwrap();
        Self { child, screen }
    }

    /// Creates a volume, and waits for the question whether it may lose a copy.
    #[track_caller]
    fn reducing(roles: &Roles, volume: &str) -> Self {
        create(roles, volume);
        let terminal = Self::start(roles, volume, &format!("quoin volume set-copies {volume} 2 --no-wait"));
        terminal.until_shown(ASKED);
        terminal
    }

    fn shown(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.screen).unwrap()).into_owned()
    }

    #[track_caller]
    fn until_shown(&self, text: &str) {
        until(text, PATIENCE, || if self.shown().contains(text) { Ok(()) } else { Err(self.shown()) });
    }

    fn press(&mut self, keys: impl AsRef<[u8]>) {
        self.child.stdin.as_mut().unwrap().write_all(keys.as_ref()).unwrap();
    }

    /// Checks the script's exit code, and that it has left the terminal as it was. Returns what was shown.
    #[track_caller]
    fn ends_with(mut self, code: i32) -> String {
        until("the script to end", PATIENCE + Duration::from_secs(30), || {
            self.child.try_wait().unwrap().ok_or_else(|| self.shown())
        });
        let shown = self.shown();
        assert!(shown.contains(&format!("ended with {code}.")), "{shown}");
        assert_eq!(shown.lines().find(|line| !line.is_empty()), shown.lines().last(), "{shown}");
        shown
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // That hangs up on whatever still runs.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn create(roles: &Roles, volume: &str) {
    command(roles, &format!("volume create {volume} --size 1MiB")).ok();
}

#[test]
fn a_question_that_nobody_answers_goes_on_unless_a_key_is_pressed() {
    let roles = Roles::start();
    // These begin first, so their time is up when that of the others is.
    let attended = [("letter", "n"), ("backspace", "\x7f")].map(|(volume, key)| {
        let mut terminal = Terminal::reducing(&roles, volume);
        terminal.press(key);
        terminal
    });
    create(&roles, "doomed");
    let mut deleting = Terminal::start(&roles, "doomed", "quoin volume delete doomed");
    deleting.until_shown(ASKED);

    let silent = Terminal::reducing(&roles, "silent");
    // As under `script … </dev/null`, the input has ended before the question comes.
    create(&roles, "closed");
    let script = "read -r line; quoin volume set-copies closed 2 --no-wait";
    let mut closed = Terminal::start(&roles, "closed", script);
    closed.press("\n\x04");
    closed.until_shown(ASKED);
    let revoking = Terminal::start(&roles, "revoke", "quoin identity revoke storage-node/node-3");

    for (terminal, result) in
        [(silent, "will have 2 copies"), (closed, "will have 2 copies"), (revoking, "revoked storage-node")]
    {
        let shown = terminal.ends_with(0);
        assert!(shown.contains("goes on after 30 s") && shown.contains(result), "{shown}");
    }
    for mut terminal in attended {
        terminal.press("\r");
        assert!(terminal.ends_with(1).contains("not confirmed"));
    }
    // The questions that 0.3.0 had wait for as long as it takes.
    deleting.press("n\r");
    assert!(!deleting.ends_with(1).contains("goes on"));
}

#[test]
fn answers_count_as_people_type_and_paste_them() {
    let roles = Roles::start();
    let long = format!("y{}no\r", " ".repeat(2000));
    let answers: [(&[u8], i32); 8] = [
        (b"y\r", 0),
        ("\u{feff} Yes\u{a0}\r\n".as_bytes(), 0),
        (b"n\x7fy\r", 0),
        (b"y\x7f\r", 1),
        (b"yes\x15\r", 1),
        (b"\x04", 1),
        (b"y\xff\r", 1),
        (long.as_bytes(), 1),
    ];
    for (number, (answer, code)) in answers.into_iter().enumerate() {
        let volume = format!("volume-{number}");
        let mut reducing = Terminal::reducing(&roles, &volume);
        reducing.press(answer);
        assert_eq!(reducing.ends_with(code).contains("not confirmed"), code == 1, "{answer:?}");

        let mut deleting = Terminal::start(&roles, "delete", &format!("quoin volume delete {volume}"));
        deleting.until_shown(ASKED);
        deleting.press(answer);
        assert_eq!(deleting.ends_with(code).contains("not confirmed"), code == 1, "{answer:?}");
    }
}

#[test]
fn a_question_that_is_interrupted_leaves_the_terminal_and_the_volume_as_they_were() {
    let roles = Roles::start();
    let mut interrupted = Terminal::reducing(&roles, "db");
    interrupted.press("\x03");
    interrupted.ends_with(130);

    let script = "sh -c 'echo $$ >pid; exec \"$@\"' - quoin volume set-copies db 2";
    let terminated = Terminal::start(&roles, "terminated", script);
    terminated.until_shown(ASKED);
    processes::send(fs::read_to_string(roles.beside("pid")).unwrap().trim().parse().unwrap(), Signal::TERM);
    terminated.ends_with(143);

    let script = "set -m; quoin volume set-copies db 2; echo \"paused $(stty -g)\"; fg";
    let mut paused = Terminal::start(&roles, "paused", script);
    paused.until_shown(ASKED);
    paused.press("\x1a");
    paused.until_shown(&format!("paused {}", paused.shown().lines().next().unwrap()));
    paused.press("n\r");
    let shown = paused.ends_with(1);
    assert!(shown.contains("not confirmed") && shown.matches("goes on after").count() == 1, "{shown}");
    let (before, after) = shown.split_once("paused ").unwrap();
    let warning = before.lines().find(|line| line.starts_with("warning: ")).expect(&shown);
    assert!(after.contains(warning), "{shown}");
    assert_eq!(roles.json(&["volume", "show", "db"])["replicas"], 3);
}

#[test]
fn a_command_in_the_background_only_warns() {
    let roles = Roles::start();
    create(&roles, "db");
    for line in ["volume set-copies db 2 --no-wait", "identity revoke storage-node/node-1"] {
        let shown = Terminal::start(&roles, "job", &format!("set -m; quoin {line} & wait $!")).ends_with(0);
        assert!(shown.contains("warning: ") && !shown.contains(ASKED), "{shown}");
    }
}
