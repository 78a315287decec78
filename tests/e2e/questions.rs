//! Questions on a real terminal, which `script` provides.

use crate::PATIENCE;
use crate::identity::command;
use quoin_e2e::command::binary;
use quoin_e2e::{Cluster, Roles, program, until};
use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::process::{Child, Stdio};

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
        let line = format!("trap : INT; {script}; echo \"ended with $?.\"");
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

    /// Checks the script's exit code, and returns what was shown.
    #[track_caller]
    fn ends_with(mut self, code: i32) -> String {
        until("the script to end", PATIENCE, || self.child.try_wait().unwrap().ok_or_else(|| self.shown()));
        let shown = self.shown();
        assert!(shown.contains(&format!("ended with {code}.")), "{shown}");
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
fn a_question_needs_an_answer_unless_it_is_skipped() {
    let roles = Roles::start();
    create(&roles, "db");
    create(&roles, "depends-on-all-nodes");
    for (line, result) in [
        ("volume set-copies db 2 --no-wait", "will have 2 copies"),
        ("identity revoke storage-node/node-3", "revoked storage-node"),
    ] {
        // As under `script … </dev/null`, the input has ended before the question comes.
        let mut closed = Terminal::start(&roles, "closed", &format!("read -r line; quoin {line}"));
        closed.press("\n\x04");
        let shown = closed.ends_with(1);
        assert!(["warning: ", ASKED, "not confirmed"].iter().all(|text| shown.contains(text)), "{shown}");

        let shown = Terminal::start(&roles, "skipped", &format!("quoin {line} --yes")).ends_with(0);
        assert!(shown.contains(result) && !shown.contains(ASKED), "{shown}");
    }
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
fn an_answer_counts_even_if_the_connection_has_ended_meanwhile() {
    let mut roles = Roles::start();
    let mut reducing = Terminal::reducing(&roles, "db");
    roles.kill("manager-1");
    roles.start_again("cluster-manager", "manager-1");
    command(&roles, "status --wait=1m").ok();
    reducing.press("y\r");
    assert!(reducing.ends_with(0).contains("will have 2 copies"));
}

#[test]
fn a_question_that_is_interrupted_leaves_the_volume_as_it_was() {
    let roles = Roles::start();
    let mut interrupted = Terminal::reducing(&roles, "db");
    interrupted.press("\x03");
    interrupted.ends_with(130);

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
