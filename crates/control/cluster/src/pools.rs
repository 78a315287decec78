//! Pools of storage nodes, and volumes whose placement has changed. `planner::repair` moves their copies.

use crate::{Feature, Labels, Node, Placement, Refusal, Replica, State, Volume};
use quoin_api::pools::{self, DEFAULT, LABEL};
use quoin_types::{NodeId, VolumeId};
use std::collections::BTreeSet;

/// A roster has a node's pool among its labels, because older storage nodes would drop a new field. No label can have
/// this key.
const ROSTER_KEY: &str = ":pool";

fn or_default(pool: &str) -> &str {
    if pool.is_empty() { DEFAULT } else { pool }
}

impl Node {
    /// The name of its pool.
    pub fn pool(&self) -> &str {
        or_default(&self.pool)
    }

    /// The pool in its settings, if it could not change to that.
    pub fn refused_pool(&self) -> Option<&str> {
        (self.configured_pool != self.pool).then(|| or_default(&self.configured_pool))
    }

    pub(crate) fn label(&self, key: &str) -> Option<&String> {
        if key == LABEL && !self.pool.is_empty() { Some(&self.pool) } else { self.labels.get(key) }
    }

    /// Its labels as messages have them, with the one for its pool.
    pub fn all_labels(&self) -> Labels {
        let pool = self.label(LABEL).map(|pool| (LABEL.to_owned(), pool.clone()));
        self.labels.clone().into_iter().chain(pool).collect()
    }

    /// Its labels and its pool, as storage nodes keep them for a rebuild of the managers.
    pub fn roster_labels(&self) -> Labels {
        let pool = (!self.pool.is_empty()).then(|| (ROSTER_KEY.to_owned(), self.pool.clone()));
        self.labels.clone().into_iter().chain(pool).collect()
    }

    pub(crate) fn set_roster_labels(&mut self, labels: Labels) {
        self.labels = labels;
        self.pool = self.labels.remove(ROSTER_KEY).unwrap_or_default();
        self.configured_pool.clone_from(&self.pool);
    }
}

impl Placement {
    /// The name of the pool that it asks for.
    pub fn pool(&self) -> &str {
        pools::of(&self.on)
    }

    /// Asks for a pool. The default one has no label.
    pub fn set_pool(&mut self, pool: &str) {
        self.on.remove(LABEL);
        self.on.extend((pool != DEFAULT).then(|| (LABEL.to_owned(), pool.to_owned())));
    }

    /// The same without a label for the default pool, which requests may have.
    #[must_use]
    pub fn normalized(mut self) -> Self {
        self.on.retain(|key, value| key != LABEL || value != DEFAULT);
        self
    }

    /// Whether a node may get no copy because of its pool.
    pub fn excludes_pool_of(&self, node: &Node) -> bool {
        self.pool() != node.pool() && !self.allows(node)
    }
}

impl State {
    /// The names of the pools that have storage nodes.
    pub fn pools(&self) -> BTreeSet<&str> {
        self.nodes.values().map(Node::pool).collect()
    }

    /// Whether any storage node is outside the default pool.
    pub fn has_pools(&self) -> bool {
        self.index.has_pools
    }

    /// The volumes with copies that have to move because their placement was changed.
    pub fn relocating_volumes(&self) -> impl ExactSizeIterator<Item = &Volume> {
        self.index.relocating.iter().map(|id| &self.volumes[id])
    }

    /// Whether a copy is on a node that its volume would not be given now.
    pub fn is_misplaced(&self, volume: &Volume, copy: &Replica) -> bool {
        self.nodes.get(&copy.node).is_some_and(|node| !volume.settings.placement.allows(node))
    }

    /// The misplaced copies that vote or are being filled.
    pub fn misplaced<'a>(&'a self, volume: &'a Volume) -> impl Iterator<Item = &'a Replica> {
        let copies = volume.segments.iter().flat_map(|segment| segment.voters().chain(segment.learners()));
        copies.filter(|copy| self.is_misplaced(volume, copy))
    }

    /// A relocation ends with its last copy, so that relabelling a node moves nothing afterwards. A copy in another
    /// pool always moves, such as an outdated one that has got its vote back.
    pub(crate) fn update_relocation(&mut self, volume: &mut Volume) {
        if !volume.relocating && !self.has_pools() {
            return;
        }
        let was_relocating = volume.relocating;
        let must_move = |copy: &Replica| {
            was_relocating || volume.settings.placement.excludes_pool_of(&self.nodes[&copy.node])
        };
        let is_relocating = !volume.deleting && self.misplaced(volume).any(must_move);
        volume.relocating = is_relocating;
        if was_relocating && !is_relocating && !volume.deleting {
            let text = format!("all copies of volume {} are where its placement wants them", volume.name);
            self.record("relocation_done", &volume.name, text);
        }
    }

    /// A node has other labels, or another pool or zone, so its copies may no longer have to move.
    pub(crate) fn relabelled(&mut self, node: NodeId) {
        let volumes = self.volumes_on(node).map(|(id, _)| id);
        let moving: Vec<VolumeId> = volumes.filter(|id| self.index.relocating.contains(id)).collect();
        moving.into_iter().for_each(|id| self.change_volume(id, |_| {}));
    }

    /// Whether a node can change to a pool without taking copies out of theirs.
    pub(crate) fn may_enter_pool(&self, node: NodeId, pool: &str) -> bool {
        self.replicas_on(node).all(|(volume, .., copy)| {
            copy.state == crate::ReplicaState::Dropping
                || volume.settings.placement.pool() == or_default(pool)
        })
    }

    /// Refuses a new copy outside its volume's pool.
    pub(crate) fn check_pool(&self, volume: &Volume, node: &Node) -> Result<(), Refusal> {
        if self.supports(Feature::Pools) && volume.settings.placement.excludes_pool_of(node) {
            let (node, pool) = (node.name.clone(), volume.settings.placement.pool().to_owned());
            return Err(Refusal::OtherPool { node, pool });
        }
        Ok(())
    }
}
