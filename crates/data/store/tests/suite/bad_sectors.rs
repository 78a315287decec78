//! Blocks that the device cannot read (rule E9).

use crate::common::*;
use quoin_disk::{Dir, Effect, Fault, FaultyDir, MemDir, OpenMode, Operation};
use quoin_store::{Error, View};
use quoin_types::{ExtentIndex, Seq};
use std::ops::Range;
use std::sync::Arc;

/// The second block of entries, and the extents that have a part in it.
const BAD: u64 = 2 * BLOCK as u64;
const HARMED: Range<u64> = 42..86;

fn stopped_disk() -> MemDir {
    let (dir, mut engine) = disk_with(400, 128 * EXTENT);
    write_each(&mut engine, 0..128, 5);
    engine.shutdown().unwrap();
    dir
}

#[test]
fn a_bad_sector_in_a_map_costs_only_its_entries() {
    for has_summary in [true, false] {
        let dir = stopped_disk();
        dir.add_bad_sector("map.1", BAD).unwrap();
        for name in dir.list().unwrap().iter().filter(|name| !has_summary && name.starts_with("summary")) {
            dir.add_bad_sector(name, BLOCK as u64).unwrap();
        }
        let (mut engine, opened) = try_open(Arc::new(dir.clone()), 1).unwrap();
        assert_eq!(opened.has_read_maps, !has_summary);
        assert_eq!(opened.damaged, Vec::from_iter(HARMED.map(|extent| (ONE, ExtentIndex(extent as u32)))));
        assert_eq!([41, 86].map(|extent| read(&mut engine, ONE, extent * 16, 1)), [[5], [5]]);
        for extent in HARMED {
            assert!(matches!(
                engine.read(ONE, View::Live, extent * EXTENT, 4096),
                Err(Error::Corrupt { .. })
            ));
            write(&mut engine, ONE, 200 + extent, extent * 16, &[6; 16]).unwrap();
        }
        checkpoint_into_maps(&mut engine);
        assert_eq!(used_extents(&engine), 128);
        assert_sound(&dir);
    }
}

#[test]
fn damaged_entries_do_not_hide_the_versions_of_the_others() {
    let dir = stopped_disk();
    let position = open(&dir.process_crash()).replica(ONE).unwrap().position;
    dir.add_bad_sector("map.1", BAD).unwrap();
    assert_eq!(open(&dir).version_bound(ONE).unwrap(), position);
}

#[test]
fn replay_stores_an_entry_into_a_bad_sector() {
    let (dir, _, mut engine) = faulty_disk();
    write_each(&mut engine, [0], 5);
    checkpoint(&mut engine);
    write_each(&mut engine, [1], 6);
    sync_only(&mut engine);
    dir.add_bad_sector("map.1", BLOCK as u64).unwrap();
    let (_, mut engine) = restart(&dir);
    assert_eq!(read(&mut engine, ONE, 16, 1), [6]);
}

#[test]
fn a_bad_sector_in_a_layer_harms_only_what_the_layer_keeps() {
    let dir = stopped_disk();
    let mut engine = open(&dir);
    let snapshot = take_snapshot(&mut engine, 1);
    write_each(&mut engine, [0, 50], 6);
    engine.shutdown().unwrap();
    dir.add_bad_sector("layers", BAD).unwrap();
    let mut engine = open(&dir);
    assert!(matches!(engine.read(ONE, snapshot, 50 * EXTENT, 4096), Err(Error::Corrupt { .. })));
    assert_eq!([0, 51].map(|extent| read_view(&mut engine, snapshot, extent * 16, 1)), [[5], [5]]);
    let image: Arc<dyn Dir> = Arc::new(dir.process_crash());
    assert_eq!(quoin_store::check(&image, &mut |_| ()).unwrap().problems.len(), 1);
}

#[test]
fn bad_sectors_where_nothing_is_needed_do_not_keep_a_disk_from_starting() {
    let (dir, mut engine) = clean_disk(16);
    write_each(&mut engine, [0], 5);
    sync(&mut engine);
    // The older checkpoint, the unused end of the newer one, the older record of starts, free journal, and a header.
    for (name, block) in
        [("checkpoint.0", 0), ("checkpoint.1", 9), ("starts", 0), ("journal.3", 7), ("map.1", 0)]
    {
        dir.add_bad_sector(name, block * BLOCK as u64).unwrap();
    }
    assert_eq!(read(&mut restart(&dir).1, ONE, 0, 1), [5]);
}

