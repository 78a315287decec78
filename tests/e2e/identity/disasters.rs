//! Secure clusters that lose their managers, with and without the CA's file.

use super::*;
use crate::rebuild::{inventory, lose_managers, rebuild, start_all, until_catalogued};
use quoin_e2e::Nbd;
use std::fs;
use std::net::SocketAddr;

/// A cluster with data, an admin who never calls, and one who is revoked.
fn in_use() -> (Roles, SocketAddr) {
    let mut roles = Roles::setup().managers(3).start();
    let gateway = roles.start_gateway("gateway-1");
    command(&roles, "volume create db --size 16MiB").ok();
    Nbd::open(gateway, "db").unwrap().write_fua(0, &[7; 4096]).unwrap();
    for name in ["alice", "mallory"] {
        let login = format!("login {}", roles.token("admin", name).display());
        command_as(&roles, &roles.beside(&format!("{name}.pem")), &login).ok();
    }
    command(&roles, "identity revoke admin/mallory").ok();
    until_catalogued(&roles, &NODES);
    (roles, gateway)
}

fn rebuild_managers(roles: &mut Roles) {
    lose_managers(roles);
    NODES.iter().chain(&["gateway-1"]).for_each(|process| roles.kill(process));
    NODES.iter().for_each(|node| drop(inventory(roles, node).ok()));
    rebuild(roles, &NODES, &["--yes"]).ok();
}

fn recover_manager(roles: &mut Roles) {
    MANAGERS.iter().chain(&NODES).chain(&["gateway-1"]).for_each(|process| roles.kill(process));
    MANAGERS[1..].iter().for_each(|lost| fs::remove_dir_all(roles.beside(&format!("data/{lost}"))).unwrap());
    let recover = format!("manager recover --yes --data-dir {}", roles.beside("data/manager-1").display());
    assert!(command(roles, &recover).ok().stdout.contains("revoke them again"));
}

fn assert_whole(roles: &Roles, gateway: SocketAddr) {
    assert!(Nbd::open(gateway, "db").unwrap().read(0, 4096).unwrap() == [7; 4096]);
    assert_eq!(roles.status()["security"], "secure");
}

#[test]
fn managers_come_back_with_their_ca_and_its_revocations() {
    let (mut roles, gateway) = in_use();
    for disaster in [rebuild_managers, recover_manager] {
        disaster(&mut roles);
        start_all(&mut roles, &NODES);
        assert_whole(&roles, gateway);
        assert_refused(command_as(&roles, &roles.beside("mallory.pem"), "status"), "was revoked");
        let listed = command(&roles, "identity list --output json").ok().json();
        assert!(listed["members"].to_string().contains("admin/alice"), "{listed}");
        assert_eq!(listed["may_lack_members"], true);
    }
}

#[test]
fn managers_come_back_with_a_new_ca_and_everybody_joins_again() {
    let (mut roles, gateway) = in_use();
    for disaster in [rebuild_managers, recover_manager] {
        disaster(&mut roles);
        fs::remove_file(roles.beside("ca.pem")).unwrap();
        roles.new_ca("ca.pem");
        roles.start_again("cluster-manager", "manager-1");
        until_it_succeeds(&roles, "identity list");
        until("the new CA to be recorded", PATIENCE, || {
            let listed = command(&roles, "identity list --output json").answered()?.json();
            let own = Authority::load(&roles.beside("ca.pem")).unwrap().id();
            if listed["cas"][0] == quoin_types::hex::encode(&own) { Ok(()) } else { Err(listed.to_string()) }
        });
        NODES.iter().for_each(|node| drop(roles.token("storage-node", node)));
        roles.token("gateway", "gateway-1");
        roles.kill("manager-1");
        start_all(&mut roles, &NODES);
        assert_whole(&roles, gateway);
        assert_refused(command_as(&roles, &roles.beside("mallory.pem"), "status"), "another CA");
        until_catalogued(&roles, &NODES);
    }
}
