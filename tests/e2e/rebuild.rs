//! The drill of docs/cluster/managers.md for the loss of all cluster managers.

use crate::PATIENCE;
use quoin_e2e::load::Plan;
use quoin_e2e::{Cluster, Load, Nbd, Ran, Roles, keys, until};
use serde_json::Value;
use std::fs;

pub(crate) const MANAGERS: [&str; 3] = ["manager-1", "manager-2", "manager-3"];
pub(crate) const NODES: [&str; 3] = ["node-1", "node-2", "node-3"];

fn path(roles: &Roles, name: &str) -> String {
    roles.beside(name).display().to_string()
}

pub(crate) fn inventory(roles: &Roles, node: &str) -> Ran {
    roles.quoin(&["disk", "inventory", &path(roles, &format!("data/{node}")), "--to", &path(roles, node)])
}

pub(crate) fn rebuild(roles: &Roles, nodes: &[&str], more: &[&str]) -> Ran {
    let (files, dir): (Vec<String>, _) =
        (nodes.iter().map(|node| path(roles, node)).collect(), path(roles, "data/manager-1"));
    let files: Vec<&str> = files.iter().map(String::as_str).collect();
    roles.quoin(&[&["manager", "rebuild", "--data-dir", &dir, "--id", "1"], more, &files].concat())
}

/// Sets a label, and waits until the catalogs of these nodes have it, and so everything before it.
pub(crate) fn until_catalogued(roles: &Roles, nodes: &[&str]) {
    roles.quoin(&["node", "label", "node-1", "rack=last-word"]).ok();
    until("the catalogs to be written", PATIENCE, || {
        let has_it = |node: &&str| {
            fs::read(roles.beside(&format!("data/{node}/catalog")))
                .is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains("last-word"))
        };
        if nodes.iter().all(has_it) { Ok(()) } else { Err("not all".to_owned()) }
    });
}

pub(crate) fn lose_managers(roles: &mut Roles) {
    for manager in MANAGERS {
        roles.kill(manager);
        fs::remove_dir_all(roles.beside(&format!("data/{manager}"))).unwrap();
    }
}

pub(crate) fn start_all(roles: &mut Roles, nodes: &[&str]) {
    MANAGERS.iter().for_each(|manager| roles.start_again("cluster-manager", manager));
    nodes.iter().for_each(|node| roles.start_again("storage-node", node));
    roles.start_again("gateway", "gateway-1");
    until("the first manager to answer", PATIENCE, || {
        let ran = roles.quoin(&["status"]);
        if ran.code == Some(0) { Ok(()) } else { Err(ran.stderr) }
    });
    for (number, address) in (1..).zip(roles.managers.split(',')).skip(1) {
        roles.quoin(&["manager", "add", &format!("{number}={address}")]).ok();
    }
    MANAGERS.iter().chain(nodes).chain(&["gateway-1"]).for_each(|process| roles.until_process_ready(process));
}

/// Everything that operators have set.
fn settings(roles: &Roles) -> Vec<Value> {
    let json = |command: &[&str]| roles.quoin(&[command, &["--output", "json"]].concat()).ok().json();
    let mut volume = json(&["volume", "show", "db"]);
    for snapshot in volume["snapshots"].as_array_mut().unwrap() {
        // These follow the clients' writes.
        (snapshot["changed_bytes"], snapshot["freed_bytes"]) = (Value::Null, Value::Null);
    }
    let mut settings = ["id", "size_bytes", "replicas", "durability", "snapshots", "local", "iscsi"]
        .map(|key| volume[key].clone())
        .to_vec();
    settings.extend([
        json(&["quota", "list"])["quotas"].take(),
        json(&["policy", "list"])["policies"][0]["keep"].take(),
        json(&["node", "show", "node-1"])["labels"].take(),
        roles.status()["cluster_id"].take(),
    ]);
    settings
}

