//! Blocks that no copy has, copies that differ, and a disk that is set back.

use crate::PATIENCE;
use crate::rot::{Disk, until_metric};
use crate::salvage::{until_in_sync, until_said};
use quoin_e2e::nbd::NbdError;
use quoin_e2e::processes::Signal;
use quoin_e2e::{Cluster, Dev, run, until};
use serde_json::json;
use std::process::Command;

const MIB: usize = 1 << 20;
/// The fourth block of the second extent.
const LOST: usize = 65_536 + 3 * 4096;

fn start() -> Dev {
    Dev::start(&["--size", "64MiB"])
}

/// Changes a node's disk while the node is stopped.
fn while_stopped<T>(dev: &Dev, node: u32, change: impl FnOnce(&Disk) -> T) -> T {
    dev.control("stop", &format!("storage-node-{node}")).ok();
    let result = change(&Disk::of(dev, node));
    dev.control("start", &format!("storage-node-{node}")).ok();
    result
}

#[test]
fn a_lost_block_costs_nothing_else_is_named_and_heals_when_a_good_copy_returns() {
    let dev = start();
    dev.control("stop", "storage-node-3").ok();
    dev.nbd().write_fua(0, &vec![2; MIB]).unwrap();
    dev.quoin(&["snapshot", "create", "vol1", "monday"]).ok();
    dev.control("stop", "gateway-1").ok();
    dev.kill_node(2);
    while_stopped(&dev, 1, |disk| disk.rot_block(1, 3));
    ["storage-node-3", "gateway-1"].into_iter().for_each(|process| drop(dev.control("start", process).ok()));

    let mut nbd = until("the gateway", PATIENCE, || dev.try_nbd("vol1").map_err(|error| error.to_string()));
    assert!(nbd.read(0, LOST as u32).unwrap() == vec![2; LOST]);
    nbd.write_fua(8 * MIB as u64, &[3; 4096]).unwrap();
    assert!(matches!(nbd.read(LOST as u64, 4096), Err(NbdError::Answer(5))));
    until_said(&dev, &format!("volume vol1: 4 KiB at byte {LOST}"));
    let lost = json!([{ "offset_bytes": LOST, "length_bytes": 4096, "live": true, "snapshots": ["monday"] }]);
    until("the lost range", PATIENCE, || {
        let shown = dev.try_json(&["volume", "show", "vol1"])?["lost"].take();
        if shown == lost { Ok(()) } else { Err(shown.to_string()) }
    });
    assert!(dev.quoin(&["volume", "show", "vol1"]).ok().stdout.contains("A copy that is away may have them"));

    let image = dev.beside("image");
    let export = ["snapshot", "export", "vol1@monday", "--to", image.to_str().unwrap()];
    assert!(dev.quoin(&export).code(1).stderr.contains("--skip-damaged") && !image.exists());
    let rescued = dev.quoin(&[&export[..], &["--skip-damaged", "--output", "json"]].concat()).code(5).json();
    assert_eq!(rescued["damage"], json!({ "lost_bytes": 4096, "lost": [{ "offset": LOST, "bytes": 4096 }] }));
    let mut expected = vec![2; MIB];
    expected[LOST..LOST + 4096].fill(0);
    assert!(std::fs::read(&image).unwrap()[..MIB] == expected);

    dev.control("start", "storage-node-2").ok();
    dev.until_healthy();
    assert!(nbd.read(0, MIB as u32).unwrap() == vec![2; MIB]);
    assert!(dev.json(&["events"]).to_string().contains("blocks_lost"));
}

