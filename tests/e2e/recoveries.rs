//! Recoveries from a manager that does not know all that has happened to a volume.

use crate::PATIENCE;
use crate::managers::until_it_succeeds;
use crate::rebuild::{MANAGERS, NODES};
use quoin_e2e::{Cluster, Nbd, Roles, until};
use std::net::SocketAddr;

/// A cluster whose volume `db` begins with ones, its gateway, and a client. Managers 1 and 2 know of them.
fn cluster() -> (Roles, SocketAddr, Nbd) {
    let mut roles = Roles::setup().managers(3).start();
    let gateway = roles.start_gateway("gateway-1");
    roles.quoin(&["volume", "create", "db", "--size", "16MiB"]).ok();
    let client = overwrite(gateway, 0);
    for leader in ["1", "2"] {
        until_it_succeeds(&roles, &["manager", "transfer-leader", leader]);
    }
    (roles, gateway, client)
}

/// Checks what `db` begins with, and replaces it with the next higher byte.
#[track_caller]
fn overwrite(gateway: SocketAddr, byte: u8) -> Nbd {
    let mut nbd = until("a client", PATIENCE, || Nbd::open(gateway, "db").map_err(|error| error.to_string()));
    assert!(nbd.read(0, 4096).unwrap() == [byte; 4096]);
    nbd.write_fua(0, &[byte + 1; 4096]).unwrap();
    nbd
}

fn recover_from(roles: &mut Roles, manager: &str) {
    let directory = roles.beside(&format!("data/{manager}")).display().to_string();
    roles.quoin(&["manager", "recover", "--data-dir", &directory, "--yes"]).ok();
    roles.start_again("cluster-manager", manager);
    until_it_succeeds(roles, &["volume", "show", "db"]);
}

fn restart_gateway(roles: &mut Roles) {
    roles.kill("gateway-1");
    roles.start_again("gateway", "gateway-1");
}

#[test]
fn a_volume_that_was_written_between_two_recoveries_from_the_same_state_keeps_working() {
    let (mut roles, gateway, _client) = cluster();
    MANAGERS.iter().for_each(|manager| roles.kill(manager));
    recover_from(&mut roles, "manager-1");
    for byte in 1..4 {
        restart_gateway(&mut roles);
        overwrite(gateway, byte);
    }
    roles.kill("manager-1");
    recover_from(&mut roles, "manager-2");
    restart_gateway(&mut roles);
    overwrite(gateway, 4);
}

#[test]
fn what_the_recovered_manager_has_missed_is_adopted_from_the_disks() {
    let (mut roles, gateway, _client) = cluster();
    roles.kill("manager-1");
    until_it_succeeds(&roles, &["snapshot", "create", "db", "monday"]);
    roles.quoin(&["volume", "resize", "db", "--size", "32MiB"]).ok();
    roles.quoin(&["volume", "create", "test", "--from", "db@monday"]).ok();
    roles.start_node(4);
    until_it_succeeds(&roles, &["volume", "move", "db", "--from", "node-1", "--to", "node-4"]);
    overwrite(gateway, 1).write_fua(24 << 20, &[9; 4096]).unwrap();
    ["manager-2", "manager-3"].iter().for_each(|process| roles.kill(process));
    recover_from(&mut roles, "manager-1");
    until_it_succeeds(&roles, &["volume", "show", "test"]);
    // A change reaches the storage nodes only together with their lists.
    roles.quoin(&["snapshot", "create", "db", "tuesday"]).ok();
    for name in ["db@monday", "test"] {
        assert!(Nbd::open(gateway, name).unwrap().read(0, 4096).unwrap() == [1; 4096], "{name}");
    }
    assert!(overwrite(gateway, 2).read(24 << 20, 4096).unwrap() == [9; 4096]);
}

#[test]
fn the_newer_of_two_copies_wins_although_the_recovered_manager_takes_it_for_outdated() {
    let mut roles = Roles::setup().managers(3).start();
    let gateway = roles.start_gateway("gateway-1");
    roles.quoin(&["node", "drain", NODES[2]]).ok();
    roles.quoin(&["volume", "create", "db", "--size", "16MiB", "--copies", "2", "--min-copies", "1"]).ok();
    let _client = overwrite(gateway, 0);
    roles.kill("node-2");
    overwrite(gateway, 1);
    for leader in ["1", "2"] {
        until_it_succeeds(&roles, &["manager", "transfer-leader", leader]);
    }
    roles.kill("manager-1");
    roles.start_again("storage-node", "node-2");
    until("both copies to vote", PATIENCE, || {
        let shown = roles.quoin(&["volume", "show", "db", "--output", "json"]).answered()?.json();
        let segment = &shown["segments"][0];
        let votes = |index: usize| segment["replicas"][index]["role"] == "voter";
        if votes(0) && votes(1) { Ok(()) } else { Err(shown.to_string()) }
    });
    roles.kill("node-1");
    overwrite(gateway, 2);
    ["gateway-1", "node-2", "manager-2", "manager-3"].iter().for_each(|process| roles.kill(process));

    recover_from(&mut roles, "manager-1");
    roles.start_again("storage-node", "node-1");
    roles.start_again("gateway", "gateway-1");
    until("the status to name the node that is missing", PATIENCE, || {
        let said = roles.status()["problems"].to_string();
        if said.contains("`--lost node-2`") { Ok(()) } else { Err(said) }
    });
    roles.start_again("storage-node", "node-2");
    overwrite(gateway, 3);
}
