//! Converts the cluster managers' messages to the node's types.

use crate::node::{Assignment, KeptSnapshots, Wanted};
use quoin_api::v1::{ReplicaAssignments, ReplicaState};
use quoin_types::collections::HashMap;
use quoin_types::{Epoch, Generation, ReplicaId, SegmentId, SnapshotId, VolumeId};

/// The replicas that belong on a disk. Entries without a known state are left out.
pub fn assignments(assignments: &ReplicaAssignments) -> Vec<Assignment> {
    let sizes: HashMap<u64, u64> = assignments.volumes.iter().map(|it| (it.id, it.size_bytes)).collect();
    assignments
        .replicas
        .iter()
        .filter_map(|assignment| {
            let wanted = match assignment.state() {
                ReplicaState::Creating => Wanted::Created,
                ReplicaState::Ready => Wanted::Kept,
                ReplicaState::Dropping => Wanted::Dropped,
                ReplicaState::Unspecified => return None,
            };
            Some(Assignment {
                replica: ReplicaId(assignment.replica),
                segment: SegmentId { volume: VolumeId(assignment.volume), index: assignment.segment },
                generation: Generation(assignment.generation),
                epoch: Epoch(assignment.epoch),
                segment_bytes: assignment.segment_bytes,
                volume_bytes: sizes.get(&assignment.volume).copied(),
                wanted,
                snapshots: KeptSnapshots {
                    ids: assignment.snapshots.iter().copied().map(SnapshotId).collect(),
                    up_to: SnapshotId(assignment.snapshots_to),
                },
            })
        })
        .collect()
}
