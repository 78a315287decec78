//! `quoin before-shutdown`, with which `quoin-shutdown.service` stops. That begins as soon as the machine shuts down, and
//! the roles, the disks' processes and the network stay until it ends.
//!
//! systemd cannot order this by itself. It takes a filesystem that was mounted by hand for a local one, and unmounts it
//! after all services, including the gateway. So this command lets everything else stop, and then unmounts what is left.

mod cluster;
mod disks;

use crate::failure::Failure;
use crate::roles;
use crate::systemd::{self, Job};
use crate::units::duration::Period;
use clap::Args;
use disks::Disks;
use quoin_service::logging::LogFormat;
use std::time::Duration;
use tokio::time::sleep;

pub(crate) const COMMAND: &str = "before-shutdown";
pub(crate) const UNIT: &str = "quoin-shutdown.service";
/// The targets on the way to which the roles stop.
const TARGETS: [&str; 3] = ["shutdown.target", "rescue.target", "emergency.target"];
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
pub(crate) struct ShutdownArgs {
    /// How long to keep serving other machines, once this one has stopped its own programs
    #[arg(long, env = "QUOIN_SERVE_OTHERS", value_name = "DURATION", default_value = "5m")]
    serve_others: Period,
}

pub(crate) async fn run(args: &ShutdownArgs) -> Result<(), Failure> {
    let jobs = systemd::jobs().await.ok_or_else(|| Failure::unavailable("systemd does not list its jobs"))?;
    if !is_shutdown(&jobs) {
        return Ok(());
    }
    roles::start_command_log("shutdown", &quoin_service::host::name(), LogFormat::Text)?;
    let mut cluster = cluster::find();
    let own_part = async {
        let mut disks = Disks::default();
        until_others_have_stopped(&mut disks).await;
        disks.release().await;
    };
    tokio::select! {
        () = own_part => {}
        never = cluster.keep_reporting() => match never {},
    }
    cluster.serve(args.serve_others.0).await;
    Ok(())
}

fn is_shutdown(jobs: &[Job]) -> bool {
    jobs.iter().any(|job| job.kind == "start" && TARGETS.contains(&job.unit.as_str()))
}

/// Waits until systemd has stopped all that does not wait for this unit. A service may need a volume for that without
/// saying so, and without having a file open.
async fn until_others_have_stopped(disks: &mut Disks) {
    let mut before = None;
    loop {
        disks.keep_working();
        let jobs = systemd::jobs().await.unwrap_or_default();
        // Between two jobs, none runs for a moment.
        if !is_stopping_others(&jobs) && before.as_ref() == Some(&jobs) {
            return;
        }
        before = Some(jobs);
        sleep(POLL_INTERVAL).await;
    }
}

fn is_stopping_others(jobs: &[Job]) -> bool {
    jobs.iter().any(|job| job.is_running && job.kind == "stop" && job.unit != UNIT)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(unit: &str, kind: &str, is_running: bool) -> Job {
        Job { unit: unit.to_owned(), kind: kind.to_owned(), is_running }
    }

    #[test]
    fn only_a_shutdown_counts_and_only_jobs_that_will_end_are_waited_for() {
        let mut jobs = vec![job(UNIT, "stop", true), job("quoin-gateway.service", "stop", false)];
        assert!(!is_shutdown(&jobs));
        jobs.extend([job("shutdown.target", "start", false), job("dev-nbd0.device", "start", true)]);
        assert!(is_shutdown(&jobs) && !is_stopping_others(&jobs));
        jobs.push(job("postgresql.service", "stop", true));
        assert!(is_stopping_others(&jobs));
    }
}
