//! "Healthy" means that any one machine may stop now without clients noticing. Also how a cluster becomes healthy
//! again.

use crate::PATIENCE;
use quoin_e2e::processes::Signal;
use quoin_e2e::{Cluster, Dev, dev::healths, http, until};
use serde_json::Value;

/// Runs `quoin status --wait` and returns the status that it prints.
fn wait(dev: &Dev) -> Value {
    dev.quoin(&["status", "--wait", "--timeout", "60s", "--output", "json"]).ok().json()
}

fn times_out(dev: &Dev) -> String {
    dev.quoin(&["status", "--wait", "--timeout", "300ms"]).code(4).stderr
}

#[test]
fn waiting_for_healthy_allows_stopping_one_machine_after_the_other() {
    let dev = Dev::start(&["--size", "256MiB"]);
    let mut nbd = dev.nbd();
    nbd.write_fua(0, &[1; 4096]).unwrap();
    wait(&dev);
    for n in 1..=3 {
        let node = format!("storage-node-{n}");
        dev.kill(&node);
        // More than the gateway keeps in memory for it, so it has to pull.
        for offset in 0..96 {
            nbd.write(offset << 20, &vec![n; 1 << 20]).unwrap();
        }
        // So short a wait can also end before a manager has answered.
        until("the timeout to name the node", PATIENCE, || {
            let error = times_out(&dev);
            if error.contains(&format!("node-{n}")) { Ok(()) } else { Err(error) }
        });
        dev.control("start", &node).ok();
        let status = wait(&dev);
        let healths = healths(&status);
        assert!(healths.iter().all(|(.., health)| health == "in_sync") && healths.len() == 3, "{status}");
    }
    // New managers that have not heard from any node must not call the cluster healthy.
    for (action, role) in
        [("stop", "cluster-manager"), ("kill", "storage-node"), ("start", "cluster-manager")]
    {
        (1..=3).for_each(|n| drop(dev.control(action, &format!("{role}-{n}")).ok()));
    }
    let status = until("the managers to answer", PATIENCE, || {
        let ran = dev.quoin(&["status", "--output", "json"]);
        if ran.code == Some(0) { Ok(ran.json()) } else { Err(ran.stderr) }
    });
    assert_eq!(status["healthy"], false, "{status}");
}

#[test]
fn removing_a_node_that_is_gone_for_good_makes_the_cluster_healthy_again() {
    let dev = Dev::start(&["--nodes", "4", "--size", "64MiB"]);
    let mut nbd = dev.nbd();
    nbd.write_fua(0, &[7; 4096]).unwrap();
    wait(&dev);
    let online = dev.quoin(&["node", "remove", "node-1"]).code(1);
    assert!(online.stderr.contains("is online"), "{}", online.stderr);
    let holder = dev.json(&["volume", "show", "vol1"])["segments"][0]["replicas"][0]["node"].to_string();
    let name = dev.json(&["node", "show", &holder])["name"].as_str().expect("a name").to_owned();
    dev.kill(&name.replace("node-", "storage-node-"));
    until("the managers to miss it", PATIENCE, || {
        let health = dev.json(&["node", "show", &name])["health"].clone();
        if health == "unreachable" { Ok(()) } else { Err(health.to_string()) }
    });
    assert_eq!(dev.json(&["node", "remove", &name]), serde_json::json!({ "removed": name }));
    let status = wait(&dev);
    assert_eq!(status["nodes"].as_array().map(Vec::len), Some(3), "{status}");
    assert_eq!(nbd.read(0, 4096).unwrap(), [7; 4096]);
    // If it comes back after all, it is refused, and its data is not used. That also ends `start` with an error when the
    // managers take their time.
    let process = name.replace("node-", "storage-node-");
    let managers = |signal| (1..=3).for_each(|n| dev.signal(&format!("cluster-manager-{n}"), signal));
    managers(Signal::STOP);
    std::thread::scope(|scope| {
        let start = scope.spawn(|| dev.control("start", &process));
        until("the node to answer", PATIENCE, || http::get(dev.admin(&process), "/healthz"));
        managers(Signal::CONT);
        start.join().unwrap().code(1);
    });
    assert_eq!(wait(&dev)["nodes"].as_array().map(Vec::len), Some(3));
}