#[test]
fn a_block_that_only_a_snapshot_has_lost_is_in_no_clone_or_backup_and_goes_with_the_snapshot() {
    let dev = start();
    let mut nbd = dev.nbd();
    nbd.write_fua(0, &vec![2; MIB]).unwrap();
    until_in_sync(&dev, "vol1", 3);
    dev.quoin(&["snapshot", "create", "vol1", "monday"]).ok();
    (1..=3).for_each(|node| drop(dev.control("stop", &format!("storage-node-{node}")).ok()));
    for node in 1..=3 {
        Disk::of(&dev, node).rot_block(1, 3);
        dev.control("start", &format!("storage-node-{node}")).ok();
    }
    nbd.write_fua(LOST as u64, &[2; 4096]).unwrap();
    assert!(nbd.read(0, MIB as u32).unwrap() == vec![2; MIB]);
    until_in_sync(&dev, "vol1", 3);

    let failed = dev.quoin(&["backup", "create", "vol1@monday"]).code(1).stderr;
    assert!(failed.contains("has lost blocks near byte") && failed.contains("hint: "), "{failed}");
    dev.quoin(&["backup", "create", "vol1", "tuesday"]).ok();
    dev.quoin(&["volume", "create", "clone", "--from", "vol1@monday"]).ok();
    let mut clone = dev.try_nbd("clone").unwrap();
    assert!(clone.read(0, LOST as u32).unwrap() == vec![2; LOST]);
    assert!(matches!(clone.read(LOST as u64, 4096), Err(NbdError::Answer(5))));
    until_said(&dev, "are lost in vol1@monday, and reading them fails: delete the snapshots");
    until_said(&dev, "their clones lack them, too (clone)");

    dev.quoin(&["volume", "flatten", "clone", "--wait"]).ok();
    until_said(&dev, &format!("volume clone: 4 KiB at byte {LOST}"));
    clone.write_fua(LOST as u64, &[2; 4096]).unwrap();
    assert!(clone.read(0, MIB as u32).unwrap() == vec![2; MIB]);
    dev.quoin(&["snapshot", "delete", "vol1@monday"]).ok();
    dev.until_healthy();
    dev.quoin(&["volume", "verify", "vol1"]).ok();
}

/// Destroys a block of the only volume's live map on all three nodes.
pub(crate) fn destroy_map_block(dev: &Dev, block: u64) {
    (1..=3).for_each(|node| drop(dev.control("stop", &format!("storage-node-{node}")).ok()));
    for node in 1..=3 {
        Disk::of(dev, node).destroy_map_block(block);
        dev.control("start", &format!("storage-node-{node}")).ok();
    }
}

#[test]
fn a_rollback_and_a_restore_in_place_bring_back_what_a_lost_map_has_cost() {
    let ways: [&[&str]; 2] = [
        &["volume", "rollback", "vol1", "monday", "--yes", "--wait"],
        &["backup", "restore", "vol1@sunday", "--in-place", "--yes", "--wait"],
    ];
    for way in ways {
        let dev = Dev::start(&["--size", "4MiB"]);
        dev.nbd().write_fua(0, &vec![1; 4 * MIB]).unwrap();
        dev.quoin(&["backup", "create", "vol1", "sunday"]).ok();
        dev.quoin(&["snapshot", "create", "vol1", "monday"]).ok();
        dev.nbd().write_fua(0, &vec![2; 4 * MIB]).unwrap();
        until_in_sync(&dev, "vol1", 3);
        destroy_map_block(&dev, 1);
        assert!(matches!(dev.nbd().read(0, 4096), Err(NbdError::Answer(5))));
        until_said(&dev, "restore them from a backup");

        let done = dev.json(way);
        assert!(dev.nbd().read(0, 4 * MIB as u32).unwrap() == vec![1; 4 * MIB], "{done}");
        dev.quoin(&["backup", "create", "vol1", "tuesday"]).ok();
    }
}

#[test]
fn what_is_lost_beyond_the_end_of_a_volume_fails_no_check_of_its_disks() {
    let dev = Dev::start(&["--size", "1028KiB"]);
    dev.nbd().write_fua(0, &vec![1; MIB + 4096]).unwrap();
    until_in_sync(&dev, "vol1", 3);
    destroy_map_block(&dev, 1);
    dev.nbd().write_fua(0, &vec![2; MIB + 4096]).unwrap();
    dev.until_healthy();
    dev.quoin(&["volume", "verify", "vol1"]).ok();
    dev.control("stop", "storage-node-1").ok();
    let disk = dev.dir().join("data/storage-node-1");
    let checked = dev.json(&["disk", "check", disk.to_str().unwrap()]);
    assert!(checked["damaged"] == false && checked["ignored_extents"] != 0, "{checked}");
}

