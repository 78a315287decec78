//! The two checkpoint files, which of them is durable, and the job that writes the other one.

use crate::apply::queue::BatchEnd;
use crate::format::Salt;
use crate::format::checkpoint::{Checkpoint, file_name};
use crate::maps::live_map::no_space_or;
use crate::shared_sync::SharedSync;
use crate::task::{Task, Work};
use crate::write_back::Round;
use crate::{Error, Lsn};
use quoin_disk::{Dir, File, OpenMode};
use quoin_types::ReplicaId;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Checkpoint files grow in steps of this size.
const CHECKPOINT_STEP_BYTES: u64 = 64 << 10;
/// The device gets this much of a checkpoint at once, because clients may have to wait behind it.
const PIECE_BYTES: usize = 256 << 10;

/// The writes and syncs of a checkpoint. Run it on any thread, then pass the result to
/// [`crate::Engine::finish_checkpoint`].
pub struct CheckpointJob {
    number: u64,
    task: Task<CheckpointWork>,
}

/// A [`CheckpointJob`] that was run.
pub struct CheckpointDone {
    number: u64,
}

struct CheckpointWork {
    data: Arc<SharedSync>,
    /// After an error, nothing more is written (E4).
    round: io::Result<Round>,
    dir: Option<Arc<dyn Dir>>,
    file: Arc<dyn File>,
    checkpoint: Checkpoint,
    salt: Salt,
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
        let round = self.round?;
        self.data.sync()?;
        if let Some(dir) = &self.dir {
            dir.sync()?;
        }
        let content = self.checkpoint.encode(self.salt);
        for (start, piece) in (0..).step_by(PIECE_BYTES).zip(content.chunks(PIECE_BYTES)) {
            self.file.write_at(piece, start)?;
            let end = start + piece.len() as u64;
            if end < content.len() as u64 {
                round.rest(self.file.write_out(start..end)?);
            }
        }
        self.file.sync()
    }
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

/// What a checkpoint covers.
pub(super) struct Covered {
    /// Its last record, and where the journal begins after it.
    pub(super) end: BatchEnd,
    pub(super) replicas: BTreeSet<ReplicaId>,
}

pub(crate) struct Checkpoints {
    dir: Arc<dyn Dir>,
    data: Arc<SharedSync>,
    files: [Arc<dyn File>; 2],
    /// The number of the last durable checkpoint, and its last record.
    number: u64,
    lsn: Lsn,
    /// The size of the last one that was begun, without the entries that it lists.
    bytes_without_entries: u64,
    /// The next checkpoint. Its task is kept here, too, because a full journal cannot wait until somebody runs the job.
    ///
    /// Invariants: it covers at least what the last one does, and only records that are applied (E3).
    in_flight: Option<(Covered, Task<CheckpointWork>)>,
    /// Whether files were created or removed since the last sync of the directory.
    is_directory_dirty: bool,
}

impl Checkpoints {
    /// `last` is the checkpoint that recovery begins with.
    pub(crate) fn open(dir: Arc<dyn Dir>, data: Arc<SharedSync>, last: &Checkpoint) -> Result<Self, Error> {
        let open = |name| dir.open(name, OpenMode::Existing).map_err(Error::io(name));
        let files = [open(file_name(0))?, open(file_name(1))?];
        // The last process may have ended before its sync. Then a loss of power during the next checkpoint could tear both.
        files[(last.number % 2) as usize].sync().map_err(Error::io("syncing the checkpoint"))?;
        Ok(Self {
            dir,
            data,
            files,
            number: last.number,
            lsn: last.lsn,
            bytes_without_entries: last.bytes_without_entries(),
            in_flight: None,
            is_directory_dirty: true,
        })
    }

    /// The number of the last durable checkpoint.
    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    /// The last record that a durable checkpoint covers.
    pub(crate) fn lsn(&self) -> Lsn {
        self.lsn
    }

    pub(crate) fn is_in_flight(&self) -> bool {
        self.in_flight.is_some()
    }

    /// Where the journal will begin after the checkpoint in flight.
    pub(crate) fn next_tail(&self) -> Option<u64> {
        self.in_flight.as_ref().map(|(covered, _)| covered.end.position)
    }

    /// Whether this is the checkpoint in flight, and not one that the engine could not wait for and has finished
    /// itself.
    pub(super) fn awaits(&self, done: &CheckpointDone) -> bool {
        self.is_in_flight() && done.number == self.number + 1
    }

    /// A file was created or removed, so the next checkpoint must sync the directory.
    pub(crate) fn directory_changed(&mut self) {
        self.is_directory_dirty = true;
    }

    pub(super) fn bytes_without_entries(&self) -> u64 {
        self.bytes_without_entries
    }

    /// Whether both files have room for a checkpoint of this size.
    pub(super) fn fits(&self, bytes: u64) -> bool {
        self.files.iter().all(|file| file.len().is_ok_and(|length| length >= bytes))
    }

    /// Ensures that writing the checkpoint cannot fail for lack of space, because it grows with the replicas. Both
    /// files grow, so that the next checkpoint of this size has room, too, even if it is that of a start on a full
    /// filesystem. A file has blocks up to its length.
    pub(super) fn make_fit(&self, bytes: u64) -> Result<(), Error> {
        for file in &self.files {
            let length = file.len().map_err(Error::io("a checkpoint"))?;
            if length < bytes.max(CHECKPOINT_STEP_BYTES) {
                // Some filesystems need room for the whole range, even where it has its blocks.
                let missing = bytes.next_multiple_of(CHECKPOINT_STEP_BYTES) - length;
                file.allocate(length, missing)
                    .map_err(|error| no_space_or(error, "allocating a checkpoint"))?;
            }
        }
        Ok(())
    }

    /// Begins the next checkpoint, which replaces the older file. `round` writes the maps and data that it covers.
    pub(super) fn begin(&mut self, checkpoint: Checkpoint, salt: Salt, round: Round) -> CheckpointJob {
        let Checkpoint { number, lsn, position, .. } = checkpoint;
        let replicas = checkpoint.replicas.iter().map(|replica| replica.id).collect();
        self.bytes_without_entries = checkpoint.bytes_without_entries();
        let task = Task::new(CheckpointWork {
            data: self.data.clone(),
            round: Ok(round),
            dir: std::mem::take(&mut self.is_directory_dirty).then(|| self.dir.clone()),
            file: self.files[(number % 2) as usize].clone(),
            checkpoint,
            salt,
        });
        self.in_flight = Some((Covered { end: BatchEnd { lsn, position }, replicas }, task.clone()));
        CheckpointJob { number, task }
    }

    /// Finishes the checkpoint in flight, if any, after running it here if nobody has.
    pub(super) fn complete(&mut self) -> io::Result<Option<Covered>> {
        let Some((covered, task)) = self.in_flight.take() else { return Ok(None) };
        task.take_outcome().transpose()?;
        (self.number, self.lsn) = (self.number + 1, covered.end.lsn);
        Ok(Some(covered))
    }

    pub(crate) fn check_invariants(&self, applied: BatchEnd) {
        let (durable, applied) = (self.lsn, applied.lsn);
        let next = self.in_flight.as_ref().map_or(durable, |(covered, _)| covered.end.lsn);
        assert!(
            durable <= next && next <= applied,
            "E3: checkpoints cover records {durable} and {next}, and {applied} is applied"
        );
    }
}
