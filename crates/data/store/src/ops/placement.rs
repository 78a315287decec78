//! Writes whole extents only once: their data goes straight to new slots, and only the map entry goes through the
//! journal.
//!
//! The data comes first. The owner hands it over with [`Engine::place_write`] or [`Engine::place_extent`], and appends
//! the record when it [`is placed`](Engine::is_placed). Jobs write the data meanwhile, around the page cache and
//! several at once. So no record in the journal waits for its data, and small writes need not wait for large ones that
//! came before them. E1 and E2 allow this, because nothing uses a slot before its record. If a crash comes first, the
//! slot is free.
//!
//! Replicas take turns at the jobs. While others need the device, the owner [limits](Engine::limit_placing) how much it
//! has at once. The data is then also synced before its record, so that journal syncs need not cover the data file.

use crate::Error;
use crate::engine::Engine;
use crate::format::BLOCK;
use crate::format::record::Run;
use crate::ops::peer_extent;
use crate::ops::write::{WHOLE, parts, stored, wants_slot};
use crate::shared_sync::SharedSync;
use crate::space::slots::{Slot, Slots};
use crate::task::{Task, Work};
use bytes::Bytes;
use quoin_disk::File;
use quoin_types::limits::WRITE_BYTES_MAX;
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES, ExtentIndex, ReplicaId, Seq, Version, mark};
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, IoSlice};
use std::sync::Arc;

/// How much one job writes: as much as devices take at once.
const JOB_BYTES: u64 = 1 << 20;
/// The same under the lowest limit. Cloud disks count this much as one request.
const JOB_BYTES_MIN: u64 = 256 << 10;
/// The most data in jobs without a limit: enough for each thread to find its next job waiting.
const WINDOW_BYTES: u64 = 8 << 20;
/// The most data that is not written yet. With more, the owner waits.
const UNWRITTEN_BYTES_MAX: u64 = 256 << 20;
/// Shorter pieces go through the page cache, which combines them.
const DIRECT_BYTES_MIN: u64 = EXTENT_BYTES;

/// Names data for new slots, until the record that uses it is appended.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct PlaceId(u64);

/// The new slot of an extent, and the blocks that are written there.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Placed {
    pub(crate) slot: Slot,
    pub(crate) mask: u16,
}

/// Data that was handed over together.
struct Placement {
    /// In the order of the extents.
    placed: Vec<Placed>,
    /// How many of its runs are not written yet; then one while it waits for its sync. Invariants: each of these is
    /// gathered, in `to_sync`, or in a job.
    unwritten: usize,
    /// Whether it gets a sync before its record.
    is_synced: bool,
    /// Whether no record will use it. Invariants: then it exists only while some of it is unwritten.
    is_abandoned: bool,
    /// Whether it comes from a peer, so that no client waits for it.
    is_pulled: bool,
}

/// Data for new slots.
#[derive(Default)]
pub(crate) struct Placements {
    placements: BTreeMap<PlaceId, Placement>,
    next_id: u64,
    /// Data that no job has yet, for each replica that has some, in the order of their turns.
    gathered: VecDeque<(ReplicaId, VecDeque<(PlaceId, Run)>)>,
    gathered_bytes: u64,
    /// Data that is written, and waits for a job that syncs it.
    to_sync: Vec<PlaceId>,
    /// See [`Engine::limit_placing`].
    limit_bytes: Option<u64>,
    /// The jobs in flight, in order.
    in_flight: VecDeque<Placing>,
    in_flight_bytes: u64,
    /// The number of the next job.
    next_number: u64,
    /// Whether records use data that no sync covers yet.
    unsynced: bool,
}

/// A job that may not be finished. The engine keeps it, because a shutdown cannot wait until somebody runs it.
struct Placing {
    number: u64,
    /// To which placement each run belongs, or which ones it syncs.
    of: Vec<PlaceId>,
    /// Zero for a sync.
    bytes: u64,
    task: Task<PlaceWork>,
}

