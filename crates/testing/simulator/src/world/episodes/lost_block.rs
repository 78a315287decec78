//! L1–L5, D1: one copy was away, one is lost, and the third has damage in what the first lacks. That costs the damaged
//! block, or the extent of a damaged map entry, and only until the lost copy returns.

use super::Subject;
use crate::queue::SECOND;
use crate::run::{HEALING_MAX, is_in_sync, step, until};
use crate::world::World;
use crate::world::client::is_written_in_parts;
use crate::world::nbd_client::Command;
use quoin_api::v1;
use quoin_cluster_manager::member::Request;
use quoin_store::View;
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES, mark};
use std::ops::Range;

impl World {
    pub(super) fn lose_a_block(&mut self, subject: &Subject) -> Result<(), String> {
        let (id, [behind, lost, damaged]) =
            (subject.id, subject.nodes[..].try_into().map_err(|_| "it needs three copies")?);
        self.maybe_snapshot(subject, "before")?;
        self.stop_node(behind);
        self.write_all(subject)?;
        self.maybe_snapshot(subject, "with-loss")?;
        step(self, SECOND / 4)?;
        let bytes = self.damage_once_stored(subject, damaged, lost)?;
        if self.fault_random.one_in(2) {
            self.restart_gateways();
        }
        self.resume_node(behind);

        // Everything else works, also in the same extent.
        self.demand(id, Command::Read, 0, bytes.start)?;
        self.demand(id, Command::Read, bytes.end, subject.size_bytes - bytes.end)?;
        let is_block = bytes.end - bytes.start == BLOCK_BYTES;
        if self.fault_random.one_in(2) {
            self.overwrite(id, (bytes.start + EXTENT_BYTES) % subject.size_bytes, BLOCK_BYTES)?;
        }
        // The node may still have had it in memory.
        if self.request(id, Command::Read, bytes.start, BLOCK_BYTES)? {
            self.resume_node(lost);
            return self.await_all_copies();
        }
        if is_block && self.request(id, Command::Write, bytes.start, 1)? {
            return Err("a write to a part of a lost block succeeds".into());
        }
        self.await_named_loss(subject, &bytes)?;

        let must_heal = match self.fault_random.below(4) {
            0 => self.overwrite(id, bytes.start, bytes.end - bytes.start).map(|()| true)?,
            // The extent changes, so nothing shows that the block on the lost copy is still current.
            1 => self.overwrite(id, bytes.start ^ BLOCK_BYTES, BLOCK_BYTES).map(|()| false)?,
            2 => self.replace_copy(subject, lost).map(|()| is_block)?,
            _ => is_block,
        };
        self.resume_node(lost);
        until(self, HEALING_MAX, "the lost copy does not catch up", |world| is_in_sync(world, id))?;
        if must_heal {
            mark!("episode.lost_block_is_healed");
            self.demand(id, Command::Read, bytes.start, BLOCK_BYTES)?;
        }
        self.give_up_losses()?;
        self.await_all_copies()?;
        self.read_all(subject)
    }

    /// Damages a block or a map entry on one node, and stops another at the same moment. Returns the bytes that are hit.
    fn damage_once_stored(
        &mut self,
        subject: &Subject,
        node: usize,
        other: usize,
    ) -> Result<Range<u64>, String> {
        let extent = self.any_extent(subject);
        let place = self.place_of(subject.id, 0, extent, node).ok_or("the node has no copy")?;
        let first = place.offset / BLOCK_BYTES;
        let block = (0..).find(|block| is_written_in_parts(first + block)).unwrap_or_default();
        let mut is_entry = self.fault_random.one_in(3);
        until(self, World::TWO_CHECKPOINTS, "an extent does not reach its place", |world| {
            is_entry &= world.is_entry_stored(place);
            if is_entry { world.damage_entry(place) } else { world.damage_block(place, View::Live, block) }
        })?;
        self.stop_node(other);
        let start = (first + block) * BLOCK_BYTES;
        Ok(if is_entry { place.offset..place.offset + EXTENT_BYTES } else { start..start + BLOCK_BYTES })
    }

    fn await_named_loss(&mut self, subject: &Subject, bytes: &Range<u64>) -> Result<(), String> {
        let mut named = Vec::new();
        for _ in 0..20 {
            let live = self.lost_ranges(subject.id)?.into_iter().filter(|range| range.live);
            named = live.map(|range| range.offset..range.offset + range.length).collect();
            if named == std::slice::from_ref(bytes) {
                return Ok(());
            }
            step(self, SECOND / 2)?;
        }
        Err(format!("the bytes {bytes:?} are lost, but the managers name {named:?}"))
    }

    /// The operator does not wait for a node, and has its copy rebuilt on the spare one.
    pub(super) fn replace_copy(&mut self, subject: &Subject, node: usize) -> Result<(), String> {
        let (volume, from) = (self.volumes[&subject.id].setup.name.clone(), self.nodes[node].name.clone());
        self.operate(Request::MoveReplica(v1::MoveReplicaRequest {
            volume,
            segment: Some(0),
            from,
            to: String::new(),
        }));
        until(self, HEALING_MAX, "a copy is not replaced", |world| {
            world
                .managers
                .volume(subject.id)
                .is_some_and(|volume| !world.voter_nodes(volume, 0).contains(&node))
        })
    }
}
