//! E6 and E7: entries that borrow blocks, and what becomes of a slot that is lent.

use crate::common::*;
use quoin_disk::{Dir, MemDir};
use quoin_store::{Engine, ExtentContent, ExtentOutcome, Scrub, View};
use quoin_types::{ExtentIndex, Seq, SnapshotId};
use std::sync::Arc;

/// Where the first entry of the first layer is in its file.
const FIRST_KEPT: u64 = 4096;

fn snapshot(id: u64) -> View {
    View::Snapshot(SnapshotId(id))
}

/// Extent 0 after this many changes. It begins with the numbers from 100, and change n writes n to block n.
fn after(changes: u64) -> Vec<u64> {
    (0..16).map(|block| if (1..=changes).contains(&block) { block } else { 100 + block }).collect()
}

/// Takes snapshot n, and makes change n.
fn snapshot_and_change(engine: &mut Engine, n: u64) {
    engine.create_snapshot(ONE, SnapshotId(n), Seq(2 * n)).unwrap();
    write(engine, ONE, 2 * n + 1, n, &[n]).unwrap();
}

/// A disk on which snapshot 1 lends its slot to all later ones, and to the live entry.
fn line_of(snapshots: u64) -> (MemDir, Engine) {
    let (dir, mut engine) = disk(16);
    write(&mut engine, ONE, 1, 0, &after(0)).unwrap();
    (1..=snapshots).for_each(|n| snapshot_and_change(&mut engine, n));
    checkpoint(&mut engine);
    (dir, engine)
}

#[track_caller]
fn assert_line(engine: &mut Engine, changes: u64) {
    assert_eq!(read(engine, ONE, 0, 16), after(changes));
    for SnapshotId(n) in engine.snapshots(ONE).unwrap().into_iter().map(|snapshot| snapshot.id) {
        assert_eq!(read_view(engine, snapshot(n), 0, 16), after(n - 1), "snapshot {n}");
    }
}

fn delete(engine: &mut Engine, n: u64) {
    engine.delete_snapshot(ONE, SnapshotId(n)).unwrap();
    while engine.fold().unwrap() {}
}

/// Overwrites all free slots, so that data in one of them is lost.
fn use_free_slots(engine: &mut Engine) {
    checkpoint(engine);
    let free = 16 - used_extents(engine);
    write(engine, ONE, 50, 16, &vec![77; 16 * free as usize]).unwrap();
    engine.zero(ONE, Seq(51), EXTENT, free * EXTENT).unwrap();
    checkpoint(engine);
}

fn blocks_written_by(engine: &mut Engine, change: impl FnOnce(&mut Engine)) -> u64 {
    let before = engine.statistics().data_bytes;
    change(engine);
    checkpoint(engine);
    (engine.statistics().data_bytes - before) / BLOCK as u64
}

fn content(engine: &mut Engine, view: View) -> ExtentContent {
    let plan = engine.read_extent(ONE, view, ExtentIndex(0)).unwrap();
    let ExtentOutcome::Data(content) = engine.finish_extent(plan).unwrap() else { panic!("{view:?}") };
    content
}

/// The snapshots in which a lap finds damage; 0 for the live replica.
fn scrub(engine: &mut Engine) -> Vec<u64> {
    let (mut scrub, mut found) = (Scrub::default(), Vec::new());
    while let Some(job) = engine.start_scrub(&mut scrub, 1 << 20) {
        found.extend(engine.finish_scrub(job).damaged.iter().map(|it| it.snapshot.map_or(0, |id| id.0)));
    }
    found
}

#[test]
fn only_blocks_that_have_changed_since_the_lender_are_ever_copied() {
    let (_, mut engine) = line_of(0);
    let written = [1, 2, 3].map(|n| blocks_written_by(&mut engine, |engine| snapshot_and_change(engine, n)));
    assert_eq!(written, [1, 2, 3]);
    assert_eq!(content(&mut engine, View::Live).data, blocks(&after(3)).1);
    for n in [1, 2, 3] {
        assert_eq!(blocks_written_by(&mut engine, |engine| delete(engine, n)), n, "snapshot {n}");
        assert_eq!(used_extents(&engine), 4 - n);
        assert_line(&mut engine, 3);
    }
}

#[test]
fn a_scan_takes_one_request_for_all_lent_slots_and_one_for_each_other() {
    let (dir, mut engine) = disk(200);
    let mut expected: Vec<u64> = (1000..1256).collect();
    write(&mut engine, ONE, 1, 0, &expected).unwrap();
    for n in 1..=7 {
        engine.create_snapshot(ONE, SnapshotId(n), Seq(2 * n)).unwrap();
        for extent in 0..16 {
            write(&mut engine, ONE, 2 * n + 1, 16 * extent + 2 * n, &[n]).unwrap();
            expected[(16 * extent + 2 * n) as usize] = n;
            if n == 7 {
                // This keeps the new slots apart.
                write(&mut engine, ONE, 2 * n + 1, 16 * (16 + extent), &[n]).unwrap();
            }
        }
    }
    engine.shutdown().unwrap();
    let dir = WatchedDir::with_data_reads(dir.process_crash());
    let mut engine = open(&dir);
    for is_read_ahead in [false, true] {
        dir.take_data_reads();
        if is_read_ahead {
            engine.read_ahead(ONE, 0..16 * EXTENT).unwrap().run();
        }
        assert_eq!(read(&mut engine, ONE, 0, 256), expected);
        let reads = dir.take_data_reads();
        assert_eq!((reads.requests, reads.pages.len()), (1 + 16, 256 + 16 * 13));
    }
}

