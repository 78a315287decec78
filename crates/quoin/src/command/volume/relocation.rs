//! Waits for the copies of a volume whose placement has changed. The managers move them, with or without the command.

use crate::client::{Client, Cluster};
use crate::command::wait::{NoWaitArgs, Progress, wait_until};
use crate::failure::Failure;
use crate::view::placement;
use quoin_api::v1::{GetVolumeRequest, Volume};
use std::time::Duration;
use tokio::time::Instant;

/// Shorter obstacles are usual, such as a node that restarts or still has to drop a copy.
const BLOCKED_MAX: Duration = Duration::from_secs(30);

pub(super) async fn wait(client: &Client, answer: Volume, args: &NoWaitArgs) -> Result<Volume, Failure> {
    let Some(first) = answer.relocation.as_ref().filter(|_| !args.no_wait) else { return Ok(answer) };
    let name = &answer.name;
    let unfinished = |what: &str| {
        Failure::unavailable(format!("volume {name} {what}"))
            .hint(format!("the move continues by itself; `quoin volume show {name}` shows how far it is"))
    };
    let mut bar = Progress::new(client.output, "{bar:30} {percent:>3} %, {elapsed} {msg}");
    let mut unblocked_at = Instant::now();
    let waiting = wait_until(async || {
        let request = GetVolumeRequest { name: String::new(), volume: Some(answer.reference()) };
        let volume = client.ask(Cluster::get_volume, request).await?;
        if volume.placement != answer.placement {
            return Err(Failure::failed(format!("volume {name} was given another placement meanwhile"))
                .hint(format!("see `quoin volume show {name}`")));
        }
        let Some(left) = &volume.relocation else { return Ok(Some(volume)) };
        bar.show(
            first.copies.saturating_sub(left.copies).into(),
            first.copies.into(),
            placement::moving(left),
        );
        if left.obstacle.is_empty() {
            unblocked_at = Instant::now();
        } else if unblocked_at.elapsed() >= BLOCKED_MAX {
            return Err(unfinished(&format!("cannot move now: {}", left.obstacle)));
        }
        Ok(None)
    });
    args.deadline().limit(waiting, || unfinished("is still moving")).await
}

/// Lines for the report.
pub(super) fn outcome(volume: &Volume) -> String {
    let (name, pool) = (&volume.name, volume.pool());
    let mut text = match volume.relocation {
        Some(_) => format!("Its copies are moving; `quoin volume show {name}` shows how far they are.\n"),
        None => format!("All its copies are in place, in pool {pool}.\n"),
    };
    if volume.source.is_some() && volume.fill.is_none() {
        text += &format!(
            "It still reads unchanged data from the disks of its source; `quoin volume flatten {name}` copies that, too.\n"
        );
    }
    text
}
