//! The free space of the filesystems below the disks. A node's capacity is only a limit: it takes blocks as it needs
//! them, and competes for them with other nodes and programs.

use crate::space::{Need, Space};
use quoin_api::v1::FilesystemRoom;
use quoin_types::NodeId;
use std::collections::BTreeMap;

/// What is left of each filesystem while a plan is made. Nodes that have not reported theirs have no limit here.
#[derive(Clone, Default, Debug)]
pub struct Filesystems {
    of_node: BTreeMap<NodeId, Drawing>,
    pools: Vec<Pool>,
}

/// How one node sees its filesystem. With quotas, nodes on the same one see different figures.
#[derive(Clone, Copy, Debug)]
struct Drawing {
    pool: usize,
    available_bytes: u64,
    held_bytes: u64,
}

#[derive(Clone, Copy, Default, Debug)]
struct Pool {
    /// By all its nodes, before the plan.
    used_bytes: u64,
    /// By the plan.
    taken_bytes: u64,
}

impl Filesystems {
    /// From each node's report and the bytes that it uses.
    pub fn new<'a>(reports: impl IntoIterator<Item = (NodeId, &'a FilesystemRoom, u64)>) -> Self {
        let mut all = Self::default();
        let mut indices = BTreeMap::new();
        for (node, &FilesystemRoom { ref id, available_bytes, held_bytes }, used_bytes) in reports {
            let pool = *indices.entry(id).or_insert(all.pools.len());
            all.pools.resize(indices.len(), Pool::default());
            all.pools[pool].used_bytes = all.pools[pool].used_bytes.saturating_add(used_bytes);
            all.of_node.insert(node, Drawing { pool, available_bytes, held_bytes });
        }
        all
    }

    fn space(&self, node: NodeId) -> Option<Space> {
        let Drawing { pool, available_bytes, held_bytes } = *self.of_node.get(&node)?;
        let Pool { used_bytes, taken_bytes } = self.pools[pool];
        Some(Space {
            capacity_bytes: used_bytes.saturating_add(available_bytes),
            free_bytes: available_bytes.saturating_sub(taken_bytes).saturating_add(held_bytes),
        })
    }

    /// Counts so many bytes that a node uses as free for that node.
    pub fn release(&mut self, node: NodeId, bytes: u64) {
        if let Some(drawing) = self.of_node.get_mut(&node) {
            drawing.held_bytes = drawing.held_bytes.saturating_add(bytes);
        }
    }

    /// Whether the managers may add a copy of this size.
    pub(crate) fn fits(&self, node: NodeId, bytes: u64, need: Need) -> bool {
        self.space(node).is_none_or(|space| space.fits(bytes, need))
    }

    /// Counts up to so many bytes as written by a node, and returns how many of them have found room.
    pub fn take(&mut self, node: NodeId, bytes: u64) -> u64 {
        let bytes = self.space(node).map_or(bytes, |space| bytes.min(space.free_bytes));
        if let Some(drawing) = self.of_node.get_mut(&node) {
            let own = bytes.min(drawing.held_bytes);
            drawing.held_bytes -= own;
            self.pools[drawing.pool].taken_bytes += bytes - own;
        }
        bytes
    }
}

/// Divides one filesystem among its nodes, in proportion to the room that their capacities leave them. Returns by how
/// much each one's share falls short of that room.
pub fn shortfalls(nodes: &[(&FilesystemRoom, u64)]) -> Vec<u64> {
    let wanted =
        |(filesystem, room): &(&FilesystemRoom, u64)| u128::from(room.saturating_sub(filesystem.held_bytes));
    let all = nodes.iter().map(wanted).sum::<u128>().max(1);
    let share = |node: &(&FilesystemRoom, u64)| wanted(node) * u128::from(node.0.available_bytes) / all;
    nodes.iter().map(|node| wanted(node).saturating_sub(share(node)) as u64).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn room(id: &str, available_bytes: u64, held_bytes: u64) -> FilesystemRoom {
        FilesystemRoom { id: id.to_owned(), available_bytes, held_bytes }
    }

    #[test]
    fn shares_add_up_to_what_the_filesystem_has() {
        let shared = &room("a", 60, 0);
        assert_eq!(shortfalls(&[(shared, 54), (shared, 54)]), [24, 24]);
        assert_eq!(shortfalls(&[(shared, 20), (shared, 40), (shared, 0)]), [0, 0, 0]);
        assert_eq!(shortfalls(&[(&room("a", 0, 5), 50)]), [45]);
        assert_eq!(shortfalls(&[(&room("a", u64::MAX, 0), u64::MAX); 2]), [1 << 63; 2]);
    }

    #[test]
    fn one_node_may_take_everything_but_what_the_others_hold() {
        let rooms = [room("a", 60, 1), room("b", 60, 0), room("a", 60, 2)];
        let mut all = Filesystems::new((1..).zip(&rooms).map(|(node, room)| (NodeId(node), room, 0)));
        assert_eq!([1, 2, 3, 1, 4].map(|node| all.take(NodeId(node), 100)), [61, 60, 2, 0, 100]);
    }
}
