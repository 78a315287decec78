//! Copies are rebuilt and balanced with their data, without a command. `fleet` tests when that happens, and where they go.

use crate::PATIENCE;
use quoin_e2e::load::Plan;
use quoin_e2e::processes::Signal;
use quoin_e2e::{Cluster, Dev, Load, Nbd, Roles, until};
use std::net::TcpListener;

fn restart_with(roles: &mut Roles, role: &str, name: &str, setting: &str, text: &str) {
    roles.set(name, setting, &format!("\"{text}\""));
    roles.end(name, Signal::TERM);
    roles.start_again(role, name);
}

/// Waits until the copies of a lost node have been rebuilt.
fn until_unneeded(roles: &Roles, node: &str) {
    let words = format!("no volume needs it: `quoin node remove {node}`");
    until(&words, PATIENCE, || {
        let problems = roles.try_status()?["problems"].to_string();
        if problems.contains(&words) { Ok(()) } else { Err(problems) }
    });
}

fn until_empty(roles: &Roles, node: &str, health: &str) {
    until(&format!("{node} to be empty and {health}"), PATIENCE, || {
        let node = roles.try_json(&["node", "show", node])?;
        if node["health"] == health && node["replicas"] == 0 { Ok(()) } else { Err(node.to_string()) }
    });
}

#[test]
fn the_data_outlives_all_the_copies_that_it_was_written_to() {
    let mut roles = Roles::start();
    restart_with(&mut roles, "cluster-manager", "manager-1", "replace_after", "3s");
    roles.until_ready();
    let [dying, other] = ["gateway-1", "gateway-2"].map(|name| roles.start_gateway(name));
    roles.quoin(&["volume", "create", "db", "--size", "64MiB"]).ok();
    roles.start_node(4);
    let (mut nbd, data) = (Nbd::open(dying, "db").unwrap(), vec![7; 32 << 20]);
    nbd.write_fua(32 << 20, &data).unwrap();
    roles.until_healthy();

    // The first node dies under load. Once nobody needs it, the cluster is healthy without it.
    let load = Load::start(
        dying,
        "db",
        Plan { clients: 2, blocks: 8192, reads_of_ten: 5, flush_every: 50, ..Plan::PLAIN },
    );
    roles.kill("node-1");
    until_unneeded(&roles, "node-1");
    let work = load.stop();
    assert_eq!(work.errors, Vec::<String>::new());
    work.verify(&mut nbd);
    roles.quoin(&["status", "--wait=60s"]).ok();
    // If it returns after all, it drops what it has.
    roles.start_again("storage-node", "node-1");
    until_empty(&roles, "node-1", "online");

    // The second one reports an address that takes connections, but is no storage node.
    let stranger = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = stranger.local_addr().unwrap().to_string();
    restart_with(&mut roles, "storage-node", "node-2", "advertise", &address);
    until_empty(&roles, "node-2", "faulty");
    let cause = format!("storage node node-2 reports, but gateways cannot reach it at {address}");
    for command in ["status", "events"] {
        let ran = roles.quoin(&[command]);
        assert!(ran.stdout.contains(&cause), "{ran:?}");
    }
    assert!(nbd.read(32 << 20, 32 << 20).unwrap() == data);

    // The third one dies together with the gateway.
    roles.start_node(5);
    roles.kill("gateway-1");
    roles.kill("node-3");
    until_unneeded(&roles, "node-3");
    // Now there is no majority without the newest copy.
    roles.kill("node-4");
    assert!(Nbd::open(other, "db").unwrap().read(32 << 20, 32 << 20).unwrap() == data);
}

/// How many bytes each node has, by name.
fn used(dev: &Dev) -> Vec<u64> {
    let nodes = dev.json(&["node", "list"])["nodes"].as_array().expect("nodes").clone();
    nodes.iter().map(|node| node["used_bytes"].as_u64().expect("a number")).collect()
}

#[test]
fn a_new_node_gets_its_share_of_the_copies() {
    let dev = Dev::start(&["--nodes", "4", "--size", "64MiB"]);
    let capacity = 256_u64 << 20;
    dev.restart_with("cluster-manager-1", "replace_after", Some("'1s'"));
    for n in 1..=4 {
        dev.restart_with(&format!("storage-node-{n}"), "capacity", Some(&capacity.to_string()));
    }
    dev.quoin(&["node", "cordon", "node-4"]).ok();
    let volumes: Vec<String> = (1..=8).map(|n| format!("v{n}")).collect();
    for name in &volumes {
        dev.quoin(&["volume", "create", name, "--size", "8MiB"]).ok();
        dev.try_nbd(name).unwrap().write_fua(0, &vec![3; 8 << 20]).unwrap();
    }
    dev.quoin(&["node", "uncordon", "node-4"]).ok();
    until("all nodes to be about as full", PATIENCE, || {
        let used = used(&dev);
        let apart = used.iter().max().unwrap() - used.iter().min().unwrap();
        if apart <= capacity / 10 { Ok(()) } else { Err(format!("{used:?}")) }
    });
    for name in &volumes {
        assert!(dev.try_nbd(name).unwrap().read(0, 8 << 20).unwrap() == vec![3; 8 << 20], "{name}");
    }
}
