//! Entries of live maps wait in memory and in checkpoints: what that saves, its limits, and what crashes find.

use crate::common::*;
use bytes::Bytes;
use quoin_disk::{Dir, Effect, Fault, FaultyDir, MemDir, Operation};
use quoin_store::{Engine, Error, Lsn, Options, Scrub, View};
use quoin_types::random::Random;
use quoin_types::{BootId, ExtentIndex, ReplicaId, Seq, SnapshotId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The extents in a chunk of a live map.
const CHUNK: u64 = 1024;
/// The journal of [`options`], and how many entries may be deferred with it.
const SMALL_JOURNAL: u64 = 256 << 10;
const SMALL_LIMIT: u64 = SMALL_JOURNAL / 32 / 100;

/// A disk with a replica of so many chunks.
fn open_with(dir: Arc<dyn Dir>, chunks: u64, journal_bytes: u64) -> Engine {
    format(&*dir, 16_384);
    let options = Options { journal_file_bytes: journal_bytes / 4, ..options() };
    let mut engine = Engine::open(dir, Some(CLUSTER), BootId([1; 16]), options).unwrap().0;
    engine.create_replica(ONE, chunks * CHUNK * EXTENT, Bytes::new()).unwrap();
    checkpoint(&mut engine);
    engine
}

/// Writes the next seq to the first block of an extent.
fn write_to(engine: &mut Engine, extent: u64) -> Lsn {
    let seq = engine.replica(ONE).unwrap().position.0 + 1;
    let (checksums, data) = blocks(&[seq]);
    engine.write(ONE, Seq(seq), extent * EXTENT, &checksums, data).unwrap()
}

/// Makes a checkpoint of all records, however many rounds of write-back that takes.
fn checkpoint_all(engine: &mut Engine) {
    let ends = (0..100).any(|_| {
        checkpoint(engine);
        engine.backlog() <= 0.0
    });
    assert!(ends, "checkpoints make no progress");
}

/// The name and the content of the newer checkpoint.
fn last_checkpoint(dir: &MemDir) -> (&'static str, Vec<u8>) {
    let both = ["checkpoint.0", "checkpoint.1"].map(|name| (name, bytes_of(dir, name)));
    let word = |content: &[u8], at: usize| u64::from_le_bytes(content[at..at + 8].try_into().unwrap());
    let (name, content) = both.into_iter().max_by_key(|(_, content)| word(content, 24)).unwrap();
    (name, content[..word(&content, 16) as usize].to_vec())
}

/// How many entries it lists for the first replica.
fn listed(dir: &MemDir) -> u64 {
    u32::from_le_bytes(last_checkpoint(dir).1[96 + 44..][..4].try_into().unwrap()).into()
}

/// The requests for the map for each scattered write, with half as many writes in a checkpoint as there are chunks.
fn map_writes_for_each(journal_bytes: u64) -> f64 {
    const WRITES: u64 = 4096;
    let (dir, mut random) = (WatchedDir::default(), Random::new(1));
    let mut engine = open_with(Arc::new(dir.clone()), 64, journal_bytes);
    for _ in 0..WRITES / 32 {
        (0..32).for_each(|_| _ = write_to(&mut engine, random.below(64 * CHUNK)));
        checkpoint(&mut engine);
    }
    dir.take_writes().all as f64 / WRITES as f64
}

#[test]
fn scattered_writes_share_the_writes_of_their_map() {
    let costs = [4 << 20, 512 << 10].map(map_writes_for_each);
    assert!(costs[0] < 0.1, "{costs:?}");
    assert!(costs[1] < 0.25, "with room for 2.5 entries of each chunk, about five share a write: {costs:?}");
}

#[test]
fn close_entries_of_a_pass_are_stored_in_one_call() {
    let dir = FaultyDir::new(MemDir::new());
    let mut engine = open_with(Arc::new(dir.clone()), 1, 8 << 20);
    write_each(&mut engine, 0..100, 1);
    sync(&mut engine);
    dir.inject(Fault { after: 1, ..fault(Operation::Write, "map.", Effect::InputOutput) });
    write_each(&mut engine, (0..100).step_by(2), 2);
    write_each(&mut engine, (0..100).step_by(4), 3);
    sync(&mut engine);
    assert!(dir.has_faults_left() && engine.unapplied_bytes() == 0);
    for extent in 0..100_u64 {
        assert_eq!(read(&mut engine, ONE, extent * 16, 1), [[3, 1, 2, 1][extent as usize % 4]]);
    }
}

#[test]
fn new_chunks_are_written_step_by_step() {
    for has_snapshot in [false, true] {
        let dir = WatchedDir::default();
        let mut engine = open_with(Arc::new(dir.clone()), 256, 128 << 20);
        // So many entries of a chunk are not deferred.
        let fill =
            |engine: &mut Engine, chunk| (0..16).for_each(|at| _ = write_to(engine, chunk * CHUNK + at));
        if has_snapshot {
            engine.create_snapshot(ONE, SnapshotId(1), Seq(1)).unwrap();
        }
        (0..128).for_each(|chunk| fill(&mut engine, chunk));
        sync(&mut engine);
        // The first checkpoint does not cover these, but their chunks exist.
        (128..256).for_each(|chunk| fill(&mut engine, chunk));
        let job = engine.start_checkpoint(true).unwrap();
        engine.finish_checkpoint(job.run()).unwrap();
        checkpoint_all(&mut engine);
        let writes = dir.take_writes();
        assert!(writes.paced >= 256 && writes.at_once_max == 0, "{writes:?}");
    }
}

#[test]
fn only_so_many_entries_wait_and_not_for_ever() {
    let dir = MemDir::new();
    let mut engine = open_with(Arc::new(dir.clone()), 32, SMALL_JOURNAL);
    (0..256).for_each(|number| _ = write_to(&mut engine, number % 32 * CHUNK + number));
    checkpoint_all(&mut engine);
    assert!((SMALL_LIMIT / 2..=SMALL_LIMIT).contains(&listed(&dir)), "{}", listed(&dir));
    for _ in 0..32 {
        engine.put_meta(ONE, Bytes::new(), None).unwrap();
        checkpoint(&mut engine);
    }
    assert_eq!(listed(&dir), 0);
}

#[test]
fn nothing_is_deferred_until_checkpoints_have_room_for_it() {
    let memory = MemDir::new();
    let dir = FaultyDir::new(memory.clone());
    let full_after = |after| {
        dir.inject(Fault { after, ..lasting_fault(Operation::Allocate, "checkpoint.", Effect::NoSpace) });
    };
    let write_everywhere = |engine: &mut Engine| {
        (0..1024).for_each(|number| _ = write_to(engine, number % 128 * CHUNK + number));
        checkpoint_all(engine);
    };
    // Both files get room for a checkpoint without entries.
    full_after(2);
    let mut engine = open_with(Arc::new(dir.clone()), 128, 8 << 20);
    write_everywhere(&mut engine);
    assert_eq!(listed(&memory), 0);
    dir.heal();
    write_to(&mut engine, 0);
    checkpoint(&mut engine);
    full_after(0);
    write_everywhere(&mut engine);
    assert!(listed(&memory) > 900, "more than the files had room for at first: {}", listed(&memory));
}

#[test]
fn on_a_full_filesystem_a_checkpoint_may_use_the_room_of_deferred_entries() {
    let dir = FaultyDir::new(MemDir::new());
    let mut engine = open_with(Arc::new(dir.clone()), 1, 8 << 20);
    let (name_prefix, effect) = ("checkpoint.".to_owned(), Effect::NoSpace);
    dir.inject(Fault { operation: Operation::Allocate, name_prefix, after: 0, times: u64::MAX, effect });
    for id in 2..130 {
        engine.create_replica(ReplicaId(id), EXTENT, vec![7; 1024].into()).unwrap();
    }
    checkpoint_all(&mut engine);
}

#[test]
fn a_lower_limit_does_not_store_the_excess_at_once() {
    let dir = MemDir::new();
    let mut engine = open_with(Arc::new(dir.clone()), 256, 8 << 20);
    (0..1024).for_each(|number| _ = write_to(&mut engine, number % 256 * CHUNK + number / 256));
    checkpoint_all(&mut engine);
    let (dir, mut engine) = restart(&dir);
    write_to(&mut engine, 100);
    checkpoint_all(&mut engine);
    assert!(listed(&dir) > 8 * SMALL_LIMIT, "{}", listed(&dir));
}

/// A disk with one extent in each of four chunks. The first of them is in its map, the others in the checkpoint.
fn with_four_entries() -> (MemDir, Engine) {
    let dir = MemDir::new();
    let mut engine = open_with(Arc::new(dir.clone()), 4, SMALL_JOURNAL);
    (0..4).for_each(|chunk| _ = write_to(&mut engine, chunk * CHUNK));
    checkpoint(&mut engine);
    engine.put_meta(ONE, Bytes::new(), None).unwrap();
    checkpoint(&mut engine);
    assert_eq!(listed(&dir), 3);
    (dir, engine)
}

#[test]
fn scrub_and_the_offline_check_verify_the_data_of_deferred_entries() {
    let (dir, mut engine) = with_four_entries();
    damage(&dir, "data", find(&dir, 3));
    let job = engine.start_scrub(&mut Scrub::default(), u64::MAX).unwrap();
    let report = engine.finish_scrub(job);
    let damaged: Vec<_> = report.damaged.iter().map(|damage| damage.extent).collect();
    assert_eq!((report.extents, damaged), (4, vec![ExtentIndex(2 * CHUNK as u32)]));
    let image: Arc<dyn Dir> = Arc::new(dir.crash(1));
    let report = quoin_store::check(&image, &mut |_| ()).unwrap();
    assert_eq!((report.extents, report.problems.len()), (4, 1));
}

#[test]
fn a_dropped_replica_frees_the_slots_of_its_deferred_entries() {
    let (dir, mut engine) = with_four_entries();
    engine.drop_replica(ONE).unwrap();
    checkpoint(&mut engine);
    apply(&mut engine);
    assert_eq!(used_extents(&engine), 0);
    engine.create_replica(ONE, 4 * CHUNK * EXTENT, Bytes::new()).unwrap();
    checkpoint(&mut engine);
    assert_eq!((listed(&dir), read(&mut engine, ONE, 3 * CHUNK * 16, 1)), (0, vec![0]));
}

/// The older checkpoint would give the extents their former content.
#[test]
fn a_rotten_entry_in_the_checkpoint_is_not_served() {
    let (dir, mut engine) = with_four_entries();
    write_to(&mut engine, 5);
    sync(&mut engine);
    let (name, content) = last_checkpoint(&dir);
    damage(&dir, name, content.len() as u64 - 50);
    assert!(matches!(try_open(Arc::new(dir.crash(1)), 2), Err(Error::Corrupt { .. })));
}

/// Replay finds the entries zeroed in the page cache, so it stores nothing.
#[test]
fn zeroing_that_a_crashed_process_has_stored_is_flushed() {
    let dir = MemDir::new();
    let mut engine = open_with(Arc::new(dir.clone()), 1, SMALL_JOURNAL);
    (0..16).for_each(|extent| _ = write_to(&mut engine, extent));
    checkpoint(&mut engine);
    engine.zero(ONE, Seq(17), 0, 16 * EXTENT).unwrap();
    sync(&mut engine);
    let (dir, _engine) = restart(&dir);
    for seed in 0..8 {
        assert_eq!(used_extents(&try_open(Arc::new(dir.crash(seed)), 2).unwrap().0), 0);
    }
}

/// The job moves entries that the checkpoint covers from memory to the map, and the engine has not heard of it yet.
#[test]
fn a_checkpoint_may_begin_during_a_job_that_stores_entries() {
    let dir = MemDir::new();
    let mut engine = open_with(Arc::new(dir.clone()), 1, SMALL_JOURNAL);
    (0..16).for_each(|extent| _ = write_to(&mut engine, extent));
    checkpoint(&mut engine);
    (16..31).for_each(|extent| _ = write_to(&mut engine, extent));
    sync(&mut engine);
    write_to(&mut engine, 31);
    sync_only(&mut engine);
    let _done = engine.start_apply().unwrap().run();
    let job = engine.start_checkpoint(true).unwrap();
    engine.finish_checkpoint(job.run()).unwrap();
    assert_eq!(listed(&dir), 0);
    for seed in 0..8 {
        assert_eq!(used_extents(&try_open(Arc::new(dir.crash(seed)), 2).unwrap().0), 32);
    }
}

/// The seq in the first block of each extent with data.
type Content = BTreeMap<u64, u64>;

fn content_of(engine: &mut Engine, view: View) -> Content {
    let touched = engine.changed_since(ONE, view, Seq(0), ExtentIndex(0), usize::MAX).unwrap();
    let extents = touched.into_iter().map(|(extent, _)| u64::from(extent.0));
    let all = extents.map(|extent| (extent, read_view(engine, view, extent * 16, 1)[0]));
    all.filter(|(_, seq)| *seq != 0).collect()
}

/// Writes and trims in several chunks, so that entries go to the map for every reason: their chunk has gathered enough,
/// there are too many, or they are swept. A snapshot comes and goes meanwhile.
#[test]
fn every_loss_of_power_finds_the_content_after_some_record() {
    const CHUNKS: u64 = 12;
    for seed in 0..2 {
        let (dir, mut random) = (MemDir::new(), Random::new(seed));
        let mut engine = open_with(Arc::new(dir.clone()), CHUNKS, SMALL_JOURNAL);
        let (mut losses, mut content) = (Losses::of(&dir, seed << 32), Content::new());
        let mut history = BTreeMap::from([(Lsn(0), Content::new())]);
        for round in 0..12 {
            for _ in 0..30 {
                let chunk = random.below(CHUNKS + 6).saturating_sub(6);
                let (extent, seq) =
                    (chunk * CHUNK + random.below(40), engine.replica(ONE).unwrap().position.0 + 1);
                let lsn = if random.below(12) == 0 {
                    content.retain(|other, _| !(extent..extent + 10).contains(other));
                    engine.zero(ONE, Seq(seq), extent * EXTENT, 10 * EXTENT).unwrap()
                } else {
                    content.insert(extent, seq);
                    write_to(&mut engine, extent)
                };
                history.insert(lsn, content.clone());
            }
            let seq = Seq(engine.replica(ONE).unwrap().position.0 + 1);
            match round {
                4 => _ = engine.create_snapshot(ONE, SnapshotId(1), seq).unwrap(),
                7 => _ = engine.delete_snapshot(ONE, SnapshotId(1)).unwrap(),
                _ => (0..4).for_each(|_| _ = engine.fold().unwrap()),
            }
            losses.during_sync(&mut engine);
            losses.during_checkpoint(&mut engine);
            losses.now(&engine);
            assert_eq!(content_of(&mut engine, View::Live), content);
        }
        for (image, durable) in losses.images {
            assert_sound(&image);
            let (mut engine, opened) = try_open(Arc::new(image.clone()), 2).unwrap();
            assert!(opened.end >= durable && opened.damaged.is_empty());
            let (_, expected) = history.range(..=opened.end).next_back().unwrap();
            assert_eq!(&content_of(&mut engine, View::Live), expected, "after record {}", opened.end);
            let mut again = try_open(Arc::new(image.crash(seed)), 3).unwrap().0;
            assert_eq!(&content_of(&mut again, View::Live), expected, "after the start's checkpoint");
        }
    }
}

/// It takes several writes, any of which may fail or be lost.
#[test]
fn a_long_checkpoint_counts_only_as_a_whole() {
    const ENTRIES: u64 = 3072;
    for failing in 0..3 {
        let memory = MemDir::new();
        let dir = FaultyDir::new(memory.clone());
        let mut engine = open_with(Arc::new(dir.clone()), 256, 64 << 20);
        (0..ENTRIES).for_each(|number| _ = write_to(&mut engine, number % 256 * CHUNK + number / 256));
        checkpoint_all(&mut engine);
        write_to(&mut engine, 100);
        sync(&mut engine);
        let (name_prefix, effect) = ("checkpoint.".to_owned(), Effect::Half);
        dir.inject(Fault { operation: Operation::Write, name_prefix, after: failing, times: 1, effect });
        let job = engine.start_checkpoint(true).unwrap();
        assert_eq!(engine.finish_checkpoint(job.run()).is_ok(), failing == 2);
        let mut engine = try_open(Arc::new(memory.crash(failing)), 2).unwrap().0;
        assert_eq!(content_of(&mut engine, View::Live).len() as u64, ENTRIES + 1);
    }
}