enum PlaceWork {
    /// The runs are in the order of their places in the data file.
    Write(Arc<dyn File>, Vec<Run>),
    Sync(Arc<SharedSync>),
}

/// Data to be written to new slots. Run it on any thread, also beside other such jobs, then pass the result to
/// [`Engine::finish_place`].
pub struct PlaceJob {
    number: u64,
    bytes: u64,
    task: Task<PlaceWork>,
}

/// A [`PlaceJob`] that was run.
pub struct PlaceDone {
    number: u64,
    bytes: u64,
}

impl PlaceJob {
    /// How much it writes. A job that syncs what others have written has nothing.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Does the work; waits for the device.
    pub fn run(self) -> PlaceDone {
        self.task.run();
        PlaceDone { number: self.number, bytes: self.bytes }
    }
}

impl PlaceDone {
    /// As [`PlaceJob::bytes`].
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl Work for PlaceWork {
    type Outcome = io::Result<()>;

    /// Writes the runs, neighbours together.
    fn run(self) -> io::Result<()> {
        let (data, runs) = match self {
            Self::Write(data, runs) => (data, runs),
            Self::Sync(data) => return data.sync(),
        };
        for group in runs.chunk_by(|a, b| a.byte_offset() + a.data.len() as u64 == b.byte_offset()) {
            let slices: Vec<IoSlice<'_>> = group.iter().map(|run| IoSlice::new(&run.data)).collect();
            let offset = group[0].byte_offset();
            if bytes_of(group) < DIRECT_BYTES_MIN {
                data.write_vectored_at(&slices, offset)?;
            } else {
                data.write_direct_at(&slices, offset)?;
            }
        }
        Ok(())
    }
}

fn bytes_of(runs: &[Run]) -> u64 {
    runs.iter().map(|run| run.data.len() as u64).sum()
}

impl Run {
    pub(crate) fn byte_offset(&self) -> u64 {
        self.slot.byte_offset() + u64::from(self.first_block) * BLOCK_BYTES
    }
}

impl Placements {
    fn push(&mut self, replica: ReplicaId, placed: Vec<Placed>, runs: Vec<Run>, is_pulled: bool) -> PlaceId {
        let id = PlaceId(self.next_id);
        self.next_id += 1;
        self.placements.insert(
            id,
            Placement { placed, unwritten: runs.len(), is_synced: false, is_abandoned: false, is_pulled },
        );
        self.gathered_bytes += bytes_of(&runs);
        let runs = runs.into_iter().map(|run| (id, run));
        match self.gathered.iter_mut().find(|(other, _)| *other == replica) {
            Some((_, gathered)) => gathered.extend(runs),
            None => self.gathered.push_back((replica, runs.collect())),
        }
        id
    }

    /// Whether a sync that begins now must cover the data file.
    pub(crate) fn is_unsynced(&self) -> bool {
        self.unsynced
    }

    /// As [`Placements::is_unsynced`], for a sync that does so.
    pub(crate) fn take_unsynced(&mut self) -> bool {
        std::mem::take(&mut self.unsynced)
    }

    /// The slots that no record has yet.
    pub(crate) fn slots(&self) -> impl Iterator<Item = Slot> {
        self.placements.values().flat_map(|placement| &placement.placed).map(|placed| placed.slot)
    }

    pub(crate) fn check_invariants(&self, slots: &Slots) {
        assert!(self.slots().all(|slot| slots.is_used(slot)), "E2: data is being placed in a free slot");
        let all = || self.placements.values();
        assert!(all().all(|it| !it.is_abandoned || it.unwritten > 0), "abandoned data keeps its slots");
        let gathered = || self.gathered.iter().flat_map(|(_, runs)| runs);
        assert_eq!(
            self.gathered_bytes,
            gathered().map(|(_, run)| run.data.len() as u64).sum(),
            "gathered bytes"
        );
        let runs = gathered().count()
            + self.to_sync.len()
            + self.in_flight.iter().map(|job| job.of.len()).sum::<usize>();
        assert_eq!(all().map(|it| it.unwritten).sum::<usize>(), runs, "E4: the runs that are not placed yet");
        assert_eq!(
            self.in_flight_bytes,
            self.in_flight.iter().map(|job| job.bytes).sum(),
            "the bytes in jobs"
        );
    }

