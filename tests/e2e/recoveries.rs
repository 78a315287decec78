//! Recoveries from a manager that does not know all that has happened to a volume.

use crate::PATIENCE;
use crate::managers::until_it_succeeds;
use crate::rebuild::{MANAGERS, NODES, inventory, rebuild, start_all};
use quoin_e2e::processes::Signal;
use quoin_e2e::{Cluster, Nbd, Roles, until};
use std::fs;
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
fn copies_that_were_changed_without_the_recovered_manager_say_so_and_a_rebuild_opens_them() {
    let (mut roles, gateway, _client) = cluster();
    roles.kill("manager-1");
    until_it_succeeds(&roles, &["volume", "set-copies", "db", "2"]);
    restart_gateway(&mut roles);
    overwrite(gateway, 1);
    ["gateway-1", "manager-2", "manager-3"].iter().for_each(|process| roles.kill(process));
    recover_from(&mut roles, "manager-1");
    roles.start_again("gateway", "gateway-1");
    until("the copies to say why they do not open", PATIENCE, || {
        let said = roles.quoin(&["volume", "show", "db"]).stdout;
        if said.contains("it knows of a later change") { Ok(()) } else { Err(said) }
    });

    ["gateway-1", "manager-1"].iter().for_each(|process| roles.kill(process));
    MANAGERS.iter().for_each(|manager| fs::remove_dir_all(roles.beside(&format!("data/{manager}"))).unwrap());
    for node in NODES {
        roles.end(node, Signal::TERM);
        inventory(&roles, node).ok();
    }
    rebuild(&roles, &NODES, &["--yes"]).ok();
    start_all(&mut roles, &NODES);
    overwrite(gateway, 2);
}