#[test]
fn damage_between_the_blocks_of_a_read_does_not_concern_it() {
    let (dir, mut engine) = line_of(2);
    damage(&dir, "data", find(&dir, 101));
    dir.add_bad_sector("data", find(&dir, 102)).unwrap();
    assert_eq!(read(&mut engine, ONE, 0, 16), after(2));
    assert_eq!(content(&mut engine, View::Live).data, blocks(&after(2)).1);
    assert_eq!(engine.statistics().mismatches, 0);
    assert_eq!(scrub(&mut engine), [1, 2]);
}

#[test]
fn a_trim_of_a_part_copies_nothing() {
    let (_, mut engine) = line_of(0);
    engine.create_snapshot(ONE, SnapshotId(1), Seq(2)).unwrap();
    let written = blocks_written_by(&mut engine, |engine| {
        engine.zero(ONE, Seq(3), 0, BLOCK as u64).unwrap();
        delete(engine, 1);
    });
    use_free_slots(&mut engine);
    assert_eq!((written, used_extents(&engine), read(&mut engine, ONE, 0, 3)), (0, 1, vec![0, 101, 102]));
}

#[test]
fn a_read_of_unapplied_data_takes_each_block_from_its_own_slot() {
    let (_, mut engine) = disk(16);
    write(&mut engine, ONE, 1, 0, &after(0)[..8]).unwrap();
    snapshot_and_change(&mut engine, 1);
    assert_eq!(read(&mut engine, ONE, 0, 3), [100, 1, 102]);
    delete(&mut engine, 1);
    assert_eq!(read(&mut engine, ONE, 0, 3), [100, 1, 102]);
}

#[test]
fn snapshots_may_be_deleted_in_any_order_whenever_the_power_fails() {
    let orders = [[1, 2, 3], [1, 3, 2], [2, 1, 3], [2, 3, 1], [3, 1, 2], [3, 2, 1]];
    for (seed, order) in (0..).step_by(1000).zip(orders) {
        let (dir, mut engine) = line_of(3);
        let mut losses = Losses::of(&dir, seed);
        for n in order {
            delete(&mut engine, n);
            assert_line(&mut engine, 3);
            engine.commit().unwrap();
            losses.now(&engine);
            losses.during_sync(&mut engine);
            losses.during_checkpoint(&mut engine);
            losses.now(&engine);
        }
        for (image, _) in losses.images {
            assert_sound(&image);
            let mut engine = try_open(Arc::new(image), 2).unwrap().0;
            while engine.fold().unwrap() {}
            use_free_slots(&mut engine);
            assert_line(&mut engine, 3);
            assert_eq!(used_extents(&engine), 1 + engine.snapshots(ONE).unwrap().len() as u64);
        }
    }
}

/// The lost checkpoint has freed the slot that the fold has copied from.
#[test]
fn replay_from_the_older_checkpoint_keeps_a_block_whose_source_is_gone() {
    let (dir, mut engine) = line_of(1);
    let source = find(&dir, 1);
    delete(&mut engine, 1);
    checkpoint(&mut engine);
    overwrite(&dir, "data", source, &block(0));
    assert_line(&mut engine, 1);
    damage_last_checkpoint(&dir);
    assert_line(&mut restart(&dir).1, 1);
}

/// The fold's copy has replaced a placed block, and no batch says that the record of that block is durable.
#[test]
fn a_placed_block_that_a_fold_has_replaced_does_not_end_the_journal() {
    let (dir, mut engine) = clean_disk(16);
    write(&mut engine, ONE, 1, 0, &after(0)).unwrap();
    snapshot_and_change(&mut engine, 1);
    delete(&mut engine, 1);
    let durable = sync(&mut engine);
    let job = engine.start_checkpoint(true).unwrap();
    while job.step().is_some() {}
    remove_summaries(&dir);
    let (mut engine, opened) = try_open(Arc::new(dir.process_crash()), 1).unwrap();
    assert_eq!((opened.end, opened.replayed_records), (durable, 6));
    assert_line(&mut engine, 1);
}

