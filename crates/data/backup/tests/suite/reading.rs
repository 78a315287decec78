//! Reading a backup anywhere, and comparing two.

use crate::model::{DIRECTORY, EXTENT, Fill, GIB, MIB, Model, PAGE};
use crate::rig::{Rig, SERIES};
use quoin_backup::*;
use quoin_types::block::BlockState;
use quoin_types::random::Random;
use std::collections::BTreeMap;

pub(crate) fn open(rig: &mut Rig, backup: &Backup) -> Image {
    let image =
        rig.run(async |repository| Image::open(repository, SERIES, backup.id, READ_AHEAD_BYTES).await);
    assert_eq!(rig.log.len(), 1);
    image.unwrap()
}

/// Reads into a buffer that has been used before.
fn fetch(rig: &mut Rig, image: &Image, range: std::ops::Range<u64>) -> Result<Vec<u8>, Error> {
    let mut buffer = vec![0xee; (range.end - range.start) as usize];
    rig.run(async |_| image.fetch(range.clone()).await)?.open_into(&mut buffer)?;
    Ok(buffer)
}

/// The extents whose state is not `usual`.
fn states(
    rig: &mut Rig,
    image: &Image,
    since: Option<&Image>,
    end: u64,
    usual: BlockState,
) -> BTreeMap<u64, BlockState> {
    rig.run(async |_| {
        let (mut found, mut at) = (BTreeMap::new(), 0);
        while at < end {
            for run in image.changes(since, at..end).await.unwrap() {
                let until = at + u64::from(run.blocks) * 4096;
                assert!(at < until && until <= end);
                if run.state != usual {
                    found.extend((at / EXTENT..until.div_ceil(EXTENT)).map(|extent| (extent, run.state)));
                }
                at = until;
            }
        }
        found
    })
}

#[test]
fn reads_states_hashes_and_comparisons_agree_with_the_snapshots() {
    for seed in 0..30 {
        let (mut rig, mut random) = (Rig::new(), Random::new(seed));
        let mut volume = Model::new(random.pick(&[17 * MIB, 4 * GIB + MIB, 40 * GIB]), 16 * GIB);
        let [(old, old_image), (new, image)] = [0, random.pick(&[0, 4096, 5 * GIB])].map(|growth| {
            volume.grow(growth);
            (0..3).for_each(|_| volume.scribble(&mut random));
            let snapshot = volume.take_snapshot();
            let backup = rig.back_up(&snapshot);
            (snapshot, open(&mut rig, &backup))
        });
        for _ in 0..20 {
            let border = random.pick(&[0, PAGE * EXTENT, DIRECTORY * EXTENT, new.size_bytes]);
            let start = (border + random.below(8 * EXTENT)).saturating_sub(4 * EXTENT);
            let range = start..start + random.between(1, 3 * EXTENT);
            let data = rig.run(async |_| image.read(range.clone()).await).unwrap().concat();
            assert!(data == new.read(range.clone()), "seed {seed}: {range:?}");
            assert!(fetch(&mut rig, &image, range.clone()) == Ok(data), "seed {seed}: {range:?}");
        }
        let (end, before, after) = (new.size_bytes + MIB, old.data(), new.data());
        let with_data = after.keys().map(|extent| (*extent, BlockState::Data));
        assert_eq!(states(&mut rig, &image, None, end, BlockState::Hole), with_data.collect());

        let changed =
            before.keys().chain(after.keys()).filter(|extent| before.get(extent) != after.get(extent));
        let state = |extent| if after.contains_key(extent) { BlockState::Data } else { BlockState::Hole };
        let changed = changed.map(|extent| (*extent, state(extent))).collect();
        assert_eq!(
            states(&mut rig, &image, Some(&old_image), end, BlockState::Unchanged),
            changed,
            "seed {seed}"
        );

        let hash = |extent| rig.repository.hash(&new.read(extent * EXTENT..(extent + 1) * EXTENT));
        let expected: Vec<_> =
            (250..260).map(|extent| after.contains_key(&extent).then(|| hash(extent))).collect();
        assert_eq!(rig.run(async |_| image.hashes(250 * EXTENT..260 * EXTENT).await), Ok(expected));
    }
}

