//! The last plan for repairs, drains and rebalancing, and the changes that were begun for it.

use quoin_cluster::ClusterTime;
use quoin_cluster::planner::repair::{Blocked, Outage, Outlook, Plan, Replicas};
use quoin_types::{NodeId, SegmentId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(crate) struct Repair {
    /// The segments whose copies the managers are replacing by themselves, or were until recently, and when that
    /// was last in progress.
    pub(crate) begun: BTreeMap<SegmentId, ClusterTime>,
    /// Since when some nodes have been much fuller than others.
    pub(crate) uneven_since: Option<ClusterTime>,
    /// The last plan of this leader.
    pub(crate) plan: Option<Plan>,
    /// The nodes that were absent or faulty when it was made.
    pub(crate) away: BTreeSet<NodeId>,
    /// Those that were being drained then.
    pub(crate) drained: BTreeSet<NodeId>,
    /// The copies that had failed then.
    pub(crate) failed: Replicas,
    /// When a plan last found an outage.
    pub(crate) outage_at: Option<ClusterTime>,
}

impl Repair {
    pub(crate) fn has_planned(&self) -> bool {
        self.plan.is_some()
    }

    /// The volumes that have lost one of two copies, and can get another one.
    pub(crate) fn replaceable_pairs(&self) -> &BTreeSet<VolumeId> {
        static NONE: BTreeSet<VolumeId> = BTreeSet::new();
        self.plan.as_ref().map_or(&NONE, |plan| &plan.replaceable_pairs)
    }

    /// What happens to a node's unusable copies, if that is known.
    pub(crate) fn outlook(&self, node: NodeId) -> Option<Outlook> {
        self.plan.as_ref()?.outlook.get(&node).copied()
    }

    /// Like [`Self::outlook`], for a node that works. If it has only just begun to, the last plan is about its absence
    /// or fault, and says nothing about its copies.
    pub(crate) fn outlook_while_working(&self, node: NodeId) -> Option<Outlook> {
        self.outlook(node).filter(|_| !self.away.contains(&node))
    }

    /// Whether a volume that is on too few machines can get another one. That is assumed until a plan has seen this node
    /// at work.
    pub(crate) fn may_complete(&self, volume: VolumeId, node: NodeId) -> bool {
        self.away.contains(&node) || self.plan.as_ref().is_none_or(|plan| plan.completing.contains(&volume))
    }

    /// Whether the last plan knew that a node is being drained.
    pub(crate) fn has_planned_drain(&self, node: NodeId) -> bool {
        self.drained.contains(&node)
    }

    /// Whether the last plan knew that these copies have failed.
    pub(crate) fn has_planned_for(&self, failed: &Replicas) -> bool {
        failed.iter().all(|(segment, copies)| self.failed.get(segment) == Some(copies))
    }

    /// The copies that cannot leave a node that is being drained.
    pub(crate) fn blocked(&self, node: NodeId) -> Option<&Blocked> {
        self.plan.as_ref()?.blocked.get(&node)
    }

    /// Why no copies are rebuilt.
    pub(crate) fn outage(&self) -> Option<&Outage> {
        self.plan.as_ref()?.outage.as_ref()
    }

    /// How many copies are on lost storage nodes and not replaced yet.
    pub(crate) fn lost_copies(&self) -> usize {
        self.plan.as_ref().map_or(0, |plan| plan.lost)
    }
}
