//! A storage node that never comes back: its copies are rebuilt elsewhere, without a command.

use crate::PATIENCE;
use quoin_e2e::load::Plan;
use quoin_e2e::processes::Signal;
use quoin_e2e::{Dev, Load, Nbd, Roles, until};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs::OpenOptions;
use std::io::Write;
use std::net::TcpListener;

/// Adds a line to a process's configuration, and starts it again.
fn set(dev: &Dev, process: &str, line: &str) {
    let file = dev.dir().join(format!("config/{process}.toml"));
    writeln!(OpenOptions::new().append(true).open(file).unwrap(), "{line}").unwrap();
    dev.control("stop", process).ok();
    dev.control("start", process).ok();
}

/// The storage nodes that have copies of the volume, with their zones.
fn holders(dev: &Dev) -> BTreeSet<(String, String)> {
    let volume = dev.json(&["volume", "show", "db"]);
    let replicas = volume["segments"][0]["replicas"].as_array().expect("copies").clone();
    let voters =
        replicas.iter().filter(|replica| replica["role"] == "voter" && replica["health"] == "in_sync");
    let text = |node: &Value, key: &str| node[key].as_str().expect("a text").to_owned();
    let node = |replica: &Value| dev.json(&["node", "show", &replica["node"].to_string()]);
    voters.map(node).map(|node| (text(&node, "name"), text(&node, "zone"))).collect()
}

#[test]
fn a_node_that_reports_from_a_wrong_address_loses_its_copies_and_gets_no_new_ones() {
    let dev = Dev::start(&["--nodes", "4", "--size", "64MiB"]);
    (1..=3).for_each(|n| set(&dev, &format!("cluster-manager-{n}"), "replace_after = \"3s\""));
    dev.quoin(&["volume", "create", "db", "--size", "64MiB"]).ok();
    dev.try_nbd("db").unwrap().write_fua(0, &vec![7; 1 << 20]).unwrap();
    let first = dev.json(&["volume", "show", "db"])["segments"][0]["replicas"][0]["node"].to_string();
    let wrong = dev.json(&["node", "show", &first])["name"].as_str().expect("a name").to_owned();
    // It takes connections, but is no storage node.
    let stranger = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = stranger.local_addr().unwrap();
    set(&dev, &wrong.replace("node-", "storage-node-"), &format!("advertise = \"{address}\""));
    until("its copies to be elsewhere", PATIENCE, || {
        let node = dev.json(&["node", "show", &wrong]);
        if node["health"] == "faulty" && node["replicas"] == 0 { Ok(()) } else { Err(node.to_string()) }
    });
    dev.quoin(&["volume", "create", "new", "--size", "64MiB"]).ok();
    assert_eq!(dev.json(&["node", "show", &wrong])["replicas"], 0);
    let cause = format!("storage node {wrong} reports, but gateways cannot reach it at {address}");
    for command in ["status", "events"] {
        let ran = dev.quoin(&[command]);
        assert!(ran.stdout.contains(&cause), "{ran:?}");
    }
    assert!(dev.try_nbd("db").unwrap().read(0, 1 << 20).unwrap() == vec![7; 1 << 20]);
}

