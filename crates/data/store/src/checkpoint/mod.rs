//! Checkpoints (E3). They limit the journal and the time of a restart, and make freed slots usable again (E2).

pub(crate) mod replay_cost;

use crate::engine::Engine;
use crate::format::checkpoint::{Checkpoint, ReplicaState};
use crate::format::entry::MapId;
use crate::maps::live_map::no_space_or;
use crate::maps::replica::Replica;
use crate::space::slots::Slot;
use crate::task::{Task, Work};
use crate::write_back::Round;
use crate::{Error, Lsn};
use quoin_disk::{Dir, File};
use quoin_types::ReplicaId;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// This many freed slots are worth a checkpoint: 256 MiB. Whole extents that are written again and again then go to
/// slots that were written before. For those, the filesystem need not allocate blocks, nor record with each sync that
/// they were written.
const FREED_MANY: usize = 4096;

/// This backlog is worth a checkpoint, whatever it consists of. Clients must not be slowed down while none runs.
const BACKLOG_MUCH: f64 = 0.4;

/// How many slots are freed at once: 8 GiB. A checkpoint may free a million after a large trim, which would keep clients
/// waiting.
const REAPED_AT_ONCE: usize = 1 << 17;

/// Checkpoint files grow in steps of this size.
const CHECKPOINT_STEP_BYTES: u64 = 64 << 10;

/// The writes and syncs of a checkpoint. Run it on any thread, then pass the result to [`Engine::finish_checkpoint`].
pub struct CheckpointJob {
    number: u64,
    task: Task<CheckpointWork>,
}

/// A [`CheckpointJob`] that was run.
pub struct CheckpointDone {
    number: u64,
}

pub(crate) struct CheckpointWork {
    data: Arc<dyn File>,
    /// After an error, nothing more is written (E4).
    round: io::Result<Round>,
    dir: Option<Arc<dyn Dir>>,
    file: Arc<dyn File>,
    content: Vec<u8>,
}

/// A checkpoint that is not finished. The engine keeps it, because a full journal cannot wait until somebody runs the
/// job.
pub(crate) struct InFlight {
    number: u64,
    lsn: Lsn,
    /// Where the journal will begin.
    pub(crate) position: u64,
    /// The replicas in the checkpoint.
    listed: BTreeSet<ReplicaId>,
    task: Task<CheckpointWork>,
}

impl CheckpointWork {
    fn step(&mut self) -> Option<Duration> {
        self.round.as_mut().ok()?.step().unwrap_or_else(|error| {
            self.round = Err(error);
            None
        })
    }
}

impl Work for CheckpointWork {
    type Outcome = io::Result<()>;

    /// E3: first makes everything durable that the checkpoint covers, then writes the checkpoint.
    fn run(mut self) -> io::Result<()> {
        while let Some(took) = self.step() {
            self.round.iter().for_each(|round| round.rest(took));
        }
        self.round?;
        self.data.sync()?;
        if let Some(dir) = &self.dir {
            dir.sync()?;
        }
        self.file.write_at(&self.content, 0)?;
        self.file.sync()
    }
}

/// These replicas and all that they are clones of, directly or indirectly, dropped or not.
pub(crate) fn needed(
    there: impl Iterator<Item = ReplicaId>,
    base_of: impl Fn(ReplicaId) -> Option<MapId>,
) -> BTreeSet<ReplicaId> {
    let mut needed = BTreeSet::new();
    for id in there {
        let mut next = Some(id);
        while let Some(id) = next.filter(|id| needed.insert(*id)) {
            next = base_of(id).map(|base| base.replica);
        }
    }
    needed
}

impl CheckpointJob {
    /// Writes the next few blocks, and returns how long the device took; `None` if only [`CheckpointJob::run`] is left.
    /// That takes all steps by itself. Simulations take them one by one, so that other things happen in between.
    pub fn step(&self) -> Option<Duration> {
        self.task.advance(CheckpointWork::step).flatten()
    }

    /// Writes the checkpoint, and waits until the device has it.
    pub fn run(self) -> CheckpointDone {
        self.task.run();
        CheckpointDone { number: self.number }
    }
}