#[test]
fn damage_in_a_lent_block_is_found_and_repaired_in_every_state_that_has_it() {
    let (dir, mut engine) = line_of(2);
    let good = [snapshot(1), snapshot(2), View::Live].map(|view| content(&mut engine, view));
    damage(&dir, "data", find(&dir, 109));
    assert_eq!(scrub(&mut engine), [0, 1, 2]);
    let image: Arc<dyn Dir> = Arc::new(dir.process_crash());
    assert_eq!(quoin_store::check(&image, &mut |_| ()).unwrap().problems.len(), 3);

    engine.repair_snapshot(ONE, SnapshotId(1), &good[0]).unwrap();
    use_free_slots(&mut engine);
    assert_eq!((scrub(&mut engine), read(&mut engine, ONE, 0, 9)), (vec![0, 2], after(2)[..9].to_vec()));
    engine.repair_snapshot(ONE, SnapshotId(2), &good[1]).unwrap();

    engine.put_extent(ONE, good[2].clone(), 0).unwrap();
    use_free_slots(&mut engine);
    assert_eq!((scrub(&mut engine), used_extents(&engine)), (vec![], 3));
    assert_line(&mut engine, 2);
    assert_sound(&dir);
}

#[test]
fn a_lender_is_found_behind_an_entry_that_is_damaged_or_was_repaired() {
    for is_repaired in [false, true] {
        let (dir, mut engine) = line_of(2);
        let good = content(&mut engine, snapshot(2));
        damage(&dir, "layers", FIRST_KEPT + 128 * 96 + 20);
        let (_, mut engine) = restart(&dir);
        assert_eq!(scrub(&mut engine), [2]);
        if is_repaired {
            engine.repair_snapshot(ONE, SnapshotId(2), &good).unwrap();
        }
        delete(&mut engine, 1);
        use_free_slots(&mut engine);
        assert_eq!(read(&mut engine, ONE, 0, 16), after(2));
    }
}

#[test]
fn a_slot_whose_owner_is_damaged_stays_as_long_as_it_is_borrowed() {
    let (dir, _) = line_of(1);
    damage(&dir, "layers", FIRST_KEPT + 20);
    let (dir, mut engine) = restart(&dir);
    delete(&mut engine, 1);
    use_free_slots(&mut engine);
    let (dir, mut engine) = restart(&dir);
    use_free_slots(&mut engine);
    assert_line(&mut engine, 1);
    assert_sound(&dir);
    write(&mut engine, ONE, 60, 0, &[5; 16]).unwrap();
    checkpoint(&mut engine);
    assert_eq!(used_extents(&restart(&dir).1), 1);
}

#[test]
fn folds_that_copy_much_wait_for_a_checkpoint() {
    const EXTENTS: u64 = 1200;
    let (_, mut engine) = disk_with(3 * EXTENTS, EXTENTS * EXTENT);
    for block in [0, 1] {
        for extent in 0..EXTENTS {
            write(&mut engine, ONE, 1 + 2 * block, 16 * extent + block, &[1]).unwrap();
        }
        engine.create_snapshot(ONE, SnapshotId(1 + block), Seq(2 + 2 * block)).unwrap();
    }
    checkpoint(&mut engine);
    engine.delete_snapshot(ONE, SnapshotId(1)).unwrap();
    while !engine.must_wait_to_fold() {
        assert!(engine.fold().unwrap(), "all was folded at once");
    }
    sync(&mut engine);
    let job = engine.start_checkpoint(false).unwrap();
    engine.finish_checkpoint(job.run()).unwrap();
    assert!(!engine.must_wait_to_fold());
}

/// The running node has no use for the source of a copy any more, so its scrub does not read it.
#[test]
fn a_block_that_replay_copies_from_a_rotten_slot_is_damage_like_any_other() {
    let (dir, mut engine) = line_of(1);
    let (source, good) = (find(&dir, 1), content(&mut engine, View::Live));
    delete(&mut engine, 1);
    sync(&mut engine);
    let image = dir.process_crash();
    damage(&image, "data", source);
    let (_, mut engine) = restart(&image);
    assert_eq!(try_read(&mut engine, ONE, 1, 1), Err(1));
    assert_eq!((read(&mut engine, ONE, 2, 14), scrub(&mut engine)), (after(1)[2..].to_vec(), vec![0]));
    engine.put_extent(ONE, good, 0).unwrap();
    assert_line(&mut engine, 1);
}

#[test]
fn a_write_with_lost_blocks_keeps_the_others_and_the_snapshot_through_a_crash() {
    let (dir, mut engine) = line_of(1);
    let (checksums, data) = blocks(&[7, 8, 9]);
    let marks = quoin_types::extent::Marks { lost: 0b010, others: quoin_types::extent::Others::Zeroed };
    engine.write_with_marks(ONE, Seq(4), 0, &checksums, &data, marks).unwrap();
    sync(&mut engine);
    let (_, mut engine) = restart(&dir);
    assert_eq!(
        [0, 1, 2, 3].map(|block| try_read(&mut engine, ONE, block, 1)),
        [Ok(vec![7]), Err(1), Ok(vec![9]), Ok(vec![0])]
    );
    assert_eq!(
        (engine.replica(ONE).unwrap().position, read_view(&mut engine, snapshot(1), 0, 16)),
        (Seq(4), after(0))
    );
}
