//! The snapshot that lets a claim return whole after it was deleted by mistake. The operator deletes it after a day.

use super::labelled;
use crate::controller::{ask, snapshots};
use crate::{DELETED_LABEL, Deadline, VolumeHandle};
use quoin_api::v1 as api;
use quoin_os::clock;
use quoin_restore::returning::{
    Deleted, Origin, RETURNS_LABEL, deletion_snapshot_name, is_deletion_snapshot,
};
use quoin_rpc::{Managers, Refusal};
use tonic::{Result, Status};

/// The most snapshots that a message names.
const NAMED_MAX: usize = 3;

/// Returns once a volume that is about to be deleted has a snapshot of all that was written to it, or needs none.
pub(in crate::controller) async fn take_last_snapshot(
    managers: &Managers,
    handle: VolumeHandle,
) -> Result<()> {
    let deadline = Deadline::start();
    loop {
        let volume = handle.get(managers).await?;
        // B8: a claim must not be written to again if another site may have taken over.
        if !volume.labels.contains_key(RETURNS_LABEL) || volume.standby.is_some() || volume.demotion.is_some()
        {
            return Ok(());
        }
        let name = volume.name.clone();
        if !volume.all_publications().is_empty() || volume.serving_gateway().is_some() {
            return Err(Status::failed_precondition(format!("volume `{name}` is still in use")));
        }
        let asked = match volume.snapshots.iter().rfind(|one| is_deletion_snapshot(&one.name)) {
            Some(last) if last.state() != api::SnapshotState::Ready => Ok(()),
            Some(last) if last.epoch == volume.epoch => return Ok(()),
            // An earlier attempt has taken it, and the volume may have had a claim since.
            Some(last) => {
                let request = api::DeleteSnapshotRequest { volume: name.clone(), name: last.name.clone() };
                ask!(managers, delete_snapshot, request).await.map(drop)
            }
            None => {
                let snapshot = deletion_snapshot_name(clock::unix_ms());
                let request =
                    api::CreateSnapshotRequest { volume: name.clone(), name: snapshot, no_wait: true };
                ask!(managers, create_snapshot, request).await.map(drop)
            }
        };
        // `NOT_FOUND` would pass for a deletion that has succeeded.
        asked.map_err(|status| {
            Status::unavailable(format!(
                "the volume stays until it has a snapshot from which its claim can return: {}\nhint: to delete it \
                 without one, run `quoin volume set {name} --remove-label {RETURNS_LABEL}`",
                Refusal::from(&status).message
            ))
        })?;
        deadline.pause("the volume's last snapshot needs a gateway and a majority of its copies").await?;
    }
}

/// Deletes the last snapshot of the volume that a claim has returned from, to free its space. The clone keeps what it needs.
pub(in crate::controller) async fn release_snapshot(managers: &Managers, volume: &api::Volume) -> Result<()> {
    let Some(Origin::Deleted { handle, .. }) = Origin::read(&volume.labels) else { return Ok(()) };
    if handle.is_empty() {
        return Ok(());
    }
    // The volume exists, so the provisioner must not take a failure for a final answer.
    snapshots::remove(managers, &handle).await.map_err(|status| Status::unavailable(status.message()))
}

/// What to add to a refusal for lack of space or quota, if deleted claims still take some.
pub(in crate::controller) async fn kept_volumes(managers: &Managers) -> Result<String> {
    let volumes = labelled(managers, &[DELETED_LABEL.to_owned(), RETURNS_LABEL.to_owned()]).await?;
    let mut kept =
        Vec::from_iter(volumes.iter().filter_map(|volume| Some((volume, Deleted::of(volume)?.snapshot?))));
    kept.sort_by_key(|(volume, _)| std::cmp::Reverse(volume.size_bytes));
    let names =
        kept.iter().take(NAMED_MAX).map(|(volume, snapshot)| format!("{}@{}", volume.name, snapshot.name));
    let names = Vec::from_iter(names).join(", ");
    Ok(match kept.len() {
        0 => String::new(),
        count => format!(
            "; deleted claims count for a day, or until you give up their snapshots with `quoin snapshot delete`: {names}{}",
            if count > NAMED_MAX { format!(" and {} more", count - NAMED_MAX) } else { String::new() }
        ),
    })
}
