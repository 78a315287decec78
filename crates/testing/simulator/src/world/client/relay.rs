//! An application whose writes depend on each other across volumes, like those of a database to its log and its data.
//! Each begins as soon as the one before is answered, on the next volume. It writes through the volumes' clients, and only
//! while a group is being placed, when a snapshot that comes too early or too late shows.

use crate::queue::{MILLISECOND, Nanos};
use crate::world::World;
use quoin_cluster::{GroupStage, Snapshot, Volume};
use quoin_types::BLOCK_BYTES;

/// How many writes each group adds. Without a limit, they would use up the requests of a run.
const WRITES_PER_GROUP: u64 = 24;
/// The least time between two groups that the application asks for itself.
const GROUP_GAP: Nanos = 250 * MILLISECOND;

#[derive(Default)]
pub(super) struct Relay {
    next_group_at: Nanos,
    left: u64,
    written: u64,
    /// The client and the cookie of the last write.
    last: Option<(usize, u64)>,
}

impl World {
    /// A group is about to be taken.
    pub(in crate::world) fn extend_relay(&mut self) {
        self.workload.relay.left = WRITES_PER_GROUP;
        self.workload.relay.next_group_at = self.now + GROUP_GAP;
    }

    /// Makes the next write, if the last one has ended, and asks for a group from time to time.
    pub(super) fn continue_relay(&mut self) {
        let is_due = self.keeps_taking_groups() && self.now >= self.workload.relay.next_group_at;
        if is_due && !self.managers.volumes().any(Volume::is_taking) {
            let volumes = self.volume_ids();
            let first = self.fault_random.pick(&volumes);
            self.group(first);
        }
        let Relay { left, written, last, .. } = self.workload.relay;
        let is_open = last.is_some_and(|(client, cookie)| self.clients[client].pending.contains_key(&cookie));
        let is_placed = |snapshot: &Snapshot| {
            snapshot.unfinished_group().is_some_and(|group| group.stage == GroupStage::Pausing)
        };
        if left == 0
            || is_open
            || !self.workload.active
            || !self.managers.volumes().any(|one| one.snapshots.iter().any(is_placed))
        {
            return;
        }
        let after = last.map(|(client, _)| self.clients[client].volume);
        let mut clients = (0..self.clients.len()).filter(|index| self.clients[*index].is_connected());
        let next = clients
            .clone()
            .find(|index| Some(self.clients[*index].volume) > after)
            .or_else(|| clients.next());
        let Some(client) = next else { return };
        // Each goes to another block, so that it is still there when the snapshot is placed.
        let block = written % (self.clients[client].size_bytes / BLOCK_BYTES);
        self.ask_write(client, block * BLOCK_BYTES, BLOCK_BYTES, false, false);
        let last = Some((client, self.clients[client].next_cookie));
        self.workload.relay = Relay { left: left - 1, written: written + 1, last, ..self.workload.relay };
    }
}
