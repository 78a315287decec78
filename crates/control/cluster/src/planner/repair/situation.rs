//! What the leader knows besides the state, and what follows from it for single copies.

use crate::commands::{Candidate, SegmentAt};
use crate::health::ClusterTime;
use crate::majority::Tally;
use crate::node::Node;
use crate::planner::filesystems::Filesystems;
use crate::planner::sizes::Sizes;
use crate::segment::Replica;
use crate::state::State;
use crate::volume::Volume;
use quoin_types::{NodeId, ReplicaId, SegmentId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};
use std::iter::{Skip, Take};
use std::time::Duration;

/// Some replicas, by segment.
pub type Replicas = BTreeMap<SegmentId, BTreeSet<ReplicaId>>;

/// What the leader knows besides the state.
#[derive(Clone)]
pub struct Situation<'a> {
    /// The cluster time.
    pub now: ClusterTime,
    /// How long a copy may be of no use before it is replaced.
    pub replace_after: Duration,
    /// How much longer machines have to come back after the last outage.
    pub grace: Duration,
    /// The nodes that may get copies, with the room that their capacities leave.
    pub candidates: &'a [Candidate],
    /// The room that their filesystems have.
    pub filesystems: Filesystems,
    /// What is wrong with nodes. Those that are not listed are [good](Condition::GOOD).
    pub conditions: BTreeMap<NodeId, Condition>,
    /// Failed replicas whose nodes are online, of segments with a majority in sync.
    pub failed: Replicas,
    /// Replicas whose nodes are online, and that have been neither in sync nor catching up for too long.
    pub useless: Replicas,
    /// Segments that are left alone for now, because the managers' last change has only just ended or was aborted.
    pub resting: BTreeSet<SegmentId>,
    /// How large copies are.
    pub sizes: Sizes<'a>,
    /// What gateways do with each volume.
    pub gateways: &'a dyn Gateways,
    /// Whether some nodes have been much fuller than others for long enough to move copies.
    pub balances: bool,
}

/// What is wrong with a storage node, apart from an absence, which the state records.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Condition {
    /// How readily it gets new copies.
    pub trust: Trust,
    /// The volumes that are not tried here for now, because their last copy here did not work.
    pub paused: BTreeSet<VolumeId>,
    /// Whether its disk is full.
    pub is_full: bool,
    /// If it reports but does not work: how long until it counts as lost.
    pub lost_to_fault_in: Option<Duration>,
}

impl Condition {
    /// Nothing is wrong.
    pub const GOOD: Self =
        Self { trust: Trust::Trusted, paused: BTreeSet::new(), is_full: false, lost_to_fault_in: None };

    pub(super) fn is_faulty(&self) -> bool {
        self.lost_to_fault_in.is_some()
    }

    /// Whether a copy cannot be filled here.
    pub(super) fn is_unfit(&self) -> bool {
        self.is_faulty() || self.is_full
    }
}

/// How readily a storage node gets new copies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Trust {
    /// Like any other.
    Trusted,
    /// A copy did not work there. It gets repairs and copies from drained nodes, but no optional moves.
    Doubted,
    /// A copy or a probe has only just failed there, or it is in maintenance. It only gets copies that can go nowhere
    /// else.
    Suspect,
}

/// What gateways do with a volume. These are questions and not tables, because a plan concerns few of all volumes.
pub trait Gateways {
    /// Whether a gateway would fill new copies of the volume: the one that has it, or a steward.
    fn can_copy(&self, volume: &Volume) -> bool;
    /// Whether a gateway uses a copy now. If its node is absent, only the managers are cut off from it.
    fn use_copy(&self, volume: &Volume, at: SegmentAt, replica: &Replica) -> bool;
    /// The machine on which clients use the volume now.
    fn client_machine(&self, volume: &Volume) -> Option<&str>;
}

impl Situation<'_> {
    /// The current second. Each plan uses it to pick a different slice of a long list.
    pub(super) fn second(&self) -> u64 {
        self.now.as_millis() / 1000
    }

    /// The slice of a long list that this second's plan considers. The next second has the next one.
    pub(super) fn in_turn<I: ExactSizeIterator>(&self, all: I, most: usize) -> Take<Skip<I>> {
        let turns = all.len().div_ceil(most).max(1);
        all.skip(self.second() as usize % turns * most).take(most)
    }

    pub(super) fn condition(&self, node: NodeId) -> &Condition {
        static GOOD: Condition = Condition::GOOD;
        self.conditions.get(&node).unwrap_or(&GOOD)
    }

    pub(super) fn is_paused(&self, volume: &Volume, node: NodeId) -> bool {
        self.condition(node).paused.contains(&volume.id)
    }

    /// How long until a node counts as lost. Zero if it is lost; `None` if it is online and works.
    pub(super) fn lost_in(&self, node: &Node) -> Option<Duration> {
        let absent = node.lost_in(self.replace_after, self.now);
        absent.into_iter().chain(self.condition(node.id).lost_to_fault_in).min()
    }

    pub(super) fn has_failed(&self, id: SegmentId, replica: &Replica) -> bool {
        self.failed.get(&id).is_some_and(|ids| ids.contains(&replica.id))
    }

    pub(super) fn is_useless(&self, id: SegmentId, replica: &Replica) -> bool {
        self.useless.get(&id).is_some_and(|ids| ids.contains(&replica.id))
    }

    /// Whether a copy cannot be relied on although its node reports. It may still work at times.
    pub(super) fn is_unreliable(&self, id: SegmentId, replica: &Replica) -> bool {
        self.condition(replica.node).is_faulty() || self.is_useless(id, replica)
    }

    /// The voters of a segment that work now.
    pub(super) fn working(&self, state: &State, volume: &Volume, index: u32) -> Tally {
        let (id, segment) = (SegmentId { volume: volume.id, index }, &volume.segments[index as usize]);
        let at = SegmentAt { index, generation: segment.generation };
        Tally::of(segment.voters(), |voter| {
            state.is_there(voter)
                && !self.has_failed(id, voter)
                && (!self.is_unreliable(id, voter) || self.gateways.use_copy(volume, at, voter))
        })
    }
}
