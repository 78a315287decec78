//! Hands out slots, takes them back, and decides which free ones have blocks in the filesystem.

use super::growth::{Growth, SLOT_BLOCKS};
use super::job::{Allocated, SpaceDone, SpaceWork, allocate_some};
use super::retired::{REAPED_AT_ONCE, ReadGuard, Retired};
use super::slots::{Slot, SlotRun, Slots};
use crate::maps::replica::Replica;
use crate::{Error, Lsn, Space, Statistics};
use quoin_disk::File;
use quoin_types::EXTENT_BYTES;
use std::sync::Arc;

/// How many slots beyond the promised ones get blocks in advance: 64 MiB.
const AHEAD: u64 = 1024;
/// How many free slots on top of that may keep their blocks. The others give them back to the filesystem. 384 MiB,
/// which is more than the 256 MiB of freed slots that are worth a checkpoint.
const SURPLUS: u64 = 6144;
/// How many neighbouring slots get blocks in one job: 32 MiB.
const ALLOCATE_AHEAD: u64 = 512;
/// The same on a filesystem that was full: 4 MiB.
const ALLOCATE_AGAIN: u64 = 64;
/// How many slots get blocks together when one is needed at once.
const BACKED_INLINE: u64 = 64;

/// The slots of the data file.
pub(crate) struct Allocator {
    data: Arc<dyn File>,
    /// Invariants: each used slot is counted once (E2). It belongs to a replica or to data that is being placed, or it
    /// is `retired`, `punching` or `orphaned`.
    slots: Slots,
    retired: Retired,
    /// How many free slots a job has taken to give their blocks back.
    punching: u64,
    /// How many slots of dropped replicas were not found, because their entries were damaged. The survey after the
    /// next start frees them.
    orphaned: u64,
    /// The reserve that the options ask for. A small disk has less.
    reserve_bytes: u64,
    /// W5: how many extents clients have been promised.
    promised: u64,
    growth: Growth,
    /// Whether the filesystem had no blocks for slots, and has not given enough since. Others use it, too.
    filesystem_full: bool,
    /// Whether the next job is to ask a full filesystem for blocks again.
    retries_filesystem: bool,
    /// Whether free slots have returned blocks since the last job began.
    has_punched: bool,
    /// From here on, free slots may have blocks from before this start that nobody knows of.
    sweep_from: Option<Slot>,
}

impl Allocator {
    /// All slots are free, and none is known to have blocks.
    pub(crate) fn new(data: Arc<dyn File>, capacity_bytes: u64, reserve_bytes: u64) -> Self {
        Self {
            data,
            slots: Slots::new(capacity_bytes / EXTENT_BYTES),
            retired: Retired::default(),
            punching: 0,
            orphaned: 0,
            reserve_bytes,
            promised: 0,
            growth: Growth::default(),
            filesystem_full: false,
            retries_filesystem: false,
            has_punched: false,
            sweep_from: None,
        }
    }

    /// For questions about the slots, such as their number.
    pub(crate) fn slots(&self) -> &Slots {
        &self.slots
    }

    /// For the summary.
    pub(crate) fn slots_mut(&mut self) -> &mut Slots {
        &mut self.slots
    }

    fn reserve(&self) -> u64 {
        (self.reserve_bytes / EXTENT_BYTES).min(self.slots.count() / 8)
    }

    /// How the space is used. `map_slots`: how many slots the maps of layers are worth. `may_free`: whether work
    /// is in progress that frees an unknown number of slots.
    pub(super) fn usage(&self, map_slots: u64, may_free: bool) -> Space {
        let map_slots = map_slots.min(self.slots.free());
        let (count, ready) = (self.slots.count(), self.slots.ready());
        let used = count - self.slots.free() + map_slots;
        // One slot is enough to make callers that need space wait for that work.
        let freeing = self.retired.count().max(u64::from(may_free).min(used));
        // On a full filesystem, only slots with blocks are free. The reserve is then at most an eighth of them.
        let (free, reserve) = match self.filesystem_full {
            true => (ready.min(count - used), self.reserve().min(ready / 8)),
            false => (count - used, self.reserve()),
        };
        Space {
            capacity_bytes: count * EXTENT_BYTES,
            used_bytes: used * EXTENT_BYTES,
            map_bytes: map_slots * EXTENT_BYTES,
            freeing_bytes: freeing * EXTENT_BYTES,
            free_bytes: free * EXTENT_BYTES,
            reserve_bytes: reserve * EXTENT_BYTES,
            filesystem_full: self.filesystem_full,
        }
    }

