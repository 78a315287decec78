//! Has a program, a person or a dev cluster's supervisor cause faults. Each of them also ends its faults, so that
//! nothing stays broken if this process dies.

use crate::client::{Client, DEV_DIR, dev_cluster};
use crate::command::dev::control::{self, Action};
use crate::dev_cluster::layout::Layout;
use crate::failure::Failure;
use crate::installed::have_one_in_common;
use quoin_drill::{Caused, Fault, Kind, Member};
use rustix::fs::{Access, access};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::{Child, Command};

/// A program's exit code for a fault that it cannot cause.
const UNSUPPORTED: i32 = 3;
const SUPERVISOR_PATIENCE: Duration = Duration::from_secs(30);

/// Who causes the faults.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Source {
    Dev,
    Ask,
    /// A program, and its first arguments.
    Program(String, Vec<String>),
}

/// An attempt to cause a fault.
pub(super) enum Attempt {
    Ended(Caused),
    /// Dropping it kills the program.
    Running(Box<Child>),
    /// A person was asked, and has yet to be told this.
    Asked {
        undo: String,
    },
}

impl Source {
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        let mut words = shlex::split(text).ok_or("a quote is not closed")?.into_iter();
        match text {
            "dev" => Ok(Self::Dev),
            "ask" => Ok(Self::Ask),
            _ => Ok(Self::Program(words.next().ok_or("the program is missing")?, words.collect())),
        }
    }

    /// Refuses at once what would fail at the first fault, or hit another cluster.
    pub(super) fn check(&self, client: &Client) -> Result<(), Failure> {
        match self {
            Self::Dev => match dev_cluster(Path::new(DEV_DIR))? {
                Some(dev) if have_one_in_common(&dev.manager_addresses(), client.managers().addresses()) => {
                    Ok(())
                }
                _ => Err(Failure::bad_usage(format!(
                    "`--faults dev` only works on the dev cluster in {DEV_DIR}"
                ))
                .hint("run it where `quoin dev` was started, or make that name a link to its --dir")),
            },
            Self::Program(program, _) if !can_run(program) => {
                Err(Failure::bad_usage(format!("--faults: there is no executable program {program}"))
                    .hint("give its path, or `ask` to cause the faults by hand"))
            }
            Self::Program(..) | Self::Ask => Ok(()),
        }
    }

    pub(super) async fn cause(&self, fault: &Fault) -> Attempt {
        match self {
            Self::Dev => {
                Attempt::Ended(in_dev(fault).await.unwrap_or_else(|failure| Caused::Failed(failure.message)))
            }
            Self::Ask => {
                let (what, undo) = instructions(fault);
                eprintln!("Now {what}.");
                Attempt::Asked { undo }
            }
            Self::Program(program, arguments) => {
                let mut command = Command::new(program);
                command.args(arguments).args(fault.arguments()).kill_on_drop(true);
                // Standard output is for the report.
                match command.stdin(Stdio::null()).stdout(std::io::stderr()).spawn() {
                    Ok(child) => Attempt::Running(Box::new(child)),
                    Err(error) => Attempt::Ended(Caused::Failed(format!("cannot run {program}: {error}"))),
                }
            }
        }
    }
}

impl Attempt {
    pub(super) fn state(&mut self) -> Caused {
        match self {
            Self::Ended(caused) => caused.clone(),
            Self::Asked { .. } => Caused::Pending,
            Self::Running(child) => match child.try_wait() {
                Ok(None) => Caused::Pending,
                Ok(Some(status)) if status.success() => Caused::Begun,
                Ok(Some(status)) if status.code() == Some(UNSUPPORTED) => Caused::Unsupported,
                Ok(Some(status)) => Caused::Failed(format!("the fault program has failed, with {status}")),
                Err(error) => Caused::Failed(format!("cannot wait for the fault program: {error}")),
            },
        }
    }
}

fn can_run(program: &str) -> bool {
    let is_executable = |path: &Path| path.is_file() && access(path, Access::EXEC_OK).is_ok();
    if program.contains('/') {
        return is_executable(Path::new(program));
    }
    let dirs = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&dirs).any(|dir| is_executable(&dir.join(program)))
}

async fn in_dev(fault: &Fault) -> Result<Caused, Failure> {
    let seconds = fault.length.as_secs() as u32;
    let action = match fault.kind {
        Kind::Kill => Action::KillFor(seconds),
        Kind::Freeze => Action::FreezeFor(seconds),
        Kind::Cut | Kind::Reboot => return Ok(Caused::Unsupported),
    };
    let member = match &fault.member {
        Member::Node(name) => format!("storage-{name}"),
        Member::Manager(number) => format!("cluster-manager-{number}"),
        Member::Gateway(name) => name.clone(),
    };
    let layout = Layout::existing(Path::new(DEV_DIR))?;
    let request = control::Request { action, member };
    let answer = tokio::time::timeout(SUPERVISOR_PATIENCE, control::ask(&layout, &request)).await;
    answer.map_err(|_| Failure::unavailable("`quoin dev` does not answer"))??;
    Ok(Caused::Begun)
}

/// What a person does to begin the fault, and to end it.
fn instructions(fault: &Fault) -> (String, String) {
    let machine = &fault.machine;
    let process = match &fault.member {
        Member::Node(name) => format!("storage node {name} on {machine}"),
        Member::Manager(number) => format!("cluster manager {number} on {machine}"),
        Member::Gateway(name) => format!("gateway {name} on {machine}"),
    };
    match fault.kind {
        Kind::Kill => {
            (format!("kill {process}, with SIGKILL"), format!("start {process}, unless it runs again"))
        }
        Kind::Freeze => (format!("freeze {process}, with SIGSTOP"), format!("thaw {process}, with SIGCONT")),
        Kind::Cut => (format!("pull the network cable of {machine}"), format!("plug {machine} in again")),
        Kind::Reboot => (format!("cut the power of {machine}, or reset it"), format!("let {machine} boot")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn outcome(program: &str) -> Caused {
        let member = Member::Node("a $(b)".to_owned());
        let fault =
            Fault { kind: Kind::Cut, machine: "m".to_owned(), member, length: Duration::from_secs(7) };
        let mut attempt = Source::parse(program).unwrap().cause(&fault).await;
        if let Attempt::Running(child) = &mut attempt {
            child.wait().await.unwrap();
        }
        attempt.state()
    }

    #[tokio::test]
    async fn a_program_gets_the_fault_as_text_and_answers_with_its_exit_code() {
        let compares = r#"sh -c '[ "$1,$2,$3,$4" = "$0" ]' 'cut,m,storage-node/a $(b),7'"#;
        assert_eq!(outcome(compares).await, Caused::Begun);
        assert_eq!(outcome("sh -c 'exit 3'").await, Caused::Unsupported);
        assert!(matches!(outcome("false").await, Caused::Failed(_)));
        assert!(can_run("sh") && !can_run("/") && !can_run("no-such-program"));
    }
}
