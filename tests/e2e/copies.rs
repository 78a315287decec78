//! Copies are added, moved and removed while clients work, and volumes that nobody uses are repaired.

use crate::PATIENCE;
use quoin_e2e::load::{Load, Plan};
use quoin_e2e::{Cluster, Dev, until};
use serde_json::Value;
use std::collections::BTreeSet;

const PLAN: Plan = Plan { clients: 3, blocks: 3072, reads_of_ten: 3, flush_every: 50, ..Plan::PLAIN };

fn volume(dev: &Dev) -> Value {
    dev.json(&["volume", "show", "vol1"])
}

/// The names of the nodes that have copies of a volume, without copies that are about to be dropped.
fn holders_of(dev: &Dev, volume: &str) -> BTreeSet<String> {
    let nodes = dev.json(&["node", "list"]);
    let nodes = nodes.as_array().or_else(|| nodes["nodes"].as_array()).cloned().expect("nodes");
    let name = |id: &Value| {
        let node = nodes.iter().find(|node| node["id"] == *id).unwrap_or_else(|| panic!("no node {id}"));
        node["name"].as_str().expect("a name").to_owned()
    };
    let volume = dev.json(&["volume", "show", volume]);
    let replicas = volume["segments"][0]["replicas"].as_array().cloned().expect("replicas");
    let members = replicas.iter().filter(|replica| replica["role"] != "none");
    members.map(|replica| name(&replica["node"])).collect()
}

fn holders(dev: &Dev) -> BTreeSet<String> {
    holders_of(dev, "vol1")
}

fn number(node: &str) -> u32 {
    node.trim_start_matches("node-").parse().expect("node-<n>")
}

/// Moves a copy to a node that would take minutes to fill it. Requests must not wait for that.
fn move_slowly(dev: &Dev, load: &Load) {
    let before = holders(dev);
    let from = before.first().expect("three");
    let to = (1..=5).map(|n| format!("node-{n}")).find(|node| !before.contains(node)).expect("a spare");
    let process = format!("storage-{to}");
    dev.restart_with(&process, "resync_rate", Some("'64KiB/s'"));
    dev.until_healthy();
    dev.quoin(&["volume", "move", "vol1", "--from", from, "--to", &to, "--no-wait"]).ok();
    until("the new copy to be filling", PATIENCE, || {
        let pulled = dev.node_metric(number(&to), "resync_pulled_bytes_total")?;
        if pulled > 0.0 { Ok(()) } else { Err(volume(dev).to_string()) }
    });
    load.until_more(500, PATIENCE);
    assert_eq!(holders(dev).len(), 4, "the requests waited for the move");
    dev.restart_with(&process, "resync_rate", None);
    until("the move to end", PATIENCE, || {
        if holders(dev).contains(from) { Err(volume(dev).to_string()) } else { Ok(()) }
    });
    dev.until_healthy();
}

#[test]
fn copies_move_and_change_in_number_while_clients_write_and_nodes_die() {
    let dev = Dev::start(&["--nodes", "5", "--size", "64MiB"]);
    let load = Load::start(dev.nbd_address(), "vol1", PLAN);
    load.until_more(2000, PATIENCE);
    dev.quoin(&["snapshot", "create", "vol1", "before"]).ok();

    move_slowly(&dev, &load);

    // Each of the first copies moves to a node that has none.
    let first = holders(&dev);
    assert_eq!(first.len(), 3);
    for node in &first {
        let before = holders(&dev);
        dev.quoin(&["volume", "move", "vol1", "--from", node]).ok();
        let after = holders(&dev);
        assert!(!after.contains(node) && after.len() == 3, "{before:?} then {after:?}");
    }
    // To five copies, down to one, and back to three. Then a node is lost during a change.
    dev.quoin(&["volume", "set-copies", "vol1", "5"]).ok();
    assert_eq!(holders(&dev).len(), 5);
    let warning = dev.quoin(&["volume", "set-copies", "vol1", "1"]).ok().stderr;
    assert!(warning.contains("is lost if that disk fails"), "{warning}");
    let alone = holders(&dev);
    assert_eq!(alone.len(), 1);
    dev.quoin(&["volume", "set-copies", "vol1", "3"]).ok();
    load.until_more(2000, PATIENCE);
    let leaving = holders(&dev).into_iter().next().expect("three");
    dev.quoin(&["volume", "move", "vol1", "--from", &leaving, "--no-wait"]).ok();
    dev.kill(&format!("storage-node-{}", number(&leaving)));
    until("the dead node's copy to be replaced", PATIENCE, || {
        let holders = holders(&dev);
        if !holders.contains(&leaving) && holders.len() == 3 { Ok(()) } else { Err(volume(&dev).to_string()) }
    });
    load.until_more(1000, PATIENCE);
    let work = load.stop();
    assert_eq!(work.errors, Vec::<String>::new());
    work.verify(&mut dev.nbd());
    let snapshots = volume(&dev)["snapshots"].clone();
    assert_eq!(
        (snapshots[0]["name"].as_str(), snapshots[0]["state"].as_str()),
        (Some("before"), Some("ready"))
    );
    dev.quoin(&["snapshot", "delete", "vol1", "before"]).ok();
    dev.control("start", &format!("storage-node-{}", number(&leaving))).ok();
    dev.until_healthy();
}