    /// Makes a job of the data whose turn it is, unless the device has enough. Under a limit, it gets two jobs at once if
    /// they are large enough, so that it is never idle.
    fn start_write(&mut self, data: &Arc<dyn File>) -> Option<PlaceJob> {
        let window = self.limit_bytes.unwrap_or(WINDOW_BYTES).min(WINDOW_BYTES);
        let bytes_max = (window / 2).clamp(JOB_BYTES_MIN, JOB_BYTES);
        let has_room = self.in_flight_bytes == 0 || self.in_flight_bytes + bytes_max <= window;
        let turn = self.gathered.iter().position(|(_, runs)| has_room && !self.awaits_more(runs))?;
        let (replica, mut gathered) = self.gathered.remove(turn)?;
        let (mut runs, mut of, mut bytes) = (Vec::new(), Vec::new(), 0);
        while let Some((id, run)) =
            gathered.pop_front_if(|(_, run)| bytes + run.data.len() as u64 <= bytes_max)
        {
            bytes += run.data.len() as u64;
            of.push(id);
            runs.push(run);
        }
        if !gathered.is_empty() {
            self.gathered.push_back((replica, gathered));
        }
        self.gathered_bytes -= bytes;
        // Data of several writes that is to lie side by side is written together.
        runs.sort_unstable_by_key(Run::byte_offset);
        Some(self.start(of, bytes, PlaceWork::Write(data.clone(), runs)))
    }

    /// Pulled extents arrive one by one. While the device is busy anyway, they wait until they fill a request.
    fn awaits_more(&self, runs: &VecDeque<(PlaceId, Run)>) -> bool {
        let mut bytes = 0;
        let is_short_pull = |(id, run): &(PlaceId, Run)| {
            bytes += run.data.len() as u64;
            bytes < JOB_BYTES_MIN && self.placements[id].is_pulled
        };
        self.in_flight_bytes > 0 && runs.iter().all(is_short_pull)
    }

    /// Makes a job that syncs everything that waits for that, unless such a job is in flight.
    fn start_sync(&mut self, data: &Arc<SharedSync>) -> Option<PlaceJob> {
        if self.to_sync.is_empty() || self.in_flight.iter().any(|job| job.bytes == 0) {
            return None;
        }
        mark!("placement.synced_before_record");
        let of = std::mem::take(&mut self.to_sync);
        Some(self.start(of, 0, PlaceWork::Sync(data.clone())))
    }

    fn start(&mut self, of: Vec<PlaceId>, bytes: u64, work: PlaceWork) -> PlaceJob {
        let (number, task) = (self.next_number, Task::new(work));
        self.next_number += 1;
        self.in_flight_bytes += bytes;
        self.in_flight.push_back(Placing { number, of, bytes, task: task.clone() });
        PlaceJob { number, bytes, task }
    }

