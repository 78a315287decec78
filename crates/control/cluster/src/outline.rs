//! A summary of each volume, so that a pass over all volumes need not visit their segments.

use crate::crowding::Domain;
use crate::machine;
use crate::node::Node;
use crate::segment::{ReplicaState, Segment};
use crate::volume::{Volume, VolumeStage};
use quoin_types::{NodeId, ReplicaId};
use std::collections::BTreeMap;

/// What follows from a volume's segments.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Outline {
    /// How far the volume has come.
    pub stage: VolumeStage,
    /// The nodes that have voters, in order.
    pub nodes: Box<[NodeId]>,
    /// The members without a vote, and their nodes.
    pub learners: Box<[(ReplicaId, NodeId)]>,
    /// How many members the served segments have together.
    pub members: u64,
    /// The sum of their generations. These only rise, so whoever has the same sum has the same configurations.
    pub generations: u64,
    /// Whether the voters of a segment are being changed.
    pub is_changing: bool,
    /// Whether some replicas do not exist yet.
    pub is_creating: bool,
    /// Whether a segment has too few copies, or several on one machine.
    pub is_weak: bool,
    /// Whether a voter was on a disk that its node has replaced. The volume is weak then.
    pub is_wiped: bool,
    /// For each of [`Domain::ALL`], the fewest that a segment is in, of those with a [crowded](Domain::crowded) copy.
    pub(crate) crowded_into: [Option<usize>; 2],
}

impl Outline {
    pub(crate) fn of(volume: &Volume, nodes: &BTreeMap<NodeId, Node>) -> Self {
        let (served, mut voting) = (volume.served_segments(), Vec::new());
        let is_wiped = served
            .iter()
            .flat_map(Segment::voters)
            .any(|voter| nodes.get(&voter.node).is_some_and(|node| node.disk != voter.disk));
        let mut is_weak =
            is_wiped || served.iter().any(|segment| segment.copies() < volume.settings.replicas as usize);
        // Neighbours are usually on the same nodes.
        for stretch in volume.segments.chunk_by(|one, next| nodes_of(one).eq(nodes_of(next))) {
            let first = voting.len();
            for node in nodes_of(&stretch[0]) {
                is_weak |= voting[first..].iter().any(|other| machine::is_shared(nodes, node, *other));
                voting.push(node);
            }
        }
        voting.sort_unstable();
        voting.dedup();
        let crowded_into = Domain::ALL.map(|domain| {
            let suspects = if is_weak || domain == Domain::Zone { served } else { &[] };
            suspects.iter().filter_map(|segment| domain.crowded(segment, nodes)).map(|(_, used)| used).min()
        });
        Self {
            stage: volume.stage(),
            nodes: voting.into(),
            learners: served
                .iter()
                .flat_map(Segment::non_voters)
                .map(|replica| (replica.id, replica.node))
                .collect(),
            members: served.iter().flat_map(Segment::members).count() as u64,
            generations: served.iter().map(|segment| segment.generation.0).fold(0, u64::wrapping_add),
            is_changing: volume.is_changing(),
            is_creating: volume.replicas().any(|(.., replica)| replica.state == ReplicaState::Creating),
            is_weak,
            is_wiped,
            crowded_into,
        }
    }
}

fn nodes_of(segment: &Segment) -> impl Iterator<Item = NodeId> {
    segment.voters().map(|replica| replica.node)
}
