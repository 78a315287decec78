//! Helpers for the engine's tests.

mod files;
mod power;
mod watched;

pub(crate) use files::{bytes_of, damage, damage_last_checkpoint, find, flip, overwrite, remove_summaries};
pub(crate) use power::Losses;
pub(crate) use watched::WatchedDir;

use bytes::Bytes;
use quoin_disk::{Dir, Effect, Fault, FaultyDir, MemDir, Operation};
use quoin_store::{Engine, Error, ExtentContent, Identity, Lsn, Opened, Options, PlaceId, ReadOutcome, View};
use quoin_types::{BootId, ClusterId, DiskId, ExtentIndex, ReplicaId, Seq, SnapshotId, StartMark};
use std::sync::Arc;

pub(crate) const BLOCK: usize = 4096;
pub(crate) const EXTENT: u64 = 65536;
pub(crate) const CLUSTER: ClusterId = ClusterId([7; 16]);
pub(crate) const ONE: ReplicaId = ReplicaId(1);

/// A disk in memory that can fail, with one empty replica.
pub(crate) fn faulty_disk() -> (MemDir, FaultyDir, Engine) {
    let memory = MemDir::new();
    format(&memory, 16);
    let dir = FaultyDir::new(memory.clone());
    let (mut engine, _) = try_open(Arc::new(dir.clone()), 1).unwrap();
    engine.create_replica(ONE, 16 * EXTENT, Bytes::new()).unwrap();
    (memory, dir, engine)
}

/// Lets the next such operation on a file fail.
pub(crate) fn fault(operation: Operation, name: &str, effect: Effect) -> Fault {
    Fault { operation, name_prefix: name.into(), after: 0, times: 1, effect }
}

/// The same for all of them.
pub(crate) fn lasting_fault(operation: Operation, name: &str, effect: Effect) -> Fault {
    Fault { times: u64::MAX, ..fault(operation, name, effect) }
}

/// Writes a number to the first block of each of these extents of the first replica.
pub(crate) fn write_each(engine: &mut Engine, extents: impl IntoIterator<Item = u64>, value: u64) {
    for extent in extents {
        let seq = engine.replica(ONE).unwrap().position.0 + 1;
        write(engine, ONE, seq, extent * 16, &[value]).unwrap();
    }
}

/// Takes a snapshot of the first replica.
pub(crate) fn take_snapshot(engine: &mut Engine, id: u64) -> View {
    let seq = engine.replica(ONE).unwrap().position.0 + 1;
    engine.create_snapshot(ONE, SnapshotId(id), Seq(seq)).unwrap();
    View::Snapshot(SnapshotId(id))
}

pub(crate) fn options() -> Options {
    Options { journal_file_bytes: 64 << 10, journal_files: 4, reserve_bytes: 0 }
}

pub(crate) fn format(dir: &dyn Dir, extents: u64) {
    let identity = Identity { cluster: CLUSTER, disk: DiskId([9; 16]), capacity_bytes: extents * EXTENT };
    Engine::format(dir, &identity).unwrap();
}

/// Opens a disk as a storage node does.
pub(crate) fn start(dir: Arc<dyn Dir>, boot: u8) -> Result<(Engine, Opened), Error> {
    let opened =
        Engine::look_at(dir, Some(CLUSTER))?.open(BootId([boot; 16]), options(), StartMark::default());
    opened.inspect(|(engine, _)| engine.check_invariants())
}

/// Takes all steps of the survey that need no checkpoint, and returns the damaged entries.
pub(crate) fn survey(engine: &mut Engine) -> Result<Vec<(ReplicaId, ExtentIndex)>, Error> {
    let mut damaged = Vec::new();
    while engine.has_survey_step() {
        damaged.extend(engine.survey()?);
        engine.check_invariants();
    }
    Ok(damaged)
}

/// Does both.
pub(crate) fn try_open(dir: Arc<dyn Dir>, boot: u8) -> Result<(Engine, Opened), Error> {
    let (mut engine, mut opened) = start(dir, boot)?;
    opened.damaged.extend(survey(&mut engine)?);
    Ok((engine, opened))
}

