//! Clones and rollbacks keep every byte while processes die, sources are deleted and copies move.

use crate::PATIENCE;
use quoin_e2e::processes::Signal;
use quoin_e2e::{Background, Cluster, Dev, Nbd, program, run, until};
use serde_json::Value;
use std::fs;
use std::ops::Range;

const MIB: usize = 1 << 20;
const SIZE: usize = 64 * MIB;

pub(crate) fn open(dev: &Dev, volume: &str) -> Nbd {
    dev.try_nbd(volume).unwrap()
}

/// Writes to a volume, and to its expected contents. No two blocks are alike.
fn write(nbd: &mut Nbd, expected: &mut [u8], range: Range<usize>, value: u8) {
    for (block, bytes) in (range.start / 4096..).zip(expected[range.clone()].chunks_mut(4096)) {
        bytes.fill(value);
        bytes[..4].copy_from_slice(&(block as u32).to_le_bytes());
    }
    for (offset, data) in range.clone().step_by(MIB).zip(expected[range].chunks(MIB)) {
        nbd.write(offset as u64, data).unwrap();
    }
}

pub(crate) fn trim(nbd: &mut Nbd, expected: &mut [u8], range: Range<usize>) {
    nbd.trim(range.start as u64, range.len() as u32).unwrap();
    expected[range].fill(0);
}

/// Compares a volume with what `nbdcopy` makes of it, which skips whatever is reported as a hole.
#[track_caller]
pub(crate) fn assert_contains(dev: &Dev, volume: &str, expected: &[u8]) {
    drop(open(dev, volume));
    let file = dev.beside("copy.raw");
    run(&mut program("nbdcopy", &[&dev.uri_of(volume), &file.display().to_string()]), PATIENCE).ok();
    let copy = fs::read(file).unwrap();
    let differs = copy.chunks(4096).zip(expected.chunks(4096)).position(|(a, b)| a != b);
    assert_eq!((differs, copy.len()), (None, expected.len()), "the first block of {volume} that differs");
}

fn until_shown(dev: &Dev, volume: &str, what: &str, is_so: impl Fn(&Value) -> bool) {
    until(what, 2 * PATIENCE, || {
        let ran = dev.quoin(&["volume", "show", volume, "--output", "json"]);
        if ran.code == Some(0) && is_so(&ran.json()) { Ok(()) } else { Err(format!("{ran:?}")) }
    });
}

#[test]
fn a_clone_stays_intact_when_its_source_is_deleted_and_all_copies_move() {
    let dev = Dev::start(&["--nodes", "3", "--size", "64MiB"]);
    dev.quoin(&["volume", "set-copies", "vol1", "2"]).ok();
    let (mut nbd, mut expected) = (dev.nbd(), vec![0; SIZE]);
    write(&mut nbd, &mut expected, MIB..9 * MIB, 1);
    write(&mut nbd, &mut expected, 40 * MIB + 512..40 * MIB + 1024, 2);
    dev.quoin(&["snapshot", "create", "vol1", "monday"]).ok();
    write(&mut nbd, &mut vec![0; SIZE], 0..4 * MIB, 3);
    drop(nbd);
    dev.quoin(&["volume", "create", "test", "--from", "vol1@monday", "--copies", "2"]).ok();
    let mut nbd = open(&dev, "test");
    write(&mut nbd, &mut expected, 2 * MIB + 100..3 * MIB + 100, 4);
    write(&mut nbd, &mut expected, 50 * MIB..50 * MIB + 4096, 5);
    trim(&mut nbd, &mut expected, 5 * MIB + 4096..7 * MIB + 4096);
    // F3: only the versions tell the next process what was trimmed.
    dev.replace("gateway-1", Signal::KILL);
    assert_contains(&dev, "test", &expected);

    dev.quoin(&["volume", "delete", "vol1", "--now", "--force"]).ok();
    for node in ["node-1", "node-2", "node-3"] {
        dev.quoin(&["node", "drain", node]).ok();
        dev.quoin(&["node", "uncordon", node]).ok();
    }
    assert_contains(&dev, "test", &expected);

    dev.quoin(&["volume", "flatten", "test", "--wait"]).ok();
    until("the source to go", PATIENCE, || {
        let all = dev.quoin(&["volume", "list", "--all"]).answered()?.stdout;
        if all.contains("vol1") { Err(all) } else { Ok(()) }
    });
    dev.replace("gateway-1", Signal::KILL);
    assert_contains(&dev, "test", &expected);
}

#[test]
fn a_rollback_survives_a_kill_at_each_step_and_can_be_undone() {
    let options = ["--nodes", "3", "--size", "64MiB"];
    let mut dev = Dev::start(&options);
    let (mut nbd, mut monday) = (dev.nbd(), vec![0; SIZE]);
    write(&mut nbd, &mut monday, 0..40 * MIB, 1);
    dev.quoin(&["snapshot", "create", "vol1", "monday"]).ok();
    let mut tuesday = monday.clone();
    write(&mut nbd, &mut tuesday, 8 * MIB + 100..48 * MIB, 2);
    trim(&mut nbd, &mut tuesday, MIB..2 * MIB);
    nbd.flush().unwrap();
    drop(nbd);

    // It begins, but there is no majority for the mark. The manager must not notice that first, or it refuses.
    dev.restart_with("cluster-manager-1", "heartbeat_interval", Some("'3s'"));
    dev.until_healthy();
    ["storage-node-1", "storage-node-2"].into_iter().for_each(|node| dev.signal(node, Signal::STOP));
    let command = Background::start(&mut dev.command(&["volume", "rollback", "vol1", "monday", "--yes"]));
    until_shown(&dev, "vol1", "the rollback to begin", |volume| volume["rolling_back"] == true);
    drop(command);
    dev.replace("cluster-manager-1", Signal::KILL);
    dev.replace("gateway-1", Signal::KILL);
    assert!(dev.try_nbd("vol1").is_err(), "it admits a client before it has its mark");
    dev.kill_everything();
    dev.start_again(&options);

    // The volume admits clients, and is being filled.
    let mut nbd = open(&dev, "vol1");
    write(&mut nbd, &mut monday, 47 * MIB + 100..47 * MIB + 200, 3);
    trim(&mut nbd, &mut monday, 38 * MIB..39 * MIB);
    nbd.flush().unwrap();
    dev.kill_everything();
    dev.start_again(&options);
    assert_contains(&dev, "vol1", &monday);

    until_shown(&dev, "vol1", "the end of the fill", |volume| volume["source"].is_null());
    dev.replace("gateway-1", Signal::KILL);
    assert_contains(&dev, "vol1", &monday);

    let volume = dev.json(&["volume", "show", "vol1"]);
    let mark = volume["snapshots"][1]["name"].as_str().unwrap();
    dev.quoin(&["volume", "rollback", "vol1", mark, "--yes", "--wait"]).ok();
    assert_contains(&dev, "vol1", &tuesday);
}