#[test]
fn a_copy_that_is_rebuilt_from_a_disk_that_dropped_a_write_does_not_get_the_old_data() {
    let dev = start();
    dev.nbd().write_fua(0, &vec![1; MIB]).unwrap();
    until_in_sync(&dev, "vol1", 3);
    let unwritten = while_stopped(&dev, 1, |disk| disk.entry(20));
    dev.until_healthy();
    dev.control("stop", "storage-node-3").ok();
    dev.nbd().write_fua(MIB as u64, &vec![2; MIB]).unwrap();
    ["gateway-1", "storage-node-2"].into_iter().for_each(|process| drop(dev.control("stop", process).ok()));
    while_stopped(&dev, 1, |disk| disk.set_entry(20, &unwritten));
    ["storage-node-3", "gateway-1"].into_iter().for_each(|process| drop(dev.control("start", process).ok()));

    let mut nbd = until("the gateway", PATIENCE, || dev.try_nbd("vol1").map_err(|error| error.to_string()));
    assert!(nbd.read(19 * 65_536, 4096).unwrap() == [2; 4096]);
    assert!(matches!(nbd.read(20 * 65_536, 4096), Err(NbdError::Answer(5))));
    dev.control("start", "storage-node-2").ok();
    let read = || nbd.read(MIB as u64, MIB as u32).map_err(|error| error.to_string());
    assert!(until("the extent to be repaired", PATIENCE, read) == vec![2; MIB]);
}

#[test]
fn verify_finds_a_dropped_write_and_rot_and_both_are_repaired() {
    let dev = start();
    dev.nbd().write_fua(0, &vec![1; MIB]).unwrap();
    until_in_sync(&dev, "vol1", 3);
    assert!(dev.quoin(&["volume", "verify", "vol1"]).ok().stdout.contains("the copies are equal"));
    let unwritten = while_stopped(&dev, 1, |disk| disk.entry(20));
    dev.nbd().write_fua(MIB as u64, &vec![2; MIB]).unwrap();
    dev.until_healthy();
    while_stopped(&dev, 1, |disk| {
        disk.set_entry(20, &unwritten);
        // Otherwise the node would notice it by itself.
        disk.remove_summary();
    });
    dev.until_healthy();
    Disk::of(&dev, 2).rot_block(1, 3);

    let found =
        dev.quoin(&["volume", "verify", "vol1", "--output", "json"]).code(5).json()["comparison"].take();
    assert!(
        found["wrong_extents"] == 1 && found["damaged_extents"] != 0 && found["complete"] == true,
        "{found}"
    );
    (1..=2).for_each(|node| until_metric(&dev, node, "repaired_extents_total", |repaired| repaired == 1.0));
    dev.quoin(&["volume", "verify", "vol1"]).ok();
    assert!(dev.json(&["events"]).to_string().contains("copies_differ"));
    dev.control("stop", "storage-node-3").ok();
    assert!(dev.quoin(&["volume", "verify", "vol1"]).code(4).stderr.contains("not all of its copies"));
}

#[test]
fn a_reverted_disk_stops_its_volume_and_leaves_the_newer_copy_for_a_salvage() {
    let dev = start();
    dev.quoin(&["node", "cordon", "node-1"]).ok();
    dev.quoin(&["volume", "create", "pair", "--size", "64MiB", "--copies", "2", "--min-copies", "1"]).ok();
    let mut nbd = dev.try_nbd("pair").unwrap();
    nbd.write_fua(0, &[1; 4096]).unwrap();
    let (disk, image) = (dev.dir().join("data/storage-node-2"), dev.beside("image"));
    dev.signal("storage-node-2", Signal::STOP);
    run(Command::new("cp").args(["-a", "--sparse=always"]).args([&disk, &image]), PATIENCE).ok();
    dev.signal("storage-node-2", Signal::CONT);
    nbd.write_fua(0, &[2; 4096]).unwrap();
    until_in_sync(&dev, "pair", 2);
    dev.control("stop", "storage-node-3").ok();
    nbd.write_fua(MIB as u64, &[3; 4096]).unwrap();
    drop(nbd);
    ["gateway-1", "storage-node-2"].into_iter().for_each(|process| drop(dev.control("stop", process).ok()));

    std::fs::remove_dir_all(&disk).unwrap();
    std::fs::rename(&image, &disk).unwrap();
    ["storage-node-2", "storage-node-3", "gateway-1"]
        .into_iter()
        .for_each(|process| drop(dev.control("start", process).ok()));
    until_said(&dev, "volume pair is stopped, because its copies lack writes");
    assert_eq!(dev.json(&["volume", "salvage", "pair", "--yes"])["segments"][0]["node"], "node-3");
    assert!(dev.try_nbd("pair").unwrap().read(0, 4096).unwrap() == [2; 4096]);
    until_in_sync(&dev, "pair", 2);
}
