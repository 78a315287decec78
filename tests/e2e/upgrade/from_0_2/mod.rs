//! 0.2.0 and this version in one cluster. It knows no certificates, clones, groups or encryption, cannot read
//! snapshots, and has older formats.

mod closing;

use super::{PLAN, manager, restart, upgrade_nodes_first, upgrade_with_the_managers_first};
use crate::PATIENCE;
use crate::snapshot_reads::assert_refused;
use crate::why_slow::{COMMITS, until_diagnosed};
use quoin_e2e::nbd::Command;
use quoin_e2e::network::Link;
use quoin_e2e::processes::Signal;
use quoin_e2e::roles::Version;
use quoin_e2e::{Cluster, Load, Nbd, Roles, keys, until};
use serde_json::json;
use std::time::Duration;

fn start() -> Roles {
    Roles::setup().managers(3).open().version(Version::V0_2).start()
}

fn start_on_network() -> Roles {
    Roles::setup().managers(3).open().version(Version::V0_2).on_network().start()
}

#[test]
fn a_cluster_is_upgraded_under_load_with_the_managers_first() {
    let mut roles = start();
    upgrade_with_the_managers_first(&mut roles, |roles| {
        until_diagnosed(roles, &json!({ "cause": "unknown", "figures": null }));
    });

    // Now that all managers have been upgraded, 0.2.0 must not take part with what it understands of the state.
    roles.end("manager-3", Signal::TERM);
    roles.version = Version::V0_2;
    roles.start_again("cluster-manager", "manager-3");
    roles.finish("manager-3").code(1);
}

#[test]
fn gateways_and_storage_nodes_work_with_old_managers() {
    let mut roles = start();
    roles.version = Version::Current;
    let nbd = roles.start_gateway("gateway-1");
    roles.quoin(&["volume", "create", "db", "--size", "64MiB"]).ok();
    let load = Load::start(nbd, "db", PLAN);
    roles.quoin(&["snapshot", "create", "db", "first"]).ok();
    assert_refused(nbd, "db@first", "upgrade all managers");
    let refusal =
        roles.quoin(&["volume", "create", "secret", "--size", "64MiB", "--encrypt", "a"]).code(1).stderr;
    assert!(refusal.contains("upgrade all managers"), "{refusal}");
    roles.quoin(&["volume", "show", "secret"]).code(3);
    upgrade_nodes_first(&mut roles, Version::V0_2, nbd, load);
}

#[test]
fn the_time_of_old_storage_nodes_is_not_taken_for_the_network() {
    let mut roles = start_on_network();
    (1..=3).for_each(|number| manager(&mut roles, number, Version::Current));
    let gateway = roles.start_gateway("gateway-1");
    roles.quoin(&["volume", "create", "db", "--size", "16MiB"]).ok();
    let load = Load::start(gateway, "db", COMMITS);
    load.until_more(20, PATIENCE);
    for node in ["node-1", "node-2", "node-3"] {
        roles.network().set("gateway-1", node, Link::round_trip(Duration::from_millis(200)));
    }
    until_diagnosed(&roles, &json!({ "cause": "not_reported" }));
    assert_eq!(load.stop().errors, Vec::<String>::new());
}

/// E8
#[test]
fn a_storage_node_can_go_back_until_the_last_role_is_upgraded() {
    const FORMAT: &str = "quoin_storage_node_disk_format";
    let mut roles = start();
    (1..=3).for_each(|number| manager(&mut roles, number, Version::Current));
    let gateway = roles.start_gateway("gateway-1");
    roles.quoin(&["volume", "create", "db", "--size", "16MiB"]).ok();
    let mut nbd = Nbd::open(gateway, "db").unwrap();
    nbd.write_fua(0, &[1; 8192]).unwrap();
    for node in ["node-1", "node-2"] {
        restart(&mut roles, "storage-node", node, Version::Current);
        roles.until_healthy();
    }
    roles.quoin(&["snapshot", "create", "db", "monday"]).ok();
    nbd.write_fua(0, &[2; 4096]).unwrap();
    assert_eq!(roles.metric("node-1", FORMAT), Ok(2.0));
    for (node, version) in
        [("node-1", Version::V0_2), ("node-1", Version::Current), ("node-3", Version::Current)]
    {
        restart(&mut roles, "storage-node", node, version);
        roles.until_healthy();
    }
    until("the disk to have the new format", PATIENCE, || match roles.metric("node-1", FORMAT)? {
        5.0 => Ok(()),
        format => Err(format.to_string()),
    });

    roles.end("node-1", Signal::TERM);
    roles.version = Version::V0_2;
    roles.start_again("storage-node", "node-1");
    roles.finish("node-1").code(1);
    assert!(roles.log("node-1").contains("superblock has format version 5"), "{}", roles.log("node-1"));
    assert!(nbd.read(0, 8192).unwrap() == [[2; 4096], [1; 4096]].concat());
}

