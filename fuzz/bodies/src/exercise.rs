//! Uses an edited disk: checks, dumps and exports it, opens it, reads everything, writes, shuts it down, and opens it again.

use crate::template::{History, checkpoint, open, open_from_summary, write};
use quoin_disk::{Dir, MemDir};
use quoin_store::{Engine, Error, ExtentOutcome, ReadOutcome, Scrub, StoppedDisk, View, check, dump};
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES, ExtentIndex, ReplicaId, Seq};
use std::fmt;
use std::sync::Arc;

/// The most blocks that are read of each replica.
const BLOCKS_MAX: u64 = 128;
/// A dump with more bytes than this would never end.
const DUMP_BYTES_MAX: usize = 4 << 20;

/// How a disk is opened.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Start {
    AllMaps,
    /// From its summary. The survey compares that with the maps before the disk is used, or afterwards (E10).
    SurveyFirst,
    SurveyLast,
}

/// Checks these promises, whatever was done to the disk:
///
/// - nothing panics or uses unlimited memory;
/// - a disk without problems in the offline check can be opened;
/// - a disk that was opened, written to and shut down can be opened again, and has these writes.
///
/// And if there is a `history`, because no checksums were forged:
///
/// - a disk without problems in the offline check can be read completely;
/// - no block ever has content that is not in the history.
pub(crate) fn exercise(image: &MemDir, start: Start, history: Option<&History>) {
    if start == Start::AllMaps {
        // The check would use the summary's digests, and those can put a damaged checksum right (E11).
        for name in ["summary.0", "summary.1"] {
            let _ = image.remove(name);
        }
    }
    let dir: Arc<dyn Dir> = Arc::new(image.clone());
    let is_well = check(&dir, &mut |_| ()).is_ok_and(|report| report.problems.is_empty());
    let mut text = Bounded(0);
    let dumped = dump(&dir, &mut text);
    assert!(text.0 < DUMP_BYTES_MAX, "the dump has no end: {dumped:?}");
    if let Ok(stopped) = StoppedDisk::open(&dir) {
        export(&stopped, history);
    }
    let open = if start == Start::AllMaps { open } else { open_from_summary };
    let mut engine = match open(image) {
        Ok(engine) => engine,
        // The check does not know to which cluster the disk belongs.
        Err(Error::WrongCluster { .. }) => return,
        Err(error) => {
            assert!(!is_well, "the check found nothing, but the disk does not open: {error}");
            return;
        }
    };
    if start == Start::SurveyFirst && survey(&mut engine).is_err() {
        // The node ends, and its next start reads all maps.
        drop(engine);
        return exercise(image, Start::AllMaps, history);
    }
    let is_forged = history.is_none();
    let is_well = is_well && !is_forged;
    let mut history = history.cloned();
    read_all(&mut engine, is_well, history.as_ref());
    scrub(&mut engine, is_well);
    let written = write_some(&mut engine, history.get_or_insert_default());
    assert!(written.is_ok() || !is_well, "an undamaged disk cannot be written: {written:?}");
    if survey(&mut engine).is_err() {
        drop(engine);
        return exercise(image, Start::AllMaps, history.as_ref().filter(|_| !is_forged));
    }
    if engine.shutdown().is_err() {
        assert!(!is_well, "an undamaged disk cannot be shut down");
        return;
    }
    let mut engine = match open(image) {
        Ok(engine) => engine,
        // A forged batch header within another batch's data has no effect until the journal begins somewhere else.
        Err(Error::DurableLost { .. } | Error::Corrupt { .. }) if is_forged => return,
        Err(error) => panic!("the disk cannot be opened after a shutdown: {error}"),
    };
    if let Ok(Some((replica, block, value))) = written {
        let data = read(&mut engine, replica, View::Live, block, 1).expect("what was just written");
        assert!(data.chunks(8).all(|word| word == value.to_le_bytes()), "the block has other content");
    }
}

/// Reads what `quoin disk export` would.
fn export(disk: &StoppedDisk, history: Option<&History>) {
    let mut buffer = vec![0; EXTENT_BYTES as usize];
    for replica in disk.replicas() {
        for view in replica.snapshots.iter().copied().map(View::Snapshot).chain([View::Live]) {
            let map = disk.map(replica.id, view, ExtentIndex(0)).expect("the disk has listed this view");
            for (extent, stored) in &map.extents {
                let intact = disk.read(stored, u16::MAX, &mut buffer);
                let blocks = (0..16).zip(buffer.chunks(BLOCK_BYTES as usize));
                for (block, data) in blocks.filter(|(block, _)| intact >> block & 1 == 1) {
                    let block = u64::from(extent.first_block().0) + block;
                    let is_known = history.is_none_or(|history| history.knows(replica.id, block, data));
                    assert!(is_known, "the export makes up block {block} of replica {}", replica.id);
                }
            }
        }
    }
}

