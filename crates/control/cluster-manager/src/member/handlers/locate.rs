//! Tells readers where a snapshot is.

use super::lookup::id_of;
use super::{Context, Next, Refused};
use crate::location;
use quoin_api::v1;
use quoin_cluster::{Refusal, State};
use quoin_types::{SnapshotId, VolumeId};

/// Readers give up for good when they hear that a snapshot is not found, so only a current state may answer.
pub(crate) fn locate(request: &v1::LocateRequest, cx: &Context<'_>) -> Next<v1::Location> {
    cx.read(|view| {
        let (volume, snapshot) = meant(request, view.state)?;
        cx.caller.may_read(volume, snapshot, view.state)?;
        let restore = view.state.volumes().get(&volume).and_then(|one| Some((one, one.restore(snapshot)?)));
        match restore {
            Some((volume, restore)) => Ok(view.locate_restore(volume, restore)),
            None => Ok(location::locate(view.state, volume, snapshot)?),
        }
    })
}

fn meant(request: &v1::LocateRequest, state: &State) -> Result<(VolumeId, SnapshotId), Refused> {
    if request.volume_ref.is_some() {
        return Ok((id_of(state, request.volume_ref.as_ref())?, SnapshotId(request.snapshot_id)));
    }
    let (volume, name) = (&request.volume, &request.snapshot);
    let found = state.volume_named(volume).ok_or_else(|| Refusal::VolumeUnknown(volume.clone()))?;
    let unknown = || Refusal::SnapshotUnknown { volume: volume.clone(), name: name.clone() };
    Ok((found.id, found.snapshot_named(name).filter(|one| !one.hidden).ok_or_else(unknown)?.id))
}