/// N8: it would take its snapshot like any other, without a pause.
#[test]
fn an_old_gateway_cannot_be_part_of_a_group() {
    let mut roles = Roles::setup().open().start();
    roles.start_gateway("gateway-a");
    roles.version = Version::V0_2;
    let old = roles.start_gateway("gateway-b");
    for name in ["data", "log"] {
        roles.quoin(&["volume", "create", name, "--size", "16MiB"]).ok();
    }
    let _client = Nbd::open(old, "log").unwrap();
    let refusal = roles.quoin(&["snapshot", "create", "data", "log", "monday"]).code(1).stderr;
    assert!(refusal.contains("gateway-b runs an older version") && refusal.contains("upgrade"), "{refusal}");
    let listed = roles.quoin(&["snapshot", "list", "--output", "json"]).ok().json();
    assert_eq!(listed["snapshots"], serde_json::json!([]));
}

/// K2: it would serve ciphertext, and store plain data.
#[test]
fn an_old_gateway_gets_no_encrypted_volume() {
    let mut roles = Roles::setup().open().start();
    let setting = keys::provide(&roles.beside("keys"), &["tenant-a"]);
    roles.start_gateway_with("gateway-a", &setting);
    roles.version = Version::V0_2;
    let old = roles.start_gateway("gateway-b");
    roles.quoin(&["volume", "create", "db", "--size", "16MiB", "--encrypt", "tenant-a"]).ok();
    assert_refused(old, "db", "cannot serve encrypted volumes");
}

/// It would take a read of a snapshot for one of the volume, if it understood it at all.
#[test]
fn an_old_storage_node_never_answers_for_a_snapshot() {
    let mut roles = start();
    (1..=3).for_each(|number| manager(&mut roles, number, Version::Current));
    let gateway = roles.start_gateway("gateway-1");
    roles.quoin(&["volume", "create", "db", "--size", "64MiB"]).ok();
    let mut live = Nbd::open(gateway, "db").unwrap();
    live.write_fua(0, &[1; 4096]).unwrap();
    roles.quoin(&["snapshot", "create", "db", "monday"]).ok();
    live.write_fua(0, &[2; 4096]).unwrap();
    assert_refused(gateway, "db@monday", "upgrade the storage nodes");
    let path = roles.beside("monday.raw");
    let export = ["snapshot", "export", "db@monday", "--to", path.to_str().unwrap()];
    assert!(roles.quoin(&export).code(1).stderr.contains("upgrade the storage nodes"));

    restart(&mut roles, "storage-node", "node-3", Version::Current);
    roles.quoin(&export).ok();
    assert_eq!(std::fs::read(&path).unwrap()[..4096], [1; 4096]);
    let mut snapshot = Nbd::open(gateway, "db@monday").unwrap();
    assert_eq!(snapshot.read(0, 4096).unwrap(), [1; 4096]);

    roles.kill("node-3");
    snapshot.send(Command::Read(4096), 0, &[]).unwrap();
    live.write_fua(0, &[3; 4096]).unwrap();
    assert!(!snapshot.answers_within(Duration::from_secs(1)).unwrap());
    roles.start_again("storage-node", "node-3");
    assert_eq!(snapshot.receive().unwrap().1.unwrap(), [1; 4096]);
}

/// F6: it would serve zeros.
#[test]
fn an_old_gateway_is_refused_a_clone() {
    let mut roles = Roles::setup().open().start();
    let new = roles.start_gateway("gateway-1");
    roles.quoin(&["volume", "create", "db", "--size", "16MiB"]).ok();
    Nbd::open(new, "db").unwrap().write_fua(0, &[7; 4096]).unwrap();
    roles.quoin(&["volume", "create", "test", "--from", "db"]).ok();
    roles.quoin(&["volume", "create", "plain", "--size", "16MiB"]).ok();
    roles.version = Version::V0_2;
    let old = roles.start_gateway("gateway-2");
    Nbd::open(old, "plain").unwrap();
    assert!(Nbd::open(old, "test").is_err());
    assert!(Nbd::open(new, "test").unwrap().read(0, 4096).unwrap() == [7; 4096]);
}

#[test]
fn old_storage_nodes_serve_all_threads_of_a_gateway() {
    let mut roles = start();
    (1..=3).for_each(|number| manager(&mut roles, number, Version::Current));
    let nbd = roles.start_gateway_with("gateway-1", "threads_max = 2");
    let loads = ["a", "b"].map(|volume| {
        roles.quoin(&["volume", "create", volume, "--size", "32MiB"]).ok();
        (volume, Load::start(nbd, volume, PLAN))
    });
    loads.iter().for_each(|(_, load)| load.until_more(1000, PATIENCE));
    assert_eq!(roles.metric("gateway-1", "quoin_gateway_threads"), Ok(2.0));
    for (volume, load) in loads {
        let work = load.stop();
        assert_eq!(work.errors, [""; 0]);
        work.verify(&mut Nbd::open(nbd, volume).unwrap());
    }
    assert!(!roles.log("gateway-1").contains("the session with a storage node has ended"));
}
