//! `quoin status --check`, a plugin for Nagios and its relatives. Whatever happens, it ends in time, with one line on
//! stdout and one of their exit codes: our own 2 for bad usage would wake somebody up.

use super::{local_disks, status};
use crate::client::Client;
use crate::common_args::{ClientArgs, Output};
use crate::failure::{Failure, Kind};
use crate::runtime::block_on;
use crate::view::Report;
use quoin_alerts::{Check, Level};
use std::ffi::OsString;
use std::process::ExitCode;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

/// NRPE gives up after ten seconds.
const TIMEOUT: Duration = Duration::from_secs(9);

pub(crate) fn run(args: &status::StatusArgs) -> ExitCode {
    let limit = args.timeout.map_or(TIMEOUT, |period| period.0);
    let (sender, result) = mpsc::channel();
    let client = args.client.clone();
    // A timer of the runtime could not interrupt the lookup of a name, or the reading of a file.
    let _ = std::thread::Builder::new().spawn(move || drop(sender.send(block_on(check(&client)))));
    let check = match result.recv_timeout(limit) {
        Ok(Ok(check)) => check,
        Ok(Err(failure)) => Check::without_status(Level::Unknown, &failure.message),
        Err(RecvTimeoutError::Timeout) => {
            Check::without_status(Level::Critical, &status::too_late(limit).message)
        }
        Err(RecvTimeoutError::Disconnected) => {
            Check::without_status(Level::Unknown, "the check could not run")
        }
    };
    finish(&check, args.client.output)
}

async fn check(args: &ClientArgs) -> Result<Check, Failure> {
    match status::ask_managers(&Client::new(args)?, true).await {
        Ok(mut status) => {
            local_disks::add_to(&mut status);
            Ok(Check::of(&status))
        }
        Err(failure) if failure.kind == Kind::Unavailable => {
            Ok(Check::without_status(Level::Critical, &failure.message))
        }
        Err(failure) => Err(failure),
    }
}

/// Whether a command line that clap has refused was meant as a check.
pub(crate) fn is_meant_by(program: &clap::Command, words: &[OsString]) -> bool {
    let command = words.iter().skip(1).find(|word| program.find_subcommand(word).is_some());
    command.is_some_and(|word| word == "status")
        && words.iter().any(|word| word.to_string_lossy().split('=').next() == Some("--check"))
}

pub(crate) fn refuse(failure: &Failure, as_json: bool) -> ExitCode {
    let reason = failure.message.split("\n\n").next().unwrap_or_default();
    finish(&Check::without_status(Level::Unknown, reason), if as_json { Output::Json } else { Output::Table })
}

fn finish(check: &Check, output: Output) -> ExitCode {
    // If nobody can read the line, the exit code still says it.
    let _ = Report::new(check.line(), check).print(output);
    ExitCode::from(check.level as u8)
}
