//! Valid disks for the fuzzer to edit, and everything that was ever written to them.

use bytes::Bytes;
use quoin_disk::{Dir, MemDir};
use quoin_store::{Engine, Error, ExtentContent, Identity, Options, View};
use quoin_types::extent::{ExtentInfo, Loss};
use quoin_types::{
    BLOCK_BYTES, BootId, ClusterId, DiskId, EXTENT_BYTES, ExtentIndex, ReplicaId, Seq, SnapshotId, StartMark,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

pub(crate) const DISK: DiskId = DiskId([9; 16]);
pub(crate) const BOOT: BootId = BootId([1; 16]);
pub(crate) const CLUSTER: ClusterId = ClusterId([7; 16]);
const BLOCK: usize = BLOCK_BYTES as usize;
const OPTIONS: Options = Options { journal_file_bytes: 32 << 10, journal_files: 5, reserve_bytes: 0 };

/// All values that each block of each replica has ever had. Any block may also be zero.
#[derive(Clone, Default)]
pub(crate) struct History(BTreeMap<(ReplicaId, u64), BTreeSet<u64>>);

impl History {
    pub(crate) fn add(&mut self, replica: ReplicaId, first_block: u64, values: &[u64]) {
        for (block, value) in (first_block..).zip(values) {
            self.0.entry((replica, block)).or_default().insert(*value);
        }
    }

    /// Whether this block has ever had this content.
    pub(crate) fn knows(&self, replica: ReplicaId, block: u64, data: &[u8]) -> bool {
        let mut first = [0; 8];
        first.copy_from_slice(&data[..8]);
        let value = u64::from_le_bytes(first);
        let is_known =
            value == 0 || self.0.get(&(replica, block)).is_some_and(|known| known.contains(&value));
        is_known && data.chunks(8).all(|word| word == first)
    }
}

/// A disk, some earlier states of it, and what was written to it.
pub(crate) struct Template {
    pub(crate) image: MemDir,
    pub(crate) earlier: Vec<MemDir>,
    pub(crate) history: History,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Plain,
    /// After a crash, its journal has a batch behind a gap (E4).
    WithGap,
    /// The same, with lost blocks in a snapshot, in a map and in the journal.
    WithLosses,
}

/// A disk that was shut down, or that crashed with applied, unapplied and placed records in its journal.
pub(crate) fn template(kind: Kind, is_clean: bool) -> &'static Template {
    static TEMPLATES: [[OnceLock<Template>; 2]; 3] = [const { [const { OnceLock::new() }; 2] }; 3];
    TEMPLATES[kind as usize][usize::from(is_clean)].get_or_init(|| make(kind, is_clean))
}

/// Opens a disk by reading all its maps.
pub(crate) fn open(image: &MemDir) -> Result<Engine, Error> {
    Engine::open(Arc::new(image.clone()), Some(CLUSTER), BOOT, OPTIONS).map(|(engine, _)| engine)
}

/// Opens it from its summary, as a storage node does.
pub(crate) fn open_from_summary(image: &MemDir) -> Result<Engine, Error> {
    let unopened = Engine::look_at(Arc::new(image.clone()), Some(CLUSTER))?;
    unopened.open(BOOT, OPTIONS, StartMark::default()).map(|(engine, _)| engine)
}

/// Blocks that are filled with these numbers, and their checksums.
fn blocks(values: &[u64]) -> (Vec<u32>, Bytes) {
    let data: Vec<u8> = values.iter().flat_map(|value| value.to_le_bytes().repeat(BLOCK / 8)).collect();
    (data.chunks(BLOCK).map(crc32fast::hash).collect(), data.into())
}

pub(crate) fn write(
    engine: &mut Engine,
    history: &mut History,
    replica: ReplicaId,
    seq: u64,
    first_block: u64,
    values: &[u64],
) -> Result<(), Error> {
    let (checksums, data) = blocks(values);
    engine.write(replica, Seq(seq), first_block * BLOCK_BYTES, &checksums, data)?;
    history.add(replica, first_block, values);
    Ok(())
}

/// Makes all writes durable and applies them.
pub(crate) fn settle(engine: &mut Engine) -> Result<(), Error> {
    engine.commit()?;
    if let Some(job) = engine.start_sync() {
        engine.finish_sync(job.run())?;
    }
    while let Some(job) = engine.start_apply() {
        engine.finish_apply(job.run())?;
    }
    Ok(())
}

pub(crate) fn checkpoint(engine: &mut Engine) -> Result<(), Error> {
    settle(engine)?;
    if let Some(job) = engine.start_checkpoint(true) {
        engine.finish_checkpoint(job.run())?;
    }
    Ok(())
}

fn make(kind: Kind, is_clean: bool) -> Template {
    let image = MemDir::new();
    let mut history = History::default();
    let earlier = fill(&image, &mut history, kind, is_clean).expect("a disk in memory takes all this");
    Template { image: image.process_crash(), earlier, history }
}

