//! An open cluster is closed, loses a gateway, and gets a new CA, all while clients write.

use super::*;
use crate::PATIENCE;
use quoin_e2e::load::{Load, Plan, Record};
use quoin_e2e::{Cluster, Nbd, Roles};
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

const PLAN: Plan = Plan {
    clients: 2,
    blocks: 64,
    is_shared: true,
    reads_of_ten: 5,
    interval: Duration::from_millis(5),
    ..Plan::PLAIN
};
const PATTERN: &[u8; 16] = b"plain-text-probe";

/// Whether the pattern shows on the network while it is written, read, and copied to a node that has missed it.
fn is_visible(roles: &mut Roles, gateway: SocketAddr) -> bool {
    let found = roles.network().search(PATTERN);
    let (mut nbd, data) = (Nbd::open(gateway, "db").unwrap(), PATTERN.repeat(4096));
    roles.kill("node-3");
    roles.until_missed("node-3");
    nbd.write_fua(8 << 20, &data).unwrap();
    // A snapshot makes the node pull from its peers, and not only take the writes that the gateway has kept.
    command(roles, "snapshot create db probe").ok();
    roles.start_again("storage-node", "node-3");
    roles.until_healthy();
    assert!(nbd.read(8 << 20, 65536).unwrap() == data);
    assert!(Nbd::open(gateway, "db@probe").unwrap().read(8 << 20, 65536).unwrap() == data);
    until_it_succeeds(roles, "snapshot delete db probe");
    found.load(Ordering::Relaxed) > 0
}

fn join(roles: &mut Roles, role: &str, name: &str) {
    roles.set(name, "join", &quoted(&roles.token(role, name)));
    restart(roles, role, name);
    until_logged(roles, name, "joined the cluster");
}

fn finish(clients: Load) {
    clients.until_more(100, PATIENCE);
    assert_eq!(clients.stop().errors, [""; 0]);
}

#[test]
fn a_cluster_is_closed_and_gets_a_new_ca_while_clients_write() {
    let mut roles = Roles::setup().open().managers(3).on_network().start();
    let gateway = roles.start_gateway("gateway-1");
    command(&roles, "volume create db --size 16MiB").ok();
    let record = Record::default();
    let stolen = roles.start_gateway("gateway-2");
    let clients = record.clients(gateway, "db", PLAN);
    assert_eq!(roles.status()["security"], "open");
    assert!(command(&roles, "status").ok().stdout.contains("it is open"));
    assert!(is_visible(&mut roles, gateway), "the capture works");

    let old = roles.new_ca("ca.pem");
    give_cas(&mut roles, &[&old]);
    assert_refused(command(&roles, "token create --role admin --name mallory"), "needs a certificate");
    roles.identity = Some(old.clone());
    for node in NODES {
        join(&mut roles, "storage-node", node);
        roles.until_healthy();
    }
    // A gateway's restart ends its clients' connections.
    finish(clients);
    join(&mut roles, "gateway", "gateway-1");
    let clients = record.clients(gateway, "db", PLAN);
    command(&roles, "volume create other --size 16MiB").ok();
    Nbd::open(stolen, "other").unwrap().write_fua(0, &[1; 4096]).unwrap();
    assert_refused(command(&roles, "identity require"), "would be shut out: gateway/gateway-2");
    join(&mut roles, "gateway", "gateway-2");
    command(&roles, "identity require").ok();
    assert_eq!(roles.status()["security"], "secure");
    roles.identity = None;
    assert_refused(command(&roles, "volume list"), "requires a certificate");
    roles.identity = Some(old.clone());
    let mut thief = Nbd::open(stolen, "other").unwrap();
    thief.write_fua(0, &[2; 4096]).unwrap();
    assert!(!is_visible(&mut roles, gateway));

    command(&roles, "identity revoke gateway/gateway-2").ok();
    NODES.iter().for_each(|node| until_logged(&roles, node, "gateway/gateway-2 was revoked"));
    until_logged(&roles, "gateway-2", "was revoked");
    thief.send(quoin_e2e::nbd::Command::Write { fua: true }, 0, &[3; 4096]).unwrap();
    clients.until_more(200, PATIENCE);
    assert!(!thief.answers_within(Duration::from_millis(100)).unwrap());
    until_it_succeeds(&roles, "volume detach other --yes");
    assert!(Nbd::open(gateway, "other").unwrap().read(0, 4096).unwrap() == [2; 4096]);
    roles.terminate("gateway-2", PATIENCE);
    until_it_succeeds(&roles, "gateway forget gateway-2 --yes");

    let new = roles.new_ca("new.pem");
    give_cas(&mut roles, &[&old, &new]);
    roles.identity = Some(format!("{},{}", old.display(), new.display()).into());
    until_it_succeeds(&roles, "identity rotate-ca");
    clients.until_more(100, PATIENCE);
    give_cas(&mut roles, &[&new]);
    assert_refused(command_as(&roles, &old, "volume list"), "another CA");
    assert!(!is_visible(&mut roles, gateway));

    // Connections are opened again while no manager runs.
    MANAGERS.iter().for_each(|manager| roles.kill(manager));
    NODES.iter().for_each(|node| roles.network().cut("gateway-1", node));
    finish(clients);
    MANAGERS.iter().for_each(|manager| roles.start_again("cluster-manager", manager));
    roles.until_ready();
    record.verify(&mut Nbd::open(gateway, "db").unwrap());
}
