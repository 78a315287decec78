//! The process that `quoin attach` leaves behind. The command starts it, and waits until the disk is attached or cannot
//! be.
//!
//! It is the same binary with `--background`. It reports the result in one line of JSON on its standard output, and
//! logs to a file. Where `quoin attach-daemon` runs, that serves the disk instead. Otherwise, under systemd, the process
//! gets a [`unit`](super::unit).

use super::error::failure;
use super::options::DiskArgs;
use super::unit;
use crate::failure::{Failure, Kind};
use quoin_attach::device::{Attached, Backend, Places};
use quoin_attach::{Session, daemon};
use serde::{Deserialize, Serialize};
use std::fs;
use std::path::Path;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio_util::sync::CancellationToken;

/// Its log.
const LOG: &str = "/run/quoin/attach.log";

/// The result of attaching.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Outcome {
    Attached { device: String },
    Failed { kind: Kind, message: String, hint: Option<String> },
}

impl Outcome {
    /// The line with which the process reports its result.
    pub(super) fn line<T>(result: &Result<(Session, T), Failure>) -> String {
        let outcome = match result.as_ref().map_err(Failure::clone) {
            Ok((session, _)) => Self::Attached { device: session.device().to_string() },
            Err(Failure { kind, message, hint }) => Self::Failed { kind, message, hint },
        };
        serde_json::to_string(&outcome).expect("an outcome has string keys only") + "\n"
    }

    /// The disk or the failure in such a line.
    pub(super) fn read(line: &str) -> Option<Result<String, Failure>> {
        Some(match serde_json::from_str(line).ok()? {
            Self::Attached { device } => Ok(device),
            Self::Failed { kind, message, hint } => Err(Failure { kind, message, hint }),
        })
    }
}

/// Starts the process and waits until the disk is attached. Returns the disk.
pub(crate) async fn start(how: &DiskArgs, volume: &str) -> Result<String, Failure> {
    let has_systemd = unit::prepare();
    if how.require_daemon {
        return super::daemon::attach(&how.options(volume)?, how.wait).await;
    }
    // If the daemon refuses, a process of our own finds the same reason, and explains it or waits.
    if let Ok(device) = daemon::attach(&how.options(volume)?).await {
        return Ok(device.to_string());
    }
    if has_systemd && let Some(device) = unit::start(volume, &how.arguments(volume)?).await? {
        return Ok(device);
    }
    Ok(spawn(how.arguments(volume)?, Stdio::null()).await?.0)
}

/// Starts a process for a disk that has lost its own.
pub(crate) async fn take_over(disk: Attached) -> Result<(), Failure> {
    let Backend { volume, gateway, .. } = disk.backend;
    spawn(vec![volume, format!("--gateway={gateway}")], Stdio::null()).await.map(drop)
}

/// A disk that is detached at the latest when this process ends, even by SIGKILL, and even if it is in use.
pub(crate) struct TiedDisk {
    pub(crate) device: String,
    server: Child,
}

impl TiedDisk {
    pub(crate) async fn attach(gateway: &str, volume: &str) -> Result<Self, Failure> {
        let arguments = vec![volume.to_owned(), format!("--gateway={gateway}"), "--tied".to_owned()];
        spawn(arguments, Stdio::piped()).await.map(|(device, server)| Self { device, server })
    }

    pub(crate) async fn detach(mut self) {
        drop(self.server.stdin.take());
        if !self.server.wait().await.is_ok_and(|status| status.success()) {
            eprintln!("warning: {} may still be attached: see `quoin devices` and {LOG}", self.device);
        }
    }
}

/// Returns the disk, and the process that serves it.
async fn spawn(arguments: Vec<String>, stdin: Stdio) -> Result<(String, Child), Failure> {
    let log = open_log()?;
    let binary = std::env::current_exe().map_err(|error| Failure::io("find this program", &error))?;
    let mut child = Command::new(binary)
        .arg("attach")
        .args(arguments)
        .arg("--background")
        // It must not keep a directory from being unmounted.
        .current_dir("/")
        .stdin(stdin)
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
    let device = Outcome::read(&line).ok_or_else(|| {
        Failure::failed("the process that serves the disk exited without reporting an error")
            .hint(format!("its log is {LOG}"))
    })??;
    Ok((device, child))
}

/// Runs as that process: attaches the disk, and reports the result.
pub(super) async fn report_on(
    attach: impl Future<Output = Result<(Session, CancellationToken), Failure>>,
) -> Result<(Session, CancellationToken), Failure> {
    // Leave the terminal, because its hang-up and its Ctrl-C are not meant for this process. This fails only for a
    // process that already leads a group, and that has no terminal to lose.
    let _ = rustix::process::setsid();
    let attached = attach.await;
    // The caller may have gone; the disk stays.
    let _ = crate::view::print(&Outcome::line(&attached));
    attached
}

/// Serves a [`TiedDisk`].
pub(super) async fn serve_tied(
    session: Session,
    stop: CancellationToken,
    volume: &str,
) -> Result<(), Failure> {
    let detach = async {
        stop.run_until_cancelled(tokio::io::copy(&mut tokio::io::stdin(), &mut tokio::io::sink())).await;
        match Places::default().find(volume).map_err(|error| Failure::io("read /sys/block", &error))? {
            Some(attached) => quoin_attach::detach(attached, true).await.map_err(|error| failure(&error)),
            None => Ok(()),
        }
    };
    // Detaching waits for the session, so that ends first.
    tokio::select! {
        _ = session.run(CancellationToken::new(), CancellationToken::new()) => Ok(()),
        result = detach => result,
    }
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
