//! Overload slows clients down, and nothing else.

use crate::PATIENCE;
use quoin_e2e::nbd::Command;
use quoin_e2e::network::{Link, Way};
use quoin_e2e::{Cluster, Nbd, Roles, until};
use std::net::SocketAddr;
use std::thread;
use std::time::Duration;

const MIB: u32 = 1 << 20;
/// How many MiB the volume has, and clients keep in flight.
const DEPTH: u64 = 24;
const GATEWAY: &str = "gateway-a";

/// A full volume behind links of 20 Mbit/s.
fn on_slow_links() -> (Roles, SocketAddr) {
    let mut roles = Roles::setup().on_network().start_managers();
    roles.until_ready();
    roles.network().seem_remote();
    (1..=3).for_each(|n| roles.start_node(n));
    roles.until_ready();
    roles.quoin(&["volume", "create", "v", "--size", &format!("{DEPTH}MiB")]).ok();
    let rate = Way::Rate(2_500_000);
    for node in ["node-1", "node-2", "node-3"] {
        roles.network().set(GATEWAY, node, Link { there: rate, back: rate });
    }
    let gateway = roles.start_gateway(GATEWAY);
    let mut nbd = Nbd::open(gateway, "v").unwrap();
    for at in 0..DEPTH {
        nbd.send(Command::Write { fua: false }, at << 20, &[7; MIB as usize]).unwrap();
    }
    (0..DEPTH).for_each(|_| drop(nbd.receive().unwrap().1.unwrap()));
    (roles, gateway)
}

fn ask_for_everything(gateway: SocketAddr) -> Nbd {
    let mut nbd = Nbd::open(gateway, "v").unwrap();
    for at in 0..DEPTH {
        nbd.send(Command::Read(MIB), at << 20, &[]).unwrap();
    }
    nbd
}

#[track_caller]
fn assert_no_node_was_dropped(roles: &Roles) {
    let log = roles.log(GATEWAY);
    assert!(!log.contains("disconnecting a storage node"), "{log}");
}

#[test]
fn a_deep_queue_on_slow_links_costs_no_storage_node_its_session() {
    let (roles, gateway) = on_slow_links();
    let mut nbd = ask_for_everything(gateway);
    (0..DEPTH).for_each(|_| assert!(nbd.receive().unwrap().1.unwrap() == [7; MIB as usize]));
    assert_no_node_was_dropped(&roles);
}

#[test]
fn the_reads_of_clients_that_have_gone_are_dropped() {
    const CLIENTS: u64 = 200;
    let (roles, gateway) = on_slow_links();
    (0..CLIENTS).for_each(|_| drop(ask_for_everything(gateway)));
    // These queue behind all reads that were not dropped.
    let mut nbd = ask_for_everything(gateway);
    (0..DEPTH).for_each(|_| drop(nbd.receive().unwrap().1.unwrap()));
    let read_mib = until("the metrics to count those", PATIENCE, || {
        let read = |distance| {
            roles.metric(GATEWAY, &format!("quoin_gateway_read_bytes_total{{distance=\"{distance}\"}}"))
        };
        let mib = (read("same_machine")? + read("other_machine")?) as u64 >> 20;
        if mib >= DEPTH { Ok(mib) } else { Err(format!("{mib} MiB")) }
    });
    // The links are busy while clients come and go. But that must not be enough for one read each.
    assert!(read_mib < DEPTH + CLIENTS, "{read_mib} MiB were read");
    assert_no_node_was_dropped(&roles);
}

#[test]
fn requests_before_a_half_close_or_disc_are_all_answered() {
    let (_roles, gateway) = on_slow_links();
    for (fill, sends_disc) in [(8, false), (9, true)] {
        let mut nbd = Nbd::open(gateway, "v").unwrap();
        for at in 1..DEPTH {
            nbd.send(Command::Read(MIB), at << 20, &[]).unwrap();
        }
        let write = nbd.send(Command::Write { fua: false }, 0, &[fill; 4096]).unwrap();
        if sends_disc {
            nbd.disconnect().unwrap();
        }
        nbd.end_writing().unwrap();
        for _ in 0..DEPTH {
            let (cookie, answer) = nbd.receive().unwrap();
            assert!(answer.unwrap() == vec![7; if cookie == write { 0 } else { MIB as usize }]);
        }
        assert_eq!(Nbd::open(gateway, "v").unwrap().read(0, 4096).unwrap(), [fill; 4096]);
    }
}

/// One after another, most would wait longer than a gateway waits for the managers.
#[test]
fn volumes_attach_together() {
    let mut roles = Roles::setup().on_network().start();
    let names: Vec<_> = (0..40).map(|number| format!("v{number}")).collect();
    names.iter().for_each(|name| drop(roles.quoin(&["volume", "create", name, "--size", "1MiB"]).ok()));
    let gateway = roles.start_gateway(GATEWAY);
    roles.network().set(GATEWAY, "manager-1", Link::round_trip(Duration::from_millis(500)));
    thread::scope(|scope| {
        for name in &names {
            scope.spawn(move || Nbd::open(gateway, name).unwrap().write(0, &[7; 4096]).unwrap());
        }
    });
}
