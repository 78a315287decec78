//! `quoin snapshot create` and `delete` for several volumes at once.

use super::create::{self, about_freeze};
use crate::client::{Client, Cluster};
use crate::command::repeat::{RepeatFlag, with_changed};
use crate::command::volume::lookup;
use crate::command::wait::wait_until;
use crate::failure::Failure;
use crate::view::{Report, json};
use quoin_api::v1::{
    CreateSnapshotGroupReply, CreateSnapshotGroupRequest, DeleteSnapshotsRequest, ListSnapshotsRequest,
    ListedSnapshot, Snapshot, SnapshotState,
};
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

pub(super) async fn create(
    client: &Client,
    volumes: Vec<String>,
    name: String,
    wait: Option<Duration>,
    repeat: RepeatFlag,
) -> Result<Report, Failure> {
    let (start, all) = (Instant::now(), volumes.join(", "));
    let request =
        CreateSnapshotGroupRequest { volumes: volumes.clone(), name: name.clone(), no_wait: wait.is_none() };
    let create = async { Ok(client.ask(Cluster::create_snapshot_group, request).await?) };
    let (CreateSnapshotGroupReply { id, mut snapshots }, is_new) =
        repeat.find_or_create(async || find(client, &volumes, &name).await, create).await?;
    let is_ready = |snapshots: &[Snapshot]| snapshots.iter().all(|one| one.state() == SnapshotState::Ready);
    if let Some(wait) = wait.filter(|_| !is_ready(&snapshots)) {
        snapshots = wait_until(async || match in_order(&members(client, id).await?, &volumes) {
            None => Err(Failure::failed(format!("the snapshots `{name}` could not be taken together, so none was kept"))
                .hint("`quoin events` says why")),
            Some(snapshots) if is_ready(&snapshots) => Ok(Some(snapshots)),
            Some(_) if start.elapsed() < wait => Ok(None),
            Some(_) => Err(Failure::unavailable(format!("snapshot {name} of {all} is not ready yet")).hint(
                "each volume needs a gateway and a majority of its copies, or the group is soon given up: see `quoin status`",
            )),
        })
        .await?;
    }
    let verb = if wait.is_some() { "took" } else { "taking" };
    let freezes: String =
        volumes.iter().zip(&snapshots).map(|(volume, one)| about_freeze(volume, one)).collect();
    let shapes: Vec<_> =
        volumes.iter().zip(&snapshots).map(|(volume, one)| json::Snapshot::of(volume, one)).collect();
    let text = match is_new {
        true => format!("{verb} snapshot {name} of {all} at one instant\n{freezes}"),
        false => format!("snapshot {name} of {all} already exists, from one instant\n"),
    };
    Ok(with_changed(Report::new(text, json!({ "snapshots": shapes })), is_new))
}

/// The group with this name, if there is one. It must include all these volumes.
async fn find(
    client: &Client,
    volumes: &[String],
    name: &str,
) -> Result<Option<CreateSnapshotGroupReply>, Failure> {
    let Some(first) = create::find(client, &volumes[0], name).await? else { return Ok(None) };
    let id = first.group.map(|group| group.id);
    let members = match id {
        Some(id) => members(client, id).await?,
        None => Vec::new(),
    };
    let is_usable = |all: &Vec<Snapshot>| all.iter().all(|one| !one.hidden && !one.incomplete);
    let found = id.zip(in_order(&members, volumes).filter(is_usable));
    found.map(|(id, snapshots)| Some(CreateSnapshotGroupReply { id, snapshots })).ok_or_else(|| {
        Failure::failed(format!(
            "snapshot {name} of {} already exists, but not together with the others",
            volumes[0]
        ))
        .hint("choose another name")
    })
}

async fn members(client: &Client, group: u64) -> Result<Vec<ListedSnapshot>, Failure> {
    let request = ListSnapshotsRequest { group, ..Default::default() };
    Ok(client.ask(Cluster::list_snapshots, request).await?.snapshots)
}

/// The snapshot of each of these volumes; `None` if one is missing.
fn in_order(members: &[ListedSnapshot], volumes: &[String]) -> Option<Vec<Snapshot>> {
    let of = |volume: &String| members.iter().find(|one| one.volume_name == *volume)?.snapshot.clone();
    volumes.iter().map(of).collect()
}

/// The volumes in the group of a snapshot. One that was taken alone counts as a group of its own.
pub(super) async fn volumes_with(client: &Client, volume: &str, name: &str) -> Result<Vec<String>, Failure> {
    let snapshots = lookup::get(client, volume).await?.snapshots;
    let Some(group) = snapshots.iter().find(|one| one.name == name).and_then(|one| one.group) else {
        return Ok(vec![volume.to_owned()]);
    };
    Ok(members(client, group.id).await?.into_iter().map(|one| one.volume_name).collect())
}

pub(super) async fn delete(client: &Client, volumes: Vec<String>, name: String) -> Result<Report, Failure> {
    let request = DeleteSnapshotsRequest { volumes: volumes.clone(), name: name.clone() };
    client.ask(Cluster::delete_snapshots, request).await?;
    let mut text = format!("deleted snapshot {name} of {}\n", volumes.join(", "));
    for volume in &volumes {
        text += &super::hold::still_needed(client, volume, &name).await;
    }
    Ok(Report::new(text, json!({ "volumes": volumes, "deleted": name })))
}