#[test]
fn one_of_two_copies_continues_alone_if_allowed_and_gets_another_one() {
    let dev = Dev::start(&["--size", "64MiB"]);
    let create = ["volume", "create", "pair", "--size", "64MiB", "--copies", "2", "--min-copies", "1"];
    dev.quoin(&create).ok();
    let mut nbd = dev.try_nbd("pair").unwrap();
    nbd.write_fua(0, &[1; 4096]).unwrap();
    let lost = number(holders_of(&dev, "pair").first().expect("two"));
    dev.kill(&format!("storage-node-{lost}"));
    // Both copies are needed for a majority of two, so this waits until the managers let the survivor continue alone.
    nbd.write_fua(4096, &[2; 4096]).unwrap();
    // Without this, the managers would wait for the node for `replace_after`.
    dev.quoin(&["node", "drain", &format!("node-{lost}"), "--no-wait"]).ok();
    until("a new second copy", PATIENCE, || {
        let holders = holders_of(&dev, "pair");
        let is_there = holders.len() == 2 && !holders.iter().any(|holder| number(holder) == lost);
        if is_there { Ok(()) } else { Err(format!("{holders:?}")) }
    });
    assert_eq!(nbd.read(0, 4096).unwrap(), [1; 4096]);
    assert_eq!(nbd.read(4096, 4096).unwrap(), [2; 4096]);
    dev.quoin(&["node", "uncordon", &format!("node-{lost}")]).ok();
    dev.control("start", &format!("storage-node-{lost}")).ok();
    dev.until_healthy();
}

/// Rule C4. The gateway process that knew what a copy missed is gone. The copy pulls that from another one, although no
/// client has come back.
#[test]
fn a_volume_that_nobody_uses_is_repaired_by_a_steward() {
    let dev = Dev::start(&["--size", "64MiB"]);
    let mut nbd = dev.nbd();
    nbd.write_fua(0, &[1; 65_536]).unwrap();
    dev.kill_node(2);
    nbd.write_fua(0, &vec![2; 1 << 20]).unwrap();
    drop(nbd);
    dev.control("stop", "gateway-1").ok();
    dev.control("start", "storage-node-2").ok();
    let epoch = volume(&dev)["epoch"].as_u64().expect("an epoch");
    dev.control("start", "gateway-1").ok();
    until("the copy to be pulled by a steward", PATIENCE, || {
        let pulled = dev.node_metric(2, "resync_pulled_bytes_total")?;
        let volume = volume(&dev);
        let is_over = volume["attachment"].is_null() && volume["epoch"].as_u64() > Some(epoch);
        if pulled >= 1e6 && is_over { Ok(()) } else { Err(format!("{pulled} bytes; {volume}")) }
    });
    // The repaired copy must have everything, because it is needed for a majority now.
    dev.kill("storage-node-3");
    let mut nbd = dev.nbd();
    assert_eq!(nbd.read(0, 1 << 20).unwrap(), vec![2; 1 << 20]);
    dev.control("start", "storage-node-3").ok();
    dev.until_healthy();
}
