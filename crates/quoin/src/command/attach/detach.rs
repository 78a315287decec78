//! `quoin detach`: detaches a volume that `quoin attach` has attached, and may then unpublish it.

use super::error::failure;
use super::publication::{PublicationArgs, Publisher, WAIT_DEFAULT, exclude_others, keep_trying};
use super::{GatewayFlag, devices};
use crate::command::wait::{Deadline, wait_until};
use crate::common_args::Output;
use crate::failure::{Failure, Kind};
use crate::units::duration::Period;
use crate::view::Report;
use clap::Args;
use quoin_attach::device::{Attached, Places};
use quoin_attach::{Error, State, Users};
use quoin_service::poll;
use rustix::process::{Signal, set_parent_process_death_signal};
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;

/// How long a program that is ending may take to close the disk.
const CLOSE_MAX: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
pub(crate) struct DetachArgs {
    /// The output format, also for errors
    #[arg(long, value_enum, default_value_t)]
    pub(crate) output: Output,
    /// The volume, or its device
    #[arg(value_name = "VOLUME|/dev/nbdN")]
    name: String,
    /// Detach it even if it is in use; data that has not been written yet is lost
    #[arg(long)]
    force: bool,
    /// Discard unwritten data if it cannot be written within this time. A disk that is in use is still refused
    #[arg(long, value_name = "DURATION", conflicts_with = "force")]
    force_after: Option<Period>,
    /// Succeed if it is not attached, and remove a disk that has failed
    #[arg(long)]
    if_attached: bool,
    /// Then end the publication to this machine's gateway. It includes --if-attached
    #[arg(long)]
    unpublish: bool,
    /// End the publications to all other gateways, too
    #[arg(long, requires = "unpublish")]
    fence_others: bool,
    /// Give up after this time [default: 60s with --unpublish, otherwise no limit]
    #[arg(long, value_name = "DURATION")]
    wait: Option<Option<Period>>,
    /// End when this process does
    #[arg(long, hide = true, value_name = "PID")]
    child_of: Option<u32>,
    #[command(flatten)]
    gateway: GatewayFlag,
    #[command(flatten)]
    publication: PublicationArgs,
}

impl DetachArgs {
    fn time_limit(&self) -> Option<Period> {
        let flush = self.force_after.map_or(Duration::ZERO, |period| period.0);
        self.wait.flatten().or(self.unpublish.then_some(Period(WAIT_DEFAULT.0 + flush)))
    }

    fn is_repeatable(&self) -> bool {
        self.if_attached || self.unpublish
    }
}

pub(crate) async fn run(args: &DetachArgs) -> Result<Report, Failure> {
    args.child_of.map_or(Ok(()), end_with)?;
    let deadline = Deadline::after(args.time_limit());
    // Without its disk, a path does not say which volume to unpublish.
    let volume = match args.is_repeatable() && !(args.unpublish && args.name.starts_with('/')) {
        true => devices::find(&args.name)?.map_or_else(|| args.name.clone(), |disk| disk.backend.volume),
        false => devices::named(&args.name)?.backend.volume,
    };
    let _alone = if args.unpublish { Some(exclude_others(&volume, deadline).await?) } else { None };
    let disk = devices::of_volume(&volume)?;
    let mut text = format!("{volume} is not attached\n");
    let mut forced = false;
    if let Some(disk) = &disk {
        let late = || {
            Failure::unavailable(format!("{} could not be flushed and detached in time", disk.device))
                .hint("`quoin status` shows what is missing; --force discards unwritten data")
        };
        forced = deadline.limit(remove(args, disk), late).await?;
        text = format!("detached {volume} from {}{}\n", disk.device, if forced { " by force" } else { "" });
    }
    let mut unpublished = Vec::new();
    if args.unpublish && !volume.contains('@') {
        let gateway =
            disk.as_ref().map_or_else(|| args.gateway.address(), |disk| Ok(disk.backend.gateway.clone()))?;
        match unpublish(args, &volume, &gateway, deadline).await {
            // Cleaning up after a deleted volume must succeed, but a misspelt name must not pass for a fence.
            Err(gone) if gone.kind == Kind::NotFound && !args.fence_others => {
                text.push_str("nothing was unpublished, because the cluster has no such volume\n");
            }
            ended => unpublished = ended?,
        }
    }
    text.extend(
        unpublished.iter().map(|gateway| format!("gateway {gateway} can no longer read or write it\n")),
    );
    let json = serde_json::json!({
        "volume": volume,
        "device": disk.as_ref().map(|disk| disk.device.to_string()),
        "detached": disk.is_some(),
        "forced": forced,
        "unpublished": unpublished,
    });
    Ok(Report::new(text, json))
}

