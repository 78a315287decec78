//! Runs the user's own check on a drill's volume. Neither its processes nor its disk outlive this process, however that
//! ends: they would keep the volume from being deleted.

use crate::command::attach::background::TiedDisk;
use crate::command::dev::unix_uri;
use crate::failure::Failure;
use quoin_types::units::duration::human;
use rustix::process::{Pid, Signal, kill_process_group};
use std::io;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use tokio::process::Command;
use tokio_util::sync::CancellationToken;

/// Leads the check's process group, and kills it when its input ends, which it does with this process.
const WATCHDOG: &str = "trap '' TERM; read -r line; kill -s KILL 0";
/// How long an interrupted check may take to clean up.
const GRACE: Duration = Duration::from_secs(10);

pub(crate) struct Check<'a> {
    pub(crate) command: &'a str,
    pub(crate) timeout: Duration,
    pub(crate) gateway: &'a str,
    /// The name of the volume.
    pub(crate) temporary: &'a str,
    /// What it gets besides `NBD_URI` and `DEVICE`.
    pub(crate) variables: &'a [(&'a str, &'a str)],
}

impl Check<'_> {
    /// Runs it to its end, or until `stop`, which is no failure. Returns whether it has reached its end.
    pub(crate) async fn run_until(&self, stop: &CancellationToken) -> Result<bool, Failure> {
        let disk = TiedDisk::attach(self.gateway, self.temporary).await;
        if let Err(why) = &disk {
            // The shell's own refusal of the variable would not end a pipeline.
            if ["$DEVICE", "${DEVICE}"].iter().any(|variable| self.command.contains(variable)) {
                return Err(Failure::failed(format!("your check needs a $DEVICE: {}", why.message))
                    .hint("run the drill on a machine that can attach disks, or use $NBD_URI"));
            }
            eprintln!("note: your check gets no $DEVICE: {}", why.message);
        }
        let status = self.run_with(disk.as_ref().ok().map(|disk| disk.device.as_str()), stop).await;
        if let Ok(disk) = disk {
            disk.detach().await;
        }
        // The command itself is left out, because the managers record this, and it may contain a password.
        match status.map_err(|error| Failure::io("run sh", &error))? {
            Some(status) if status.success() => Ok(true),
            Some(status) => {
                Err(Failure::failed(format!("your check has failed, with {status}"))
                    .hint("its output is above"))
            }
            None if stop.is_cancelled() => Ok(false),
            None => Err(Failure::failed(format!("your check did not end within {}", human(self.timeout)))
                .hint("--check-timeout gives it more time")),
        }
    }

    /// `None` if it was stopped, or took too long.
    async fn run_with(
        &self,
        device: Option<&str>,
        stop: &CancellationToken,
    ) -> io::Result<Option<ExitStatus>> {
        let mut watchdog = Command::new("sh");
        let watchdog = watchdog.args(["-c", WATCHDOG]).process_group(0).stdin(Stdio::piped()).spawn()?;
        // The number stays ours until the watchdog has been waited for.
        let group = watchdog.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)).expect("it has a pid");
        let mut shell = Command::new("sh");
        // Names reach the command only as variables, so the shell never interprets them. A `DEVICE` of the caller must
        // not be taken for ours.
        shell.args(["-euc", "--", self.command]).env_remove("DEVICE").envs(device.map(|one| ("DEVICE", one)));
        shell.env("NBD_URI", self.uri()).envs(self.variables.iter().copied());
        // Standard output is for the report.
        shell.stdin(Stdio::null()).stdout(io::stderr()).process_group(group.as_raw_nonzero().get());
        let mut child = shell.spawn()?;
        let status = stop.run_until_cancelled(tokio::time::timeout(self.timeout, child.wait())).await;
        let status = status.and_then(Result::ok);
        // Signals fail only if no process is left to get them.
        if status.is_none() {
            let _ = kill_process_group(group, Signal::TERM);
            let _ = tokio::time::timeout(GRACE, child.wait()).await;
        }
        let _ = kill_process_group(group, Signal::KILL);
        status.transpose()
    }

    fn uri(&self) -> String {
        match self.gateway.strip_prefix("unix://") {
            Some(path) => unix_uri(self.temporary, Path::new(path)),
            None => format!("nbd://{}/{}", self.gateway, self.temporary),
        }
    }
}
