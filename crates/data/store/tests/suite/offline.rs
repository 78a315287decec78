//! The offline check finds and names problems. Neither it nor the dump changes a byte.

use crate::common::*;
use bytes::Bytes;
use quoin_disk::{Dir, MemDir};
use quoin_store::{Engine, Error, Lsn, StoppedDisk, View, check, dump};
use quoin_types::{ExtentIndex, ReplicaId, Seq};
use std::sync::Arc;

const TWO: ReplicaId = ReplicaId(2);

/// A disk with applied and unapplied records of every kind.
fn disk_in_use() -> (MemDir, Engine) {
    let (dir, mut engine) = disk(32);
    engine.create_replica(ReplicaId(3), EXTENT, Bytes::new()).unwrap();
    write(&mut engine, ONE, 1, 0, &[1; 20]).unwrap();
    write(&mut engine, ONE, 2, 40, &[2; 3]).unwrap();
    checkpoint(&mut engine);
    engine.create_replica(TWO, 64 * EXTENT, Bytes::new()).unwrap();
    write(&mut engine, TWO, 1, 16, &[3; 16]).unwrap();
    write(&mut engine, ONE, 3, 0, &[4; 16]).unwrap();
    write(&mut engine, ONE, 4, 3, &[5]).unwrap();
    engine.zero(ONE, Seq(5), 32 * BLOCK as u64, EXTENT).unwrap();
    engine.drop_replica(ReplicaId(3)).unwrap();
    sync_only(&mut engine);
    (dir, engine)
}

fn contents(dir: &MemDir) -> Vec<(String, Vec<u8>)> {
    let names = dir.list().unwrap().into_iter();
    names.map(|name| (name.clone(), bytes_of(dir, &name))).collect()
}

fn checked(dir: &MemDir) -> quoin_store::Report {
    check(&(Arc::new(dir.clone()) as Arc<dyn Dir>), &mut |_| ()).unwrap()
}

#[test]
fn a_sound_disk_has_no_problems_and_is_not_changed() {
    let (dir, engine) = disk_in_use();
    let in_use: Arc<dyn Dir> = Arc::new(dir.clone());
    assert!(matches!(check(&in_use, &mut |_| ()), Err(Error::Locked)));
    drop(engine);
    let before = contents(&dir);
    let report = checked(&dir);
    assert_eq!(report.problems, vec![]);
    assert_eq!((report.replicas, report.extents, report.blocks), (2, 4, 16 + 4 + 16));
    assert_eq!((report.checkpoint, report.end, report.records), (Lsn(4), Lsn(10), 6));
    assert_eq!((report.starts, report.clean), (1, false));
    let mut text = String::new();
    dump(&in_use, &mut text).unwrap();
    for part in ["record 5: copy 2, create", "record 10: copy 3, drop", "copy 2: ", "journal: ends at 10"] {
        assert!(text.contains(part), "{part} is not in {text}");
    }
    assert!(contents(&dir) == before);
    open(&dir).shutdown().unwrap();
    let report = checked(&dir);
    assert_eq!((report.records, report.clean, report.blocks, report.problems), (0, true, 36, vec![]));
}

#[test]
fn an_empty_directory_is_not_a_disk_in_use() {
    let dir = MemDir::new();
    assert!(matches!(check(&(Arc::new(dir.clone()) as Arc<dyn Dir>), &mut |_| ()), Err(Error::NotFormatted)));
    assert!(dir.list().unwrap().is_empty());
}

#[test]
fn problems_are_named() {
    let (dir, engine) = disk_in_use();
    drop(engine);
    let mut engine = open(&dir);
    checkpoint_into_maps(&mut engine);
    engine.shutdown().unwrap();
    let (_, data) = contents(&dir).into_iter().find(|(name, _)| name == "data").unwrap();
    let at = |value| (data.chunks(BLOCK).rposition(|found| found == block(value)).unwrap() * BLOCK) as u64;
    for (name, at, expected) in [
        ("superblock", 20, "superblock"),
        ("data", at(5) + 9, "block 3 (extent 0) of copy 1 is damaged"),
        ("map.1", 4096 + 96 + 5, "the map entry of extent 1 of copy 1 is damaged"),
        ("map.2", 20, "map.2 is damaged: its header is wrong"),
    ] {
        let image = dir.process_crash();
        flip(&image, name, at, 1);
        let problems = checked(&image).problems;
        assert!(problems.len() == 1 && problems[0].message.contains(expected), "{name}: {problems:?}");
    }
}

#[test]
fn a_stopped_disk_gives_only_intact_blocks() {
    let (dir, engine) = disk_in_use();
    drop(engine);
    let mut engine = open(&dir);
    checkpoint_into_maps(&mut engine);
    engine.shutdown().unwrap();
    let at = bytes_of(&dir, "data").chunks(BLOCK).rposition(|found| found == block(5)).unwrap() * BLOCK;
    flip(&dir, "data", at as u64 + 9, 1);
    flip(&dir, "map.1", 4096 + 96 + 5, 1);
    flip(&dir, "map.1", 20, 1);
    let before = contents(&dir);
    let disk = StoppedDisk::open(&(Arc::new(dir.clone()) as Arc<dyn Dir>)).unwrap();
    let map = disk.map(ONE, View::Live, ExtentIndex(0)).unwrap();
    let mut buffer = vec![0; EXTENT as usize];
    let [rotten, unknown] = [0, 1].map(|extent| map.extents[&ExtentIndex(extent)]);
    assert_eq!(disk.read(&rotten, u16::MAX, &mut buffer), !(1 << 3));
    assert_eq!(buffer[..BLOCK], block(4));
    assert_eq!((disk.read(&unknown, u16::MAX, &mut buffer), unknown.info().zero_mask), (0, 0));
    assert!(contents(&dir) == before);
}
