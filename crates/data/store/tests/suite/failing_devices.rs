//! More faults: failing reads, writes that stop half-way, damage to each of the small files, structures of another
//! version, and clocks that jump.

use crate::common::*;
use quoin_disk::{Dir, Effect, Fault, FaultyDir, MemDir, OpenMode, Operation, OsDir};
use quoin_store::{Engine, Error, ReadOutcome, Scrub, View, check};
use quoin_types::{DiskId, ReplicaId, Seq, SnapshotId};
use std::io::IoSlice;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

/// A disk in memory that can fail, with data that is applied, and data that is only in the journal.
fn faulty() -> (MemDir, FaultyDir, Engine) {
    let (memory, dir, mut engine) = faulty_disk();
    write(&mut engine, ONE, 1, 0, &[1, 2, 3]).unwrap();
    checkpoint(&mut engine);
    write(&mut engine, ONE, 2, 20, &[4]).unwrap();
    sync_only(&mut engine);
    (memory, dir, engine)
}

/// If a block cannot be read, only that read fails. Nothing else is affected, and the engine is not poisoned.
#[test]
fn a_failed_read_fails_alone() {
    let (_, dir, mut engine) = faulty();
    for effect in [Effect::InputOutput, Effect::FlipBit(77)] {
        dir.inject(fault(Operation::Read, "data", effect));
        let mut plan = engine.read(ONE, View::Live, 0, BLOCK as u64).unwrap();
        plan.run();
        let outcome = engine.finish_read(plan);
        assert!(!matches!(outcome, Ok(ReadOutcome::Data { .. })), "{effect:?}");
        assert_eq!(read(&mut engine, ONE, 0, 3), [1, 2, 3]);
        write(&mut engine, ONE, 3, 40, &[5]).unwrap();
        checkpoint(&mut engine);
    }
    dir.inject(fault(Operation::Read, "data", Effect::InputOutput));
    let mut scrub = Scrub::default();
    let mut job = engine.start_scrub(&mut scrub, 1 << 20).unwrap();
    job.run();
    let found = engine.finish_scrub(job).damaged;
    assert!(found.len() == 1 && found[0].to_string().contains("cannot be read"), "{found:?}");
    assert_eq!(read(&mut engine, ONE, 0, 3), [1, 2, 3]);
    engine.shutdown().unwrap();
}

/// Opening a disk reads every small file and the journal. A file that cannot be read is named in the error, and nothing
/// is written. Once the device can read it again, everything is there.
#[test]
fn an_unreadable_file_is_named_at_the_start_and_nothing_is_lost() {
    let (memory, dir, engine) = faulty();
    drop(engine);
    for (name, words) in [
        ("superblock", "superblock"),
        ("starts", "starts"),
        ("checkpoint.0", "checkpoint.0"),
        ("checkpoint.1", "checkpoint.1"),
        ("journal.", "journal"),
    ] {
        let fail = || {
            dir.heal();
            dir.inject(lasting_fault(Operation::Read, name, Effect::InputOutput));
            // From then on the superblock fails, too, so this is more than a bad sector.
            let after = if name == "journal." { 2 } else { 1 };
            dir.inject(Fault { after, ..lasting_fault(Operation::Read, "superblock", Effect::InputOutput) });
        };
        fail();
        let error = try_open(Arc::new(dir.clone()), 1).err().unwrap();
        assert!(matches!(error, Error::Io { .. }) && error.to_string().contains(words), "{name}: {error}");
        fail();
        let as_dir: Arc<dyn Dir> = Arc::new(dir.clone());
        let report = check(&as_dir, &mut |_| ()).unwrap();
        assert!(report.problems.iter().any(|problem| problem.message.contains(words)), "{name}: {report:?}");
        dir.heal();
    }
    let mut engine = open(&memory);
    assert_eq!((read(&mut engine, ONE, 0, 3), read(&mut engine, ONE, 20, 1)), (vec![1, 2, 3], vec![4]));
}