pub(crate) fn open(dir: &(impl Dir + Clone + 'static)) -> Engine {
    try_open(Arc::new(dir.clone()), 1).unwrap().0
}

/// A disk in memory with this many extents, and a replica of a segment of 4 MiB.
pub(crate) fn disk(extents: u64) -> (MemDir, Engine) {
    disk_with(extents, 64 * EXTENT)
}

/// The same after a checkpoint, so that there is nothing to sync.
pub(crate) fn clean_disk(extents: u64) -> (MemDir, Engine) {
    let (dir, mut engine) = disk(extents);
    checkpoint(&mut engine);
    (dir, engine)
}

/// As [`disk`], with another size of the segment.
pub(crate) fn disk_with(extents: u64, segment_bytes: u64) -> (MemDir, Engine) {
    let dir = MemDir::new();
    format(&dir, extents);
    let mut engine = open(&dir);
    engine.create_replica(ONE, segment_bytes, Bytes::from_static(b"meta")).unwrap();
    (dir, engine)
}

/// A block that is filled with a number.
pub(crate) fn block(value: u64) -> Vec<u8> {
    value.to_le_bytes().repeat(BLOCK / 8)
}

pub(crate) fn blocks(values: &[u64]) -> (Vec<u32>, Bytes) {
    let data = values.iter().map(|value| block(*value)).collect::<Vec<_>>().concat();
    (data.chunks(BLOCK).map(crc32fast::hash).collect(), data.into())
}

/// Writes blocks: whole extents to new slots first, if there is space, and then the record.
pub(crate) fn write(
    engine: &mut Engine,
    id: ReplicaId,
    seq: u64,
    first_block: u64,
    values: &[u64],
) -> Result<Lsn, Error> {
    let place = begin_write(engine, id, seq, first_block, values)?;
    run_places(engine)?;
    finish_write(engine, id, seq, first_block, values, place)
}

/// Hands over the whole extents of a write.
pub(crate) fn begin_write(
    engine: &mut Engine,
    id: ReplicaId,
    seq: u64,
    first_block: u64,
    values: &[u64],
) -> Result<Option<PlaceId>, Error> {
    engine.place_write(id, Seq(seq), first_block * BLOCK as u64, &blocks(values).1)
}

/// Appends the record of a write.
pub(crate) fn finish_write(
    engine: &mut Engine,
    id: ReplicaId,
    seq: u64,
    first_block: u64,
    values: &[u64],
    place: Option<PlaceId>,
) -> Result<Lsn, Error> {
    let (checksums, data) = blocks(values);
    let offset = first_block * BLOCK as u64;
    let written = match place {
        Some(place) => engine.write_placed(id, Seq(seq), offset, &checksums, data, place),
        None => engine.write(id, Seq(seq), offset, &checksums, data),
    };
    engine.check_invariants();
    written
}

/// Writes all data that is on its way to new slots.
pub(crate) fn run_places(engine: &mut Engine) -> Result<(), Error> {
    while let Some(job) = engine.start_place() {
        engine.finish_place(job.run())?;
    }
    Ok(())
}

pub(crate) fn sync(engine: &mut Engine) -> Lsn {
    engine.commit().unwrap();
    if let Some(job) = engine.start_sync() {
        engine.finish_sync(job.run()).unwrap();
    }
    apply(engine);
    engine.durable()
}

/// Makes everything appended durable, but does not apply it.
pub(crate) fn sync_only(engine: &mut Engine) -> Lsn {
    engine.commit().unwrap();
    let job = engine.start_sync().unwrap();
    engine.finish_sync(job.run()).unwrap()
}

pub(crate) fn apply(engine: &mut Engine) {
    while let Some(job) = engine.start_apply() {
        engine.check_invariants();
        engine.finish_apply(job.run()).unwrap();
        engine.check_invariants();
    }
}

pub(crate) fn checkpoint(engine: &mut Engine) {
    sync(engine);
    if let Some(job) = engine.start_checkpoint(true) {
        engine.finish_checkpoint(job.run()).unwrap();
    }
    apply(engine);
}

/// Makes checkpoints until the maps' files have all entries, if each replica has at most one chunk.
pub(crate) fn checkpoint_into_maps(engine: &mut Engine) {
    checkpoint(engine);
    let all: Vec<_> = engine.replicas().map(|(id, replica)| (id, replica.meta.clone())).collect();
    for (id, meta) in all {
        engine.put_meta(id, meta, None).unwrap();
        checkpoint(engine);
    }
}

/// Reads blocks, and returns the numbers that they are filled with; `Err` with the first damaged block.
pub(crate) fn try_read(
    engine: &mut Engine,
    id: ReplicaId,
    first_block: u64,
    count: u64,
) -> Result<Vec<u64>, u32> {
    try_read_view(engine, id, View::Live, first_block, count)
}

/// As [`try_read`], in any view.
pub(crate) fn try_read_view(
    engine: &mut Engine,
    id: ReplicaId,
    view: View,
    first_block: u64,
    count: u64,
) -> Result<Vec<u64>, u32> {
    let mut plan = engine.read(id, view, first_block * BLOCK as u64, count * BLOCK as u64).unwrap();
    loop {
        if !plan.try_cached().unwrap() {
            plan.run();
        }
        match engine.finish_read(plan).unwrap() {
            ReadOutcome::Data { data, checksums } => {
                assert_eq!(checksums.len() as u64, count);
                let value = |bytes: &[u8]| u64::from_le_bytes(bytes[..8].try_into().unwrap());
                let values: Vec<u64> = data.chunks(BLOCK).map(value).collect();
                for (data, value) in data.chunks(BLOCK).zip(&values) {
                    assert!(data == block(*value));
                }
                return Ok(values);
            }
            ReadOutcome::Retry(again) => plan = again,
            ReadOutcome::Mismatch { block, .. } => return Err(block.0),
        }
    }
}

pub(crate) fn read(engine: &mut Engine, id: ReplicaId, first_block: u64, count: u64) -> Vec<u64> {
    try_read(engine, id, first_block, count).unwrap()
}

/// As [`try_read_view`], of the first replica, which must be undamaged.
pub(crate) fn read_view(engine: &mut Engine, view: View, first_block: u64, count: u64) -> Vec<u64> {
    try_read_view(engine, ONE, view, first_block, count).unwrap()
}

/// An extent of a peer that has lost nothing.
pub(crate) fn extent_of(
    extent: ExtentIndex,
    version: Seq,
    checksums: [u32; 16],
    zero_mask: u16,
    data: Bytes,
) -> ExtentContent {
    ExtentContent { extent, version, zero_mask, checksums, loss: Default::default(), data }
}

pub(crate) fn used_extents(engine: &Engine) -> u64 {
    (engine.space().used_bytes - engine.space().map_bytes) / EXTENT
}

/// Opens a copy of the disk as a crash of the process leaves it.
pub(crate) fn restart(dir: &MemDir) -> (MemDir, Engine) {
    let image = dir.process_crash();
    let engine = open(&image);
    (image, engine)
}

/// Panics if the offline check finds a problem.
pub(crate) fn assert_sound(dir: &MemDir) {
    let image: Arc<dyn Dir> = Arc::new(dir.process_crash());
    assert_eq!(quoin_store::check(&image, &mut |_| ()).unwrap().problems, vec![]);
}
