//! Where new copies may go, and how many are made at once.

use super::{Obstacle, Situation, Trust, has_steward};
use crate::crowding::Domain;
use crate::labels::Labels;
use crate::node::{Mode, Node};
use crate::planner::filesystems::Filesystems;
use crate::planner::placement::{self, Beside, NodeLoad};
use crate::planner::sizes::Size;
use crate::segment::{Replica, Segment};
use crate::space::{Need, Space};
use crate::state::State;
use crate::volume::Volume;
use quoin_types::{NodeId, ReplicaId, SegmentId};
use std::collections::{BTreeMap, BTreeSet};

/// The most copies that are made on one node at once.
const INTO_MAX: usize = 2;
/// The most segments that are copied at once while one node has one of their other copies. A new copy is read from one
/// of two or more of them, so about half as many are really read from that node.
const FROM_MAX: usize = 4;
/// After so many searches that found only busy nodes, the other copies wait for the next plan without a search.
const IN_VAIN_MAX: usize = 256;

/// Where copies may go, and which are in progress.
pub(super) struct Places<'a> {
    state: &'a State,
    situation: &'a Situation<'a>,
    /// All nodes that are not full, by id. Space that unfinished copies will take does not count as free.
    nodes: Vec<NodeLoad>,
    filesystems: Filesystems,
    need: Need,
    /// Cordoned nodes that work. They get no new copies, but keep those that they have, even if these must be made again.
    kept: BTreeSet<NodeId>,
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
    pub(super) fn new(state: &'a State, situation: &'a Situation<'a>) -> Self {
        let mut nodes = placement::loads_in_all_pools(state, situation.candidates);
        nodes.sort_by_key(|load| load.node);
        let (into, from) = (BTreeMap::new(), BTreeMap::new());
        let is_kept = |node: &&Node| {
            node.mode == Mode::Cordoned && node.health.is_online() && !situation.condition(node.id).is_unfit()
        };
        let mut places = Self {
            state,
            nodes,
            situation,
            filesystems: situation.filesystems.clone(),
            need: Need::Repair,
            kept: state.nodes().values().filter(is_kept).map(|node| node.id).collect(),
            into,
            from,
            into_max: INTO_MAX,
            from_max: FROM_MAX,
            labelled: BTreeMap::new(),
            in_vain: 0,
        };
        let is_flapping = |load: &NodeLoad| {
            state
                .nodes()
                .get(&load.node)
                .is_some_and(|node| node.is_flapping(situation.replace_after, situation.now))
        };
        places.nodes.retain(|load| !load.is_full && !is_flapping(load));
        for volume in state.changing_volumes() {
            let is_tended = has_steward(volume) || situation.gateways.can_copy(volume);
            for (at, segment) in volume.segments_at() {
                let id = SegmentId { volume: volume.id, index: at.index };
                for learner in segment.learners().filter(|learner| state.is_there(learner)) {
                    let has = situation.sizes.of(id, learner).unwrap_or(0);
                    let needs = Size::of_new(&situation.sizes, volume, at.index, segment).bytes();
                    places.take(learner.node, needs.saturating_sub(has));
                    // Copies that wait for somebody to make them, or for a majority, take nobody's time.
                    if is_tended && situation.working(state, volume, at.index).has_majority() {
                        places.book(segment, learner.node);
                    }
                }
            }
        }
        places
    }

    /// From here on, copies are only moved. Half of the copies in progress, and the last free space, are kept for repairs.
    pub(super) fn begin_moves(&mut self) {
        (self.into_max, self.from_max, self.need) = (INTO_MAX / 2, FROM_MAX / 2, Need::Move);
    }

    /// From here on, only trusted nodes get copies.
    pub(super) fn keep_only_trusted(&mut self) {
        self.labelled.clear();
        self.nodes.retain(|load| self.situation.condition(load.node).trust == Trust::Trusted);
    }

    fn index_of(&self, node: NodeId) -> Option<usize> {
        self.nodes.binary_search_by_key(&node, |load| load.node).ok()
    }

    /// Counts so many of a node's free bytes as used.
    fn take(&mut self, node: NodeId, bytes: u64) {
        self.filesystems.take(node, bytes);
        if let Some(index) = self.index_of(node) {
            self.nodes[index].free_bytes = self.nodes[index].free_bytes.saturating_sub(bytes);
        }
    }

    fn has_room(state: &State, filesystems: &Filesystems, need: Need, load: &NodeLoad, bytes: u64) -> bool {
        let capacity_bytes = state.nodes()[&load.node].capacity_bytes;
        Space { capacity_bytes, free_bytes: load.free_bytes }.fits(bytes, need)
            && filesystems.fits(load.node, bytes, need)
    }

    /// Whether a node may get copies, and has room for one of this size.
    fn fits(&self, node: NodeId, bytes: u64) -> bool {
        let index = self.index_of(node);
        index.is_some_and(|index| {
            Self::has_room(self.state, &self.filesystems, self.need, &self.nodes[index], bytes)
        })
    }

    /// Whether a node has the volume's labels, and is on a machine without a copy.
    fn suits(state: &State, volume: &Volume, beside: &Beside<'_>, load: &NodeLoad) -> bool {
        let has_labels = || volume.settings.placement.allows(&state.nodes()[&load.node]);
        !beside.nodes.contains(&load.node) && !beside.is_on(&load.machine) && has_labels()
    }

    /// The node, if it has room for a copy of this size and can make it now.
    pub(super) fn ready(&self, node: NodeId, bytes: u64) -> Option<&NodeLoad> {
        let index = self.index_of(node)?;
        (!self.takes_no_more(node) && self.fits(node, bytes)).then(|| &self.nodes[index])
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

    /// Whether some machine without a copy has room for so many bytes, even if it is busy now.
    pub(super) fn exist(&mut self, volume: &Volume, beside: &Beside<'_>, bytes: u64) -> bool {
        let suits = |index: &usize, beside| Self::suits(self.state, volume, beside, &self.nodes[*index]);
        let nobody = Beside::default();
        let labelled = self.labelled.entry(volume.settings.placement.on.clone());
        let labelled =
            labelled.or_insert_with(|| (0..self.nodes.len()).filter(|index| suits(index, &nobody)).collect());
        let has_room = |index: &usize| {
            Self::has_room(self.state, &self.filesystems, self.need, &self.nodes[*index], bytes)
        };
        labelled.iter().any(|index| suits(index, beside) && has_room(index))
    }

    /// How bad a place is: whether its node is suspect, and how many copies its zone has.
    fn rank(situation: &Situation<'_>, beside: &Beside<'_>, load: &NodeLoad) -> (bool, usize) {
        (situation.condition(load.node).trust == Trust::Suspect, beside.in_zone(&load.zone))
    }

    /// Whether a node can get a new copy, even if it is busy now.
    fn can_take(&self, volume: &Volume, beside: &Beside<'_>, load: &NodeLoad, bytes: u64) -> bool {
        load.replicas_left > 0
            && Self::suits(self.state, volume, beside, load)
            && Self::has_room(self.state, &self.filesystems, self.need, load, bytes)
            && !self.situation.is_paused(volume, load.node)
    }

    /// The rank of the best place for a new copy, even if it has to wait for that.
    fn best_rank(&self, volume: &Volume, beside: &Beside<'_>, bytes: u64) -> Option<(bool, usize)> {
        let suits = |load: &&NodeLoad| self.can_take(volume, beside, load, bytes);
        let ranks = || self.nodes.iter().filter(suits).map(|load| Self::rank(self.situation, beside, load));
        ranks().find(|rank| *rank == (false, 0)).or_else(|| ranks().min())
    }

    /// Chooses nodes for so many new copies, on machines without a copy that stays. There may be fewer, or none, because
    /// others are still being made or the size is not known yet.
    pub(super) fn choose(
        &mut self,
        volume: &Volume,
        segment: &Segment,
        leaving: &[ReplicaId],
        copies: usize,
        size: Size,
    ) -> Result<Vec<NodeId>, Obstacle> {
        let mut beside = Beside::of(self.state, segment, leaving);
        if !self.exist(volume, &beside, size.least()) {
            return Err(Obstacle::NoRoom);
        }
        let mut chosen = Vec::new();
        if self.in_vain >= IN_VAIN_MAX || self.gives_no_more(segment, leaving) {
            return Ok(chosen);
        }
        for _ in 0..copies {
            // A copy waits for a busy zone instead of going to a worse one, from which it would have to move again.
            let Some(best) = self.best_rank(volume, &beside, size.least()) else {
                return if chosen.is_empty() { Err(Obstacle::Paused) } else { Ok(chosen) };
            };
            let Some(node) = self.place(volume, &beside, size.bytes(), best, self.into_max) else {
                self.in_vain += 1;
                break;
            };
            beside.add(self.state, node);
            self.book(segment, node);
            chosen.push(node);
        }
        Ok(chosen)
    }

    /// Takes the space for a copy on the best node of this rank that makes fewer than `into_max` copies.
    fn place(
        &mut self,
        volume: &Volume,
        beside: &Beside<'_>,
        bytes: u64,
        rank: (bool, usize),
        into_max: usize,
    ) -> Option<NodeId> {
        let Self { state, nodes, filesystems, into, need, situation, .. } = self;
        let allows = |load: &NodeLoad| {
            Self::rank(situation, beside, load) == rank
                && into.get(&load.node).is_none_or(|copies| *copies < into_max)
                && Self::suits(state, volume, beside, load)
                && Self::has_room(state, filesystems, *need, load, bytes)
                && !situation.is_paused(volume, load.node)
        };
        let node = placement::place_beside(nodes, beside, 1, bytes, allows)?.pop()?;
        filesystems.take(node, bytes);
        Some(node)
    }

    /// Chooses the node that a copy would get once it is its turn.
    pub(super) fn eventually(&mut self, volume: &Volume, beside: &Beside<'_>, bytes: u64) -> Option<NodeId> {
        let best = self.best_rank(volume, beside, bytes)?;
        self.place(volume, beside, bytes, best, usize::MAX)
    }

    /// Like [`Places::eventually`], but takes the first node that will do. `tried` counts the nodes of all such
    /// searches, and each begins where the last one has ended.
    pub(super) fn anywhere(
        &mut self,
        volume: &Volume,
        beside: &Beside<'_>,
        bytes: u64,
        tried: &mut usize,
    ) -> Option<NodeId> {
        for _ in 0..self.nodes.len() {
            *tried += 1;
            let index = *tried % self.nodes.len();
            if self.can_take(volume, beside, &self.nodes[index], bytes) {
                let node = self.nodes[index].node;
                self.nodes[index].replicas_left -= 1;
                self.take(node, bytes);
                return Some(node);
            }
        }
        None
    }

    /// Chooses a node in a machine or zone without a copy, in place of this one.
    pub(super) fn apart(
        &mut self,
        volume: &Volume,
        segment: &Segment,
        leaving: ReplicaId,
        domain: Domain,
        size: Size,
    ) -> Option<NodeId> {
        if self.in_vain >= IN_VAIN_MAX || self.gives_no_more(segment, &[leaving]) {
            return None;
        }
        match self.best_rank(volume, &Beside::of(self.state, segment, &[leaving]), size.least()) {
            Some((false, in_zone)) if in_zone == 0 || domain == Domain::Machine => {
                self.choose(volume, segment, &[leaving], 1, size).ok()?.pop()
            }
            _ => {
                self.in_vain += 1;
                None
            }
        }
    }

    /// Chooses a node for a copy that stays empty for now, and so takes nobody's time.
    pub(super) fn for_empty(&mut self, volume: &Volume, beside: &Beside<'_>) -> Option<NodeId> {
        let Self { state, nodes, filesystems, need, .. } = self;
        let allows = |load: &NodeLoad| {
            Self::suits(state, volume, beside, load) && Self::has_room(state, filesystems, *need, load, 0)
        };
        placement::place_beside(nodes, beside, 1, 0, allows)?.pop()
    }

    /// Like [`Places::choose`], but prefers the nodes of the copies that leave, since there may be no others. A node that
    /// still has to drop another copy of the segment has to wait.
    pub(super) fn same(
        &mut self,
        volume: &Volume,
        segment: &Segment,
        failed: &[&Replica],
        size: Size,
    ) -> Result<Vec<NodeId>, Obstacle> {
        let leaving: Vec<ReplicaId> = failed.iter().map(|replica| replica.id).collect();
        let may_stay = |node: NodeId| self.kept.contains(&node) || self.fits(node, size.least());
        let is_paused = |node: NodeId| self.situation.is_paused(volume, node);
        let fitting =
            failed.iter().take_while(|replica| may_stay(replica.node) && !is_paused(replica.node)).count();
        if fitting == 0 {
            let is_paused = failed.first().is_some_and(|replica| is_paused(replica.node));
            let elsewhere = self.choose(volume, segment, &leaving, 1, size);
            return elsewhere.map_err(|obstacle| if is_paused { Obstacle::Paused } else { obstacle });
        }
        let mut chosen = Vec::new();
        if self.gives_no_more(segment, &leaving) {
            return Ok(chosen);
        }
        for node in failed[..fitting].iter().map(|replica| replica.node) {
            let here = segment.replicas.iter().filter(|replica| replica.node == node).count();
            if here > 1
                || self.takes_no_more(node)
                || !(self.kept.contains(&node) || self.fits(node, size.bytes()))
            {
                break;
            }
            self.book(segment, node);
            self.take(node, size.bytes());
            chosen.push(node);
        }
        Ok(chosen)
    }

    /// Chooses one of these nodes for a copy in place of this one. The copies stay on as many machines and zones as
    /// before.
    pub(super) fn swap(
        &mut self,
        volume: &Volume,
        segment: &Segment,
        leaving: &Replica,
        targets: &[NodeId],
        bytes: u64,
    ) -> Option<NodeId> {
        if self.gives_no_more(segment, &[leaving.id]) {
            return None;
        }
        let beside = Beside::of(self.state, segment, &[leaving.id]);
        let shared = beside.in_zone(&self.state.nodes().get(&leaving.node)?.zone);
        let fits = |load: &&NodeLoad| {
            beside.in_zone(&load.zone) <= shared && Self::suits(self.state, volume, &beside, load)
        };
        let target = targets.iter().filter_map(|node| self.ready(*node, bytes)).find(fits)?.node;
        self.book(segment, target);
        self.take(target, bytes);
        Some(target)
    }
}
