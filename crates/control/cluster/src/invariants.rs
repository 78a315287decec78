//! What holds for every state, whatever commands have led to it. Tests and simulators check it after each step. That
//! takes time in proportion to the state, so managers in production do not.

use crate::{Segment, SnapshotState, State, Volume};
use quoin_types::{NodeId, ReplicaId, SegmentId};
use std::collections::BTreeSet;

impl State {
    /// Checks the state and its index.
    ///
    /// # Panics
    /// An invariant does not hold.
    pub fn check_invariants(&self) {
        let mut snapshots = BTreeSet::new();
        for volume in self.volumes().values() {
            check_volume(volume);
            let named = self.volume_named(&volume.name).map(|named| named.id);
            assert_eq!(named == Some(volume.id), !volume.deleting, "names are those of living volumes");
            assert!(
                volume.snapshots.iter().all(|one| snapshots.insert(one.id)),
                "a snapshot's id is there twice"
            );
        }
        for absence in self.nodes().values().filter_map(|node| node.health.absence()) {
            assert!(absence.since <= self.time(), "an absence begins in the future");
        }
        let has_pools = self.nodes().values().any(|node| !node.pool.is_empty());
        assert_eq!(self.has_pools(), has_pools, "the index knows whether there are pools");
        self.check_replicas();
    }

    fn check_replicas(&self) {
        let mut ids = BTreeSet::new();
        let mut all: BTreeSet<(NodeId, SegmentId, ReplicaId)> = BTreeSet::new();
        for (segment, _, replica) in self.volumes().values().flat_map(Volume::replicas) {
            assert!(ids.insert(replica.id), "a replica's id is there twice");
            all.insert((replica.node, segment, replica.id));
        }
        for node in self.nodes().keys() {
            for (_, segment, _, replica) in self.replicas_on(*node) {
                assert!(
                    all.remove(&(*node, segment, replica.id)),
                    "the index has a replica that is not there"
                );
            }
        }
        assert!(all.is_empty(), "the index misses {all:?}");
    }
}

fn check_volume(volume: &Volume) {
    let epoch = volume.attachment.as_ref().map(|attachment| attachment.epoch);
    assert!(epoch.is_none_or(|epoch| epoch == volume.epoch), "an attachment has an old epoch");
    assert!(volume.segments.len() as u64 >= volume.size_bytes.div_ceil(volume.segment_bytes));
    for snapshot in &volume.snapshots {
        match snapshot.state {
            // The member of a group waits for the others, and outlives its attachment.
            SnapshotState::Taking if snapshot.group.is_some() => {}
            SnapshotState::Taking => {
                assert_eq!(snapshot.epoch, epoch, "a snapshot is taken by the present attachment or waits");
            }
            SnapshotState::Ready => assert!(snapshot.epoch.is_some(), "no attachment has taken a snapshot"),
        }
    }
    for segment in &volume.segments {
        check_placement(segment);
        let roles = || segment.members().map(|(_, role)| role);
        assert!(volume.deleting || roles().any(|role| role.votes_before()), "nobody votes");
        assert!(volume.deleting || roles().any(|role| role.votes_after()), "nobody will vote");
    }
}

fn check_placement(segment: &Segment) {
    let leaves = |id: ReplicaId| segment.change.as_ref().is_some_and(|change| change.remove.contains(&id));
    let staying = segment.members().map(|(replica, _)| replica).filter(|replica| !leaves(replica.id));
    let mut nodes = BTreeSet::new();
    for replica in staying.filter(|replica| !replica.is_outdated()) {
        assert!(nodes.insert(replica.node), "two replicas of a segment stay on one node");
    }
}
