//! Raises a disk's format (E8): to [`DiskFormat::BASE`] at its start, and beyond that when the engine's owner says so.
//! Whatever an older format contains is valid in the newer one, so only the superblock changes, with a write of one sector.

use crate::format::{DiskFormat, superblock};
use crate::startup::open::{read_superblock, write_durably};
use crate::{Engine, Error, Identity};
use quoin_disk::{Dir, OpenMode};

/// The part of an apply job that raises the format.
pub(crate) struct Upgrade {
    identity: Identity,
    format: DiskFormat,
}

impl Upgrade {
    /// Returns the format, which is durable then.
    pub(crate) fn run(&self, dir: &dyn Dir) -> Result<DiskFormat, Error> {
        write_durably(dir, superblock::NAME, 0, &superblock::encode(&self.identity, self.format))?;
        tracing::info!(
            format = self.format as u32,
            "the disk has a new format, which older versions cannot open"
        );
        Ok(self.format)
    }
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
    Upgrade { identity, format: DiskFormat::BASE }.run(dir)
}

impl Engine {
    /// The disk's format.
    pub fn disk_format(&self) -> DiskFormat {
        self.format
    }

    /// Makes the next [`crate::ApplyJob`] raise the disk's format to this one. There is no way back.
    pub fn raise_format(&mut self, format: DiskFormat) {
        self.wanted_format = self.wanted_format.max(format);
    }

    /// Whether the format is yet to be raised.
    pub fn is_raising_format(&self) -> bool {
        self.wanted_format > self.format
    }

    pub(crate) fn upgrade(&self) -> Option<Upgrade> {
        self.is_raising_format()
            .then(|| Upgrade { identity: self.identity.clone(), format: self.wanted_format })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::BLOCK;
    use crate::format::record::{Body, ExtentChange, Run};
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
        Upgrade { identity, format }.run(&dir).unwrap();
        (engine.format, engine.wanted_format) = (format, format);
        (dir, engine)
    }

    #[test]
    fn an_ordered_format_counts_once_it_is_durable() {
        let (dir, mut engine) = running_in(DiskFormat::V4);
        engine.raise_format(DiskFormat::V5);
        let job = engine.start_apply().unwrap();
        assert_eq!(engine.disk_format(), DiskFormat::V4);
        engine.finish_apply(job.run()).unwrap();
        assert_eq!([engine.disk_format(), read_superblock(&dir.crash(1)).unwrap().1], [DiskFormat::V5; 2]);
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
