//! Creates, lists and deletes snapshots.

use super::lists::Page;
use super::parameters::check_keys;
use super::{ask, backups, if_found, names, refused_with};
use crate::imports::{could_expire, import_hold, is_imported, is_offered};
use crate::v1::*;
use crate::{BackupHandle, Deadline, SnapshotHandle, VolumeHandle, required};
use quoin_api::v1 as api;
use quoin_cluster::rules;
use quoin_rpc::Managers;
use quoin_types::SnapshotId;
use std::time::{Duration, UNIX_EPOCH};
use tonic::{Code, Result, Status};

pub(super) async fn create(
    managers: Managers,
    request: CreateSnapshotRequest,
) -> Result<CreateSnapshotResponse> {
    let name = names::name(&request.name, rules::check_snapshot_name)?;
    check_keys(&request.parameters, &[backups::PARAMETER], "a VolumeSnapshotClass")?;
    let source = VolumeHandle::of_request(&request.source_volume_id)?;
    let snapshot = match request.parameters.get(backups::PARAMETER) {
        Some(repository) => backups::create(&managers, repository, source, &request.name).await?,
        None => describe(source, &take(&managers, source, &name).await?),
    };
    Ok(CreateSnapshotResponse { snapshot: Some(snapshot) })
}

/// Takes the snapshot unless it exists, and waits until it is ready.
pub(super) async fn take(managers: &Managers, source: VolumeHandle, name: &str) -> Result<api::Snapshot> {
    let named = api::ListSnapshotsRequest { name: name.to_owned(), ..Default::default() };
    let namesakes = ask!(managers, list_snapshots, named).await?.snapshots;
    if !namesakes.is_empty() && namesakes.iter().all(|known| known.volume != Some(source.into())) {
        return Err(Status::already_exists(format!("another volume has a snapshot named `{name}`")));
    }
    let deadline = Deadline::start();
    loop {
        let volume = source.get_even_if_retained(managers).await?;
        let known = volume.snapshots.iter().find(|known| known.name == name);
        if known.is_some_and(|known| known.incomplete) {
            return Err(source_lost(&volume.name));
        }
        match known {
            Some(snapshot) if snapshot.state() == api::SnapshotState::Ready => return Ok(snapshot.clone()),
            Some(_) => {}
            None if volume.retained => return Err(Status::not_found(format!("volume {source} was deleted"))),
            // It is new, or it was aborted when the attachment that was taking it ended.
            None => begin(managers, volume.name, name.to_owned()).await?,
        }
        deadline.pause("the snapshot needs the volume's gateway and a majority of its copies").await?;
    }
}

async fn begin(managers: &Managers, volume: String, name: String) -> Result<()> {
    let request = api::CreateSnapshotRequest { volume, name, no_wait: true };
    ask!(managers, create_snapshot, request).await.map(drop).or_else(not_begun)
}

/// The snapshot exists, but will never be ready.
pub(super) fn source_lost(volume: &str) -> Status {
    Status::failed_precondition(format!("the snapshot of volume `{volume}` inherits from one that is lost"))
}

/// What the managers' refusal to begin a snapshot means for the sidecar. Another call may have begun it first.
pub(super) fn not_begun(status: Status) -> Result<()> {
    match status.code() {
        Code::AlreadyExists => Ok(()),
        _ => Err(refused_with(Code::FailedPrecondition)(status)),
    }
}

pub(super) async fn delete(
    managers: Managers,
    request: DeleteSnapshotRequest,
) -> Result<DeleteSnapshotResponse> {
    match BackupHandle::parse(&request.snapshot_id) {
        Some(handle) => backups::delete(&managers, &handle).await?,
        None => remove(&managers, &request.snapshot_id).await?,
    }
    Ok(DeleteSnapshotResponse {})
}

pub(super) async fn remove(managers: &Managers, id: &str) -> Result<()> {
    // The volume gets another name if it is deleted meanwhile, so only its id can prove that the snapshot is gone.
    while let Some((volume, snapshot)) = find(managers, id).await? {
        if is_imported(&snapshot) {
            ask!(managers, hold_snapshot, import_hold(handle_of(&volume, &snapshot), true)).await?;
            continue;
        }
        let named = api::DeleteSnapshotRequest { volume: volume.name, name: snapshot.name };
        if if_found(ask!(managers, delete_snapshot, named).await)?.is_some() {
            break;
        }
    }
    Ok(())
}

pub(super) async fn get(managers: &Managers, request: GetSnapshotRequest) -> Result<GetSnapshotResponse> {
    let found = snapshot_or_backup(managers, &request.snapshot_id).await?;
    let snapshot =
        found.ok_or_else(|| Status::not_found(format!("there is no snapshot {:?}", request.snapshot_id)))?;
    Ok(GetSnapshotResponse { snapshot: Some(snapshot) })
}

async fn snapshot_or_backup(managers: &Managers, id: &str) -> Result<Option<Snapshot>> {
    match BackupHandle::parse(id) {
        Some(handle) => backups::find(managers, &handle).await,
        None => import(managers, id).await,
    }
}

