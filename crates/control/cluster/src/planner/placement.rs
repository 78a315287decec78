//! Places new segments, and further replicas of existing ones.
//!
//! Replicas are placed one by one. A node must be able to hold another replica, and have none of this segment yet. Of
//! several, these count, in this order: any free space; the fewest of the segment's replicas on the machine, then in
//! the zone; the most free space; the fewest replicas in all; the lowest id. Nodes whose free space differs by less
//! than a sixteenth of the greatest in their pool count as equal; otherwise the emptiest node would get every new volume
//! until something is written to it. Planned replicas count as used space for the segments planned after them.
//!
//! Larger clusters have two more rules. Ties are shuffled, so that a node shares its segments with many others, which
//! all help to rebuild it. And neighbouring segments are placed together, so that a volume does not depend on every node.
//!
//! Each manager places new segments by itself when it applies the log, so other rules need another format of the state.

use crate::commands::Candidate;
use crate::labels::Placement;
use crate::node::{Mode, Node};
use crate::segment::Segment;
use crate::state::State;
use quoin_types::random::Random;
use quoin_types::{NodeId, ReplicaId};
use std::collections::BTreeSet;

/// A node that may be given replicas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeLoad {
    /// The node.
    pub node: NodeId,
    /// The failure domain. Nodes without a zone count as one zone.
    pub zone: String,
    /// The machine. A node without one counts as a machine of its own.
    pub machine: String,
    /// Its pool; empty for the default one.
    pub pool: String,
    /// Its free space.
    pub free_bytes: u64,
    /// Whether it has no free space, or could hold no further replica when the plan began.
    pub is_full: bool,
    /// How many replicas it has.
    pub replicas: u64,
    /// How many more it can hold.
    pub replicas_left: u64,
    /// Of equal nodes, the one with the lowest number here is chosen, and then the one with the lowest id.
    pub lot: u64,
}

impl NodeLoad {
    /// The lot of a node in a cluster of so many. It is drawn again for each replica that the node gets.
    fn draw(node: NodeId, replicas: u64, nodes: usize) -> u64 {
        if nodes < SHUFFLED_FROM { 0 } else { Random::new(node.0 ^ replicas << 32).next() }
    }
}

/// With fewer nodes, most of them share segments anyway.
const SHUFFLED_FROM: usize = 8;
/// One more neighbouring segment is placed together for each so many nodes, up to [`STRETCH_MAX`].
const NODES_PER_STRETCH: usize = 16;
const STRETCH_MAX: usize = 16;

/// Free space is compared in steps of the greatest free space divided by this.
const FREE_STEPS: u128 = 16;

/// Places `replicas` copies of each segment, which is given as the bytes that it will use at most. Returns the nodes of
/// each segment in the order they were chosen, or `None` if too few nodes can hold them.
pub fn place(nodes: Vec<NodeLoad>, replicas: usize, segments: &[u64]) -> Option<Vec<Vec<NodeId>>> {
    // A stretch must be small compared with the disks, or they would fill unevenly.
    let free_max = nodes.iter().map(|load| load.free_bytes).max().unwrap_or(0);
    let fitting = free_max / FREE_STEPS as u64 / segments.first().map_or(1, |bytes| (*bytes).max(1));
    let stretch = (nodes.len() / NODES_PER_STRETCH).min(fitting as usize).clamp(1, STRETCH_MAX);
    place_stretches(nodes, replicas, segments, stretch)
}

/// Like [`place`], but as format 4 does it, for its logs. It knows nothing of machines, lots and stretches, and does not
/// check whether there is room.
pub(crate) fn place_in_format_4(
    mut nodes: Vec<NodeLoad>,
    replicas: usize,
    segments: &[u64],
) -> Option<Vec<Vec<NodeId>>> {
    for load in &mut nodes {
        load.machine.clear();
        (load.is_full, load.lot) = (false, 0);
    }
    place_stretches(nodes, replicas, segments, 1)
}

fn place_stretches(
    mut nodes: Vec<NodeLoad>,
    replicas: usize,
    segments: &[u64],
    stretch: usize,
) -> Option<Vec<Vec<NodeId>>> {
    let mut placed = Vec::with_capacity(segments.len());
    for sizes in segments.chunks(stretch) {
        let more = sizes.len() as u64 - 1;
        let holds_all = |load: &NodeLoad| load.replicas_left > more;
        match place_beside(&mut nodes, &Beside::default(), replicas, sizes.iter().sum(), holds_all) {
            Some(chosen) => {
                let loads = nodes.iter_mut().filter(|load| chosen.contains(&load.node));
                loads.for_each(|load| load.replicas_left -= more);
                placed.extend(std::iter::repeat_n(chosen, sizes.len()));
            }
            None => {
                for bytes in sizes {
                    placed.push(place_beside(&mut nodes, &Beside::default(), replicas, *bytes, |_| true)?);
                }
            }
        }
    }
    Some(placed)
}

/// The candidates that are online, open and have the labels that are wanted, without duplicates. The leader lists only
/// nodes that are online and open, but one may be lost or closed before the command is carried out.
pub fn loads(state: &State, candidates: &[Candidate], wanted: &Placement) -> Vec<NodeLoad> {
    loads_of(state, candidates, |node| wanted.allows(node))
}

/// Like [`loads`], for a plan that places copies of different volumes.
pub(crate) fn loads_in_all_pools(state: &State, candidates: &[Candidate]) -> Vec<NodeLoad> {
    loads_of(state, candidates, |_| true)
}

