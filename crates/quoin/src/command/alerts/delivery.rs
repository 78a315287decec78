//! Hands a message to the operator's command or to the mail system. It never becomes part of a command line.

use super::settings::Settings;
use crate::failure::Failure;
use crate::view::json_line;
use quoin_alerts::Message;
use quoin_types::hex;
use rustix::process::{Pid, Signal, kill_process_group};
use sha2::{Digest, Sha256};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

const SENDMAIL: [&str; 3] = ["/usr/sbin/sendmail", "/usr/lib/sendmail", "/usr/bin/sendmail"];
/// The command may have a secret. Every user can read a process's arguments, but not its environment.
const LINE_VARIABLE: &str = "QUOIN_ALERT_COMMAND";
const RUN_LINE: &str = r#"eval "unset QUOIN_ALERT_COMMAND; $QUOIN_ALERT_COMMAND""#;
const SEND_WITHIN: Duration = Duration::from_secs(30);

pub(super) enum Delivery<'a> {
    Command { line: &'a str, is_json: bool },
    Mail { program: &'static str },
}

impl<'a> Delivery<'a> {
    /// `None` if this machine has no way to send.
    pub(super) fn of(settings: &'a Settings) -> Option<Self> {
        match &settings.command {
            Some(line) => Some(Self::Command { line, is_json: settings.is_json }),
            None => SENDMAIL
                .into_iter()
                .find(|path| Path::new(path).exists())
                .map(|program| Self::Mail { program }),
        }
    }

    pub(super) const fn name(&self) -> &'static str {
        match self {
            Self::Command { .. } => "the command for alerts",
            Self::Mail { .. } => "the mail system",
        }
    }

    /// The same on machines that send to the same place. Only those may stand in for each other: a mailbox that nobody
    /// reads must not keep another machine from calling the pager.
    pub(super) fn destination(&self) -> String {
        match self {
            Self::Command { line, .. } => hex::encode(&Sha256::digest(line)[..4]),
            Self::Mail { .. } => "mail".to_owned(),
        }
    }

    pub(super) async fn send(&self, message: &Message) -> Result<(), Failure> {
        let (program, arguments, input) = match *self {
            Self::Command { is_json: true, .. } => {
                ("/bin/sh", ["-c", RUN_LINE], json_line(&serde_json::json!(message)))
            }
            Self::Command { is_json: false, .. } => ("/bin/sh", ["-c", RUN_LINE], message.text.clone()),
            Self::Mail { program } => (program, ["-i", "root"], message.mail_to_root()),
        };
        let line = if let Self::Command { line, .. } = self { Some((LINE_VARIABLE, line)) } else { None };
        let cannot_run = |error| Failure::io(format!("run {program}"), &error);
        let mut child = Command::new(program)
            .args(arguments)
            .envs(line)
            .env("QUOIN_ALERT_SUBJECT", &message.subject)
            .env("QUOIN_ALERT_LEVEL", message.level.label())
            .stdin(Stdio::piped())
            .stdout(std::io::stderr())
            .process_group(0)
            .spawn()
            .map_err(cannot_run)?;
        let mut stdin = child.stdin.take().expect("it is piped");
        // A command need not read its input.
        tokio::spawn(async move { stdin.write_all(input.as_bytes()).await });
        let why = match tokio::time::timeout(SEND_WITHIN, child.wait()).await {
            Ok(Ok(status)) if status.success() => return Ok(()),
            Ok(status) => format!("has failed ({})", status.map_err(cannot_run)?),
            Err(_) => {
                if let Some(group) = child.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
                    let _ = kill_process_group(group, Signal::KILL);
                }
                format!("did not end within {} s", SEND_WITHIN.as_secs())
            }
        };
        Err(Failure::failed(format!("{} {why}, so this was not sent: {}", self.name(), message.subject))
            .hint("fix it, and try it with `quoin alerts test`"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_name_reaches_the_command_as_it_is() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let line = format!("(echo \"$QUOIN_ALERT_SUBJECT\"; cat) >{}", file.path().display());
        let name = "$(echo a) `echo b` \"c' ; d";
        Delivery::Command { line: &line, is_json: false }.send(&Message::test(name)).await.unwrap();
        assert_eq!(std::fs::read_to_string(file.path()).unwrap().matches(name).count(), 2);
    }

    #[tokio::test]
    async fn the_command_is_neither_in_the_process_list_nor_passed_on() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let line = format!(
            "url=swordfish; cat /proc/$$/cmdline /proc/self/environ >{}; true",
            file.path().display()
        );
        Delivery::Command { line: &line, is_json: false }.send(&Message::test("a")).await.unwrap();
        let seen = String::from_utf8_lossy(&std::fs::read(file.path()).unwrap()).into_owned();
        assert!(
            seen.starts_with("/bin/sh") && seen.contains("QUOIN_ALERT_LEVEL") && !seen.contains("swordfish")
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_command_that_hangs_has_not_delivered() {
        let sent = Delivery::Command { line: "sleep 60", is_json: false }.send(&Message::test("a")).await;
        assert!(sent.unwrap_err().message.contains("did not end"));
    }
}
