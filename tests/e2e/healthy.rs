//! "Healthy" means that any one machine may stop now without clients noticing. Also how a cluster becomes healthy
//! again.

use crate::PATIENCE;
use quoin_e2e::processes::Signal;
use quoin_e2e::{Cluster, Dev, dev::healths, http, until};
use serde_json::Value;

/// Runs `quoin status --wait` and returns the status that it prints.
fn wait(dev: &Dev) -> Value {
    dev.quoin(&["status", "--wait=60s", "--output", "json"]).ok().json()
}

/// Waits until `quoin status --wait` times out because of this node.
fn until_timeout_names(dev: &Dev, node: &str) {
    // The cluster is healthy until the managers hear of the loss. So short a wait can also end before they have answered.
    let ran = until("the timeout to name the node", PATIENCE, || {
        let ran = dev.quoin(&["status", "--wait=300ms"]);
        if ran.stderr.contains(node) { Ok(ran) } else { Err(format!("{ran:?}")) }
    });
    ran.code(4);
}

/// Kills and removes one of four nodes, which has a copy. Returns its name once the cluster is healthy without it.
fn remove_a_holder(dev: &Dev) -> String {
    let online = dev.quoin(&["node", "remove", "node-1"]).code(1);
    assert!(online.stderr.contains("is online"), "{}", online.stderr);
    assert!(online.stderr.contains("if it has just stopped"), "{}", online.stderr);
    let holder = dev.json(&["volume", "show", "vol1"])["segments"][0]["replicas"][0]["node"].to_string();
    let name = dev.json(&["node", "show", &holder])["name"].as_str().expect("a name").to_owned();
    dev.kill(&name.replace("node-", "storage-node-"));
    dev.until_unreachable(&name);
    assert_eq!(dev.json(&["node", "remove", &name]), serde_json::json!({ "removed": name }));
    let status = wait(dev);
    assert_eq!(status["nodes"].as_array().map(Vec::len), Some(3), "{status}");
    // If it comes back after all, it is refused, and its data is not used. That also ends `start` with an error when the
    // manager takes its time.
    let process = name.replace("node-", "storage-node-");
    dev.signal("cluster-manager-1", Signal::STOP);
    std::thread::scope(|scope| {
        let start = scope.spawn(|| dev.control("start", &process));
        until("the node to answer", PATIENCE, || http::get(dev.admin(&process), "/healthz"));
        dev.signal("cluster-manager-1", Signal::CONT);
        start.join().unwrap().code(1);
    });
    assert_eq!(wait(dev)["nodes"].as_array().map(Vec::len), Some(3));
    name
}

#[test]
fn waiting_for_healthy_allows_removing_one_machine_and_stopping_the_others_in_turn() {
    let dev = Dev::start(&["--nodes", "4", "--size", "64MiB"]);
    dev.restart_with("gateway-1", "retained_max", Some("'4MiB'"));
    let mut nbd = dev.nbd();
    nbd.write_fua(0, &[7; 4096]).unwrap();
    wait(&dev);
    let removed = remove_a_holder(&dev);
    assert_eq!(nbd.read(0, 4096).unwrap(), [7; 4096]);
    let others: Vec<u8> = (1..=4).filter(|n| format!("node-{n}") != removed).collect();
    for &n in &others {
        let node = format!("storage-node-{n}");
        dev.kill(&node);
        // More than the gateway keeps in memory for it, so it has to pull.
        for offset in 0..16 {
            nbd.write(offset << 20, &vec![n; 1 << 20]).unwrap();
        }
        until_timeout_names(&dev, &format!("node-{n}"));
        dev.control("start", &node).ok();
        let status = wait(&dev);
        let healths = healths(&status);
        assert!(healths.iter().all(|(.., health)| health == "in_sync") && healths.len() == 3, "{status}");
    }
    // A new leader that has not heard from any node must not call the cluster healthy.
    dev.control("stop", "cluster-manager-1").ok();
    for n in others {
        dev.control("kill", &format!("storage-node-{n}")).ok();
    }
    dev.control("start", "cluster-manager-1").ok();
    let status = until("the managers to answer", PATIENCE, || dev.try_status());
    assert_eq!(status["healthy"], false, "{status}");
}
