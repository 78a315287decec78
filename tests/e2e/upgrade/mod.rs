//! The last release and this version in one cluster, while clients work.

mod closing;

use crate::PATIENCE;
use crate::snapshot_reads::assert_refused;
use crate::why_slow::{COMMITS, until_diagnosed};
use quoin_e2e::command::released_quoin;
use quoin_e2e::load::Plan;
use quoin_e2e::nbd::Command;
use quoin_e2e::network::Link;
use quoin_e2e::processes::Signal;
use quoin_e2e::roles::Version;
use quoin_e2e::{Load, Nbd, Roles, keys, run, until};
use serde_json::{Value, json};
use std::time::Duration;

const PLAN: Plan = Plan { clients: 2, blocks: 1024, reads_of_ten: 5, flush_every: 50 };

fn restart(roles: &mut Roles, role: &str, name: &str, version: Version) {
    roles.end(name, Signal::TERM);
    roles.version = version;
    roles.start_again(role, name);
    roles.until_ready();
}

fn manager(roles: &mut Roles, number: u64, version: Version) {
    restart(roles, "cluster-manager", &format!("manager-{number}"), version);
}

/// Restarts leaders until one of this version leads.
fn let_lead(roles: &mut Roles, versions: [Version; 3], wanted: Version) {
    until("the right version to lead", PATIENCE, || {
        let status = roles.status();
        let mut managers = status["managers"].as_array().expect("managers").iter();
        let leader = managers.position(|manager| manager["leader"] == true).ok_or("nobody leads")?;
        if versions[leader] == wanted {
            return Ok(());
        }
        manager(roles, leader as u64 + 1, versions[leader]);
        Err(status["managers"].to_string())
    });
}

/// Runs a command of the release.
fn released(roles: &Roles, arguments: &[&str]) -> Value {
    run(released_quoin(arguments).args(["--output", "json", "--manager", &roles.managers]), PATIENCE)
        .ok()
        .json()
}

/// Where the copies of a volume are. Each manager works that out by itself, so all versions must agree.
fn places(roles: &Roles, volume: &str) -> Vec<String> {
    let shown = released(roles, &["volume", "show", volume]);
    let segments = shown["segments"].as_array().expect("segments").iter();
    let copies = segments.flat_map(|segment| segment["replicas"].as_array().expect("copies"));
    copies.map(|copy| format!("{} on {}", copy["id"], copy["node"])).collect()
}

/// Nothing that the release can do has to wait for the end of an upgrade.
fn use_what_the_release_knows(roles: &Roles) {
    for command in [
        "node cordon node-1",
        "node uncordon node-1",
        "quota set a 1GiB",
        "volume create near --size 1GiB --local",
        "volume delete near --yes",
    ] {
        roles.quoin(&command.split(' ').collect::<Vec<_>>()).ok();
    }
}

/// Upgrades the storage nodes one by one. Each misses writes, and gets them from the others.
fn upgrade_nodes(roles: &mut Roles, load: &Load) {
    for node in ["node-1", "node-2", "node-3"] {
        roles.end(node, Signal::TERM);
        roles.until_missed(node);
        load.until_more(200, PATIENCE);
        roles.version = Version::Current;
        roles.start_again("storage-node", node);
        roles.until_ready();
        load.until_more(200, PATIENCE);
    }
}

#[test]
fn a_cluster_is_upgraded_under_load_with_the_managers_first() {
    use Version::{Current, Released};
    let mut roles = Roles::start_released();
    let nbd = roles.start_gateway("gateway-1");
    released(&roles, &["volume", "create", "db", "--size", "64MiB"]);
    let load = Load::start(nbd, "db", PLAN);

    (1..=2).for_each(|number| manager(&mut roles, number, Current));
    let_lead(&mut roles, [Current, Current, Released], Current);
    use_what_the_release_knows(&roles);
    roles.quoin(&["volume", "create", "mixed", "--size", "100GiB", "--replicas", "2"]).ok();
    roles.quoin(&["snapshot", "create", "db", "mixed"]).ok();
    let placed = places(&roles, "mixed");

    // Until the last manager is upgraded, the others can go back.
    manager(&mut roles, 2, Released);
    let_lead(&mut roles, [Current, Released, Released], Released);
    assert_eq!(places(&roles, "mixed"), placed);
    roles.quoin(&["volume", "delete", "mixed", "--yes"]).ok();

    (2..=3).for_each(|number| manager(&mut roles, number, Current));
    roles.quoin(&["snapshot", "create", "db", "upgraded"]).ok();
    until_diagnosed(&roles, &json!({ "cause": "unknown", "figures": null }));
    upgrade_nodes(&mut roles, &load);
    roles.until_healthy();
    let work = load.stop();
    assert_eq!(work.errors, Vec::<String>::new());
    restart(&mut roles, "gateway", "gateway-1", Current);
    work.verify(&mut Nbd::open(nbd, "db").unwrap()).unwrap();
    assert_eq!(released(&roles, &["status"])["volumes"][0]["snapshots"].as_array().map(Vec::len), Some(2));

    // Now that all managers have been upgraded, the release must not take part with what it understands of the state.
    roles.end("manager-3", Signal::TERM);
    roles.version = Released;
    roles.start_again("cluster-manager", "manager-3");
    roles.finish("manager-3").code(1);
}