/// Makes every block of the journal a bad sector, whether it has a record or not.
fn spoil_journal(dir: &MemDir) {
    for name in dir.list().unwrap().iter().filter(|name| name.starts_with("journal.")) {
        let length = dir.open(name, OpenMode::Existing).unwrap().len().unwrap();
        (0..length).step_by(BLOCK).for_each(|at| dir.add_bad_sector(name, at).unwrap());
    }
}

#[test]
fn a_disk_that_was_stopped_cleanly_needs_nothing_of_its_journal() {
    let dir = stopped_disk();
    spoil_journal(&dir);
    let offline: Arc<dyn Dir> = Arc::new(dir.clone());
    assert_eq!(quoin_store::contents(&offline).unwrap().replicas.len(), 1);
    let mut engine = open(&dir);
    assert_eq!(read(&mut engine, ONE, 0, 1), [5]);
    // The stop is no longer on record, and no batch has overwritten the block.
    assert_eq!(read(&mut restart(&dir).1, ONE, 0, 1), [5]);
}

#[test]
fn a_bad_sector_that_may_hide_a_record_is_not_taken_for_the_end_of_the_journal() {
    // Each leaves a record of a clean stop, or a checkpoint, that is not the latest.
    for (is_stopped, lost) in [(false, None), (false, Some("starts")), (true, Some("checkpoint"))] {
        let mut refusals = 0;
        for parity in 0..2 {
            let dir = stopped_disk();
            let mut engine = open(&dir);
            write_each(&mut engine, [0], 6);
            sync_only(&mut engine);
            if is_stopped {
                engine.shutdown().unwrap();
            }
            let dir = dir.process_crash();
            spoil_journal(&dir);
            match lost {
                Some("starts") => dir.add_bad_sector("starts", parity * BLOCK as u64).unwrap(),
                Some(name) => dir.add_bad_sector(&format!("{name}.{parity}"), 0).unwrap(),
                None => {}
            }
            refusals += usize::from(matches!(start(Arc::new(dir), 1), Err(Error::Io { .. })));
        }
        assert_eq!(refusals, 2, "{lost:?}");
    }
}

#[test]
fn a_bad_superblock_is_not_taken_for_an_empty_disk() {
    let dir = stopped_disk();
    dir.add_bad_sector("superblock", 0).unwrap();
    assert!(matches!(start(Arc::new(dir), 1), Err(Error::Io { .. })));
}

#[test]
fn no_entry_is_given_up_for_a_passing_error_or_while_the_whole_device_fails() {
    let passing = Fault { times: 4, ..fault(Operation::Read, "map", Effect::InputOutput) };
    for (fault, survives) in
        [(passing, true), (lasting_fault(Operation::Read, "", Effect::InputOutput), false)]
    {
        let memory = stopped_disk();
        let dir = FaultyDir::new(memory.clone());
        let mut engine = open(&dir);
        let snapshot = take_snapshot(&mut engine, 1);
        sync(&mut engine);
        dir.inject(fault);
        // If the old entry counted as damaged, the snapshot would lose it.
        let erased = engine.erase(ONE, Seq(200), 0, EXTENT).and_then(|_| engine.commit());
        assert_eq!((erased.is_ok(), engine.ensure_healthy().is_ok()), (survives, survives));
        assert_eq!(read_view(&mut restart(&memory).1, snapshot, 0, 1), [5]);
        assert_sound(&memory);
    }
}

#[test]
fn a_copy_does_not_turn_into_zeros_while_the_whole_device_fails() {
    let (memory, dir, mut engine) = faulty_disk();
    write(&mut engine, ONE, 1, 0, &[1, 2]).unwrap();
    take_snapshot(&mut engine, 1);
    write(&mut engine, ONE, 3, 1, &[3]).unwrap();
    checkpoint(&mut engine);
    // The extent already borrows, so the next write copies the block that it owns.
    take_snapshot(&mut engine, 2);
    write_each(&mut engine, [0], 6);
    sync_only(&mut engine);
    ["data", "superblock"]
        .iter()
        .for_each(|name| dir.inject(lasting_fault(Operation::Read, name, Effect::InputOutput)));
    let job = engine.start_apply().unwrap();
    assert!(engine.finish_apply(job.run()).is_err());
    assert_eq!(read(&mut restart(&memory).1, ONE, 0, 2), [6, 3]);
}

#[test]
fn a_bad_sector_under_the_last_large_write_costs_only_its_block() {
    let (dir, mut engine) = clean_disk(16);
    write(&mut engine, ONE, 1, 0, &[5; 16]).unwrap();
    sync_only(&mut engine);
    dir.add_bad_sector("data", find(&dir, 5)).unwrap();
    assert_eq!(read(&mut restart(&dir).1, ONE, 1, 15), [5; 15]);
}
