//! A storage node that cannot be reached, in whatever way, does not disturb clients, and they still see a single disk.

use crate::{LEASE, PATIENCE};
use quoin_e2e::load::Plan;
use quoin_e2e::network::Link;
use quoin_e2e::pattern::{self, BLOCK};
use quoin_e2e::processes::Signal;
use quoin_e2e::roles::two_machines;
use quoin_e2e::sockets::Connection;
use quoin_e2e::{Cluster, Nbd, Record, Roles, clock, until};
use std::time::Duration;

const PLAN: Plan = Plan {
    clients: 3,
    blocks: 128,
    is_shared: true,
    reads_of_ten: 4,
    interval: Duration::from_millis(1),
    ..Plan::PLAIN
};
const NODES: [&str; 3] = ["node-1", "node-2", "node-3"];

/// Writes and reads a block that the recorded clients do not use.
fn write_and_read(nbd: &mut Nbd) {
    let offset = PLAN.blocks * BLOCK as u64;
    for version in 1..=3 {
        let content = pattern::block(PLAN.blocks, version);
        nbd.write(offset, &content).unwrap();
        assert!(nbd.read(offset, BLOCK as u32).unwrap() == content);
    }
}

/// How a storage node falls silent.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The link from the gateway breaks.
    Link(Link),
    /// Its process is stopped.
    Stopped,
}

const FAULTS: [Fault; 4] = [
    Fault::Link(Link::PARTITION),
    Fault::Link(Link::NO_ANSWERS),
    Fault::Link(Link::NO_REQUESTS),
    Fault::Stopped,
];

impl Fault {
    fn begin(self, roles: &Roles, node: &str) {
        match self {
            Self::Link(link) => roles.network().set("gateway-a", node, link),
            Self::Stopped => roles.signal(node, Signal::STOP),
        }
    }

    fn end(self, roles: &Roles, node: &str) {
        match self {
            Self::Link(_) => roles.network().heal(),
            Self::Stopped => roles.signal(node, Signal::CONT),
        }
    }
}

/// Requests must be answered both before and after the gateway disconnects the node.
#[test]
fn no_request_waits_for_a_storage_node_that_falls_silent() {
    let mut roles = Roles::setup().on_network().start();
    roles.quoin(&["volume", "create", "v", "--size", "64MiB"]).ok();
    let address = roles.start_gateway("gateway-a");
    let record = Record::default();
    let clients = record.clients(address, "v", PLAN);
    let mut nbd = Nbd::open(address, "v").unwrap();
    clients.until_more(200, PATIENCE);
    roles.until_healthy();
    for (fault, node) in FAULTS.into_iter().flat_map(|fault| NODES.map(|node| (fault, node))) {
        println!("{node}: {fault:?}");
        let connection = Connection::find(roles.pid("gateway-a"), roles.data_address(node));
        fault.begin(&roles, node);
        write_and_read(&mut nbd);
        assert!(connection.is_open(), "requests waited until the gateway had disconnected {node}");
        until("the gateway to disconnect the node", PATIENCE, || {
            if connection.is_open() { Err(format!("{node} is connected")) } else { Ok(()) }
        });
        roles.until_missed(node);
        clients.until_more(100, PATIENCE);
        fault.end(&roles, node);
        roles.until_healthy();
        clients.until_more(100, PATIENCE);
    }
    assert_eq!(clients.stop().errors, [""; 0], "no client may see an error");
    record.verify(&mut nbd);
}

#[test]
fn attached_volumes_work_while_no_manager_can_be_reached() {
    let mut roles = Roles::setup().on_network().start();
    roles.quoin(&["volume", "create", "v", "--size", "64MiB"]).ok();
    let address = roles.start_gateway("gateway-a");
    let record = Record::default();
    let clients = record.clients(address, "v", PLAN);
    clients.until_more(200, PATIENCE);
    roles.until_healthy();
    for process in NODES.into_iter().chain(["gateway-a"]) {
        roles.network().set(process, "manager-1", Link::PARTITION);
    }
    until("the managers to miss everybody", PATIENCE, || {
        let status = roles.try_status()?;
        let nodes = status["nodes"].as_array().cloned().unwrap_or_default();
        let missed = nodes.len() == 3 && nodes.iter().all(|node| node["health"] == "unreachable");
        if missed { Ok(()) } else { Err(status["nodes"].to_string()) }
    });
    until("the status to claim no outage", PATIENCE, || {
        let problems = roles.try_status()?["problems"].to_string();
        let claims = ["not available", "writes wait"].iter().any(|claim| problems.contains(claim));
        if problems.contains("it is not known whether") && !claims { Ok(()) } else { Err(problems) }
    });
    // The leases from before the partition run out, so reads need ones that were granted without the managers.
    clock::think(LEASE);
    clients.until_more(200, PATIENCE);
    // New clients of an attached volume need no manager.
    Nbd::open(address, "v").unwrap().read(0, 4096).unwrap();
    roles.network().heal();
    roles.until_healthy();
    assert_eq!(clients.stop().errors, [""; 0], "no client may see an error");
    record.verify(&mut Nbd::open(address, "v").unwrap());
}

/// The gateway watches the manager beside it. That one loses its leader, and never learns that a copy may go on alone.
#[test]
fn one_of_two_servers_goes_on_when_the_link_to_the_other_and_its_leader_is_cut() {
    // In a secure cluster, the calls about its certificate would lead the gateway to another manager.
    let (roles, address) = two_machines::start(Roles::setup().open(), "v");
    let record = Record::default();
    let clients = record.clients(address, "v", PLAN);
    let mut nbd = Nbd::open(address, "v").unwrap();
    clients.until_more(100, PATIENCE);
    two_machines::lead_from(&roles, 2);
    roles.until_healthy();
    two_machines::cut(&roles, Link::PARTITION);
    write_and_read(&mut nbd);
    roles.network().heal();
    roles.until_healthy();
    assert_eq!(clients.stop().errors, [""; 0], "no client may see an error");
    record.verify(&mut nbd);
}
