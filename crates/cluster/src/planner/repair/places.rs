//! Where new copies may go, and how many are made at once.

use super::Seen;
use crate::labels::{Labels, Placement};
use crate::planner::placement::{self, Beside, NodeLoad};
use crate::segment::{Replica, Segment};
use crate::state::State;
use crate::volume::Volume;
use quoin_types::{NodeId, ReplicaId};
use std::collections::BTreeMap;

/// The most copies that are made on one node at once.
const INTO_MAX: usize = 2;
/// The most segments that are copied at once while one node has one of their other copies. A new copy is read from one
/// of two or more of them, so about half as many are really read from that node.
const FROM_MAX: usize = 4;
/// A disk gets no copies if less than one part in this many is free.
const FREE_PARTS: u64 = 20;
/// After so many searches that found only busy nodes, the other copies wait for the next plan without a search.
const IN_VAIN_MAX: usize = 256;

/// Where copies may go, and what is under way.
pub(super) struct Places<'a> {
    state: &'a State,
    /// All nodes with room, by id.
    nodes: Vec<NodeLoad>,
    /// How many copies are made on each node.
    into: BTreeMap<NodeId, usize>,
    /// How many copies may be read from each node.
    from: BTreeMap<NodeId, usize>,
    into_max: usize,
    from_max: usize,
    /// The indices of the nodes with each set of labels that was asked for.
    labelled: BTreeMap<Labels, Vec<usize>>,
    in_vain: usize,
}

impl<'a> Places<'a> {
    pub(super) fn new(state: &'a State, seen: &Seen<'_>) -> Self {
        let mut nodes = placement::loads(state, seen.candidates, &Placement::default());
        nodes.sort_by_key(|load| load.node);
        let (into, from) = (BTreeMap::new(), BTreeMap::new());
        let mut places = Self {
            state,
            nodes,
            into,
            from,
            into_max: INTO_MAX,
            from_max: FROM_MAX,
            labelled: BTreeMap::new(),
            in_vain: 0,
        };
        places.demand_room(FREE_PARTS);
        let is_flapping = |load: &NodeLoad| {
            state.nodes().get(&load.node).is_some_and(|node| node.is_flapping(seen.replace_after, seen.now))
        };
        places.nodes.retain(|load| !is_flapping(load));
        // Copies that wait for somebody to make them, or for their node, take nobody's time. A steward that has not
        // reported yet is about to begin.
        let has_steward = |volume: &Volume| {
            volume.attachment.as_ref().is_some_and(|attachment| attachment.purpose.is_steward())
        };
        let tended =
            state.changing_volumes().filter(|volume| has_steward(volume) || (seen.is_tended)(volume));
        for segment in tended.flat_map(|volume| &volume.segments) {
            segment
                .learners()
                .filter(|replica| state.is_there(replica))
                .for_each(|replica| places.book(segment, replica.node));
        }
        places
    }

    /// From here on, copies are only moved because somebody wishes it. Repairs keep half of what may be under way, and
    /// half of the last free space.
    pub(super) fn keep_half_for_repairs(&mut self) {
        (self.into_max, self.from_max) = (INTO_MAX / 2, FROM_MAX / 2);
        self.demand_room(FREE_PARTS / 2);
    }

    fn demand_room(&mut self, parts: u64) {
        self.labelled.clear();
        let capacity = |node| self.state.nodes().get(&node).map_or(0, |node| node.capacity_bytes);
        self.nodes.retain(|load| !load.is_full && load.free_bytes >= capacity(load.node) / parts);
    }

    /// Whether a node has the volume's labels, and is on a machine without a copy.
    fn suits(state: &State, volume: &Volume, beside: &Beside<'_>, load: &NodeLoad) -> bool {
        let has_labels =
            || volume.placement.on.is_empty() || volume.placement.allows(&state.nodes()[&load.node]);
        !beside.nodes.contains(&load.node) && !beside.is_on(&load.machine) && has_labels()
    }

    /// The node, if it has room for a copy and can make it now.
    pub(super) fn ready(&self, node: NodeId) -> Option<&NodeLoad> {
        let index = self.nodes.binary_search_by_key(&node, |load| load.node).ok()?;
        (!self.takes_no_more(node)).then(|| &self.nodes[index])
    }

    /// Counts a copy that is made on this node.
    fn book(&mut self, segment: &Segment, node: NodeId) {
        *self.into.entry(node).or_default() += 1;
        segment.voters().for_each(|source| *self.from.entry(source.node).or_default() += 1);
    }

