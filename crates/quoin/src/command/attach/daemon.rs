//! `quoin attach-daemon`: serves all disks of this machine, or checks that a daemon does.

use crate::command::run_role;
use crate::command::wait::{time_limit, wait_until};
use crate::failure::{Failure, Kind};
use crate::options::RoleArgs;
use crate::options::attach_daemon::AttachDaemonOptions;
use crate::runtime::block_on;
use crate::units::duration::Period;
use crate::{roles, view};
use clap::{ArgMatches, Args};
use quoin_attach::Options;
use quoin_attach::daemon::{self, Cause, RequestError};
use quoin_attach::device::Places;
use std::time::Duration;
use tokio::time::Instant;

const ANSWER_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub(crate) struct AttachDaemonArgs {
    /// Only check that a daemon runs and has taken over the disks
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    pub(crate) role: RoleArgs<AttachDaemonOptions>,
}

pub(crate) fn run(args: AttachDaemonArgs, matches: &ArgMatches) -> Result<(), Failure> {
    run_role(args.role, matches, |config, logging| {
        if args.check { block_on(check()) } else { roles::attach_daemon(config, logging) }
    })
}

async fn check() -> Result<(), Failure> {
    let count = disks().await?;
    view::print(&format!("ready; disks: {count}\n")).map(drop)
}

/// Asks the daemon how many disks it serves.
pub(super) async fn disks() -> Result<usize, Failure> {
    let answer = tokio::time::timeout(ANSWER_MAX, daemon::states()).await;
    let answer = answer.map_err(|_| Failure::unavailable("the daemon did not answer in time"))?;
    Ok(answer.map_err(refused)?.len())
}

/// Lets the daemon attach a volume, and returns the disk. `wait` is the flag of that name.
pub(super) async fn attach(options: &Options, wait: Option<Option<Period>>) -> Result<String, Failure> {
    let start = Instant::now();
    let may_pass = |error: &RequestError| match error.cause {
        Cause::NoDaemon | Cause::Unavailable => true,
        Cause::InUse => Places::default().server(&options.volume).is_none(),
        Cause::NotFound | Cause::Other => false,
    };
    wait_until(async || match (daemon::attach(options).await, wait) {
        (Ok(device), _) => Ok(Some(device.to_string())),
        (Err(error), Some(time)) if may_pass(&error) => match start.elapsed() < time_limit(time) {
            true => Ok(None),
            false => Err(Failure { kind: Kind::Unavailable, ..refused(error) }),
        },
        (Err(error), _) => Err(refused(error)),
    })
    .await
}

fn refused(RequestError { cause, message }: RequestError) -> Failure {
    match cause {
        Cause::NoDaemon => {
            Failure::unavailable(message).hint("run `systemctl enable --now quoin-attach-daemon`")
        }
        Cause::Unavailable => Failure::unavailable(message).hint("`quoin status` shows what is missing"),
        Cause::NotFound => Failure::not_found(message),
        Cause::InUse | Cause::Other => Failure::failed(message),
    }
}