/// Kubernetes asks for a snapshot that it has not made when that is imported. It must not expire once it is reported ready.
async fn import(managers: &Managers, id: &str) -> Result<Option<Snapshot>> {
    let Some((volume, snapshot)) = find(managers, id).await? else { return Ok(None) };
    if could_expire(&snapshot) {
        ask!(managers, hold_snapshot, import_hold(handle_of(&volume, &snapshot), false)).await?;
    }
    Ok(Some(describe(volume.reference().into(), &snapshot)))
}

fn handle_of(volume: &api::Volume, snapshot: &api::Snapshot) -> SnapshotHandle {
    SnapshotHandle { volume: volume.reference().into(), snapshot: SnapshotId(snapshot.id) }
}

async fn find(managers: &Managers, id: &str) -> Result<Option<(api::Volume, api::Snapshot)>> {
    let Some(handle) = SnapshotHandle::parse(required(id, "snapshot_id")?) else { return Ok(None) };
    let Some(volume) = if_found(handle.volume.get_even_if_retained(managers).await)? else { return Ok(None) };
    let snapshot =
        volume.snapshots.iter().find(|known| known.id == handle.snapshot.0 && is_offered(known)).cloned();
    Ok(snapshot.map(|snapshot| (volume, snapshot)))
}

/// Backups are only found by their ids, because listing them all would read the whole of every repository.
pub(super) async fn list(
    managers: &Managers,
    request: ListSnapshotsRequest,
) -> Result<ListSnapshotsResponse> {
    let page = Page::read(request.max_entries, &request.starting_token)?;
    let (snapshots, next) = match (request.snapshot_id.as_str(), request.source_volume_id.as_str()) {
        ("", "") => of_all(managers, page).await?,
        ("", source) => of_volume(managers, source, page).await?,
        (id, source) => {
            let found = snapshot_or_backup(managers, id).await?;
            (found.into_iter().filter(|one| source.is_empty() || one.source_volume_id == source).collect(), 0)
        }
    };
    let entries = snapshots.into_iter().map(|one| list_snapshots_response::Entry { snapshot: Some(one) });
    Ok(ListSnapshotsResponse { entries: entries.collect(), next_token: Page::token(next) })
}

async fn of_all(managers: &Managers, page: Page) -> Result<(Vec<Snapshot>, u64)> {
    let query =
        api::ListSnapshotsRequest { page_size: page.size as u32, after: page.after, ..Default::default() };
    let listed = ask!(managers, list_snapshots, query).await?;
    let snapshots =
        listed.snapshots.into_iter().filter_map(|one| Some(describe(one.volume?.into(), &one.snapshot?)));
    Ok((snapshots.collect(), listed.next))
}

async fn of_volume(managers: &Managers, source: &str, page: Page) -> Result<(Vec<Snapshot>, u64)> {
    let Some(source) = VolumeHandle::parse(source) else { return Ok(Default::default()) };
    let volume = if_found(source.get_even_if_retained(managers).await)?.unwrap_or_default();
    let mut rest = volume.snapshots.iter().filter(|one| one.id > page.after && is_offered(one));
    let snapshots = rest.by_ref().take(page.size).map(|one| describe(source, one)).collect();
    Ok((snapshots, rest.next().map_or(0, |one| one.id - 1)))
}

/// Never names a group, not even one that Kubernetes has made, because its objects may be gone while a member is imported.
/// The snapshot controller would search for that group in vain, or crash if its feature gate for groups is off. CSI
/// asks for the name only if a member cannot be deleted alone.
pub(super) fn describe(volume: VolumeHandle, snapshot: &api::Snapshot) -> Snapshot {
    Snapshot {
        snapshot_id: SnapshotHandle { volume, snapshot: SnapshotId(snapshot.id) }.to_string(),
        source_volume_id: volume.to_string(),
        size_bytes: snapshot.size_bytes.cast_signed(),
        creation_time: Some((UNIX_EPOCH + Duration::from_millis(snapshot.created_unix_ms)).into()),
        ready_to_use: snapshot.state() == api::SnapshotState::Ready && !snapshot.incomplete,
        ..Snapshot::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_whose_source_is_lost_is_not_ready_to_use() {
        let is_ready = |incomplete| {
            let state = api::SnapshotState::Ready.into();
            let snapshot = api::Snapshot { state, incomplete, ..Default::default() };
            describe(api::VolumeRef::default().into(), &snapshot).ready_to_use
        };
        assert_eq!([false, true].map(is_ready), [true, false]);
    }

    #[test]
    fn a_snapshot_that_is_asked_for_alone_names_no_group() {
        let snapshot = api::Snapshot { group: Some(Default::default()), ..Default::default() };
        assert_eq!(describe(api::VolumeRef::default().into(), &snapshot).group_snapshot_id, "");
    }

    /// After any other code, the snapshotter assumes that the snapshot may exist, and never lets users delete it.
    #[test]
    fn a_limit_on_snapshots_is_final_and_an_outage_is_not() {
        for (refusal, expected) in [
            (Status::failed_precondition("the volume has too many snapshots"), Code::FailedPrecondition),
            (Status::resource_exhausted("a storage node has too little memory"), Code::FailedPrecondition),
            (Status::unavailable("no cluster manager answers"), Code::Unavailable),
        ] {
            let status = not_begun(refusal.clone()).unwrap_err();
            assert_eq!((status.code(), status.message()), (expected, refusal.message()));
        }
        not_begun(Status::already_exists("the snapshot exists")).unwrap();
    }
}
