//! Storage nodes that their operator drains, gives another disk or takes away for a while.

use crate::PATIENCE;
use quoin_e2e::load::Plan;
use quoin_e2e::{Cluster, Dev, Load, until};
use serde_json::Value;
use std::fs;

/// The nodes with copies of `vol1`.
fn holders(dev: &Dev) -> Vec<String> {
    let volume = dev.json(&["volume", "show", "vol1"]);
    let replicas = volume["segments"][0]["replicas"].as_array().expect("copies").clone();
    let named = |replica: &Value| dev.json(&["node", "show", &replica["node"].to_string()])["name"].clone();
    let voters = replicas.iter().filter(|replica| replica["role"] == "voter");
    voters.map(|replica| named(replica).as_str().expect("a name").to_owned()).collect()
}

fn process(node: &str) -> String {
    node.replace("node-", "storage-node-")
}

/// Starts a node with an empty disk, which the managers refuse while the old one is needed.
fn start_with_new_disk(dev: &Dev, node: &str) {
    fs::remove_dir_all(dev.dir().join("data").join(process(node))).unwrap();
    dev.control("start", &process(node));
}

#[test]
fn a_node_is_drained_under_load_and_gets_another_disk() {
    let dev = Dev::start(&["--nodes", "4", "--size", "64MiB"]);
    let plan = Plan { clients: 2, blocks: 8192, reads_of_ten: 5, flush_every: 50, ..Plan::PLAIN };
    let load = Load::start(dev.nbd_address(), "vol1", plan);
    let drained = holders(&dev).first().expect("three nodes").clone();
    let ran = dev.quoin(&["disk", "replace", &drained]).ok();
    assert!(ran.stdout.contains(&format!("stop {drained}, replace its disk")), "{ran:?}");
    assert!(!holders(&dev).contains(&drained));
    let node = dev.json(&["node", "show", &drained]);
    assert_eq!((&node["mode"], &node["drain"]["copies"]), (&"draining".into(), &0.into()), "{node}");
    let text = dev.quoin(&["node", "list"]).ok().stdout;
    assert!(text.contains("online, drained"), "{text}");

    dev.control("stop", &process(&drained)).ok();
    start_with_new_disk(&dev, &drained);
    until("the new disk to be used", PATIENCE, || {
        let node = dev.try_json(&["node", "show", &drained])?;
        if node["health"] == "online" && node["mode"] == "open" { Ok(()) } else { Err(node.to_string()) }
    });
    // Another node's disk is lost without a warning. Its copies can only go to the new disk.
    let lost = holders(&dev).first().expect("three nodes").clone();
    dev.kill(&process(&lost));
    start_with_new_disk(&dev, &lost);
    let ran = dev.quoin(&["disk", "replace", &lost]).ok();
    assert!(ran.stdout.contains(&format!("start {lost} with its new disk")), "{ran:?}");
    assert!(holders(&dev).contains(&drained) && !holders(&dev).contains(&lost));
    dev.control("start", &process(&lost));
    dev.until_healthy();
    assert_eq!(dev.json(&["node", "show", &lost])["mode"], "open");

    let work = load.stop();
    assert_eq!(work.errors, Vec::<String>::new());
    work.verify(&mut dev.nbd());
    let events = dev.json(&["events"])["events"].as_array().expect("events").clone();
    let about = |node: &str| -> Vec<String> {
        let about = events.iter().filter(|event| event["subject"] == node);
        let kinds = about.map(|event| event["kind"].as_str().expect("a kind").to_owned());
        // On a busy machine, any node can miss its heartbeats.
        kinds.filter(|kind| kind != "node_silent" && kind != "node_back").collect()
    };
    assert_eq!(
        about(&drained),
        ["node_joined", "node_draining", "node_drained", "node_stopped", "disk_replaced"]
    );
    assert!(about(&lost).join(" ").ends_with("rebuild_done disk_replaced"), "{:?}", about(&lost));
}

/// Tries to drain, cordon and maintain nodes that cannot be spared, and leaves them as they were.
fn assert_none_is_spare(dev: &Dev) {
    let marked = dev.quoin(&["node", "drain", "node-2", "--no-wait"]).ok().stdout;
    assert!(marked.contains("no other machine can take") && !marked.contains("moving"), "{marked}");
    let stuck = dev.quoin(&["node", "drain", "node-2"]).code(1);
    assert!(stuck.stderr.contains("no other machine can take it"), "{stuck:?}");
    let status = dev.status();
    assert!(
        status["healthy"] == true && status["problems"].to_string().contains("being drained"),
        "{status}"
    );
    dev.quoin(&["node", "uncordon", "node-2"]).ok();
    dev.quoin(&["node", "cordon", "node-1"]).ok();
    let refused = dev.quoin(&["volume", "create", "idle", "--size", "64MiB"]).code(1);
    assert!(
        refused.stderr.contains("too few storage nodes") && refused.stderr.contains("cordoned"),
        "{refused:?}"
    );
    dev.quoin(&["node", "uncordon", "node-1"]).ok();

    // In `quoin dev`, each process counts as a machine.
    let announced = dev.json(&["node", "maintenance", "node-1", "--for", "1h", "--wait", "20s"]);
    assert_eq!(announced["nodes"][0]["name"], "node-1");
    let refused = dev.quoin(&["node", "maintenance", "node-3", "--for", "1h", "--wait", "1s"]).code(1);
    assert!(refused.stderr.contains("node-1 is in maintenance"), "{refused:?}");
    let over = dev.json(&["node", "maintenance", "node-1", "--end"]);
    assert_eq!(over["nodes"][0]["maintenance_ms"], 0);
}

#[test]
fn three_machines_keep_their_copies_and_refill_a_replaced_disk_in_place() {
    let dev = Dev::start(&["--nodes", "3", "--size", "64MiB"]);
    assert_none_is_spare(&dev);
    dev.quoin(&["volume", "create", "idle", "--size", "64MiB"]).ok();
    dev.try_nbd("idle").unwrap().write_fua(0, &vec![7; 1 << 20]).unwrap();
    let plan = Plan { clients: 2, blocks: 8192, reads_of_ten: 5, flush_every: 50, ..Plan::PLAIN };
    let load = Load::start(dev.nbd_address(), "vol1", plan);
    // The first disk is lost, and its node is started before anybody has said so.
    dev.kill_node(1);
    start_with_new_disk(&dev, "node-1");
    until("the empty disk to be refused", PATIENCE, || {
        let node = dev.try_json(&["node", "show", "node-1"])?;
        if node["health"] == "refused" { Ok(()) } else { Err(node.to_string()) }
    });
    dev.quoin(&["disk", "replace", "node-1"]).ok();
    dev.control("start", &process("node-1"));
    dev.until_healthy();
    // The second one is replaced while it still works.
    let ran = dev.quoin(&["disk", "replace", "node-2"]).ok();
    assert!(ran.stdout.contains("2 copies of node-2 cannot move"), "{ran:?}");
    dev.control("stop", &process("node-2")).ok();
    start_with_new_disk(&dev, "node-2");
    dev.until_healthy();
    // Only the two new disks are left.
    dev.kill(&process("node-3"));
    let work = load.stop();
    assert_eq!(work.errors, Vec::<String>::new());
    work.verify(&mut dev.nbd());
    assert!(dev.try_nbd("idle").unwrap().read(0, 1 << 20).unwrap() == vec![7; 1 << 20]);
}