impl Engine {
    /// Starts a checkpoint of everything applied, if it is worth it: enough of the journal is used, a restart would
    /// take long, or many slots would be freed, or any while space is short. With `force`, it is always worth it.
    /// `None` while one is under way, or if there is nothing new.
    pub fn start_checkpoint(&mut self, force: bool) -> Option<CheckpointJob> {
        if self.checkpoint_in_flight.is_some()
            || self.poisoned.is_some()
            || self.applied <= self.checkpoint_lsn
        {
            return None;
        }
        let is_behind = self.journal.used() >= self.checkpoint_after() || self.backlog() >= BACKLOG_MUCH;
        let is_applied = |lsn: Lsn| lsn <= self.applied;
        let space_is_short = self.slots.free() < self.reserve_slots + self.slots.count() / 16;
        let many_wait = self.freed.get(FREED_MANY - 1).is_some_and(|(lsn, _)| is_applied(*lsn));
        let slots_wait = || {
            self.freed.front().is_some_and(|(lsn, _)| is_applied(*lsn))
                || self.replicas.values().any(|replica| {
                    replica.dropped.is_some_and(|by| by > self.checkpoint_lsn && is_applied(by))
                })
        };
        let is_urgent = force || self.redo_work.is_much() || (space_is_short && slots_wait());
        if !is_urgent && !is_behind && !self.write_back.is_much() && !many_wait {
            return None;
        }
        match self.begin_checkpoint(is_urgent) {
            Ok(job) => Some(job),
            Err(error) => {
                tracing::warn!(%error, "cannot start a checkpoint now; it will be tried again");
                None
            }
        }
    }

    /// How much of the last checkpoint's data is written, from 0 to 1. Its syncs come after that.
    pub fn checkpoint_progress(&self) -> f64 {
        self.write_back.progress()
    }

