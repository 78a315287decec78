//! Copies are lost for good: what is left is kept, and a volume continues from it when its operator says so.

use crate::PATIENCE;
use quoin_e2e::processes::Signal;
use quoin_e2e::{Cluster, Dev, Nbd, until};
use serde_json::{Value, json};

const MIB: u64 = 1 << 20;

fn block(value: u8) -> Vec<u8> {
    vec![value; 65_536]
}

/// Waits until `quoin status` says something.
pub(crate) fn until_said(dev: &Dev, words: &str) {
    until(words, PATIENCE, || {
        let problems = dev.try_status()?["problems"].to_string();
        if problems.contains(words) { Ok(()) } else { Err(problems) }
    });
}

/// Waits until so many copies of a volume vote and are in sync, and there are no others.
pub(crate) fn until_in_sync(dev: &Dev, name: &str, copies: usize) {
    until("all copies to be in sync", PATIENCE, || {
        let volume = dev.try_json(&["volume", "show", name])?;
        let replicas = volume["segments"][0]["replicas"].as_array().expect("replicas");
        let is_good = |replica: &Value| replica["role"] == "voter" && replica["health"] == "in_sync";
        if replicas.len() == copies && replicas.iter().all(is_good) {
            Ok(())
        } else {
            Err(volume.to_string())
        }
    });
}

/// Creates `pair` on nodes 2 and 3, and checks that its copy on node 3 catches up after a reboot by its changes alone.
fn rebooted_pair(dev: &Dev) -> Nbd {
    dev.quoin(&["node", "cordon", "node-1"]).ok();
    dev.quoin(&["volume", "create", "pair", "--size", "64MiB", "--copies", "2", "--min-copies", "1"]).ok();
    dev.quoin(&["node", "uncordon", "node-1"]).ok();
    let mut nbd = dev.try_nbd("pair").unwrap();
    nbd.write_fua(0, &vec![1; 16 * MIB as usize]).unwrap();
    dev.control("stop", "storage-node-3").ok();
    // The write waits until the managers let the other copy continue alone.
    nbd.write_fua(0, &block(2)).unwrap();
    dev.control("start", "storage-node-3").ok();
    until_in_sync(dev, "pair", 2);
    let pulled = dev.node_metric(3, "resync_pulled_bytes_total").unwrap();
    assert!(pulled < MIB as f64, "{pulled} bytes were copied");
    nbd
}

#[test]
fn copies_that_return_after_a_salvage_take_its_history_although_theirs_is_longer() {
    let dev = Dev::start(&["--size", "64MiB"]);
    let mut pair = rebooted_pair(&dev);
    let mut nbd = dev.nbd();
    nbd.write_fua(0, &block(1)).unwrap();
    dev.quoin(&["snapshot", "create", "vol1", "early"]).ok();
    assert!(dev.quoin(&["volume", "salvage", "vol1", "--yes"]).code(1).stderr.contains("needs no salvage"));
    until_in_sync(&dev, "vol1", 3);
    dev.control("stop", "storage-node-3").ok();
    (0..8).for_each(|index| nbd.write_fua(index * MIB, &block(2)).unwrap());
    dev.quoin(&["snapshot", "create", "vol1", "late"]).ok();
    pair.write_fua(MIB, &block(3)).unwrap();

    // The gateway knows what node 3 lacks, but hangs. It may still have clients, so the volume cannot be deleted.
    dev.signal("gateway-1", Signal::STOP);
    (1..=2).for_each(|number| dev.kill(&format!("storage-node-{number}")));
    dev.control("start", "storage-node-3").ok();
    until_said(&dev, "gateway gateway-1 no longer reports");
    until_said(&dev, "volume vol1: bring back");
    assert!(
        dev.quoin(&["volume", "delete", "vol1", "--yes"]).code(1).stderr.contains("may still serve clients")
    );
    assert!(dev.quoin(&["volume", "salvage", "vol1"]).code(1).stderr.contains("--yes"));
    let plan = dev.json(&["volume", "salvage", "vol1", "--dry-run"]);
    assert_eq!((&plan["salvaged"], &plan["lost_snapshots"]), (&json!(false), &json!(["late"])));
    println!("{}", dev.quoin(&["volume", "salvage", "vol1", "--yes"]).ok().stdout);
    assert!(dev.json(&["volume", "show", "vol1"])["salvaged"].is_string());
    until_said(&dev, "volume pair: bring back");
    let refused = dev.quoin(&["node", "remove", "node-2", "--yes"]).code(1);
    assert!(
        refused.stderr.contains("volume salvage pair") && !refused.stderr.contains("delete"),
        "{refused:?}"
    );
    let salvaged = dev.json(&["volume", "salvage", "pair", "--yes"]);
    assert_eq!((&salvaged["lossy"], &salvaged["segments"][0]["loss"]), (&json!(true), &json!("outdated")));
    dev.kill("gateway-1");
    (1..=2).for_each(|number| drop(dev.control("start", &format!("storage-node-{number}")).ok()));

    let mut nbd = until("the gateway", PATIENCE, || dev.try_nbd("vol1").map_err(|error| error.to_string()));
    let mut pair = dev.try_nbd("pair").unwrap();
    assert!([0, MIB].map(|offset| pair.read(offset, 65_536).unwrap()) == [block(2), block(1)]);
    nbd.write_fua(MIB, &block(3)).unwrap();
    until_in_sync(&dev, "vol1", 3);
    dev.kill("storage-node-3");
    let read: Vec<_> = (0..3).map(|index| nbd.read(index * MIB, 65_536).unwrap()).collect();
    assert!(read == [block(1), block(3), block(0)]);
}

#[test]
fn a_rollback_after_a_salvage_from_a_copy_that_was_catching_up_gives_the_snapshot() {
    const SIZE: usize = 16 * MIB as usize;
    let dev = Dev::start(&["--size", "64MiB"]);
    let mut pair = rebooted_pair(&dev);
    pair.write_fua(0, &vec![1; SIZE]).unwrap();
    dev.quoin(&["snapshot", "create", "pair", "good"]).ok();
    until_in_sync(&dev, "pair", 2);
    dev.control("stop", "storage-node-3").ok();
    (0..2).for_each(|_| pair.write_fua(0, &vec![2; SIZE]).unwrap());
    // The next gateway does not have these writes in memory, so the copy must pull them.
    drop(pair);
    dev.replace("gateway-1", Signal::TERM);
    dev.restart_with("storage-node-3", "resync_rate", Some("'256KiB/s'"));
    until("the copy to be mixed", PATIENCE, || {
        let pulled = dev.node_metric(3, "resync_pulled_bytes_total")?;
        if pulled >= MIB as f64 { Ok(()) } else { Err(format!("{pulled} bytes")) }
    });
    dev.kill_node(2);

    until_said(&dev, "volume pair: bring back");
    dev.quoin(&["volume", "salvage", "pair", "--yes"]).ok();
    dev.quoin(&["volume", "rollback", "pair", "good", "--yes"]).ok();
    let read = dev.try_nbd("pair").unwrap().read(0, SIZE as u32).unwrap();
    assert_eq!(read.iter().filter(|byte| **byte != 1).count(), 0, "bytes that are not the snapshot's");
}
