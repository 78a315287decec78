//! E11, V1, V2: a disk drops a write to a map, so that an old entry with a right checksum stays. Its node must never serve
//! that. If the node has also lost its summary, it cannot know. Then a comparison must find the entry, and repair it if the
//! other copies show what is right. Nobody reads the extent until then. V3: a copy that was rebuilt meanwhile may have
//! taken the old entry, and must not help it to a majority.

use super::Subject;
use crate::queue::SECOND;
use crate::run::{HEALING_MAX, until};
use crate::world::World;
use crate::world::nbd_client::Command;
use crate::world::rot::Place;
use quoin_api::v1::Comparison;
use quoin_disk::Dir;
use quoin_store::View;
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES, ExtentIndex};
use std::collections::BTreeSet;

impl World {
    pub(super) fn drop_a_write(&mut self, subject: &Subject) -> Result<(), String> {
        let (id, extent) = (subject.id, 1 + self.fault_random.below(subject.size_bytes / EXTENT_BYTES - 1));
        let place = self.place_of(id, 0, extent, subject.nodes[0]).ok_or("the node has no copy")?;
        // Only the worst case is worth a rebuild: the old entry is a hole, which no checksum gives away.
        let is_rebuilt = subject.nodes.len() == 3 && self.fault_random.one_in(3);
        let is_new = is_rebuilt || self.fault_random.one_in(2);
        self.change_all(subject, place, if is_new { Command::Trim } else { Command::Write })?;
        let old = self.stored_entry(place).ok_or("the map cannot be read")?;
        let command =
            if is_new { Command::Write } else { self.fault_random.pick(&[Command::Write, Command::Trim]) };
        self.change_all(subject, place, command)?;
        let has_own_slot = is_new || self.stored_entry(place).is_some_and(|new| new.slot() == old.slot());
        let has_digests = !is_rebuilt && self.fault_random.one_in(2);
        if !has_digests {
            self.restart_without_summary(place.node)?;
            self.observer.harm.outdated_maps.insert(place.replica);
        }
        self.observer.harm.damaged(id, place.offset..place.offset + EXTENT_BYTES, place.replica);
        self.replace_entry(place, &old);
        if has_digests && self.fault_random.one_in(2) {
            self.read_all(subject)?;
        }

        // After another write, the versions are equal again. The checker reads a new source from any copy.
        let is_hidden = is_rebuilt || (has_own_slot && self.fault_random.one_in(3));
        if is_hidden {
            self.demand(id, Command::Write, place.offset, BLOCK_BYTES)?;
        }
        let subject = &if is_rebuilt { self.rebuild_a_sound_copy(subject)? } else { subject.clone() };
        let is_read_at_once = self.setup.has_sources || self.setup.has_backups();
        let snapshot = if is_read_at_once { None } else { self.maybe_snapshot(subject, "with-difference")? };
        let found = self.compare_in_some_way(subject)?;
        if !found.undecided.is_empty() {
            if has_digests || !is_hidden || (subject.nodes.len() > 2 && !is_rebuilt) {
                return Err(format!("the copies show which is right, but the comparison says {found:?}"));
            }
            self.delete_named_snapshots(id, &["with-difference".to_owned()])?;
            self.demand(id, Command::Write, place.offset, EXTENT_BYTES)?;
        }
        let views = [Some(View::Live), snapshot.filter(|_| found.undecided.is_empty()).map(View::Snapshot)];
        until(self, HEALING_MAX, "the copies still differ after a comparison", |world| {
            world.damaged_extents() == 0
                && views.iter().flatten().all(|view| world.copies_agree(subject, *view, place.extent))
        })?;
        self.read_all(subject)
    }

    /// Returns the subject with its new nodes.
    fn rebuild_a_sound_copy(&mut self, subject: &Subject) -> Result<Subject, String> {
        quoin_types::mark!("compare.copy_is_rebuilt_before");
        self.replace_copy(subject, subject.nodes[1])?;
        self.await_all_copies()?;
        let volume = self.managers.volume(subject.id).ok_or("the volume is gone")?;
        let (nodes, replicas) = (self.voter_nodes(volume, 0), volume.segments[0].voters());
        let new =
            replicas.filter(|copy| !subject.nodes.iter().any(|node| self.nodes[*node].id() == copy.node));
        self.observer.harm.outdated_maps.extend(new.map(|copy| copy.id));
        Ok(Subject { nodes, ..*subject })
    }

    fn restart_without_summary(&mut self, node: usize) -> Result<(), String> {
        self.stop_node(node);
        let files = self.nodes[node].disk.files();
        let names = files.list().map_err(|error| error.to_string())?;
        for name in names.iter().filter(|name| name.starts_with("summary.")) {
            files.remove(name).map_err(|error| error.to_string())?;
        }
        self.resume_node(node);
        self.await_all_copies()
    }

    /// Changes an extent in this way, and writes to all others, so that their entries go to the map.
    fn change_all(&mut self, subject: &Subject, place: Place, command: Command) -> Result<(), String> {
        let end = place.offset + EXTENT_BYTES;
        self.demand(subject.id, command, place.offset, EXTENT_BYTES)?;
        self.demand(subject.id, Command::Write, 0, place.offset)?;
        self.demand(subject.id, Command::Write, end, subject.size_bytes - end)?;
        self.await_all_copies()?;
        // A checkpoint would write an entry again that is still in memory.
        let end = self.now + self.setup.checkpoint_interval.as_nanos() as u64 + SECOND;
        until(self, World::TWO_CHECKPOINTS, "an entry does not reach its map", |world| {
            world.now >= end && world.is_entry_stored(place)
        })
    }

    /// On demand or when it is due, and while clients write to the first extent or are away.
    fn compare_in_some_way(&mut self, subject: &Subject) -> Result<Comparison, String> {
        let id = subject.id;
        let last = |world: &World| {
            world.managers.volume(id).and_then(|it| it.comparison.clone()).unwrap_or_default()
        };
        let before = last(self).id;
        if self.fault_random.one_in(3) {
            self.leave_volume(id, 6 * SECOND);
        } else {
            self.clients_of(id).for_each(|client| self.clients[client].is_confined = true);
            self.workload.active = true;
        }
        if self.fault_random.one_in(2) {
            self.verify(id);
        }
        until(self, HEALING_MAX, "the copies are not compared", |world| {
            last(world).id > before && !last(world).running
        })?;
        self.workload.active = false;
        self.clients_of(id).for_each(|client| self.clients[client].is_confined = false);
        Ok(last(self))
    }

    fn copies_agree(&self, subject: &Subject, view: View, extent: ExtentIndex) -> bool {
        let digest = |node: &usize| {
            self.used_entry(self.place_of(subject.id, 0, extent.0.into(), *node)?, view)?.digest()
        };
        let digests: BTreeSet<Option<u64>> = subject.nodes.iter().map(digest).collect();
        digests.len() == 1 && !digests.contains(&None)
    }
}
