//! `quoin attach-daemon`: serves all disks of this machine, or checks that a daemon does.

use crate::command::{block_on, run_role};
use crate::failure::Failure;
use crate::options::RoleArgs;
use crate::options::attach_daemon::AttachDaemonOptions;
use crate::{roles, view};
use clap::{ArgMatches, Args};
use quoin_attach::daemon;
use std::time::Duration;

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
    let answer = tokio::time::timeout(ANSWER_MAX, daemon::states()).await;
    let answer = answer.map_err(|_| Failure::unavailable("the daemon did not answer in time"))?;
    let disks = answer.map_err(|refusal| Failure::unavailable(refusal.message))?.len();
    view::print(&format!("ready; disks: {disks}\n")).map(drop)
}