#[test]
fn all_managers_are_lost_while_clients_write_and_one_copy_is_behind() {
    let mut roles = Roles::setup().managers(3).start();
    let address = roles.start_gateway("gateway-1");
    roles
        .quoin(&["volume", "create", "db", "--size", "20GiB", "--durability", "write-through", "--local"])
        .ok();
    roles.quoin(&["volume", "create", "deleted", "--size", "1GiB"]).ok();
    roles.quoin(&["quota", "set", "db", "1TiB"]).ok();
    Nbd::open(address, "db").unwrap().write(17 << 30, &[7; 65536]).unwrap();
    let load = Load::start(address, "db", Plan { clients: 4, blocks: 2048, reads_of_ten: 2, ..Plan::PLAIN });
    roles.quoin(&["snapshot", "create", "db", "monday"]).ok();
    // Its next run is far off, so the snapshots are the same after the rebuild.
    roles.quoin(&["policy", "set", "rare", "--every", "366d", "--keep", "yearly=3"]).ok();
    roles.quoin(&["volume", "set", "db", "--policy", "rare"]).ok();
    until("the policy's first snapshot", PATIENCE, || {
        let shown = roles.try_json(&["policy", "show", "rare"])?;
        if shown["volumes"][0]["snapshots"] == 1 { Ok(()) } else { Err(shown.to_string()) }
    });
    roles.kill("node-3");
    roles.quoin(&["volume", "delete", "deleted", "--now", "--yes"]).ok();
    until_catalogued(&roles, &NODES[..2]);
    let before = settings(&roles);

    lose_managers(&mut roles);
    load.until_more(500, PATIENCE);
    assert!(inventory(&roles, "node-1").code(1).stderr.contains("in use"));
    ["node-1", "node-2", "gateway-1"].iter().for_each(|process| roles.kill(process));
    let work = load.stop();
    NODES.iter().for_each(|node| drop(inventory(&roles, node).ok()));
    let found = rebuild(&roles, &NODES, &[]).ok().stdout;
    println!("{found}");
    assert!(
        found.contains("whole") && !found.contains("deleted") && !roles.beside("data/manager-1").exists()
    );
    rebuild(&roles, &NODES, &["--yes"]).ok();
    assert!(rebuild(&roles, &NODES, &["--yes"]).code(1).stderr.contains("already belongs to a cluster"));

    start_all(&mut roles, &NODES);
    assert_eq!(settings(&roles), before);
    let mut nbd = Nbd::open(address, "db").unwrap();
    work.verify(&mut nbd);
    assert!(nbd.read(17 << 30, 65536).unwrap() == [7; 65536]);
    roles.until_healthy();
    roles.quoin(&["volume", "create", "next", "--size", "1GiB"]).ok();
}

#[test]
fn a_disk_that_is_lost_with_the_managers_must_be_named_and_its_copies_are_made_again() {
    let mut roles = Roles::setup().managers(3).start();
    let setting = keys::provide(&roles.beside("keys"), &["tenant-a"]);
    let address = roles.start_gateway_with("gateway-1", &setting);
    roles.quoin(&["volume", "create", "secret", "--size", "64MiB", "--encrypt", "tenant-a"]).ok();
    Nbd::open(address, "secret").unwrap().write_fua(0, &[8; 65536]).unwrap();
    roles.quoin(&["volume", "create", "db", "--size", "64MiB"]).ok();
    Nbd::open(address, "db").unwrap().write_fua(0, &[7; 65536]).unwrap();
    roles.quoin(&["volume", "create", "clone", "--from", "db"]).ok();
    until_catalogued(&roles, &NODES);
    lose_managers(&mut roles);
    NODES.iter().chain(&["gateway-1"]).for_each(|process| roles.kill(process));
    fs::remove_dir_all(roles.beside("data/node-3")).unwrap();
    NODES[..2].iter().for_each(|node| drop(inventory(&roles, node).ok()));

    assert!(rebuild(&roles, &["node-1.toml"], &[]).code(1).stderr.contains("another kind of file"));
    assert!(rebuild(&roles, &NODES[..2], &["--yes"]).code(1).stderr.contains("--lost node-3"));
    assert!(
        rebuild(&roles, &NODES[..1], &["--yes", "--lost", "node-2,node-3"])
            .code(1)
            .stderr
            .contains("doubtful")
    );
    rebuild(&roles, &NODES[..2], &["--yes", "--lost", "node-3"]).ok();
    start_all(&mut roles, &NODES[..2]);
    // Its key was lost with its disk.
    roles.token("storage-node", "node-3");
    roles.start_again("storage-node", "node-3");
    roles.until_ready();
    let mut nbd = Nbd::open(address, "db").unwrap();
    let mut clone = Nbd::open(address, "clone").unwrap();
    let mut secret = Nbd::open(address, "secret").unwrap();
    roles.until_healthy();
    roles.kill("node-1");
    assert!(nbd.read(0, 65536).unwrap() == [7; 65536]);
    assert!(clone.read(0, 65536).unwrap() == [7; 65536]);
    assert!(secret.read(0, 65536).unwrap() == [8; 65536]);
}

#[test]
fn an_encrypted_volume_that_the_recovered_manager_has_missed_comes_back_with_its_key() {
    let mut roles = Roles::setup().managers(3).start();
    let setting = keys::provide(&roles.beside("keys"), &["tenant-a"]);
    let address = roles.start_gateway_with("gateway-1", &setting);
    roles.kill("manager-1");
    roles.quoin(&["volume", "create", "secret", "--size", "64MiB", "--encrypt", "tenant-a"]).ok();
    Nbd::open(address, "secret").unwrap().write_fua(0, &[8; 65536]).unwrap();
    NODES.iter().chain(&["gateway-1"]).for_each(|process| roles.kill(process));
    for manager in &MANAGERS[1..] {
        roles.kill(manager);
        fs::remove_dir_all(roles.beside(&format!("data/{manager}"))).unwrap();
    }
    roles.quoin(&["manager", "recover", "--data-dir", &path(&roles, "data/manager-1"), "--yes"]).ok();
    start_all(&mut roles, &NODES);
    assert!(Nbd::open(address, "secret").unwrap().read(0, 65536).unwrap() == [8; 65536]);
}