fn survey(engine: &mut Engine) -> Result<(), Error> {
    while engine.has_survey_step() {
        engine.survey()?;
    }
    Ok(())
}

struct Bounded(usize);

impl fmt::Write for Bounded {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0 += text.len();
        if self.0 < DUMP_BYTES_MAX { Ok(()) } else { Err(fmt::Error) }
    }
}

fn read(engine: &mut Engine, replica: ReplicaId, view: View, block: u64, count: u64) -> Option<Vec<u8>> {
    let mut plan = engine.read(replica, view, block * BLOCK_BYTES, count * BLOCK_BYTES).ok()?;
    loop {
        plan.run();
        match engine.finish_read(plan).ok()? {
            ReadOutcome::Data { data, .. } => return Some(data.to_vec()),
            ReadOutcome::Retry(again) => plan = again,
            ReadOutcome::Mismatch { .. } => return None,
        }
    }
}

fn read_all(engine: &mut Engine, is_well: bool, history: Option<&History>) {
    let replicas: Vec<(ReplicaId, u64)> =
        engine.replicas().map(|(id, replica)| (id, replica.segment_bytes / BLOCK_BYTES)).collect();
    let views = replicas.iter().flat_map(|(replica, blocks)| {
        let snapshots = engine.snapshots(*replica).unwrap_or_default().into_iter();
        let snapshots = snapshots.map(|snapshot| View::Snapshot(snapshot.id));
        [View::Live].into_iter().chain(snapshots).map(|view| (*replica, *blocks, view))
    });
    for (replica, blocks, view) in views.collect::<Vec<_>>() {
        for block in 0..blocks.min(BLOCKS_MAX) {
            let data = read(engine, replica, view, block, 1);
            assert!(data.is_some() || !is_well, "block {block} of replica {replica} cannot be read");
            let is_known = |data: &[u8]| history.is_none_or(|history| history.knows(replica, block, data));
            assert!(data.is_none_or(|data| is_known(&data)), "block {block} of replica {replica} is made up");
        }
        for extent in (0..blocks.div_ceil(16).min(BLOCKS_MAX / 16) as u32).map(ExtentIndex) {
            let Ok(mut plan) = engine.read_extent(replica, view, extent) else { continue };
            plan.run();
            let outcome = engine.finish_extent(plan);
            assert!(!is_well || matches!(outcome, Ok(ExtentOutcome::Data(_) | ExtentOutcome::Retry(_))));
        }
        let job = engine.start_scrub_of(replica, view, 0..8);
        assert!(job.is_ok_and(|job| engine.finish_scrub(job).damaged.is_empty()) || !is_well);
        let changed = engine.changed_since(replica, view, Seq(1), ExtentIndex(0), 1000);
        assert!(changed.is_ok_and(|changed| changed.len() <= 1000));
        let _ = engine.count_changed_since(replica, view, Seq::ZERO);
    }
}

/// Runs one lap of scrub, which must end.
fn scrub(engine: &mut Engine, is_well: bool) {
    let mut scrub = Scrub::default();
    while let Some(mut job) = engine.start_scrub(&mut scrub, 1 << 20) {
        job.run();
        let report = engine.finish_scrub(job);
        assert!(report.damaged.is_empty() || !is_well, "{:?}", report.damaged);
    }
}

/// Writes a block and a whole extent, zeroes a block, and writes a checkpoint. Returns a block with the value that it
/// must have afterwards.
fn write_some(engine: &mut Engine, history: &mut History) -> Result<Option<(ReplicaId, u64, u64)>, Error> {
    let Some((replica, segment_bytes)) = engine.replicas().map(|(id, view)| (id, view.segment_bytes)).next()
    else {
        return Ok(None);
    };
    let seq = 1_000_000;
    let outcomes = [
        write(engine, history, replica, seq, 2, &[9001]),
        write(engine, history, replica, seq + 1, 16, &[9002; 16]),
        engine.zero(replica, Seq(seq + 2), 0, BLOCK_BYTES).map(drop),
    ];
    while engine.fold()? {}
    checkpoint(engine)?;
    let is_refusal = |error: &Error| {
        matches!(error, Error::NoSpace | Error::Corrupt { .. })
            || (matches!(error, Error::OutOfRange { .. }) && segment_bytes < 32 * BLOCK_BYTES)
    };
    for error in outcomes.iter().filter_map(|outcome| outcome.as_ref().err()) {
        assert!(is_refusal(error), "{error}");
    }
    Ok(outcomes[0].is_ok().then_some((replica, 2, 9001)))
}