    /// A run of the placement is written, or its sync has ended.
    fn part_is_done(&mut self, id: PlaceId) {
        let Some(placement) = self.placements.get_mut(&id) else { return };
        let needs_sync = self.limit_bytes.is_some() && !placement.is_synced && !placement.is_abandoned;
        if placement.unwritten == 1 && needs_sync {
            placement.is_synced = true;
            self.to_sync.push(id);
        } else {
            placement.unwritten -= 1;
        }
    }
}

impl Engine {
    /// Takes over the data of a write's whole extents, to write it to new slots before [`Engine::write_placed`]. `None`
    /// if there is none, or if space is so short that [`Engine::write`] should put it in its old place.
    pub fn place_write(
        &mut self,
        id: ReplicaId,
        seq: Seq,
        offset_bytes: u64,
        data: &Bytes,
    ) -> Result<Option<PlaceId>, Error> {
        self.ensure_healthy()?;
        let length = data.len() as u64;
        if length < EXTENT_BYTES || self.check_range(id, offset_bytes, length, WRITE_BYTES_MAX).is_err() {
            return Ok(None);
        }
        let whole = parts(offset_bytes, length).filter(|(_, blocks)| *blocks == WHOLE);
        let extents: Vec<ExtentIndex> = whole.map(|(extent, _)| extent).collect();
        let Some(slots) = self.slots_to_place(id, seq, &extents)? else { return Ok(None) };
        let (mut placed, mut runs) = (Vec::with_capacity(slots.len()), Vec::with_capacity(slots.len()));
        for (extent, slot) in extents.into_iter().zip(slots) {
            let start = (extent.byte_offset() - offset_bytes) as usize;
            let (mask, data) = stored(&WHOLE, data.slice(start..start + EXTENT_BYTES as usize));
            placed.push(Placed { slot, mask });
            runs.push(Run { slot, first_block: 0, data });
        }
        self.place(id, placed, runs, false).map(Some)
    }

