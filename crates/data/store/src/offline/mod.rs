//! The offline check: reads and verifies a disk that no engine has open, without changing it.

pub(crate) mod contents;
pub(crate) mod dry_run;
pub(crate) mod dump;
mod owners;
pub(crate) mod report;
pub(crate) mod stopped;

use crate::format::checkpoint::{self, Checkpoint, ReplicaState};
use crate::format::entry::{Cell, ENTRY_BYTES};
use crate::format::record::Record;
use crate::format::starts::{self, Starts};
use crate::format::{BLOCK, Salt};
use crate::journal::reader::Reader;
use crate::journal::ring::Ring;
use crate::maps::digests::SavedDigests;
use crate::maps::live_map;
use crate::maps::pool;
use crate::offline::dry_run::{Piece, Replayed, ReplayedDisk};
use crate::offline::owners::Owners;
use crate::offline::report::{Part, Problem, Progress, Report};
use crate::ops::scrub::harm_of_blocks;
use crate::startup::journal_end;
use crate::startup::open::{BadSectors, DATA, lock, read_superblock, read_whole};
use crate::startup::recovery;
use crate::summary::files::SummaryFiles;
use crate::write_back::Blocks;
use crate::{Damage, Error, Harm, Identity};
use quoin_disk::{Dir, File, Lock, OpenMode};
use quoin_types::{EXTENT_BYTES, ExtentIndex, ReplicaId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A disk that is only read.
pub(crate) struct Offline {
    dir: Arc<dyn Dir>,
    _lock: Lock,
    identity: Identity,
    pub(crate) salt: Salt,
    checkpoint: Checkpoint,
    ring: Ring,
    is_journal_empty: bool,
    data: Arc<dyn File>,
}

/// Verifies everything on a disk that no process uses, without changing it: superblock, record of starts, checkpoints,
/// journal, every map entry, and every block. The report lists all problems. An error means that the directory cannot
/// be checked: it is in use, is not a disk, or has another format version. Calls `progress` now and then.
pub fn check(dir: &Arc<dyn Dir>, progress: &mut dyn FnMut(Progress)) -> Result<Report, Error> {
    let mut report = Report::default();
    let offline = match Offline::open(dir, &mut report) {
        Ok(offline) => offline,
        Err(error) if report.problems.is_empty() => return Err(error),
        Err(_) => return Ok(report),
    };
    report.identity = Some(offline.identity.clone());
    report.checkpoint = offline.checkpoint.lsn;
    let starts = read_whole(&**dir, starts::NAME, BadSectors::Fail);
    match starts.and_then(|content| Starts::latest(&content.unwrap_or_default(), offline.salt)) {
        Ok(starts) => (report.starts, report.clean) = (starts.count, starts.clean),
        Err(error) => report.add(Part::Starts, error)?,
    }
    // A crash may have torn the older one, and the next checkpoint overwrites it. So only a file that is missing or
    // cannot be read is a problem.
    let read = |file: Arc<dyn File>| file.read_at(&mut vec![0; file.len()? as usize], 0);
    for number in 0..2 {
        if let Err(error) = dir.open(checkpoint::file_name(number), OpenMode::Existing).and_then(read) {
            report.add(Part::Checkpoint, Error::io(checkpoint::file_name(number))(error))?;
        }
    }
    let mut header = [0; 16];
    // A disk that has never had a snapshot lacks this header.
    if offline.layers_file().is_ok_and(|file| file.read_at(&mut header, 0).is_ok()) {
        pool::check_header(&header, offline.salt)?;
    }
    match offline.replay(&mut report) {
        Ok(found) => offline.check_replicas(&found, &mut report, progress)?,
        Err(error) => report.add(Part::Journal, error)?,
    }
    Ok(report)
}

impl Offline {
    /// Opens the disk. A problem that prevents this is also added to the report.
    pub(crate) fn open(dir: &Arc<dyn Dir>, report: &mut Report) -> Result<Self, Error> {
        let note = |part, error: Error, report: &mut Report| match report.add(part, error) {
            Ok(()) => Error::corrupt("the disk", "see the report"),
            Err(error) => error,
        };
        let (identity, _) = read_superblock(&**dir).map_err(|error| note(Part::Superblock, error, report))?;
        let lock = lock(&**dir)?;
        let salt = Salt::of_disk(identity.disk);
        let checkpoint = recovery::load_checkpoint(&**dir, salt);
        let checkpoint = checkpoint.map_err(|error| note(Part::Checkpoint, error, report))?;
        let ring = Ring::open(&**dir, checkpoint.geometry);
        let ring = ring.map_err(|error| note(Part::Journal, error, report))?;
        let data = dir.open(DATA, OpenMode::Existing).map_err(Error::io(DATA));
        let data = data.map_err(|error| note(Part::Data, error, report))?;
        // Whatever goes wrong here is reported by those who read the same later.
        let is_journal_empty = read_whole(&**dir, starts::NAME, BadSectors::AreZeros)
            .and_then(|content| Starts::latest(&content.unwrap_or_default(), salt))
            .and_then(|starts| {
                journal_end::is_empty_before_bad_sector(&**dir, salt, &starts, &checkpoint, &ring)
            })
            .unwrap_or(false);
        Ok(Self { dir: dir.clone(), _lock: lock, identity, salt, checkpoint, ring, is_journal_empty, data })
    }

    pub(crate) fn reader(&self) -> Reader {
        let mut reader = Reader::new(self.ring.clone(), self.salt, &self.checkpoint);
        reader.is_empty = self.is_journal_empty;
        reader
    }

    /// All replicas after the last record of the journal.
    pub(crate) fn replay(&self, report: &mut Report) -> Result<ReplayedDisk, Error> {
        self.replay_with(report, &mut |_| ())
    }

    /// The same, and passes each record to `each`.
    fn replay_with(&self, report: &mut Report, each: &mut dyn FnMut(&Record)) -> Result<ReplayedDisk, Error> {
        let mut replicas = ReplayedDisk::of(
            &self.checkpoint.replicas,
            self.salt,
            self.identity.capacity_bytes / EXTENT_BYTES,
        );
        let summaries = SummaryFiles::new(self.dir.clone(), self.salt);
        let applied = summaries.applied();
        report.end = journal_end::find_end(self.reader(), applied, &*self.dir, &*self.data)?;
        report.records = report.end.0 - self.checkpoint.lsn.0;
        let mut reader = self.reader();
        reader.limit = report.end;
        while let Some((records, whole)) = reader.next_batch()? {
            for record in &records {
                replicas.replay(record).ok_or_else(|| {
                    Error::corrupt("the journal", format!("record {} does not fit its copy", record.lsn))
                })?;
                each(record);
            }
            if !whole {
                break;
            }
        }
        replicas.forget_dropped();
        replicas.has_lost_records = applied > report.end;
        if let Some((summary, _)) = summaries.read(&self.checkpoint).filter(|_| applied <= report.end) {
            replicas.restore_digests(SavedDigests::new(summary.digests), report.records > 0);
        }
        report.verified_bytes += reader.position - self.checkpoint.position;
        Ok(replicas)
    }

    /// The live map of a replica, with its header verified; `None` if the checkpoint does not know the replica.
    pub(crate) fn map_file(&self, found: &Replayed) -> Result<Option<Arc<dyn File>>, Error> {
        if found.is_new {
            return Ok(None);
        }
        self.open_map(found.state.id, found.state.segment_bytes).map(Some)
    }

    fn open_map(&self, id: ReplicaId, segment_bytes: u64) -> Result<Arc<dyn File>, Error> {
        let name = live_map::file_name(id);
        let file = self.dir.open(&name, OpenMode::Existing).map_err(Error::io(&*name))?;
        let mut header = [0; 40];
        file.read_at(&mut header, 0).map_err(Error::io(&*name))?;
        if header != live_map::header(self.salt, id, segment_bytes) {
            return Err(Error::corrupt(name, "its header is wrong"));
        }
        Ok(file)
    }

    /// The file with the maps of all layers.
    pub(crate) fn layers_file(&self) -> Result<Arc<dyn File>, Error> {
        self.dir.open(pool::NAME, OpenMode::Existing).map_err(Error::io(pool::NAME))
    }

    fn check_replicas(
        &self,
        all: &ReplayedDisk,
        report: &mut Report,
        progress: &mut dyn FnMut(Progress),
    ) -> Result<(), Error> {
        let mut owners = Owners::new(self.identity.capacity_bytes / EXTENT_BYTES);
        let total = all.replicas.values().map(|found| found.pieces().len() as u64).sum();
        let mut done = 0;
        // The next start also opens the maps of replicas that the journal drops (or creates again), to free their
        // slots.
        let is_gone = |state: &&ReplicaState| all.replicas.get(&state.id).is_none_or(|found| found.is_new);
        for gone in self.checkpoint.replicas.iter().filter(is_gone) {
            if let Err(error) = self.open_map(gone.id, gone.segment_bytes) {
                report.add(Part::Map, error)?;
            }
        }
        for found in all.replicas.values() {
            report.replicas += 1;
            report.snapshots += found.state.layers.iter().filter(|layer| !layer.deleted).count() as u64;
            let file = match self.map_file(found) {
                Ok(file) => file,
                Err(error) => {
                    report.add(Part::Map, error)?;
                    done += found.pieces().len() as u64;
                    continue;
                }
            };
            for piece in found.pieces() {
                progress(Progress { verified_bytes: report.verified_bytes, done, total });
                match found.cells(self, &all.pool_digests, file.as_deref(), piece) {
                    Ok(cells) => self.check_cells(all, found, piece, cells, &mut owners, report),
                    Err(error) => report.add(Part::Map, error)?,
                }
                done += 1;
            }
            owners.end_replica(found.state.id);
        }
        report.problems.extend(owners.problems());
        progress(Progress { verified_bytes: report.verified_bytes, done, total });
        Ok(())
    }

    fn check_cells(
        &self,
        all: &ReplayedDisk,
        found: &Replayed,
        piece: Piece,
        cells: BTreeMap<ExtentIndex, Option<Cell>>,
        owners: &mut Owners,
        report: &mut Report,
    ) {
        let (replica, snapshot) = (found.state.id, found.snapshot_of(piece.layer));
        for (extent, cell) in cells {
            report.extents += 1;
            report.verified_bytes += ENTRY_BYTES as u64;
            let damage = |version, harm| Damage { replica, snapshot, extent, version, harm };
            let entry = match cell {
                Some(Cell::Entry(entry)) => entry,
                Some(Cell::Empty | Cell::Unwritten) => continue,
                Some(Cell::Lost) | None => {
                    report.problems.push(Problem::of_extent(Part::Map, damage(None, Harm::Entry)));
                    continue;
                }
            };
            if let Err(problem) = owners.add(replica, piece.layer, extent, &entry) {
                report.problems.push(problem);
                continue;
            }
            let blocks = u64::from(entry.zero_mask.count_zeros());
            report.blocks += blocks;
            report.verified_bytes += blocks * BLOCK as u64;
            let data = Blocks::new(self.data.clone());
            let mut on_disk = entry.sources().map(|(slot, mask)| (slot, mask & !all.unapplied(slot)));
            if let Some(harm) =
                on_disk.find_map(|(slot, mask)| harm_of_blocks(&data, extent, &entry, slot, mask))
            {
                report.problems.push(Problem::of_extent(Part::Data, damage(Some(entry.version), harm)));
            }
        }
    }
}
