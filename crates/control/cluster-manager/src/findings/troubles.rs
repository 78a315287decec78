//! The copies that are of no use, and for how long that has been so.

use quoin_cluster::ClusterTime;
use quoin_cluster::planner::repair::Replicas;
use quoin_types::{Epoch, NodeId, ReplicaId, SegmentId, VolumeId};
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Debug, Default)]
pub(crate) struct Troubles {
    /// The volumes with troubled copies, and those whose reports have not been examined yet.
    pub(crate) volumes: BTreeMap<VolumeId, BTreeMap<ReplicaId, Trouble>>,
    /// The volume with which the next run begins.
    pub(crate) next: VolumeId,
    /// When a copy on each node last made progress, if that was recently.
    pub(crate) progress_at: BTreeMap<NodeId, ClusterTime>,
    /// The copies that the last run found to be overdue for the first time.
    pub(crate) newly_overdue: Vec<(VolumeId, ReplicaId)>,
}

/// A copy that is not in sync, or has not been for long.
#[derive(Debug)]
pub(crate) struct Trouble {
    pub(crate) segment: SegmentId,
    pub(crate) node: NodeId,
    /// Whether a change is filling it. Other copies have voted, and are worth more patience.
    pub(crate) is_new: bool,
    /// For how long it has been of no use, and how long that may last.
    pub(crate) idle: Duration,
    pub(crate) limit: Duration,
    /// Why, in the gateway's words if it has any.
    pub(crate) cause: String,
    /// The part of `idle` in which it was not even trying to catch up. Progress does not make up for that.
    pub(crate) missed: Duration,
    pub(crate) examined_at: ClusterTime,
    pub(crate) in_sync_since: Option<ClusterTime>,
    /// Its best progress, as of an attachment: the most bytes done, and the fewest left.
    pub(crate) best: Option<(Epoch, u64, u64)>,
}

impl Troubles {
    /// The copies that have been of no use for too long.
    pub(crate) fn useless(&self) -> Replicas {
        let mut useless = Replicas::new();
        for (id, trouble) in self.volumes.values().flatten().filter(|(_, trouble)| trouble.is_overdue()) {
            useless.entry(trouble.segment).or_default().insert(*id);
        }
        useless
    }

    pub(crate) fn is_useless(&self, volume: VolumeId, replica: ReplicaId) -> bool {
        self.get(volume, replica).is_some_and(Trouble::is_overdue)
    }

    /// The copies that became overdue in the last run.
    pub(crate) fn newly_overdue(&self) -> impl Iterator<Item = &Trouble> {
        self.newly_overdue.iter().filter_map(|(volume, replica)| self.get(*volume, *replica))
    }

    fn get(&self, volume: VolumeId, replica: ReplicaId) -> Option<&Trouble> {
        self.volumes.get(&volume)?.get(&replica)
    }
}

impl Trouble {
    pub(crate) fn is_overdue(&self) -> bool {
        self.idle >= self.limit
    }
}
