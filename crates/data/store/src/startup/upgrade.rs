//! Raises a disk's format (E8): to [`DiskFormat::BASE`] at its start, and beyond that when a record first needs it.
//! Whatever an older format contains is valid in the newer one, so only the superblock changes, with a write of one sector.

use crate::format::entry::Cell;
use crate::format::record::Body;
use crate::format::{DiskFormat, superblock};
use crate::startup::open::{read_superblock, write_durably};
use crate::{Engine, Error, Identity};
use quoin_disk::{Dir, OpenMode};

/// Returns the format, which is durable then.
fn raise(dir: &dyn Dir, identity: &Identity, format: DiskFormat) -> Result<DiskFormat, Error> {
    write_durably(dir, superblock::NAME, 0, &superblock::encode(identity, format))?;
    tracing::info!(format = format as u32, "the disk has a new format, which older versions cannot open");
    Ok(format)
}

/// Raises an old disk to [`DiskFormat::BASE`], and returns the format that the device has then. This needs no free space.
pub(super) fn raise_to_base(dir: &dyn Dir) -> Result<DiskFormat, Error> {
    // The last process may have ended before it could sync a new format.
    let file = dir.open(superblock::NAME, OpenMode::Existing);
    file.and_then(|file| file.sync()).map_err(Error::io(superblock::NAME))?;
    let (identity, format) = read_superblock(dir)?;
    if format >= DiskFormat::BASE {
        return Ok(format);
    }
    raise(dir, &identity, DiskFormat::BASE)
}

impl Engine {
    /// The disk's format.
    pub fn disk_format(&self) -> DiskFormat {
        self.format
    }

    /// Raises the format if a record needs that. This waits for the device, but only once in a disk's life.
    pub(crate) fn raise_format_for(&mut self, body: &Body) -> Result<(), Error> {
        let has_marks = |cell: &Cell| matches!(cell, Cell::Entry(entry) if entry.inherited() != 0);
        if self.format < DiskFormat::V6 && body.changes().iter().any(|change| has_marks(&change.cell)) {
            let raised = raise(&*self.dir, &self.identity, DiskFormat::V6);
            self.format = raised.map_err(|error| self.poison(error))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::BLOCK;
    use crate::format::record::{ExtentChange, Run};
    use crate::journal::append::SlotEffects;
    use crate::{Options, ReadOutcome, View};
    use bytes::Bytes;
    use quoin_disk::MemDir;
    use quoin_types::{BootId, ClusterId, DiskId, EXTENT_BYTES, ExtentIndex, ReplicaId, Seq, SnapshotId};
    use std::sync::Arc;

    fn open(dir: &MemDir) -> Engine {
        let options = Options { journal_file_bytes: 64 << 10, journal_files: 4, reserve_bytes: 0 };
        Engine::open(Arc::new(dir.clone()), None, BootId([1; 16]), options).unwrap().0
    }

    /// No start leaves an engine in an old format, so this puts it there.
    fn running_in(format: DiskFormat) -> (MemDir, Engine) {
        let dir = MemDir::new();
        let identity =
            Identity { cluster: ClusterId([1; 16]), disk: DiskId([1; 16]), capacity_bytes: 1 << 20 };
        Engine::format(&dir, &identity).unwrap();
        let mut engine = open(&dir);
        engine.format = raise(&dir, &identity, format).unwrap();
        (dir, engine)
    }

    /// In format 2, the first write after a snapshot copied the extent's other blocks instead of borrowing them.
    #[test]
    fn a_record_of_format_2_that_copies_an_extent_is_replayed() {
        let (dir, mut engine) = running_in(DiskFormat::V2);
        let (id, extent) = (ReplicaId(1), ExtentIndex(0));
        let [ones, twos] = [1, 2].map(|byte| vec![byte; BLOCK]);
        engine.create_replica(id, EXTENT_BYTES, Bytes::new()).unwrap();
        engine.write(id, Seq(1), 0, &[crc32fast::hash(&ones); 3], ones.repeat(3).into()).unwrap();
        engine.create_snapshot(id, SnapshotId(1), Seq(2)).unwrap();

        let old = engine.old_extent(id, extent, Seq(3)).unwrap();
        engine.prepare_maps(id, std::iter::once((extent, &old))).unwrap();
        let slot = engine.space.take(1, &mut engine.statistics).unwrap()[0];
        let mut entry = old.entry.changed_by(Seq(3));
        entry.slot = Some(slot);
        entry.set_data(1, crc32fast::hash(&twos));
        let live = engine.live_change(id, extent, entry);
        let copy = ExtentChange { copy_from: old.entry.slot, data_mask: 1 << 1, ..live };
        let changes = vec![engine.kept_change(id, extent, &old).unwrap(), copy];
        let runs = vec![Run { slot, first_block: 1, data: twos.clone().into() }];
        let effects = SlotEffects { taken: 1, freed: Vec::new() };
        engine.append(id, Some(Seq(3)), Body::Extents { changes, runs }, effects).unwrap();
        engine.commit().unwrap();

        let mut engine = open(&dir.process_crash());
        for (view, second) in [(View::Live, &twos), (View::Snapshot(SnapshotId(1)), &ones)] {
            let mut plan = engine.read(id, view, 0, 3 * BLOCK as u64).unwrap();
            plan.run();
            let ReadOutcome::Data { data, .. } = engine.finish_read(plan).unwrap() else {
                panic!("{view:?}")
            };
            assert!(data == [&ones[..], second, &ones].concat(), "{view:?}");
        }
    }
}