#[test]
fn a_comparison_does_not_read_what_both_share() {
    let (mut rig, mut volume) = (Rig::new(), Model::new(100 * GIB, 16 * GIB));
    volume.write((0..25).map(|directory| directory * DIRECTORY), Fill::Text);
    let old = rig.back_up(&volume.take_snapshot());
    volume.write([7 * DIRECTORY], Fill::Text);
    let new = rig.back_up(&volume);
    let (old, new) = (open(&mut rig, &old), open(&mut rig, &new));
    let changed = states(&mut rig, &new, Some(&old), 100 * GIB, BlockState::Unchanged);
    assert_eq!((changed, rig.log.len()), ([(7 * DIRECTORY, BlockState::Data)].into(), 4));
}

#[test]
fn reading_in_order_takes_large_requests_and_scattered_reads_fetch_nothing_in_vain() {
    let (mut rig, mut volume) = (Rig::new(), Model::new(GIB, GIB));
    volume.write(0..2048, Fill::Noise);
    let backup = rig.back_up(&volume);
    let image = open(&mut rig, &backup);
    let read_in_order = |range: std::ops::Range<u64>| {
        async |_: &Repository| {
            for offset in range.step_by(128 << 10) {
                image.read(offset..offset + (128 << 10)).await.unwrap();
            }
        }
    };
    rig.run(read_in_order(0..16 * MIB));
    let (first_requests, first_bytes) = rig.count(Action::Read, "data/");
    assert!((40 * MIB..=49 * MIB).contains(&first_bytes), "{first_bytes}");
    rig.run(read_in_order(16 * MIB..128 * MIB));
    let (requests, bytes) = rig.count(Action::Read, "data/");
    assert!(
        first_requests + requests < 60 && first_bytes + bytes < 129 * MIB,
        "{first_requests} + {requests}"
    );

    let image = open(&mut rig, &backup);
    for offset in [100 * MIB, 3 * MIB, 50 * MIB] {
        rig.run(async |_| image.read(offset..offset + 4096).await).unwrap();
        assert_eq!(rig.count(Action::Read, "data/"), (1, EXTENT + 17));
        rig.run(async |_| image.read(offset + 4096..offset + 8192).await).unwrap();
        assert_eq!(rig.log, []);
    }
}

#[test]
fn a_failure_is_not_remembered_even_if_it_was_read_ahead() {
    let (mut rig, mut volume) = (Rig::new(), Model::new(GIB, GIB));
    volume.write(0..200, Fill::Text);
    let backup = rig.back_up(&volume);
    let image = open(&mut rig, &backup);
    for folder in ["index/", "data/"] {
        rig.refused = Some((Action::Read, folder));
        for mib in 0..4 {
            assert!(matches!(
                rig.run(async |_| image.read(mib * MIB..(mib + 1) * MIB).await),
                Err(Error::Bucket { .. })
            ));
        }
    }
    rig.refused = None;
    assert!(rig.run(async |_| image.read(0..12 * MIB).await).unwrap().concat() == volume.read(0..12 * MIB));
}

#[test]
fn what_turns_out_to_be_damaged_after_it_was_fetched_is_downloaded_again() {
    let mut rig = Rig::new();
    let mut volume = Model::new(GIB, GIB);
    volume.write([1], Fill::Noise);
    volume.write([3], Fill::Text);
    let backup = rig.back_up(&volume);
    let image = open(&mut rig, &backup);
    let pack = rig.names("data/").remove(0);
    rig.alter(&pack, |bytes| bytes[20] ^= 1);
    assert!(matches!(fetch(&mut rig, &image, 0..MIB), Err(Error::Damaged { .. })));
    rig.alter(&pack, |bytes| bytes[20] ^= 1);
    assert!(fetch(&mut rig, &image, 0..MIB).unwrap() == volume.read(0..MIB));
}