    /// New slots for extents that are written as a whole: for all of them or, if space is short, for none.
    fn slots_to_place(
        &mut self,
        id: ReplicaId,
        seq: Seq,
        extents: &[ExtentIndex],
    ) -> Result<Option<Vec<Slot>>, Error> {
        self.space.reap();
        let count = extents.len() as u64;
        // The map is consulted only if space is short, because it may not be cached yet.
        let may_stay = || extents.iter().any(|extent| self.has_place(id, *extent, seq));
        if count == 0 || (!self.space.can_spare(count) && may_stay()) {
            return Ok(None);
        }
        match self.space.take(count, &mut self.statistics) {
            Ok(slots) => Ok(Some(slots)),
            Err(Error::NoSpace) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Whether a write can go to the slot that the extent has.
    fn has_place(&self, id: ReplicaId, extent: ExtentIndex, version: Version) -> bool {
        self.old_extent(id, extent, version).is_ok_and(|old| !wants_slot(&old))
    }

    /// As [`Engine::place_write`], for [`Engine::put_placed_extent`]. `data` contains the blocks that are not in
    /// `zero_mask`, in order. This leaves alone what clients are promised, and half of the reserve, which is for writes
    /// that already have a seq.
    pub fn place_extent(
        &mut self,
        id: ReplicaId,
        extent: ExtentIndex,
        version: Version,
        zero_mask: u16,
        data: &Bytes,
    ) -> Result<Option<PlaceId>, Error> {
        self.ensure_healthy()?;
        let is_whole = data.len() == zero_mask.count_zeros() as usize * BLOCK;
        if data.is_empty() || !is_whole || self.check_extent(id, extent).is_err() {
            // [`Engine::put_extent`] says what is wrong.
            return Ok(None);
        }
        self.space.reap();
        if !self.space.can_spare_for_pull()
            && (self.has_place(id, extent, version) || !self.space.has_room_for_pull())
        {
            quoin_types::mark!("space.pull_gets_no_new_slot");
            return Ok(None);
        }
        let slot = match self.space.take(1, &mut self.statistics) {
            Ok(slots) => slots[0],
            Err(Error::NoSpace) => return Ok(None),
            Err(error) => return Err(error),
        };
        let (mask, runs) = peer_extent::taken_runs(slot, 0, zero_mask, data.clone());
        self.place(id, vec![Placed { slot, mask }], runs, true).map(Some)
    }

    fn place(
        &mut self,
        id: ReplicaId,
        placed: Vec<Placed>,
        runs: Vec<Run>,
        is_pulled: bool,
    ) -> Result<PlaceId, Error> {
        while self.placements.gathered_bytes + self.placements.in_flight_bytes > UNWRITTEN_BYTES_MAX {
            self.placements.start_write(&self.data);
            self.finish_placing()?;
        }
        let bytes = bytes_of(&runs);
        self.statistics.payload_bytes += bytes;
        self.statistics.data_bytes += bytes;
        self.statistics.placed_bytes += bytes;
        Ok(self.placements.push(id, placed, runs, is_pulled))
    }

    /// Whether the data is in its slots, so that its record can be appended.
    pub fn is_placed(&self, id: PlaceId) -> bool {
        self.placements.placements.get(&id).is_some_and(|placement| placement.unwritten == 0)
    }

    /// Discards data whose record will not be appended.
    pub fn abandon_place(&mut self, id: PlaceId) {
        if let Some(placement) = self.placements.placements.get_mut(&id) {
            placement.is_abandoned = true;
            self.free_abandoned(id);
        }
    }

    /// A slot is free only when nothing is being written there any more.
    fn free_abandoned(&mut self, id: PlaceId) {
        let is_over = |placement: &Placement| placement.is_abandoned && placement.unwritten == 0;
        if self.placements.placements.get(&id).is_some_and(is_over) {
            let placed = self.placements.placements.remove(&id).into_iter().flat_map(|it| it.placed);
            self.space.put_back(placed.map(|placed| placed.slot));
        }
    }

    /// Hands placed data over to its record. Unless it is synced, the next sync must cover it.
    pub(crate) fn take_placed(&mut self, id: PlaceId) -> Vec<Placed> {
        let placement = self.placements.placements.remove(&id);
        debug_assert!(placement.as_ref().is_some_and(|placement| placement.unwritten == 0), "not placed");
        self.placements.unsynced |= placement.as_ref().is_some_and(|placement| !placement.is_synced);
        placement.map(|placement| placement.placed).unwrap_or_default()
    }

    /// Lets jobs give the device only about this much at once, because others have to wait behind it. `None` if nobody else
    /// needs the device.
    pub fn limit_placing(&mut self, bytes: Option<u64>) {
        self.placements.limit_bytes = bytes;
    }

    /// The next job, if there is one and the device may have it. Several may be in flight. Ask again when one has ended.
    pub fn start_place(&mut self) -> Option<PlaceJob> {
        if self.is_poisoned() {
            return None;
        }
        self.placements
            .start_sync(&self.write_back.data_sync)
            .or_else(|| self.placements.start_write(&self.data))
    }

    /// Ends a job. Its data [`is placed`](Engine::is_placed) if no other job has some of it.
    #[expect(clippy::needless_pass_by_value, reason = "a job is finished once")]
    pub fn finish_place(&mut self, done: PlaceDone) -> Result<(), Error> {
        self.ensure_healthy()?;
        self.complete_place(done.number)
    }

    /// Finishes all jobs, after running those here that nobody has run. No write may be in flight when another process
    /// uses the disk.
    pub(crate) fn finish_placing(&mut self) -> Result<(), Error> {
        while let Some(first) = self.placements.in_flight.front() {
            let number = first.number;
            self.complete_place(number)?;
        }
        Ok(())
    }

    /// Finishes this job, after running it here if nobody has.
    fn complete_place(&mut self, number: u64) -> Result<(), Error> {
        let in_flight = &mut self.placements.in_flight;
        // The engine may have finished it already.
        let Some(index) = in_flight.iter().position(|placing| placing.number == number) else {
            return Ok(());
        };
        let Some(placing) = in_flight.remove(index) else { return Ok(()) };
        self.placements.in_flight_bytes -= placing.bytes;
        if let Some(Err(error)) = placing.task.take_outcome() {
            return Err(self.poison(Error::io("writing data")(error)));
        }
        for id in placing.of {
            self.placements.part_is_done(id);
            self.free_abandoned(id);
        }
        Ok(())
    }
}
