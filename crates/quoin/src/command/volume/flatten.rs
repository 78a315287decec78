//! `quoin volume flatten`, and waiting until a volume is filled.

use super::lookup;
use crate::client::{Client, Cluster};
use crate::command::wait::{Deadline, Progress, wait_until};
use crate::failure::Failure;
use crate::units::duration::Period;
use crate::view::{Report, json, words};
use clap::Args;
use quoin_api::v1::{FlattenVolumeRequest, ListEventsRequest, Volume};
use std::time::Duration;
use tokio::time::Instant;

/// For how long a restore may be held up before a wait fails. Movers restart, and buckets fail now and then.
const RESTORE_PATIENCE: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
pub(crate) struct FlattenArgs {
    /// The volume's name
    name: String,
    #[command(flatten)]
    wait: FillWait,
}

/// The `--wait` of the commands that leave a volume filling.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct FillWait {
    /// Wait for the copying that follows in the background, and show its progress. --wait=10m sets a limit
    // A name may follow it.
    #[arg(long, value_name = "DURATION", require_equals = true)]
    wait: Option<Option<Period>>,
}

impl FillWait {
    /// The end of a wait that begins now, or `None` without `--wait`.
    pub(crate) fn deadline(self) -> Option<Deadline> {
        self.wait.map(Deadline::after)
    }
}

pub(crate) async fn run(client: &Client, args: FlattenArgs) -> Result<Report, Failure> {
    let (name, volume) = (&args.name, lookup::get(client, &args.name).await?);
    if volume.source.is_none() && volume.rollback.is_none() {
        return Ok(Report::new(
            format!("{name} has no source, so there is nothing to copy\n"),
            json::Volume::from(&volume),
        ));
    }
    let request = FlattenVolumeRequest { volume: Some(volume.reference()) };
    let mut volume = client.ask(Cluster::flatten_volume, request).await?;
    if let Some(deadline) = args.wait.deadline() {
        volume = filled_within(client, &volume, volume.restoring().is_some(), deadline).await?;
    }
    let text = match volume.source {
        None => format!("flattened {name}: it no longer needs its source\n"),
        Some(_) => format!("flattening {name}; `quoin volume show {name}` shows the progress\n"),
    };
    Ok(Report::new(text, json::Volume::from(&volume)))
}

/// Like [`until_filled`], up to a deadline.
pub(crate) async fn filled_within(
    client: &Client,
    volume: &Volume,
    is_restore: bool,
    deadline: Deadline,
) -> Result<Volume, Failure> {
    if let Some(ended) = deadline.run(until_filled(client, volume, is_restore)).await {
        return ended;
    }
    // The wait for another volume may have used up the time, while this one was filled.
    let now = lookup::get_again(client, volume).await?;
    let Some(fill) = &now.fill else { return until_filled(client, volume, is_restore).await };
    let name = &now.name;
    Err(Failure::unavailable(format!("volume {name} is not filled yet: {}", words::progress(fill)))
        .hint(format!("the copying continues; `quoin volume flatten {name} --wait` waits for it again")))
}

/// Waits until nothing is left to copy. If the command is interrupted, the copying continues. Only the caller can
/// tell whether this is a restore, because one may have been given up before the wait begins.
async fn until_filled(client: &Client, volume: &Volume, is_restore: bool) -> Result<Volume, Failure> {
    let mut bar = Progress::new(client.output, "{bar:30} {elapsed} {msg}");
    let (mut was_well_at, mut restore) = (Instant::now(), volume.restoring().map(|one| one.id));
    wait_until(async || {
        let now = lookup::get_again(client, volume).await?;
        restore = restore.or(now.restoring().map(|one| one.id));
        if (is_restore || restore.is_some()) && is_given_up(client, &now, restore).await? {
            let message = format!("the restore of volume {} was given up before it was complete", now.name);
            return Err(Failure::failed(message).hint("`quoin events` shows what has happened to the volume"));
        }
        if now.source_trouble.is_empty() {
            was_well_at = Instant::now();
        } else if now.restoring().is_none() || was_well_at.elapsed() >= RESTORE_PATIENCE {
            let message = format!("volume {} cannot be filled now: {}", now.name, now.source_trouble);
            return Err(
                Failure::unavailable(message).hint("it continues as soon as it can: see `quoin status`")
            );
        }
        let Some(fill) = &now.fill else { return Ok(Some(now)) };
        let text =
            if now.source_trouble.is_empty() { words::progress(fill) } else { now.source_trouble.clone() };
        bar.show(fill.done_bytes, fill.total_bytes.max(1), text);
        Ok(None)
    })
    .await
}

/// Whether a rollback is taking the place of a restore, or an operator has removed its backup from the volume.
async fn is_given_up(client: &Client, volume: &Volume, restore: Option<u64>) -> Result<bool, Failure> {
    if let Some(source) = volume.source {
        return Ok(restore.is_some_and(|restore| source.snapshot != restore || volume.rollback.is_some()));
    }
    let events = client.ask(Cluster::list_events, ListEventsRequest::default()).await?.events;
    let kinds = events.iter().filter(|event| event.subject == volume.name).map(|event| event.kind.as_str());
    let mut since_copied = kinds.rev().take_while(|kind| *kind != "volume_restored");
    Ok(since_copied.any(|kind| kind == "volume_source_forgotten"))
}
