//! Full disks: clients want more than the disks hold, or other users fill the filesystem.

use super::World;
use super::client::{Pending, is_whole_blocks};
use super::nbd_client::Command;
use crate::checker;
use crate::faults::Fault;
use crate::queue::Nanos;
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES};

/// NBD's error number for lack of space (`ENOSPC`).
pub(super) const NO_SPACE: u32 = 28;

impl World {
    /// Lets other users fill the filesystem under a disk for a while, or sometimes those under all disks.
    pub(crate) fn fill_filesystem(&mut self, node: usize, time: Nanos) {
        let all = self.fault_random.permille(400);
        for node in if all { 0..self.nodes.len() } else { node..node + 1 } {
            self.nodes[node].disk.set_full(true);
            self.end_later(Fault::FullFilesystem, node, 0, time);
        }
    }

    /// A client's request failed for lack of space. Returns whether the request was a single write, which then has had
    /// no effect and never will.
    pub(super) fn on_no_space(&mut self, index: usize, pending: &Pending) -> bool {
        self.workload.refused_for_space += 1;
        let volume = &self.volumes[&self.clients[index].volume];
        // O1: a larger one may be cut into pieces, each of which is a write of its own.
        let is_one = pending.command == Command::Write
            && pending.length <= EXTENT_BYTES
            && is_in_one_segment(pending, volume.setup.segment_bytes);
        let result = checker::space_is_decided_early::refused(&checker::Refused {
            may_take_space: matches!(pending.command, Command::Write | Command::WriteZeroes | Command::Trim),
            may_lack: self.setup.fills,
            is_in_place: pending.command == Command::Write
                && !self.setup.has_snapshots()
                && volume.allocated.was_in_place(pending.offset, pending.length, pending.before),
            values: if is_one { &pending.values } else { &[] },
            observer: &self.observer,
        });
        self.fail_if(result.map_err(|problem| format!("client {index}: {problem}: {pending:?}")));
        is_one
    }

    /// Trims every second extent of each volume.
    pub(crate) fn trim_half(&mut self) {
        for (index, size_bytes) in self.largest_views() {
            for offset in (0..size_bytes).step_by(2 * EXTENT_BYTES as usize) {
                let length = EXTENT_BYTES.min(size_bytes - offset);
                self.ask_zero(index, Command::Trim, offset, length, true, true);
            }
        }
    }

    /// Writes a block to each segment. Everything was trimmed, so there is room.
    pub(crate) fn write_again(&mut self) {
        for (index, size_bytes) in self.largest_views() {
            let segment_bytes = self.volumes[&self.clients[index].volume].setup.segment_bytes;
            for offset in (0..size_bytes).step_by(segment_bytes as usize) {
                self.ask_write(index, offset, BLOCK_BYTES, true, true);
            }
        }
    }

    /// Whether all clients are connected and have no open requests, whatever state the storage nodes are in.
    pub(crate) fn clients_are_idle(&mut self) -> bool {
        self.clients.iter().all(|client| client.is_connected() && client.is_idle())
    }
}

/// Whether a request covers whole blocks of one segment or a part of one, so that the gateway makes at most one write of it.
fn is_in_one_segment(pending: &Pending, segment_bytes: u64) -> bool {
    let first = pending.offset / segment_bytes;
    let last = (pending.offset + pending.length.max(1) - 1) / segment_bytes;
    let is_in_one_block = pending.offset % BLOCK_BYTES + pending.length <= BLOCK_BYTES;
    first == last && (is_in_one_block || is_whole_blocks(pending.offset, pending.length))
}