#[test]
fn gateways_and_storage_nodes_work_with_managers_of_the_last_release() {
    let mut roles = Roles::start_released();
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
    upgrade_nodes(&mut roles, &load);
    roles.until_healthy();
    // A storage node can go back, too.
    restart(&mut roles, "storage-node", "node-1", Version::Released);
    for copies in ["2", "3"] {
        roles.quoin(&["volume", "set-replicas", "db", copies]).ok();
        roles.until_healthy();
    }
    use_what_the_release_knows(&roles);
    let work = load.stop();
    assert_eq!(work.errors, Vec::<String>::new());
    work.verify(&mut Nbd::open(nbd, "db").unwrap()).unwrap();
}

#[test]
fn the_time_of_storage_nodes_of_the_last_release_is_not_taken_for_the_network() {
    let mut roles = Roles::start_released_on_network();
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
    let mut roles = Roles::start_released();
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
        [("node-1", Version::Released), ("node-1", Version::Current), ("node-3", Version::Current)]
    {
        restart(&mut roles, "storage-node", node, version);
        roles.until_healthy();
    }
    until("the disk to have the new format", PATIENCE, || match roles.metric("node-1", FORMAT)? {
        3.0 => Ok(()),
        format => Err(format.to_string()),
    });

    roles.end("node-1", Signal::TERM);
    roles.version = Version::Released;
    roles.start_again("storage-node", "node-1");
    roles.finish("node-1").code(1);
    assert!(roles.log("node-1").contains("superblock has format version 3"), "{}", roles.log("node-1"));
    assert!(nbd.read(0, 8192).unwrap() == [[2; 4096], [1; 4096]].concat());
}

/// N8: it would take its snapshot like any other, without a pause.
#[test]
fn a_released_gateway_cannot_be_part_of_a_group() {
    let mut roles = Roles::start();
    roles.start_gateway("gateway-a");
    roles.version = Version::Released;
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
fn a_released_gateway_gets_no_encrypted_volume() {
    let mut roles = Roles::start();
    let setting = keys::provide(&roles.beside("keys"), &["tenant-a"]);
    roles.start_gateway_with("gateway-a", &setting);
    roles.version = Version::Released;
    let old = roles.start_gateway("gateway-b");
    roles.quoin(&["volume", "create", "db", "--size", "16MiB", "--encrypt", "tenant-a"]).ok();
    assert_refused(old, "db", "cannot serve encrypted volumes");
}

/// It would take a read of a snapshot for one of the volume, if it understood it at all.
#[test]
fn a_storage_node_of_the_last_release_never_answers_for_a_snapshot() {
    let mut roles = Roles::start_released();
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
fn a_gateway_of_the_last_release_is_refused_a_clone() {
    let mut roles = Roles::start();
    let new = roles.start_gateway("gateway-1");
    roles.quoin(&["volume", "create", "db", "--size", "16MiB"]).ok();
    Nbd::open(new, "db").unwrap().write_fua(0, &[7; 4096]).unwrap();
    roles.quoin(&["volume", "create", "test", "--from", "db"]).ok();
    roles.quoin(&["volume", "create", "plain", "--size", "16MiB"]).ok();
    roles.version = Version::Released;
    let old = roles.start_gateway("gateway-2");
    Nbd::open(old, "plain").unwrap();
    assert!(Nbd::open(old, "test").is_err());
    assert!(Nbd::open(new, "test").unwrap().read(0, 4096).unwrap() == [7; 4096]);
}

#[test]
fn released_storage_nodes_serve_all_threads_of_a_gateway() {
    let mut roles = Roles::start_released();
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
        work.verify(&mut Nbd::open(nbd, volume).unwrap()).unwrap();
    }
    assert!(!roles.log("gateway-1").contains("the session with a storage node has ended"));
}
