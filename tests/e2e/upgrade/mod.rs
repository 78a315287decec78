//! The last release and this version in one cluster, while clients work.

mod damage;
mod repository;

use crate::PATIENCE;
use quoin_e2e::load::Plan;
use quoin_e2e::processes::Signal;
use quoin_e2e::roles::Version;
use quoin_e2e::{Cluster, Load, Nbd, Roles, keys, run, until};
use serde_json::Value;
use std::net::SocketAddr;

const PLAN: Plan = Plan { clients: 2, blocks: 2048, reads_of_ten: 5, flush_every: 50, ..Plan::PLAIN };

fn restart(roles: &mut Roles, role: &str, name: &str, version: Version) {
    roles.end(name, Signal::TERM);
    roles.version = version;
    roles.start_again(role, name);
    roles.until_ready();
}

fn manager(roles: &mut Roles, number: u64, version: Version) {
    restart(roles, "cluster-manager", &format!("manager-{number}"), version);
}

fn until_metric_is(roles: &Roles, node: &str, name: &str, wanted: f64) {
    until(&format!("{name} of {node}"), PATIENCE, || {
        let value = roles.metric(node, &format!("quoin_storage_node_{name}"))?;
        if value == wanted { Ok(()) } else { Err(value.to_string()) }
    });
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

/// Runs a command of this version.
fn json_of(roles: &Roles, version: Version, arguments: &[&str]) -> Value {
    let mut command = version.quoin(arguments);
    command.args(["--output", "json", "--manager", &roles.managers]);
    run(command.envs(roles.identity().map(|file| ("QUOIN_IDENTITY", file))), PATIENCE).ok().json()
}

/// Where the copies of a volume are. Each manager works that out by itself, so all versions must agree.
fn places(roles: &Roles, version: Version, volume: &str) -> Vec<String> {
    let shown = json_of(roles, version, &["volume", "show", volume]);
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
fn a_secure_cluster_is_upgraded_under_load_with_the_managers_first() {
    let (old, new) = (Version::Released, Version::Current);
    let roles = &mut Roles::setup().managers(3).version(old).start();
    let nbd = roles.start_gateway("gateway-1");
    json_of(roles, old, &["volume", "create", "db", "--size", "64MiB"]);
    let load = Load::start(nbd, "db", PLAN);

    (1..=2).for_each(|number| manager(roles, number, new));
    let_lead(roles, [new, new, old], new);
    use_what_the_release_knows(roles);
    roles.quoin(&["volume", "create", "mixed", "--size", "100GiB", "--copies", "2"]).ok();
    roles.quoin(&["snapshot", "create", "db", "mixed"]).ok();
    let placed = places(roles, old, "mixed");
    assert!(roles.quoin(&["volume", "delete", "mixed"]).code(1).stderr.contains("This deletion is final"));

    manager(roles, 2, old);
    let_lead(roles, [new, old, old], old);
    assert_eq!(places(roles, old, "mixed"), placed);
    roles.quoin(&["volume", "delete", "mixed", "--yes"]).ok();

    (2..=3).for_each(|number| manager(roles, number, new));
    roles.quoin(&["snapshot", "create", "db", "upgraded"]).ok();
    use_what_the_release_knows(roles);
    upgrade_nodes(roles, &load);
    roles.until_healthy();
    let work = load.stop();
    assert_eq!(work.errors, Vec::<String>::new());
    restart(roles, "gateway", "gateway-1", new);
    work.verify(&mut Nbd::open(nbd, "db").unwrap());
    assert_eq!(json_of(roles, old, &["status"])["volumes"][0]["snapshots"].as_array().map(Vec::len), Some(2));
    assert_eq!(roles.status()["security"], "secure");
}

/// Upgrades the storage nodes while the managers stay old, and checks what the load has written to `db`.
fn upgrade_nodes_first(roles: &mut Roles, nbd: SocketAddr, load: Load) {
    upgrade_nodes(roles, &load);
    roles.until_healthy();
    // A storage node can go back, too.
    restart(roles, "storage-node", "node-1", Version::Released);
    for copies in ["2", "3"] {
        roles.quoin(&["volume", "set-copies", "db", copies]).ok();
        roles.until_healthy();
    }
    use_what_the_release_knows(roles);
    let work = load.stop();
    assert_eq!(work.errors, Vec::<String>::new());
    work.verify(&mut Nbd::open(nbd, "db").unwrap());
}

/// Opens a volume, and waits until the managers know of the client. When it leaves, what they know is out of date.
fn open_and_be_seen(roles: &Roles, gateway: SocketAddr, volume: &str) -> Nbd {
    let client = Nbd::open(gateway, volume).unwrap();
    until("the managers to know of the client", PATIENCE, || {
        let shown = roles.json(&["volume", "show", volume]);
        if shown["attachment"]["clients"] == 1 { Ok(()) } else { Err(shown.to_string()) }
    });
    client
}

/// Clones, resizes, rolls back and deletes an encrypted volume while this gateway has it attached.
fn change_an_attached_volume(roles: &Roles, gateway: SocketAddr) {
    roles.quoin(&["volume", "create", "used", "--size", "16MiB", "--encrypt", "tenant"]).ok();
    let mut client = open_and_be_seen(roles, gateway, "used");
    client.write_fua(0, &[1; 4096]).unwrap();
    roles.quoin(&["snapshot", "create", "used", "monday"]).ok();
    client.write_fua(0, &[2; 4096]).unwrap();
    roles.quoin(&["volume", "create", "clone", "--from", "used@monday"]).ok();
    for export in ["used@monday", "clone"] {
        assert!(Nbd::open(gateway, export).unwrap().read(0, 4096).unwrap() == [1; 4096], "{export}");
    }

    roles.quoin(&["volume", "resize", "used", "--size", "32MiB"]).ok();
    let mut grown = Nbd::open(gateway, "used").unwrap();
    assert_eq!(grown.size, 32 << 20);
    grown.write_fua(24 << 20, &[3; 4096]).unwrap();

    drop((client, grown));
    roles.quoin(&["volume", "rollback", "used", "monday", "--yes"]).ok();
    let mut client = open_and_be_seen(roles, gateway, "used");
    assert!(client.read(0, 4096).unwrap() == [1; 4096]);
    assert!(client.read(24 << 20, 4096).unwrap() == [0; 4096]);

    roles.quoin(&["volume", "delete", "used", "--yes"]).code(1);
    drop(client);
    roles.quoin(&["volume", "delete", "used", "--yes"]).ok();
    roles.quoin(&["volume", "show", "used"]).code(3);
}

fn start_gateway_with_key(roles: &mut Roles) -> SocketAddr {
    let setting = keys::provide(&roles.beside("keys"), &["tenant"]);
    roles.start_gateway_with("gateway-1", &setting)
}

#[test]
fn gateways_and_storage_nodes_work_with_managers_of_the_last_release() {
    let mut roles = Roles::setup().version(Version::Released).start();
    roles.version = Version::Current;
    let gateway = start_gateway_with_key(&mut roles);
    roles.quoin(&["volume", "create", "db", "--size", "64MiB"]).ok();
    let load = Load::start(gateway, "db", PLAN);
    roles.quoin(&["snapshot", "create", "db", "first"]).ok();
    upgrade_nodes_first(&mut roles, gateway, load);
    change_an_attached_volume(&roles, gateway);
}

#[test]
fn managers_work_with_gateways_and_storage_nodes_of_the_last_release() {
    let mut roles = Roles::setup().version(Version::Released).start();
    manager(&mut roles, 1, Version::Current);
    roles.version = Version::Released;
    let gateway = start_gateway_with_key(&mut roles);
    // The release formats a new disk in an old format, and waits for the managers' order to raise it.
    roles.start_node(4);
    until_metric_is(&roles, "node-4", "disk_format", 5.0);
    json_of(&roles, Version::Released, &["status", "--wait"]);
    change_an_attached_volume(&roles, gateway);

    // The release's gateway is its steward in the bin, and must not trim it.
    until("a steward to have checked the volume", PATIENCE, || {
        let shown = roles.try_json(&["volume", "list", "--all"])?["volumes"][1].clone();
        let is_checked = shown["attachment"].is_null() && !shown["bin"].is_null();
        if is_checked { Ok(()) } else { Err(shown.to_string()) }
    });
    roles.quoin(&["volume", "undelete", "used"]).ok();
    assert!(Nbd::open(gateway, "used").unwrap().read(0, 4096).unwrap() == [1; 4096]);
}

#[test]
fn the_nodes_and_gateways_of_a_cluster_that_this_version_has_founded_go_back_to_the_last_release() {
    let old = Version::Released;
    let mut roles = Roles::setup().managers(3).start();
    let gateway = start_gateway_with_key(&mut roles);
    roles.quoin(&["volume", "create", "db", "--size", "64MiB"]).ok();
    let load = Load::start(gateway, "db", PLAN);
    roles.quoin(&["snapshot", "create", "db", "first"]).ok();
    for node in ["node-1", "node-2", "node-3"] {
        restart(&mut roles, "storage-node", node, old);
        roles.until_healthy();
        load.until_more(200, PATIENCE);
    }
    let work = load.stop();
    assert_eq!(work.errors, Vec::<String>::new());
    restart(&mut roles, "gateway", "gateway-1", old);
    work.verify(&mut Nbd::open(gateway, "db").unwrap());
    change_an_attached_volume(&roles, gateway);
}
