//! `quoin`: every role of the cluster and every command for its operator, in one binary.
//!
//! This crate parses, asks and prints. It decides nothing about storage: the roles are libraries, the commands ask the cluster
//! managers, and `quoin_restore` chooses backups. It is not optimized, even in a release, so loops over data belong in other
//! crates.
//!
//! Each module uses only those that come before it here:
//!
//! 1. What all commands share: `failure`, `common_args`, `runtime`, the `view` of answers, and the roles' `options`.
//! 2. This machine: its `files`, `fstab`, `systemd` and `transient` directories, what is `installed`, the user's `identity`,
//!    and a `dev_cluster`.
//! 3. The `client` of the managers, the start of `roles`, and the `check` of their settings.
//! 4. Each `command`.
//! 5. `cli`, which reads the command line and dispatches it.

mod check;
mod cli;
mod client;
mod command;
mod common_args;
mod data_dir;
mod dev_cluster;
mod failure;
mod files;
mod fstab;
mod identity;
mod installed;
#[cfg(test)]
mod manual;
mod options;
mod roles;
mod runtime;
mod secrets;
mod systemd;
mod transient;
mod view;

use cli::{Cli, Command};
use command::status_check;
use failure::Failure;
use quoin_types::units;
use std::ffi::OsString;
use std::io::Write;
use std::process::ExitCode;

/// Does what the command line says.
pub fn run() -> ExitCode {
    quoin_os::processor::avoid_oversized_huge_pages();
    quoin_service::build::set_commit(env!("QUOIN_BUILT_FROM"));
    let words: Vec<OsString> = std::env::args_os().collect();
    let as_json = asks_for_json(&words);
    let parsed = cli::parse(&mut cli::program(), &words);
    let result = match parsed {
        Ok((Cli { command: Command::Status(args) }, _)) if args.check => return status_check::run(&args),
        Ok((cli, matches)) => cli::run(cli, &matches),
        // `--help` and `--version` come as errors, too; clap knows how to print them.
        Err(error) if !error.use_stderr() => error.exit(),
        Err(error) if status_check::is_meant_by(&cli::program(), &words) => {
            return status_check::refuse(&error.into(), as_json);
        }
        Err(error) => Err(cli::refusal(&cli::program(), &words, error)),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => fail(&failure, as_json),
    }
}

fn fail(failure: &Failure, as_json: bool) -> ExitCode {
    let text = if as_json { failure.to_json() } else { failure.to_text() };
    // If stderr is closed, nobody can read this; the exit code still says it.
    let _ = std::io::stderr().write_all(text.as_bytes());
    failure.exit_code()
}

/// Whether errors must be JSON. Searched by hand, because it must be known even if clap refuses the command line.
fn asks_for_json(words: &[OsString]) -> bool {
    let last = words.windows(2).rev().find_map(|pair| match pair[1].to_str()? {
        format if pair[0] == "--output" => Some(format),
        word => word.strip_prefix("--output="),
    });
    last == Some("json")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        cli::program().debug_assert();
    }

    #[test]
    fn json_errors_are_asked_for_in_both_spellings() {
        let words = |text: &str| text.split(' ').map(OsString::from).collect::<Vec<_>>();
        assert!(asks_for_json(&words("quoin volume list --output json")));
        assert!(asks_for_json(&words("quoin volume --output=json list --bad")));
        assert!(!asks_for_json(&words("quoin volume create json --output table")));
        assert!(!asks_for_json(&words("quoin --output json status --output=table")));
    }
}