fn fill(image: &MemDir, history: &mut History, kind: Kind, is_clean: bool) -> Result<Vec<MemDir>, Error> {
    let [one, two, three] = [1, 2, 3].map(ReplicaId);
    let [early, late, gone] = [1, 2, 3].map(SnapshotId);
    let identity = Identity { cluster: CLUSTER, disk: DISK, capacity_bytes: 20 * EXTENT_BYTES };
    Engine::format(image, &identity)?;
    let mut earlier = vec![image.process_crash()];
    let mut engine = open(image)?;
    engine.create_replica(one, 6 * EXTENT_BYTES + 3 * BLOCK_BYTES, Bytes::from_static(b"some meta"))?;
    engine.create_replica(three, EXTENT_BYTES, Bytes::new())?;
    for seq in 1..=10u64 {
        let values: Vec<u64> = (0..seq % 4 + 1).map(|i| seq * 100 + i).collect();
        write(&mut engine, history, one, seq, seq * 7 % 90, &values)?;
        settle(&mut engine)?;
    }
    write(&mut engine, history, three, 1, 0, &[7])?;
    if kind == Kind::WithLosses {
        lose_blocks(&mut engine, history, one, ExtentIndex(5))?;
        engine.distrust(one, View::Live, ExtentIndex(2))?;
    }
    engine.create_snapshot(one, early, Seq(10))?;
    write(&mut engine, history, one, 10, 9, &[1050])?;
    engine.create_snapshot(one, gone, Seq(10))?;
    write(&mut engine, history, one, 10, 32, &[1060; 16])?;
    engine.zero(one, Seq(10), 0, EXTENT_BYTES)?;
    checkpoint(&mut engine)?;
    engine.delete_snapshot(one, gone)?;
    earlier.push(image.process_crash());
    engine.create_replica(two, 4 * EXTENT_BYTES, Bytes::new())?;
    let whole: Vec<u64> = (1000..1016).collect();
    write(&mut engine, history, two, 1, 16, &whole)?;
    if kind == Kind::WithLosses {
        lose_blocks(&mut engine, history, two, ExtentIndex(3))?;
    }
    engine.drop_replica(three)?;
    settle(&mut engine)?;
    earlier.push(image.process_crash());
    write(&mut engine, history, one, 11, 3, &[1100, 1101])?;
    engine.create_snapshot(one, late, Seq(11))?;
    engine.zero(one, Seq(12), 16 * BLOCK_BYTES, EXTENT_BYTES + BLOCK_BYTES)?;
    engine.commit()?;
    engine.put_meta(two, Bytes::from_static(b"other meta of some length"), Some(Seq(1)))?;
    write(&mut engine, history, two, 2, 20, &[1200; 3])?;
    engine.commit()?;
    engine.fold()?;
    let other: Vec<u64> = (1300..1317).collect();
    write(&mut engine, history, one, 13, 48, &other)?;
    engine.commit()?;
    if let Some(job) = engine.start_sync() {
        engine.finish_sync(job.run())?;
    }
    write(&mut engine, history, two, 3, 21, &[1400])?;
    engine.commit()?;
    if is_clean {
        engine.shutdown()?;
    } else if kind != Kind::Plain {
        leave_gap(&mut engine, history, two)?;
    }
    // An outdated page of a layer may refer to a newer state of the extent, so anything ever written there may be read.
    earlier.iter().for_each(|image| drop(image.sync()));
    Ok(earlier)
}

/// Stores an extent of a peer that has its first block, and has lost the next two.
fn lose_blocks(
    engine: &mut Engine,
    history: &mut History,
    replica: ReplicaId,
    extent: ExtentIndex,
) -> Result<(), Error> {
    let (sums, data) = blocks(&[1500, 1501, 1502]);
    let mut checksums = [0; 16];
    checksums[..3].copy_from_slice(&sums);
    let info = ExtentInfo { version: Seq(1), zero_mask: !0b111, checksums, loss: Loss::of(0b110) };
    history.add(replica, extent.first_block().0.into(), &[1500]);
    engine.put_extent(replica, ExtentContent::new(extent, info, data.slice(..BLOCK)), 0).map(drop)
}

/// Of two batches that are written through at once, only the second arrives.
fn leave_gap(engine: &mut Engine, history: &mut History, replica: ReplicaId) -> Result<(), Error> {
    if let Some(job) = engine.start_sync() {
        engine.finish_sync(job.run())?;
    }
    let mut jobs = Vec::new();
    for seq in [4, 5] {
        write(engine, history, replica, seq, 22, &[1600 + seq])?;
        jobs.push(engine.submit_through()?.expect("batches may overlap").1);
    }
    drop(jobs.pop().map(|job| job.run()));
    Ok(())
}