#[test]
fn the_copies_of_a_node_that_never_returns_are_rebuilt_in_its_zone() {
    let dev = Dev::start(&["--nodes", "5", "--size", "64MiB"]);
    (1..=3).for_each(|n| set(&dev, &format!("cluster-manager-{n}"), "replace_after = \"3s\""));
    for (n, zone) in (1..).zip(["a", "a", "b", "b", "c"]) {
        set(&dev, &format!("storage-node-{n}"), &format!("zone = \"{zone}\""));
        until("the node to be back in its zone", PATIENCE, || {
            let node = dev.json(&["node", "show", &format!("node-{n}")]);
            if node["health"] == "online" && node["zone"] == zone { Ok(()) } else { Err(node.to_string()) }
        });
    }
    dev.quoin(&["volume", "create", "db", "--size", "256MiB"]).ok();
    let mut nbd = dev.try_nbd("db").unwrap();
    nbd.write_fua(128 << 20, &vec![7; 32 << 20]).unwrap();
    let before = until("three copies", PATIENCE, || {
        let holders = holders(&dev);
        if holders.len() == 3 { Ok(holders) } else { Err(format!("{holders:?}")) }
    });
    let zones: BTreeSet<&str> = before.iter().map(|(_, zone)| zone.as_str()).collect();
    assert_eq!(zones, ["a", "b", "c"].into(), "{before:?}");
    let (lost, zone) = before.iter().find(|(_, zone)| zone != "c").expect("two zones have two nodes").clone();
    let plan = Plan { clients: 2, blocks: 4096, reads_of_ten: 5, flush_every: 50 };
    let load = Load::start(dev.nbd_address(), "db", plan);
    dev.kill(&lost.replace("node-", "storage-node-"));
    let after = until("three copies to be there again", PATIENCE, || {
        let holders = holders(&dev);
        let is_rebuilt = holders.len() == 3 && holders.iter().all(|(name, _)| *name != lost);
        if is_rebuilt { Ok(holders) } else { Err(format!("{holders:?}; {}", dev.status()["problems"])) }
    });
    assert!(after.iter().any(|(_, other)| *other == zone), "{before:?}, then {after:?}");
    let work = load.stop();
    assert_eq!(work.errors, Vec::<String>::new());
    work.verify(&mut nbd).unwrap();
    assert!(nbd.read(128 << 20, 32 << 20).unwrap() == vec![7; 32 << 20]);
    // Nobody needs the lost node any more, so the cluster is healthy without it.
    let status = dev.quoin(&["status", "--wait", "--timeout", "60s", "--output", "json"]).ok().json();
    assert!(status["problems"].to_string().contains("no volume needs it"), "{status}");
    // If it returns after all, it drops what it has.
    dev.control("start", &lost.replace("node-", "storage-node-")).ok();
    until("the node to be empty", PATIENCE, || {
        let replicas = dev.json(&["node", "show", &lost])["replicas"].clone();
        if replicas == 0 { Ok(()) } else { Err(replicas.to_string()) }
    });
}

#[test]
fn a_volume_is_repaired_although_its_gateway_died_with_the_node() {
    let mut roles = Roles::start();
    for name in ["manager-1", "manager-2", "manager-3"] {
        let file = OpenOptions::new().append(true).open(roles.beside(&format!("{name}.toml")));
        writeln!(file.unwrap(), "replace_after = \"2s\"").unwrap();
        roles.end(name, Signal::TERM);
        roles.start_again("cluster-manager", name);
        roles.until_ready();
    }
    let [dying, other] = ["gateway-1", "gateway-2"].map(|name| roles.start_gateway(name));
    roles.quoin(&["volume", "create", "db", "--size", "64MiB"]).ok();
    roles.start_node(4);
    let mut nbd = Nbd::open(dying, "db").unwrap();
    nbd.write_fua(0, &[7; 65536]).unwrap();
    roles.kill("gateway-1");
    roles.kill("node-1");
    until("the copy to be rebuilt", PATIENCE, || {
        let problems = roles.status()["problems"].to_string();
        if problems.contains("no volume needs it") { Ok(()) } else { Err(problems) }
    });
    roles.kill("node-2");
    assert!(Nbd::open(other, "db").unwrap().read(0, 65536).unwrap() == [7; 65536]);
}

/// How many bytes each node has, by name.
fn used(dev: &Dev) -> Vec<u64> {
    let nodes = dev.json(&["node", "list"])["nodes"].as_array().expect("nodes").clone();
    nodes.iter().map(|node| node["used_bytes"].as_u64().expect("a number")).collect()
}

#[test]
fn a_new_node_gets_its_share_of_the_copies() {
    let dev = Dev::start(&["--nodes", "4", "--size", "64MiB"]);
    let capacity = 1_u64 << 30;
    (1..=3).for_each(|n| set(&dev, &format!("cluster-manager-{n}"), "replace_after = \"1s\""));
    (1..=4).for_each(|n| set(&dev, &format!("storage-node-{n}"), &format!("capacity = {capacity}")));
    dev.quoin(&["node", "cordon", "node-4"]).ok();
    let volumes: Vec<String> = (1..=8).map(|n| format!("v{n}")).collect();
    for name in &volumes {
        dev.quoin(&["volume", "create", name, "--size", "32MiB"]).ok();
        dev.try_nbd(name).unwrap().write_fua(0, &vec![3; 32 << 20]).unwrap();
    }
    dev.quoin(&["node", "uncordon", "node-4"]).ok();
    until("all nodes to be about as full", PATIENCE, || {
        let used = used(&dev);
        let apart = used.iter().max().unwrap() - used.iter().min().unwrap();
        if apart <= capacity / 10 { Ok(()) } else { Err(format!("{used:?}")) }
    });
    for name in &volumes {
        assert!(dev.try_nbd(name).unwrap().read(0, 32 << 20).unwrap() == vec![3; 32 << 20], "{name}");
    }
}
