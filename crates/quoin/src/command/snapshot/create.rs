//! `quoin snapshot create`.

use super::group;
use super::names::Names;
use crate::client::{Client, Cluster};
use crate::command::repeat::{RepeatFlag, with_changed};
use crate::command::volume::lookup;
use crate::command::wait::wait_until;
use crate::failure::Failure;
use crate::units::duration::Period;
use crate::view::{Report, json};
use clap::Args;
use quoin_api::v1::{CreateSnapshotRequest, Freeze, Snapshot, SnapshotState};
use tokio::time::Instant;

#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    #[command(flatten)]
    names: Names,
    /// How long to wait until a majority of the copies has it
    #[arg(long, value_name = "DURATION", default_value = "30s", conflicts_with = "no_wait")]
    #[arg(num_args = 0..=1, default_missing_value = "30s")]
    wait: Period,
    /// Return as soon as the snapshot is started, without waiting until it is ready
    #[arg(long)]
    no_wait: bool,
    #[command(flatten)]
    repeat: RepeatFlag,
}

pub(crate) async fn run(client: &Client, args: CreateArgs) -> Result<Report, Failure> {
    let Names { volumes, name } = args.names;
    let [volume] = volumes.as_slice() else {
        return group::create(client, volumes, name, (!args.no_wait).then_some(args.wait.0), args.repeat)
            .await;
    };
    let start = Instant::now();
    let request = CreateSnapshotRequest { volume: volume.clone(), name: name.clone(), no_wait: args.no_wait };
    let create = lookup::ask_about(client, volume, Cluster::create_snapshot, request);
    let (mut snapshot, is_new) =
        args.repeat.find_or_create(async || find(client, volume, &name).await, create).await?;
    if !args.no_wait && snapshot.state() != SnapshotState::Ready {
        let started = snapshot;
        snapshot = wait_until(async || match refresh(client, volume, &started).await? {
            snapshot if snapshot.state() == SnapshotState::Ready => Ok(Some(snapshot)),
            _ if start.elapsed() >= args.wait.0 => Err(still_taking(volume, &name)),
            _ => Ok(None),
        })
        .await?;
    }
    let verb = if args.no_wait { "taking" } else { "took" };
    let text = match is_new {
        true => format!("{verb} snapshot {name} of {volume}\n{}", about_freeze(volume, &snapshot)),
        false => format!("snapshot {name} of {volume} already exists\n"),
    };
    Ok(with_changed(Report::new(text, json::Snapshot::of(volume, &snapshot)), is_new))
}

/// The snapshot with this name, if there is one. It must be usable.
pub(super) async fn find(client: &Client, volume: &str, name: &str) -> Result<Option<Snapshot>, Failure> {
    match lookup::get(client, volume).await?.snapshots.into_iter().find(|one| one.name == name && !one.hidden)
    {
        Some(found) if found.incomplete => Err(Failure::failed(format!(
            "snapshot {name} of {volume} already exists, but its source is lost"
        ))),
        found => Ok(found),
    }
}

/// A line about the snapshot's filesystem, if freezing it was tried.
pub(super) fn about_freeze(volume: &str, snapshot: &Snapshot) -> String {
    match (snapshot.freeze(), snapshot.freeze().failure()) {
        (_, Some(why)) => format!(
            "warning: the filesystem of {volume} was not frozen, because {why}; \
             the snapshot may lack what programs had not synced\n"
        ),
        (Freeze::Frozen, _) => format!("the filesystem of {volume} was frozen for it\n"),
        (Freeze::External, _) => format!("another program had frozen the filesystem of {volume}\n"),
        _ => String::new(),
    }
}

async fn refresh(client: &Client, volume: &str, started: &Snapshot) -> Result<Snapshot, Failure> {
    let snapshots = lookup::get(client, volume).await?.snapshots;
    // It has a higher id if another attachment has to take it.
    let is_it = |one: &Snapshot| one.id == started.id || (one.id > started.id && one.name == started.name);
    snapshots.into_iter().find(is_it).ok_or_else(|| {
        Failure::failed(format!(
            "snapshot {} was deleted, or abandoned because the volume was taken from its gateway",
            started.name
        ))
        .hint("take it again")
    })
}

fn still_taking(volume: &str, name: &str) -> Failure {
    Failure::unavailable(format!("snapshot {name} of {volume} is not ready yet")).hint(
        "it will become ready when a gateway is online and a majority of the copies answers: see `quoin status`",
    )
}