/// There are two records of starts and two checkpoints. If one is damaged, the other is used. If both are, the disk is
/// refused, and the error names them.
#[test]
fn damage_to_one_of_two_is_survived_and_to_both_is_named() {
    let (memory, _, engine) = faulty();
    let starts = engine.start_count();
    drop(engine);
    let starts_of =
        |image: &MemDir| try_open(Arc::new(image.clone()), 1).map(|(_, opened)| opened.start_count);
    for at in [30, 4096 + 30] {
        let image = memory.process_crash();
        flip(&image, "starts", at, 1);
        // A number must never be used twice (C2, E4).
        assert!(starts_of(&image).unwrap() > starts);
    }
    let image = memory.process_crash();
    flip(&image, "starts", 30, 1);
    flip(&image, "starts", 4096 + 30, 1);
    assert!(starts_of(&image).unwrap_err().to_string().starts_with("starts is damaged"));
    let image = memory.process_crash();
    for name in ["checkpoint.0", "checkpoint.1"] {
        flip(&image, name, 50, 1);
    }
    assert!(starts_of(&image).unwrap_err().to_string().starts_with("the checkpoint is damaged"));
}

/// The files of map entries, and the lengths of their headers.
const MAP_FILES: [(&str, usize); 2] = [("map.1", 40), ("layers", 16)];

/// A disk with a snapshot and a flipped bit in the version of one file. Its next start reads all maps.
fn with_changed_version(name: &str) -> (MemDir, DiskId) {
    let (dir, mut engine) = clean_disk(8);
    write(&mut engine, ONE, 1, 0, &[1]).unwrap();
    engine.create_snapshot(ONE, SnapshotId(1), Seq(1)).unwrap();
    write(&mut engine, ONE, 2, 0, &[2]).unwrap();
    checkpoint(&mut engine);
    remove_summaries(&dir);
    flip(&dir, name, 8, 0x40);
    (dir.process_crash(), engine.identity().disk)
}

#[test]
fn a_structure_of_another_version_is_refused_by_name() {
    for (name, length) in MAP_FILES.into_iter().chain([("superblock", 64)]) {
        let (dir, disk) = with_changed_version(name);
        let header = bytes_of(&dir, name);
        let checksum = crc32fast::hash(&[&disk.0[..], &header[..12], &header[16..length]].concat());
        overwrite(&dir, name, 12, &checksum.to_le_bytes());
        let error = try_open(Arc::new(dir), 1).err().unwrap();
        assert!(matches!(error, Error::UnknownVersion { .. }) && error.to_string().contains(name), "{error}");
    }
}

#[test]
fn a_flipped_bit_in_the_version_of_a_map_does_not_cost_the_disk() {
    for (name, _) in MAP_FILES {
        assert_eq!(read(&mut open(&with_changed_version(name).0), ONE, 0, 1), [2], "{name}");
    }
}

/// A write that stops half-way never counts as complete, whether or not the system reports an error.
#[test]
fn half_a_write_does_not_count() {
    for name in ["journal.", "data"] {
        let (memory, dir, mut engine) = faulty();
        dir.inject(fault(Operation::Write, name, Effect::Half));
        let written = write(&mut engine, ONE, 3, 48, &[9; 16]);
        assert!(written.is_err() || engine.commit().is_err());
        assert!(matches!(engine.commit(), Err(Error::Poisoned { .. })));
        for seed in 0..8 {
            let mut engine = open(&memory.crash(seed));
            assert!([[0; 16], [9; 16]].contains(&read(&mut engine, ONE, 48, 16).try_into().unwrap()));
            assert_eq!(read(&mut engine, ONE, 0, 3), [1, 2, 3]);
        }
    }
}

const SHORT_DIR: &str = "QUOIN_SHORT_WRITE_DIR";

/// The child of the next test. Its files may not exceed 64 KiB.
fn write_too_much(path: &Path) {
    let file = OsDir::open(path).unwrap().open("file", OpenMode::CreateNew).unwrap();
    let parts: Vec<Vec<u8>> = (1..=5).map(|byte| vec![byte; 20_000]).collect();
    let slices: Vec<IoSlice<'_>> = parts.iter().map(|part| IoSlice::new(part)).collect();
    let error = file.write_vectored_at(&slices, 0).unwrap_err();
    println!("\nRESULT {:?} {}", error.kind(), file.len().unwrap());
}