    fn takes_no_more(&self, node: NodeId) -> bool {
        self.into.get(&node).is_some_and(|copies| *copies >= self.into_max)
    }

    /// Whether enough is already read from the copies that stay.
    fn gives_no_more(&self, segment: &Segment, leaving: &[ReplicaId]) -> bool {
        let mut staying = segment.voters().filter(|voter| !leaving.contains(&voter.id));
        staying.any(|source| self.from.get(&source.node).is_some_and(|copies| *copies >= self.from_max))
    }

    /// Whether some machine without a copy has room, now or later.
    pub(super) fn exist(&mut self, volume: &Volume, beside: &Beside<'_>) -> bool {
        let suits = |index: &usize, beside| Self::suits(self.state, volume, beside, &self.nodes[*index]);
        let nobody = Beside::default();
        let labelled = self.labelled.entry(volume.placement.on.clone());
        let labelled =
            labelled.or_insert_with(|| (0..self.nodes.len()).filter(|index| suits(index, &nobody)).collect());
        labelled.iter().any(|index| suits(index, beside))
    }

    /// The fewest copies that a new one has to share its zone with, if it waits for the best node.
    fn least_in_zone(&self, volume: &Volume, beside: &Beside<'_>) -> Option<usize> {
        let suitable = || self.nodes.iter().filter(|load| Self::suits(self.state, volume, beside, load));
        let shared = || suitable().map(|load| beside.in_zone(&load.zone));
        shared().find(|copies| *copies == 0).or_else(|| shared().min())
    }

    /// Chooses nodes for so many new copies, on machines without a copy that stays. There may be fewer, or none, because
    /// others are still being made. `None` if no machine has room, however long one waits.
    pub(super) fn choose(
        &mut self,
        volume: &Volume,
        segment: &Segment,
        leaving: &[ReplicaId],
        copies: usize,
    ) -> Option<Vec<NodeId>> {
        let mut beside = Beside::of(self.state, segment, leaving);
        if !self.exist(volume, &beside) {
            return None;
        }
        let mut chosen = Vec::new();
        if self.in_vain >= IN_VAIN_MAX || self.gives_no_more(segment, leaving) {
            return Some(chosen);
        }
        for _ in 0..copies {
            // A copy stays where it is put, so it waits for a busy zone instead of going to a worse one.
            let least = self.least_in_zone(volume, &beside);
            let Self { state, nodes, into, into_max, .. } = self;
            let allows = |load: &NodeLoad| {
                Some(beside.in_zone(&load.zone)) == least
                    && into.get(&load.node).is_none_or(|copies| copies < into_max)
                    && Self::suits(state, volume, &beside, load)
            };
            let bytes = volume.segment_bytes.min(volume.size_bytes);
            let placed = placement::place_beside(nodes, &beside, 1, bytes, allows);
            let Some(&[node]) = placed.as_deref() else {
                self.in_vain += 1;
                break;
            };
            beside.add(self.state, node);
            self.book(segment, node);
            chosen.push(node);
        }
        Some(chosen)
    }

    /// The nodes of these copies, as many as can make them anew now. A node that still has to drop another copy of the
    /// segment cannot.
    pub(super) fn same(&mut self, segment: &Segment, failed: &[&Replica]) -> Vec<NodeId> {
        let leaving: Vec<ReplicaId> = failed.iter().map(|replica| replica.id).collect();
        let mut chosen = Vec::new();
        if self.gives_no_more(segment, &leaving) {
            return chosen;
        }
        for node in failed.iter().map(|replica| replica.node) {
            let here = segment.replicas.iter().filter(|replica| replica.node == node).count();
            if here > 1 || self.takes_no_more(node) {
                break;
            }
            self.book(segment, node);
            chosen.push(node);
        }
        chosen
    }

    /// Chooses one of these nodes for a copy in place of this one. The copies stay on as many machines and zones as
    /// before.
    pub(super) fn swap(
        &mut self,
        volume: &Volume,
        segment: &Segment,
        leaving: &Replica,
        targets: &[NodeId],
    ) -> Option<NodeId> {
        if self.gives_no_more(segment, &[leaving.id]) {
            return None;
        }
        let beside = Beside::of(self.state, segment, &[leaving.id]);
        let shared = beside.in_zone(&self.state.nodes().get(&leaving.node)?.zone);
        let fits = |load: &&NodeLoad| {
            beside.in_zone(&load.zone) <= shared && Self::suits(self.state, volume, &beside, load)
        };
        let target = targets.iter().filter_map(|node| self.ready(*node)).find(fits)?.node;
        self.book(segment, target);
        Some(target)
    }
}
