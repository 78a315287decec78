//! The process that `quoin attach` leaves behind. The command starts it, and waits until the disk is attached or cannot
//! be.
//!
//! It is the same binary with `--background`. It reports the result in one line of JSON on its standard output, and
//! logs to a file. Where `quoin attach-daemon` runs, that serves the disk instead.

use super::disk;
use super::error::failure;
use super::options::DiskArgs;
use crate::failure::{Failure, Kind};
use quoin_attach::{Session, daemon};
use serde::{Deserialize, Serialize};
use std::fs;
use std::path::Path;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

/// Its log.
const LOG: &str = "/run/quoin/attach.log";

/// The result of attaching.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Outcome {
    Attached { device: String },
    Failed { kind: Kind, message: String, hint: Option<String> },
}

/// Starts the process and waits until the disk is attached. Returns the disk.
pub(crate) async fn start(how: &DiskArgs, volume: &str) -> Result<String, Failure> {
    // If the daemon refuses, a process of our own finds the same reason, and explains it or waits.
    if let Ok(device) = daemon::attach(&how.options(volume)?).await {
        return Ok(device.to_string());
    }
    let log = open_log()?;
    let binary = std::env::current_exe().map_err(|error| Failure::io("find this program", &error))?;
    let mut child = Command::new(binary)
        .arg("attach")
        .args(how.arguments(volume)?)
        .arg("--background")
        // It must not keep a directory from being unmounted.
        .current_dir("/")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(log)
        .spawn()
        .map_err(|error| Failure::io("start the process that serves the disk", &error))?;
    let stdout = child.stdout.take().expect("it is piped");
    let mut line = String::new();
    BufReader::new(stdout)
        .read_line(&mut line)
        .await
        .map_err(|error| Failure::io("read from the process that serves the disk", &error))?;
    match serde_json::from_str(&line) {
        Ok(Outcome::Attached { device }) => Ok(device),
        Ok(Outcome::Failed { kind, message, hint }) => Err(Failure { kind, message, hint }),
        Err(_) => Err(Failure::failed("the process that serves the disk exited without reporting an error")
            .hint(format!("its log is {LOG}"))),
    }
}

/// Runs as that process: reports the result, then serves the disk.
pub(crate) async fn serve(attach: impl Future<Output = Result<Session, Failure>>) -> Result<(), Failure> {
    // Leave the terminal, because its hang-up and its Ctrl-C are not meant for this process. This fails only for a
    // process that already leads a group, and that has no terminal to lose.
    let _ = rustix::process::setsid();
    let session = match attach.await {
        Ok(session) => session,
        Err(failure) => {
            let Failure { kind, message, hint } = failure.clone();
            report(&Outcome::Failed { kind, message, hint });
            return Err(failure);
        }
    };
    report(&Outcome::Attached { device: session.device().to_string() });
    disk::serve(session).await
}

fn report(outcome: &Outcome) {
    let line = serde_json::to_string(outcome).expect("an outcome has string keys only");
    // The caller may have gone; the disk stays.
    let _ = crate::view::print(&format!("{line}\n"));
}

fn open_log() -> Result<fs::File, Failure> {
    let path = Path::new(LOG);
    let opened = fs::create_dir_all(path.parent().expect("it is in a directory"))
        .and_then(|()| fs::OpenOptions::new().create(true).append(true).open(path));
    opened.map_err(|error| match error.kind() {
        std::io::ErrorKind::PermissionDenied => failure(&quoin_attach::Error::NotPermitted),
        _ => Failure::io(format_args!("open {LOG}"), &error),
    })
}
