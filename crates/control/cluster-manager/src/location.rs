//! Where a snapshot can be read (rule N7). The state does not know which replicas have it, so all are named, and the
//! reader finds that out.

use crate::refused::Refused;
use crate::view::{cluster_id, node_addresses};
use quoin_api::v1;
use quoin_cluster::codec::Codec;
use quoin_cluster::{Refusal, ReplicaState, Segment, Snapshot, SnapshotState, State, Volume};
use quoin_types::{NodeId, SnapshotId, VolumeId};
use std::collections::BTreeSet;

/// The location of a snapshot.
///
/// # Errors
/// It is not found, which is final if the state is current, or it is not ready, or one of its sources is lost.
pub fn locate(state: &State, volume: VolumeId, snapshot: SnapshotId) -> Result<v1::Location, Refused> {
    let volume = state.living(volume)?;
    let snapshot = volume.snapshot(snapshot).ok_or_else(|| {
        let message = format!("volume `{}` has no snapshot with the id {snapshot}", volume.name);
        Refused::not_found("snapshot_gone", message, "`quoin snapshot list` shows which snapshots exist")
    })?;
    if snapshot.state != SnapshotState::Ready {
        return Err(
            Refusal::SnapshotNotReady { volume: volume.name.clone(), name: snapshot.name.clone() }.into()
        );
    }
    // A clone still needs what a salvage has left of its source. Anybody else would get wrong data from a mark that was
    // taken during a fill.
    let is_clone = |other: &Volume| other.source.is_some_and(|source| source.snapshot == snapshot.id);
    // F8: movers compare a backup with what the copies had at the mark, whatever that was.
    let is_compared =
        volume.restoring().and(volume.source).is_some_and(|source| source.mark == Some(snapshot.id));
    if snapshot.incomplete && !is_compared && !state.dependents(snapshot.id).any(is_clone) {
        let message = format!("snapshot `{}` of volume `{}` is incomplete", snapshot.name, volume.name);
        let hint = "`quoin snapshot list` shows those that can be read";
        return Err(Refused::precondition("snapshot_incomplete", message, hint));
    }
    let mut levels = vec![level(volume, snapshot)];
    for source in state.sources(snapshot.source) {
        // Without that level, the reader would take what is inherited for holes.
        let lost = || Refusal::SourceLost { volume: volume.name.clone(), name: snapshot.name.clone() };
        let (volume, snapshot) = state.snapshot_of(&source).ok_or_else(lost)?;
        levels.push(level(volume, snapshot));
    }
    let replicas = levels.iter().flat_map(|level| &level.segments).flat_map(|segment| &segment.replicas);
    let nodes: BTreeSet<NodeId> = replicas.map(|replica| NodeId(replica.node)).collect();
    let nodes = node_addresses(state, &Vec::from_iter(nodes));
    let earlier = earlier(volume, snapshot);
    let (cluster_id, wrapped_key) = (cluster_id(state), volume.settings.wrapped_key.to_message());
    Ok(v1::Location {
        cluster_id,
        revision: state.revision(),
        levels,
        nodes,
        earlier,
        wrapped_key,
        grant: Vec::new(),
    })
}

fn earlier(volume: &Volume, snapshot: &Snapshot) -> Vec<v1::EarlierSnapshot> {
    let older = volume.snapshots.iter().take_while(|known| known.id < snapshot.id);
    older
        .filter(|known| known.state == SnapshotState::Ready && !known.incomplete)
        .map(|known| v1::EarlierSnapshot {
            id: known.id.0,
            name: known.name.clone(),
            size_bytes: known.size_bytes,
        })
        .collect()
}

fn level(volume: &Volume, snapshot: &Snapshot) -> v1::SnapshotLevel {
    let count = usize::try_from(snapshot.size_bytes.div_ceil(volume.segment_bytes)).unwrap_or(usize::MAX);
    v1::SnapshotLevel {
        volume: volume.id.0,
        snapshot: snapshot.id.0,
        size_bytes: snapshot.size_bytes,
        segment_bytes: volume.segment_bytes,
        segments: volume.segments.iter().take(count).map(copies).collect(),
    }
}

/// A member without a vote may be the only one in reach, and a snapshot is the same wherever it is found.
fn copies(segment: &Segment) -> v1::SegmentCopies {
    let members = segment.voters().chain(segment.non_voters());
    let existing = members.filter(|replica| replica.state == ReplicaState::Ready);
    let located = existing.map(|replica| v1::LocatedReplica { replica: replica.id.0, node: replica.node.0 });
    v1::SegmentCopies { replicas: located.collect() }
}