fn loads_of(state: &State, candidates: &[Candidate], allows: impl Fn(&Node) -> bool) -> Vec<NodeLoad> {
    let mut loads: Vec<NodeLoad> = Vec::with_capacity(candidates.len());
    let mut listed = BTreeSet::new();
    for candidate in candidates.iter().filter(|candidate| listed.insert(candidate.node)) {
        let known = state.nodes().get(&candidate.node);
        let is_usable = |node: &&Node| node.health.is_online() && node.mode == Mode::Open && allows(node);
        if let Some(node) = known.filter(is_usable) {
            let replicas = state.replica_count_on(node.id) as u64;
            let replicas_left =
                candidate.replicas_max.map_or(u64::MAX, |max| u64::from(max).saturating_sub(replicas));
            loads.push(NodeLoad {
                node: candidate.node,
                zone: node.zone.clone(),
                machine: node.machine().to_owned(),
                pool: node.pool.clone(),
                free_bytes: candidate.free_bytes,
                is_full: candidate.free_bytes == 0 || replicas_left == 0,
                replicas,
                replicas_left,
                lot: NodeLoad::draw(node.id, replicas, candidates.len()),
            });
        }
    }
    loads
}

/// The replicas that a segment already has, when further ones are placed.
#[derive(Clone, Default, Debug)]
pub struct Beside<'a> {
    /// The zones of the replicas that stay, one entry for each replica.
    pub zones: Vec<&'a str>,
    /// Their machines, one entry for each replica.
    pub machines: Vec<&'a str>,
    /// All nodes with a replica, even one that leaves. None of them gets another one.
    pub nodes: Vec<NodeId>,
}

impl<'a> Beside<'a> {
    /// What a segment has when `leaving` have left it.
    pub fn of(state: &'a State, segment: &Segment, leaving: &[ReplicaId]) -> Self {
        let staying = segment.voters().filter(|replica| !leaving.contains(&replica.id));
        let nodes: Vec<&Node> = staying.filter_map(|replica| state.nodes().get(&replica.node)).collect();
        Self {
            zones: nodes.iter().map(|node| node.zone.as_str()).collect(),
            machines: nodes.iter().map(|node| node.machine()).collect(),
            nodes: segment.replicas.iter().map(|replica| replica.node).collect(),
        }
    }

    /// What a segment has once the replicas that it no longer wants have been dropped.
    pub(super) fn staying(state: &'a State, segment: &Segment) -> Self {
        Self {
            nodes: segment.members().map(|(member, _)| member.node).collect(),
            ..Self::of(state, segment, &[])
        }
    }

    /// Whether one of the replicas that stay is on this machine.
    pub(super) fn is_on(&self, machine: &str) -> bool {
        !machine.is_empty() && self.machines.contains(&machine)
    }

    /// How many of the replicas that stay are in this zone.
    pub(super) fn in_zone(&self, zone: &str) -> usize {
        self.zones.iter().filter(|other| **other == zone).count()
    }

    /// Counts a further replica on this node.
    pub(super) fn add(&mut self, state: &'a State, node: NodeId) {
        if let Some(node) = state.nodes().get(&node) {
            self.zones.push(&node.zone);
            self.machines.push(node.machine());
        }
        self.nodes.push(node);
    }
}

/// Places further replicas of one segment on nodes that it `allows`, and counts their space as used. Returns their
/// nodes in the order they were chosen, or `None` if there are too few.
pub fn place_beside(
    nodes: &mut [NodeLoad],
    beside: &Beside<'_>,
    replicas: usize,
    bytes: u64,
    allows: impl Fn(&NodeLoad) -> bool,
) -> Option<Vec<NodeId>> {
    let mut chosen: Vec<usize> = Vec::with_capacity(replicas);
    for _ in 0..replicas {
        let in_zone = |zone: &str| {
            let new = chosen.iter().filter(|index| nodes[**index].zone == zone).count();
            new + beside.in_zone(zone)
        };
        let on_machine = |machine: &str| {
            let new = chosen.iter().filter(|index| nodes[**index].machine == machine).count();
            let all = new + beside.machines.iter().filter(|other| **other == machine).count();
            if machine.is_empty() { 0 } else { all }
        };
        let is_free = |index: &usize| {
            let load = &nodes[*index];
            load.replicas_left > 0
                && !chosen.contains(index)
                && !beside.nodes.contains(&load.node)
                && allows(load)
        };
        let mut free = (0..nodes.len()).filter(is_free).peekable();
        // Beside the large disks of another pool, all small ones would count as equal.
        let pool = &nodes[*free.peek()?].pool;
        let free_max = nodes.iter().filter(|load| load.pool == *pool).map(|load| load.free_bytes).max()?;
        let rank = |index: usize| {
            let load = &nodes[index];
            let apart = (load.is_full, on_machine(&load.machine), in_zone(&load.zone));
            (apart, steps_below(load.free_bytes, free_max), load.replicas, load.lot, load.node)
        };
        chosen.push(free.min_by_key(|index| rank(*index))?);
    }
    for index in &chosen {
        nodes[*index].free_bytes = nodes[*index].free_bytes.saturating_sub(bytes);
        nodes[*index].replicas += 1;
        nodes[*index].replicas_left -= 1;
        if nodes[*index].lot != 0 {
            nodes[*index].lot = Random::new(nodes[*index].lot).next();
        }
    }
    Some(chosen.into_iter().map(|index| nodes[index].node).collect())
}

/// How many steps `free` is below the greatest free space; 0 counts as equal to it.
fn steps_below(free: u64, free_max: u64) -> u128 {
    match u128::from(free_max) {
        0 => 0,
        max => max.saturating_sub(u128::from(free)) * FREE_STEPS / max,
    }
}
