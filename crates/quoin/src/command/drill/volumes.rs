//! What a drill asks the managers about its volumes: creating, comparing, keeping and deleting them.

use super::{Context, load};
use crate::client::{Client, Cluster};
use crate::command::volume::create::until_ready;
use crate::command::volume::lookup;
use crate::command::wait::{wait_until, while_pending};
use crate::failure::Failure;
use crate::units::size::Size;
use quoin_api::v1;
use quoin_cluster::rules::{DRILL_LABEL, TEMPORARY_LABEL};
use quoin_diagnosis::words::list;
use quoin_drill::{Sight, Trouble, Verdict};
use quoin_reader_shell::{Error, Found, Mismatch, compare};
use quoin_types::NodeId;
use std::time::Duration;
use tokio::time::Instant;
use tonic::Code;

/// How long a healthy cluster may take to carry out a change, or to answer a read.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);

pub(super) fn failed(failure: impl Into<Failure>) -> Trouble {
    Verdict::Failed.because(failure.into().message)
}

pub(super) async fn status(client: &Client) -> Result<v1::ClusterStatus, Failure> {
    Ok(client.ask(Cluster::get_status, v1::GetStatusRequest { brief: true }).await?)
}

pub(super) async fn look(client: &Client, name: &str) -> Result<Sight, Failure> {
    Ok(Sight { status: status(client).await?, volume: lookup::get(client, name).await? })
}

/// Some identities may create volumes but not move them, and would skip most steps. A move of no volume tells.
pub(super) async fn check_admin(client: &Client) -> Result<(), Failure> {
    match client.ask(Cluster::move_replica, v1::MoveReplicaRequest::default()).await {
        Err(status) if matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated) => {
            Err(Failure::failed("a drill needs an admin's identity")
                .hint("run it as root on a manager's machine, after `quoin login`, or with --identity"))
        }
        _ => Ok(()),
    }
}

/// The request for a volume with the user's options.
pub(super) fn wanted(cx: &Context<'_>, name: &str, bytes: u64) -> Result<v1::CreateVolumeRequest, Failure> {
    let mut request = cx.args.volume.request(name, Some(Size(bytes)), cx.args.encrypt.as_ref())?;
    request.labels.extend([DRILL_LABEL, TEMPORARY_LABEL].map(|key| (key.to_owned(), "true".to_owned())));
    Ok(request)
}

/// Creates a volume, which is temporary until it is [kept](keep).
pub(super) async fn create(client: &Client, request: v1::CreateVolumeRequest) -> Result<v1::Volume, Failure> {
    while_pending(async || client.ask(Cluster::create_volume, request.clone()).await).await?;
    until_ready(client, &request.name, Instant::now(), PATIENCE).await
}

pub(super) async fn keep(client: &Client, name: &str) -> Result<(), Failure> {
    let request = v1::ModifyVolumeRequest {
        volume: Some(lookup::get(client, name).await?.reference()),
        remove_labels: vec![TEMPORARY_LABEL.to_owned()],
        ..Default::default()
    };
    client.ask(Cluster::modify_volume, request).await?;
    Ok(())
}

/// Deletes a drill's volume if it exists, or warns. It uses force, because the gateway may have just been killed.
pub(super) async fn delete(client: &Client, name: &str) {
    let deleted = async {
        let request = v1::GetVolumeRequest { name: name.to_owned(), volume: None };
        if client.ask(Cluster::get_volume, request).await?.labels.contains_key(DRILL_LABEL) {
            let request = v1::DeleteVolumeRequest {
                name: name.to_owned(),
                force: true,
                now: true,
                ..Default::default()
            };
            client.ask(Cluster::delete_volume, request).await?;
        }
        Ok::<(), tonic::Status>(())
    };
    if let Some(status) = deleted.await.err().filter(|status| status.code() != Code::NotFound) {
        eprintln!("warning: cannot delete volume {name}: {}", Failure::from(status).message);
    }
}

/// Takes a snapshot, and returns its name once it is ready.
pub(super) async fn snapshot(client: &Client, volume: &str) -> Result<String, Failure> {
    let name = format!("check-{:08x}", load::new_id() >> 32);
    let request = v1::CreateSnapshotRequest { volume: volume.to_owned(), name: name.clone(), no_wait: false };
    client.ask(Cluster::create_snapshot, request).await?;
    let is_ready = |one: &v1::Snapshot| one.name == name && one.state() == v1::SnapshotState::Ready;
    until(client, volume, "its snapshot", |sight| sight.volume.snapshots.iter().any(is_ready)).await?;
    Ok(name)
}

pub(super) async fn delete_snapshot(client: &Client, volume: &str, name: String) -> Result<(), Trouble> {
    let request = v1::DeleteSnapshotRequest { volume: volume.to_owned(), name };
    client.ask(Cluster::delete_snapshot, request).await.map(drop).map_err(failed)
}

/// Waits until something is true of a volume.
pub(super) async fn until(
    client: &Client,
    name: &str,
    what: &str,
    is_so: impl Fn(&Sight) -> bool,
) -> Result<Sight, Failure> {
    let start = Instant::now();
    wait_until(async || match look(client, name).await {
        Ok(sight) if is_so(&sight) => Ok(Some(sight)),
        _ if start.elapsed() < PATIENCE => Ok(None),
        Ok(_) => Err(Failure::unavailable(format!("volume {name} is still waiting for {what}"))),
        Err(failure) => Err(failure),
    })
    .await
}

/// Q4: compares a volume's copies. If they differ, the snapshot stays as evidence.
pub(super) async fn compare_copies(client: &Client, volume: &str) -> Result<(), Trouble> {
    let name = snapshot(client, volume).await.map_err(failed)?;
    let sight = until(client, volume, "the move of a copy", Sight::is_settled).await.map_err(failed)?;
    let nodes: Vec<NodeId> = sight.copies().map(|copy| NodeId(copy.node)).collect();
    let managers = client.managers();
    let found = Found::ask(&managers, v1::LocateRequest::by_names(volume, &name)).await.map_err(failed)?;
    let Err(mismatch) = compare(&managers, &found, &nodes, PATIENCE).await else {
        return delete_snapshot(client, volume, name).await;
    };
    Err(match mismatch {
        Mismatch::Differs { block, nodes } => {
            let names: Vec<String> = nodes.iter().map(|node| sight.node_name(node.0)).collect();
            Verdict::WrongData
                .because(format!("block {block} of {volume}@{name} differs on {}", list(&names)))
        }
        Mismatch::Unreadable(node, Error::Damaged(offset)) => Verdict::WrongData.because(format!(
            "{volume}@{name} is damaged on {}, near byte {offset}",
            sight.node_name(node.0)
        )),
        Mismatch::Unreadable(node, error) => {
            Verdict::Failed.because(format!("cannot read the copy on {}: {error}", sight.node_name(node.0)))
        }
    })
}