/// Returns whether unwritten data may have been discarded.
async fn remove(args: &DetachArgs, disk: &Attached) -> Result<bool, Failure> {
    let detach =
        async |force: bool| quoin_attach::detach(disk.clone(), force).await.map_err(|error| failure(&error));
    if args.force {
        return detach(true).await.map(|()| true);
    }
    // These may go on to use force or to fence. A plain detach refuses only what the kernel calls busy.
    let may_force = args.force_after.is_some() || args.is_repeatable();
    if may_force {
        check_unused(disk).await?;
    }
    let outcome = match (args.force_after, args.time_limit()) {
        (Some(_), _) => Deadline::after(args.force_after).run(keep_detaching(disk)).await,
        (None, Some(_)) => Some(detach_in_child(disk).await.map(|()| false)),
        (None, None) => Some(detach(false).await.map(|()| false)),
    };
    match outcome {
        Some(Err(refused)) if may_force && !is_busy(disk, &refused) && has_failed(disk) => {}
        Some(done) => return done,
        None => {}
    }
    // Somebody may have begun to use it while the flush was waiting.
    check_unused(disk).await?;
    detach(true).await.map(|()| true)
}

/// Tries until the disk is gone, is in use or has failed: its daemon may only be restarting. Returns whether a flush
/// may have failed on the way, which Linux reports only once.
async fn keep_detaching(disk: &Attached) -> Result<bool, Failure> {
    let mut may_have_discarded = false;
    wait_until(async || match detach_in_child(disk).await {
        Ok(()) => Ok(Some(may_have_discarded)),
        Err(refused) if is_busy(disk, &refused) || has_failed(disk) => Err(refused),
        Err(refused) if refused == failure(&Error::NotPermitted) => Err(refused),
        Err(refused) => {
            may_have_discarded |= refused.kind != Kind::Unavailable;
            check_unused(disk).await.map(|()| None)
        }
    })
    .await
}

/// The kernel may know of more users than `check_unused`.
fn is_busy(disk: &Attached, refused: &Failure) -> bool {
    *refused == failure(&Error::Busy(disk.device))
}

fn has_failed(disk: &Attached) -> bool {
    Places::default().state(&as_it_is_now(disk)) == Some(State::Failed)
}

/// Its process and its mounts may have changed.
fn as_it_is_now(disk: &Attached) -> Attached {
    devices::of_volume(&disk.backend.volume).ok().flatten().unwrap_or_else(|| disk.clone())
}

pub(super) async fn check_unused(disk: &Attached) -> Result<(), Failure> {
    let is_unused = disk.mounted_at.is_empty()
        && poll::until(CLOSE_MAX, CLOSE_MAX / 10, || !Users::find().have(&as_it_is_now(disk))).await;
    is_unused.then_some(()).ok_or_else(|| failure(&Error::Busy(disk.device)))
}

/// A process cannot exit while it waits for a flush, not even by SIGKILL. So a command with a time limit leaves that to
/// a child, which does nothing more after the flush if this future was dropped. Nor does it then count as a user of
/// the disk: `/proc` lists no open files for a process whose main thread has ended.
async fn detach_in_child(disk: &Attached) -> Result<(), Failure> {
    let not_started = |error| Failure { kind: Kind::Unavailable, ..Failure::io("start a process", &error) };
    let mut command = Command::new(std::env::current_exe().map_err(not_started)?);
    command
        .args(["detach", &disk.backend.volume, "--output", "json"])
        .stdin(Stdio::null())
        .kill_on_drop(true);
    command.arg(format!("--child-of={}", std::process::id()));
    let ended = command.output().await.map_err(not_started)?;
    if ended.status.success() {
        return Ok(());
    }
    let said: serde_json::Value = serde_json::from_slice(&ended.stderr).unwrap_or_default();
    match serde_json::from_value::<Failure>(said["error"].clone()) {
        Ok(gone) if gone.kind == Kind::NotFound => Ok(()),
        Ok(refused) => Err(refused),
        Err(_) => Err(Failure::failed(format!("detaching {} ended with {}", disk.device, ended.status))),
    }
}

/// A child that outlived its killed parent could detach a disk that has been put to use again.
fn end_with(parent: u32) -> Result<(), Failure> {
    let is_tied = set_parent_process_death_signal(Some(Signal::KILL)).is_ok()
        && std::os::unix::process::parent_id() == parent;
    is_tied.then_some(()).ok_or_else(|| Failure::failed("the command that started this one has ended"))
}

async fn unpublish(
    args: &DetachArgs,
    volume: &str,
    gateway: &str,
    deadline: Deadline,
) -> Result<Vec<String>, Failure> {
    let attempt = async || {
        Publisher::find(&args.publication, volume, gateway).await?.unpublish(args.fence_others).await
    };
    keep_trying(deadline, attempt).await.map_err(|cause| match cause.kind {
        Kind::NotFound => cause,
        _ => Failure {
            message: format!("{volume} is detached, but may still be published: {}", cause.message),
            ..cause
        },
    })
}