    pub(super) fn promisable(&self, map_slots: u64) -> u64 {
        let ready = self.slots.ready();
        // The reserve is at most an eighth of the slots that have blocks.
        let blocks = (ready - self.reserve().min(ready / 8)) * SLOT_BLOCKS;
        self.slots.free().saturating_sub(self.reserve() + map_slots).min(self.growth.extents_in(blocks))
    }

    pub(super) fn promise(&mut self, extents: u64) {
        self.promised = extents;
    }

    pub(super) fn expects_blocks(&self) -> bool {
        !self.filesystem_full && self.slots.ready() < self.slots.free()
    }

    /// Sets aside blocks for the maps of exactly these replicas.
    pub(crate) fn measure_growth<'a>(&mut self, replicas: impl Iterator<Item = &'a Replica>) {
        self.growth = Growth::default();
        replicas.filter(|replica| replica.dropped.is_none()).for_each(|replica| self.add_growth(replica));
    }

    /// Sets aside blocks for the maps of one more replica.
    pub(crate) fn add_growth(&mut self, replica: &Replica) {
        self.growth.add(replica);
    }

    /// Whether so few slots are free that any freed ones are worth a checkpoint.
    pub(crate) fn is_short(&self) -> bool {
        self.slots.free() < self.reserve() + self.slots.count() / 16
    }

    /// Whether there are new slots for this many extents that could also be overwritten in place. The reserve is not
    /// for them.
    pub(crate) fn can_spare(&self, slots: u64) -> bool {
        self.can_take_leaving(slots, self.reserve())
    }

    /// Whether there is a slot for an extent from a peer. Half of the reserve is for writes that already have a seq.
    pub(crate) fn has_room_for_pull(&self) -> bool {
        self.can_take_leaving(1, self.reserve() / 2)
    }

    /// The same for an extent that could also be overwritten in place. The last eighth of the disk, and all that a full
    /// filesystem has left, is for extents that have no slot yet.
    pub(crate) fn can_spare_for_pull(&self) -> bool {
        !self.filesystem_full && self.can_take_leaving(1, self.reserve() / 2 + self.slots.count() / 8)
    }

    /// Whether this many slots can be taken, leaving what clients are promised and `reserve` more.
    fn can_take_leaving(&self, slots: u64, reserve: u64) -> bool {
        let (free, ready) = (self.slots.free(), self.slots.ready());
        let promised = self.growth.blocks_for(self.promised).div_ceil(SLOT_BLOCKS);
        free >= slots + self.promised + reserve
            && (!self.filesystem_full || ready >= slots + promised + reserve.min(ready / 8))
    }

    /// Takes this many slots or none, and ensures that writing to them cannot fail for lack of space. May use the
    /// reserve.
    pub(crate) fn take(&mut self, count: u64, statistics: &mut Statistics) -> Result<Vec<Slot>, Error> {
        if self.slots.free() < count {
            self.reap();
        }
        if self.slots.free() < count {
            return Err(Error::NoSpace);
        }
        let mut taken = Vec::new();
        while (taken.len() as u64) < count {
            let Some(slot) = self.slots.take() else { break };
            taken.push(slot);
            if let Err(error) = self.back(slot, statistics) {
                self.put_back(taken);
                return Err(error);
            }
        }
        Ok(taken)
    }

    /// Allocates blocks for the slot, and for free neighbours at the same time, unless a job already did.
    fn back(&mut self, slot: Slot, statistics: &mut Statistics) -> Result<(), Error> {
        if self.slots.is_backed(slot) {
            return Ok(());
        }
        let mut run = self.slots.unbacked_run_at(slot, BACKED_INLINE);
        let mut result = self.data.allocate(run.byte_offset(), run.bytes());
        if result.is_err() {
            run = SlotRun { first: slot, count: 1 };
            result = self.data.allocate(run.byte_offset(), run.bytes());
        }
        let result = result.map_err(Error::no_space_or("allocating data slots"));
        self.filesystem_full |= matches!(result, Err(Error::NoSpace));
        result?;
        self.slots.set_backed(run, true);
        statistics.slots_allocated_late += run.count;
        Ok(())
    }

    /// For recovery: takes this slot. `false` if there is no such slot, or it is used already.
    pub(crate) fn claim(&mut self, slot: Slot) -> bool {
        self.slots.mark_used(slot)
    }

    /// For recovery: allocates blocks again for the slots that replayed records name. A loss of power may have undone
    /// that, and replay only fills the blocks that were written. A later write to the others would then need space.
    pub(crate) fn back_replayed(&self, slots: &[Slot]) -> Result<(), Error> {
        let mut slots = slots.to_vec();
        slots.sort_unstable();
        slots.dedup();
        for run in slots.chunk_by(|slot, next| slot.0 + 1 == next.0) {
            let run = SlotRun { first: run[0], count: run.len() as u64 };
            if allocate_some(&*self.data, run)?.lacks_space {
                break;
            }
        }
        Ok(())
    }

    /// Frees slots at once. No map, read or record that may be replayed must name them.
    pub(crate) fn put_back(&mut self, slots: impl IntoIterator<Item = Slot>) {
        slots.into_iter().for_each(|slot| self.slots.release(slot));
    }

    /// E2: frees slots after a checkpoint past the record `lsn`, and after the reads that may use them.
    pub(crate) fn retire(&mut self, lsn: Lsn, slots: Vec<Slot>) {
        self.retired.add(lsn, slots);
    }

    /// E2: frees the slots that were found in the maps of a dropped replica, which no checkpoint needs any more.
    pub(crate) fn retire_dropped(&mut self, replica: &Replica, found: Vec<Slot>) {
        self.orphaned += replica.extents_allocated.saturating_sub(found.len() as u64);
        self.retired.quarantine(found);
    }

    /// E2: frees slots that have had no owner since before this start. They may have given their blocks back then.
    pub(crate) fn retire_unowned(&mut self, slots: Vec<Slot>) {
        slots.iter().for_each(|slot| self.slots.set_backed(SlotRun { first: *slot, count: 1 }, false));
        self.retired.quarantine(slots);
        self.reap();
        self.sweep_from = Some(Slot(0));
    }

    /// Has jobs look for free slots that have blocks from before this start, and give those back.
    pub(crate) fn begin_sweep(&mut self) {
        let first = self.slots.unbacked_run(1).map(|run| run.first);
        self.sweep_from =
            first.filter(|slot| self.data.len().is_ok_and(|length| slot.byte_offset() < length));
    }

    /// Whether a checkpoint at `lsn` would free at least this many slots, which must not be zero.
    pub(crate) fn checkpoint_frees(&self, lsn: Lsn, slots: usize) -> bool {
        self.retired.checkpoint_frees(lsn, slots)
    }

    /// A checkpoint at `lsn` is durable.
    pub(crate) fn checkpointed(&mut self, lsn: Lsn) {
        self.retired.checkpointed(lsn);
        self.reap();
    }

    /// Frees retired slots whose last read has ended.
    pub(crate) fn reap(&mut self) {
        self.retired.reap(&mut self.slots);
    }

    /// The same, however long it takes.
    pub(crate) fn reap_all(&mut self) {
        (0..self.retired.count().div_ceil(REAPED_AT_ONCE as u64)).for_each(|_| self.reap());
    }

    pub(crate) fn read_guard(&self) -> ReadGuard {
        self.retired.read_guard()
    }

    /// If fewer free slots than this have blocks, more get some.
    fn ready_low(&self) -> u64 {
        let wanted = self.growth.blocks_for(self.promised + AHEAD).div_ceil(SLOT_BLOCKS);
        wanted + self.reserve().min(wanted / 7)
    }

    /// Makes the next job ask a full filesystem for blocks again.
    pub(super) fn retry_filesystem(&mut self) {
        self.retries_filesystem = true;
    }

    /// Decides which slots the next job gets blocks for, and which give theirs back.
    pub(crate) fn start_job(&mut self) -> SpaceWork {
        let mut work = SpaceWork::default();
        let (ready, low) = (self.slots.ready(), self.ready_low());
        if std::mem::take(&mut self.retries_filesystem) && self.filesystem_full {
            work.allocate = self.slots.unbacked_run(ALLOCATE_AGAIN);
            // All free slots may have their blocks by now.
            self.filesystem_full = work.allocate.is_some();
        } else if ready < low && !self.filesystem_full {
            work.allocate = self.slots.unbacked_run(ALLOCATE_AHEAD);
        }
        self.has_punched = false;
        // The surplus itself may have filled the filesystem: a resync takes new slots before it frees the old ones.
        let surplus = if self.filesystem_full { ALLOCATE_AHEAD } else { SURPLUS };
        let high = low + surplus.min(self.slots.count() / 8);
        if ready > high {
            work.punch = self.slots.take_surplus(ready - high);
            self.punching += ready - self.slots.ready();
        }
        // Slots that get blocks must not be swept at the same time, and those in quarantine would be missed.
        if work.allocate.is_none()
            && !self.retired.has_quarantined()
            && let Some(from) = self.sweep_from.take()
        {
            work.sweep = self.slots.take_unbacked(from);
            self.punching += work.sweep.iter().map(|run| run.count).sum::<u64>();
        }
        work
    }

    pub(crate) fn finish_job(&mut self, done: SpaceDone, statistics: &mut Statistics) {
        if let Some(Allocated { run, lacks_space }) = done.allocated {
            // Some of these slots may have returned their blocks meanwhile.
            if !self.has_punched {
                self.slots.set_backed(run, true);
            }
            if lacks_space {
                self.filesystem_full = true;
            } else {
                self.recheck_filesystem();
            }
        }
        self.sweep_from = self.sweep_from.or(done.sweep_from);
        for (run, is_punched) in done.punched {
            self.punching -= run.count;
            self.end_punch(run, is_punched, statistics);
        }
    }

    /// Called when a full filesystem has given some blocks. It counts as full until it has given all that are allocated
    /// in advance, because others may have left it only a little.
    fn recheck_filesystem(&mut self) {
        let has_enough = self.slots.ready() >= self.ready_low() || self.slots.ready() == self.slots.free();
        self.filesystem_full &= !has_enough;
        self.retries_filesystem = self.filesystem_full;
    }

    /// The filesystem is full, and another file needs blocks: gives back those of some free slots. Returns whether
    /// there were any.
    pub(super) fn punch_free_slots(&mut self, slots: u64, statistics: &mut Statistics) -> bool {
        quoin_types::mark!("space.no_blocks_for_map");
        (self.filesystem_full, self.has_punched) = (true, true);
        let mut any = false;
        for run in self.slots.take_surplus(slots) {
            let is_punched = self.data.punch(run.byte_offset(), run.bytes()).is_ok();
            self.end_punch(run, is_punched, statistics);
            any |= is_punched;
        }
        any
    }

    fn end_punch(&mut self, run: SlotRun, is_punched: bool, statistics: &mut Statistics) {
        if is_punched {
            self.slots.set_backed(run, false);
            statistics.slots_punched += run.count;
        }
        self.put_back(run.slots());
    }

    /// Allocates blocks for free slots before anybody asks. On a full filesystem, this finds the first ones for which
    /// the data file has blocks from an earlier start.
    pub(crate) fn find_first_blocks(&mut self) -> Result<(), Error> {
        while !self.filesystem_full {
            let wanted = self.ready_low().saturating_sub(self.slots.ready());
            let Some(run) = self.slots.unbacked_run(wanted) else { break };
            let Allocated { run, lacks_space } = allocate_some(&*self.data, run)?;
            self.slots.set_backed(run, true);
            self.filesystem_full = lacks_space;
            if run.count == 0 {
                break;
            }
        }
        Ok(())
    }

    /// On a full filesystem, the data file may have blocks from an earlier start that lie behind a free slot without
    /// any. Gives them back and allocates them again, so that it is known which slots have some. E2: only after a
    /// checkpoint that covers everything recovered, or while the slots that replayed records name count as used.
    pub(crate) fn find_hidden_blocks(&mut self) -> Result<(), Error> {
        if !self.filesystem_full {
            return Ok(());
        }
        for run in self.slots.unbacked_runs(Slot(0), usize::MAX) {
            // If this fails, those blocks are just not found.
            let _ = self.data.punch(run.byte_offset(), run.bytes());
        }
        self.filesystem_full = false;
        self.find_first_blocks()
    }

    /// Changes the number of slots. No slot beyond the new end may be used.
    pub(crate) fn resize(&mut self, count: u64) -> Result<(), Error> {
        let shrinks = count < self.slots.count();
        self.slots.resize(count);
        if shrinks && self.data.len().map_err(Error::io("data"))? > count * EXTENT_BYTES {
            self.data.set_len(count * EXTENT_BYTES).map_err(Error::io("shortening data"))?;
        }
        Ok(())
    }

    /// `owned`: how many slots the replicas, the placed data and the survey have.
    pub(crate) fn check_invariants(&self, owned: u64, checkpoint: Lsn) {
        let Self { slots, punching, orphaned, .. } = self;
        let retired = self.retired.count();
        assert_eq!(
            slots.count() - slots.free(),
            owned + retired + punching + orphaned,
            "E2: used slots are {owned} owned, {retired} retired, {punching} being punched, {orphaned} orphaned"
        );
        self.retired.check_invariants(slots, checkpoint);
    }
}
