//! Tells readers where a snapshot is.

use super::lookup::id_of;
use super::{Context, Next, Refused};
use crate::location;
use crate::view::View;
use quoin_api::v1;
use quoin_cluster::{Refusal, State};
use quoin_types::{NodeId, SnapshotId, VolumeId};

/// Readers give up for good when they hear that a snapshot is not found, so only a current state may answer.
pub(crate) fn locate(request: &v1::LocateRequest, cx: &Context<'_>) -> Next<v1::Location> {
    cx.read(|view| {
        let (volume, snapshot) = meant(request, view.state)?;
        cx.caller.may_read(volume, snapshot, view.state)?;
        let restore = view.state.volumes().get(&volume).and_then(|one| Some((one, one.restore(snapshot)?)));
        let location = match restore {
            Some((volume, restore)) => view.locate_restore(volume, restore),
            None => location::locate(view.state, volume, snapshot)?,
        };
        // K2
        if !location.wrapped_key.is_empty() && !request.knows_encryption {
            let message = "the snapshot is encrypted, and an older version cannot read it";
            return Err(Refused::precondition(
                "reader_too_old",
                message,
                "upgrade the gateway or command that reads it",
            ));
        }
        let mut segments = location.levels.iter().flat_map(|level| &level.segments);
        segments.try_for_each(|segment| check_nodes(segment, view))?;
        Ok(location)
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

/// One upgraded node is enough. If there are only older ones, reads would wait without saying why.
fn check_nodes(segment: &v1::SegmentCopies, view: View<'_>) -> Result<(), Refused> {
    let mut older = None;
    for node in segment.replicas.iter().filter_map(|replica| view.state.nodes().get(&NodeId(replica.node))) {
        match view.live.node_report(node) {
            Some(report) if report.knows_readers => return Ok(()),
            Some(_) => older = older.or(Some(node)),
            None => {}
        }
    }
    let Some(node) = older else { return Ok(()) };
    let message = format!("storage node {} runs an older version, which cannot serve snapshots", node.name);
    Err(Refused::precondition("nodes_too_old", message, "upgrade the storage nodes first"))
}
