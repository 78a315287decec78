//! The target for `quoin disk export`, which goes by the catalog that it finds on a stopped disk.

use crate::managers::{SEGMENT_BYTES, valid_inventories};
use crate::messages::edited;
use crate::source::Source;
use crate::template::{CLUSTER, DISK, History, open, write};
use quoin_disk::{Dir, MemDir};
use quoin_replication::replica::ReplicaMeta;
use quoin_storage_node::export::{Disks, Reader};
use quoin_store::{Engine, Error, Identity, StoppedDisk};
use quoin_types::{Epoch, Generation, ReplicaId, SegmentId, Seq, SnapshotId, VolumeId};
use quoin_wire::EpochStart;
use std::sync::{Arc, LazyLock};

/// A step skips up to 1 GiB, and a catalog may describe 64 TiB.
const STEPS_MAX: usize = 3;

/// The copies of the catalog's volume and of its clone. Each has one block.
static IMAGE: LazyLock<MemDir> = LazyLock::new(|| make().expect("a disk in memory takes this"));

fn make() -> Result<MemDir, Error> {
    let image = MemDir::new();
    Engine::format(&image, &Identity { cluster: CLUSTER, disk: DISK, capacity_bytes: 8 * SEGMENT_BYTES })?;
    let mut engine = open(&image)?;
    for (id, (volume, index)) in (1..).map(ReplicaId).zip([(1, 0), (1, 1), (2, 0), (2, 1)]) {
        let mut meta = ReplicaMeta::new(SegmentId { volume: VolumeId(volume), index }, Generation(1));
        meta.promise.epoch = Epoch(1);
        meta.history.push(EpochStart { epoch: Epoch(1), first: Seq(1) });
        engine.create_replica(id, SEGMENT_BYTES, meta.encode())?;
        write(&mut engine, &mut History::default(), id, 1, 16 * volume, &[id.0])?;
        if volume == 1 {
            engine.create_snapshot(id, SnapshotId(1), Seq(1))?;
        }
    }
    engine.shutdown()?;
    Ok(image.process_crash())
}

/// Edits of the catalog. Every volume and snapshot is refused, or is read in order and within its size.
pub(crate) fn export(input: &[u8]) {
    let valid = valid_inventories().remove(0).catalog.expect("each has one");
    let catalog = edited("Catalog", &valid, &mut Source(input));
    let dir: Arc<dyn Dir> = Arc::new(IMAGE.process_crash());
    let disk = StoppedDisk::open(&dir).expect("it is sound");
    let disks = Disks::new(vec![(disk, Some(catalog))]).expect("its copies are sound");
    for found in disks.volumes() {
        for snapshot in found.snapshots().map(Some).chain([None]) {
            let planned = disks.plan(found, snapshot);
            assert!(planned.is_ok() || !input.is_empty(), "the valid catalog is refused");
            let Ok(plan) = planned else { continue };
            let (size_bytes, mut end) = (plan.size_bytes(), 0);
            let mut reader = Reader::new(&disks, plan, None, None);
            for _ in 0..STEPS_MAX {
                let Some((offset, data)) = reader.step() else { break };
                assert!(offset >= end, "it goes backwards");
                end = offset + data.len() as u64;
            }
            assert!(end <= size_bytes && reader.lost().iter().all(|lost| lost.range.end <= size_bytes));
            assert!(!input.is_empty() || (end > 0 && reader.lost().is_empty()), "the valid disk is not read");
        }
    }
}
