//! What the leader knows besides the state, and what follows from it for single copies.

use crate::commands::{Candidate, SegmentAt};
use crate::health::ClusterTime;
use crate::node::Node;
use crate::planner::sizes::Sizes;
use crate::segment::Replica;
use crate::state::State;
use crate::volume::Volume;
use quoin_types::{NodeId, ReplicaId, SegmentId, VolumeId, quorum};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Some replicas, by segment.
pub type Replicas = BTreeMap<SegmentId, BTreeSet<ReplicaId>>;

/// What the leader knows besides the state.
#[derive(Clone, Copy)]
pub struct Seen<'a> {
    /// The cluster time.
    pub now: ClusterTime,
    /// How long a copy may be of no use before it is replaced.
    pub replace_after: Duration,
    /// How much longer machines have to come back after the last outage.
    pub grace: Duration,
    /// The nodes that may get copies.
    pub candidates: &'a [Candidate],
    /// Candidates on which a copy has failed to work. They only get copies that are needed.
    pub doubted: &'a BTreeSet<NodeId>,
    /// Those on which that has happened lately. They only get copies that can go nowhere else.
    pub suspects: &'a BTreeSet<NodeId>,
    /// The volumes whose copies those were, each with its node. These are not tried there again for now.
    pub paused: &'a BTreeSet<(VolumeId, NodeId)>,
    /// Nodes whose disks are full.
    pub full: &'a BTreeSet<NodeId>,
    /// Nodes that report but do not work, and in what time they count as lost.
    pub faulty: &'a BTreeMap<NodeId, Duration>,
    /// Failed replicas whose nodes are there, of segments with a majority in sync.
    pub failed: &'a Replicas,
    /// Replicas whose nodes are there, and that have been neither in sync nor getting closer for too long.
    pub useless: &'a Replicas,
    /// How large copies are.
    pub sizes: Sizes<'a>,
    /// Whether somebody makes new copies of a volume: its gateway, or a steward.
    pub is_tended: &'a dyn Fn(&Volume) -> bool,
    /// Whether a gateway uses a copy now. If its node is absent, the managers are cut off from it, but clients are not.
    pub is_used: &'a dyn Fn(&Volume, SegmentAt, &Replica) -> bool,
    /// The machine on which clients use a volume now.
    pub used_on: &'a dyn Fn(&Volume) -> Option<&'a str>,
    /// Whether some nodes have been much fuller than others for long enough to move copies.
    pub balances: bool,
    /// Whether a segment is left alone for now, because somebody has just given up such a change.
    pub rests: &'a dyn Fn(SegmentId) -> bool,
}

impl Seen<'_> {
    /// What is too much for one plan is spread over several by this number.
    pub(super) fn second(&self) -> u64 {
        self.now.as_millis() / 1000
    }

    /// In what time a node counts as lost. Zero if it is lost; `None` if it is there and works.
    pub(super) fn lost_in(&self, node: &Node) -> Option<Duration> {
        let faulty = self.faulty.get(&node.id).copied();
        node.lost_in(self.replace_after, self.now).into_iter().chain(faulty).min()
    }

    pub(super) fn has_failed(&self, id: SegmentId, replica: &Replica) -> bool {
        self.failed.get(&id).is_some_and(|ids| ids.contains(&replica.id))
    }

    pub(super) fn is_useless(&self, id: SegmentId, replica: &Replica) -> bool {
        self.useless.get(&id).is_some_and(|ids| ids.contains(&replica.id))
    }

    /// Whether a copy cannot be relied on although its node reports. It may still work at times.
    pub(super) fn is_unreliable(&self, id: SegmentId, replica: &Replica) -> bool {
        self.faulty.contains_key(&replica.node) || self.is_useless(id, replica)
    }

    /// How many voters of a segment work now.
    pub(super) fn working(&self, state: &State, volume: &Volume, index: u32) -> usize {
        let (id, segment) = (SegmentId { volume: volume.id, index }, &volume.segments[index as usize]);
        let at = SegmentAt { index, generation: segment.generation };
        let works = |voter: &&Replica| {
            state.is_there(voter)
                && !self.has_failed(id, voter)
                && (!self.is_unreliable(id, voter) || (self.is_used)(volume, at, voter))
        };
        segment.voters().filter(works).count()
    }

    /// How many more copies a segment can lose before clients have to wait; `None` if they wait already.
    pub(super) fn spare(&self, state: &State, volume: &Volume, index: u32) -> Option<usize> {
        let voters = volume.segments[index as usize].voters().count();
        self.working(state, volume, index).checked_sub(quorum::majority(voters))
    }
}