    /// How many bytes in the journal are worth a checkpoint: an eighth to a quarter of its span. So there is little to
    /// sync at once, and the journal has room for new records meanwhile. The number differs between disks and between
    /// checkpoints, so that copies with the same writes do not all sync at the same moment.
    fn checkpoint_after(&self) -> u64 {
        let eighth = self.journal_span() / 8;
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&self.identity.disk.0);
        hasher.update(&self.checkpoint_number.to_le_bytes());
        eighth + eighth * u64::from(hasher.finalize() >> 16) / (1 << 16)
    }

    fn begin_checkpoint(&mut self, is_urgent: bool) -> Result<CheckpointJob, Error> {
        let number = self.checkpoint_number + 1;
        let checkpoint = self.checkpoint_content(number);
        let listed = checkpoint.replicas.iter().map(|replica| replica.id).collect();
        let content = checkpoint.encode(self.salt);
        self.with_blocks(|engine| engine.make_checkpoints_fit(content.len() as u64))?;
        let maps = self.replicas.values_mut().filter_map(|replica| replica.map.take_dirty());
        let maps = maps.chain(self.pool.take_dirty()).collect();
        let work = CheckpointWork {
            data: self.data.clone(),
            round: Ok(Round::begin(self.write_back.clone(), maps, is_urgent)),
            dir: std::mem::take(&mut self.names_changed).then(|| self.dir.clone()),
            file: self.checkpoint_files[(number % 2) as usize].clone(),
            content,
        };
        let task = Task::new(work);
        self.redo_work.checkpoint_begins();
        let (lsn, position) = (self.applied, self.applied_position);
        self.checkpoint_in_flight = Some(InFlight { number, lsn, position, listed, task: task.clone() });
        Ok(CheckpointJob { number, task })
    }

    /// Ensures that writing the checkpoint cannot fail for lack of space, because it grows with the replicas. Both files
    /// grow, so that the next checkpoint of this size has room, too, even if it is that of a start on a full filesystem.
    /// A file has blocks up to its length.
    fn make_checkpoints_fit(&self, bytes: u64) -> Result<(), Error> {
        for file in &self.checkpoint_files {
            if file.len().map_err(Error::io("a checkpoint"))? < bytes.max(CHECKPOINT_STEP_BYTES) {
                let wanted = bytes.next_multiple_of(CHECKPOINT_STEP_BYTES);
                file.allocate(0, wanted).map_err(|error| no_space_or(error, "allocating a checkpoint"))?;
            }
        }
        Ok(())
    }

    /// The state of all replicas as applied.
    fn checkpoint_content(&self, number: u64) -> Checkpoint {
        let is_there = |replica: &&Replica| replica.applied.as_ref().is_some_and(|applied| !applied.dropped);
        let there = self.replicas.values().filter(is_there).map(|replica| replica.id);
        let needed = needed(there, |id| self.replicas.get(&id)?.base);
        let replicas: Vec<ReplicaState> =
            needed.iter().filter_map(|id| self.replicas.get(id)?.state()).collect();
        Checkpoint {
            number,
            lsn: self.applied,
            position: self.applied_position,
            incarnation: self.journal.incarnation(),
            geometry: self.journal.ring().geometry(),
            replicas,
        }
    }

    /// Ends a checkpoint: recycles journal files, and frees slots.
    #[expect(clippy::needless_pass_by_value, reason = "a job is finished once")]
    pub fn finish_checkpoint(&mut self, done: CheckpointDone) -> Result<(), Error> {
        self.ensure_healthy()?;
        match &self.checkpoint_in_flight {
            Some(in_flight) if in_flight.number == done.number => self.harvest_checkpoint(),
            // The engine could not wait for this checkpoint, and has already finished it.
            _ => Ok(()),
        }
    }

    /// Finishes the checkpoint under way, after running it here if nobody has.
    fn harvest_checkpoint(&mut self) -> Result<(), Error> {
        let Some(in_flight) = self.checkpoint_in_flight.take() else { return Ok(()) };
        // If it is still running, the engine waits for it now.
        self.write_back.set_backlog(1.0);
        if let Some(Err(error)) = in_flight.task.harvest() {
            return Err(self.poison(Error::io("writing a checkpoint")(error)));
        }
        self.checkpoint_number = in_flight.number;
        self.checkpoint_lsn = in_flight.lsn;
        self.redo_work.checkpoint_ends();
        for (id, replica) in &mut self.replicas {
            replica.listed = in_flight.listed.contains(id);
        }
        self.statistics.checkpoints += 1;
        self.journal.recycle(in_flight.position);
        self.free_slots(in_flight.lsn);
        self.write_back.set_backlog(self.backlog());
        Ok(())
    }

    /// Makes a checkpoint of everything written, immediately.
    pub(crate) fn checkpoint_now(&mut self) -> Result<(), Error> {
        self.harvest_checkpoint()?;
        self.sync_now()?;
        self.apply_now()?;
        self.begin_checkpoint(true)?;
        self.harvest_checkpoint()
    }

    /// E2: a checkpoint past the records that freed these slots is durable. Now only earlier reads may still use them.
    /// The slots of dropped replicas follow when a job has found them.
    fn free_slots(&mut self, lsn: Lsn) {
        let chunks = self.freed_chunks.partition_point(|(freed_by, _)| *freed_by <= lsn);
        self.freed_chunks.drain(..chunks).for_each(|(_, chunk)| self.pool.release(chunk));
        let count = self.freed.partition_point(|(freed_by, _)| *freed_by <= lsn);
        let slots: Vec<Slot> = self.freed.drain(..count).map(|(_, slot)| slot).collect();
        self.quarantine_slots(slots);
        self.reap();
    }

    /// E2: makes slots wait for all reads that have begun.
    pub(crate) fn quarantine_slots(&mut self, slots: Vec<Slot>) {
        if !slots.is_empty() {
            let epoch = std::mem::replace(&mut self.read_epoch, Arc::new(()));
            self.quarantine.push_back((epoch, slots));
        }
    }

    /// E2: frees slots that no read can use any more, a limited number at once.
    pub(crate) fn reap(&mut self) {
        let mut left = REAPED_AT_ONCE;
        while let Some((epoch, slots)) = self.quarantine.front_mut() {
            // In order, because a read holds the epoch in which it began, and may use slots of every later one.
            if left == 0 || Arc::get_mut(epoch).is_none() {
                return;
            }
            let rest = slots.len().saturating_sub(left);
            left -= slots.len() - rest;
            slots.drain(rest..).for_each(|slot| self.slots.release(slot));
            if slots.is_empty() {
                self.quarantine.pop_front();
            }
        }
    }
}