/// If `write(2)` writes fewer bytes than requested, the rest is written again, and that call fails with an error that
/// names the cause. At a file's size limit, the kernel first shortens a write before it refuses one.
#[test]
fn a_short_write_is_not_a_success() {
    if let Some(path) = std::env::var_os(SHORT_DIR) {
        return write_too_much(Path::new(&path));
    }
    let temporary = tempfile::tempdir().unwrap();
    let program = std::env::current_exe().unwrap();
    // `ulimit` counts in units of 512 bytes. Without the trap, the signal would end the child.
    let script = "trap '' XFSZ; ulimit -f 128 && exec \"$0\" --exact \"$1\" --nocapture";
    let test = "failing_devices::a_short_write_is_not_a_success";
    let mut command = Command::new("sh");
    command.args(["-c", script]).arg(program).arg(test).env(SHORT_DIR, temporary.path());
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    let length = std::fs::metadata(temporary.path().join("file")).unwrap().len();
    assert!(text.contains(&format!("RESULT FileTooLarge {length}")), "{text}");
    assert!((1 << 16..100_000).contains(&length), "{length}");
    let content = std::fs::read(temporary.path().join("file")).unwrap();
    let expected: Vec<u8> = (1..=5).flat_map(|byte| vec![byte; 20_000]).take(length as usize).collect();
    assert!(content == expected);
}

/// Clock jumps cannot affect the engine, because it has no clock. Clippy bans those of the standard library, but the
/// crate could reach the one in `quoin_os`, which it needs for its memory.
#[test]
fn the_engine_has_no_clock() {
    let (mut paths, mut uses) = (vec![Path::new(env!("CARGO_MANIFEST_DIR")).join("src")], 0);
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(std::fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
            continue;
        }
        for used in std::fs::read_to_string(&path).unwrap().split("quoin_os").skip(1) {
            assert!(used.starts_with("::landing::"), "{} uses more of quoin_os", path.display());
            uses += 1;
        }
    }
    assert!(uses > 0, "the sources were not found");
}

/// Leases need a clock, and use one that nobody can set: it counts from the boot, including suspend.
#[test]
fn the_clock_of_leases_is_not_the_time_of_day() {
    let uptime = std::fs::read_to_string("/proc/uptime").unwrap();
    let uptime: f64 = uptime.split(' ').next().unwrap().parse().unwrap();
    let now = quoin_os::clock::now().as_nanos() as f64 / 1e9;
    assert!((now - uptime).abs() < 60.0, "{now} is not {uptime}");
}

#[test]
fn a_new_copy_is_refused_if_its_file_cannot_be_created() {
    for effect in [Effect::NoSpace, Effect::TooLarge] {
        for after in 0..2 {
            let (memory, dir, mut engine) = faulty_disk();
            dir.inject(Fault { after, ..lasting_fault(Operation::Metadata, "map", effect) });
            let create =
                |engine: &mut Engine| engine.create_replica(ReplicaId(2), EXTENT, bytes::Bytes::new());
            assert!(matches!(create(&mut engine), Err(Error::NoSpace)));
            dir.heal();
            create(&mut engine).unwrap();
            assert!(memory.list().unwrap().contains(&"map.2".to_owned()));
        }
    }
}

#[test]
fn a_data_file_that_cannot_grow_never_leaves_writes_waiting_for_blocks() {
    for effect in [Effect::TooLarge, Effect::InputOutput] {
        let memory = MemDir::new();
        format(&memory, 100_000);
        let dir = FaultyDir::new(memory);
        let mut engine = open(&dir);
        dir.inject(lasting_fault(Operation::Allocate, "data", effect));
        engine.promise(1000);
        let job = engine.start_apply().unwrap();
        match engine.finish_apply(job.run()) {
            Ok(()) => assert!(
                effect == Effect::TooLarge && engine.space().filesystem_full && !engine.expects_blocks()
            ),
            Err(_) => assert_eq!(effect, Effect::InputOutput),
        }
    }
}
