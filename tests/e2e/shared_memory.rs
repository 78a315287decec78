//! Processes on one machine lend each other large data. It stays correct, whatever happens to the borrower or the
//! lender.

use crate::PATIENCE;
use crate::encryption::shared_memory;
use quoin_e2e::nbd::Command;
use quoin_e2e::pattern::{self, BLOCK};
use quoin_e2e::processes::Signal;
use quoin_e2e::{Cluster, Dev, Nbd, http, quoin, run, until};
use std::ops::Range;
use std::os::unix::fs::MetadataExt;

const MIB: u64 = 1 << 20;
const BLOCKS: u64 = MIB / BLOCK as u64;
/// The most bytes that may be on loan to one process.
const ON_LOAN_MAX: f64 = (64 * MIB) as f64;

fn megabyte(number: u64, version: u64) -> Vec<u8> {
    (number * BLOCKS..(number + 1) * BLOCKS)
        .map(|block| pattern::block(block, version))
        .collect::<Vec<_>>()
        .concat()
}

/// Writes this many megabytes, with up to eight requests in flight.
fn write_all(nbd: &mut Nbd, version: u64, count: u64) {
    for number in 0..count {
        nbd.send(Command::Write { fua: false }, number * MIB, &megabyte(number, version)).unwrap();
        if number >= 7 {
            nbd.receive().unwrap().1.unwrap();
        }
    }
    for _ in 0..count.min(7) {
        nbd.receive().unwrap().1.unwrap();
    }
}

fn verify(nbd: &mut Nbd, version: u64, count: u64) {
    for number in 0..count {
        assert!(
            nbd.read(number * MIB, MIB as u32).unwrap() == megabyte(number, version),
            "megabyte {number}"
        );
    }
}

fn gateway_metric(dev: &Dev, name: &str) -> f64 {
    http::metric(dev.admin("gateway-1"), &format!("quoin_gateway_{name}")).unwrap()
}

/// Opens the volume as soon as the gateway serves it.
fn open(dev: &Dev) -> Nbd {
    until("the gateway to be there", PATIENCE, || dev.try_nbd("vol1").map_err(|error| error.to_string()))
}

/// Checks that every block of every copy matches the checksum from the gateway.
fn check_disks(dev: &Dev) {
    for n in 1..=3 {
        let node = format!("storage-node-{n}");
        dev.control("stop", &node).ok();
        let dir = dev.dir().join("data").join(&node).display().to_string();
        run(&mut quoin(&["disk", "check", &dir]), PATIENCE).ok();
        dev.control("start", &node).ok();
        dev.until_healthy();
    }
}

#[test]
fn large_data_is_lent_and_a_node_that_hangs_stores_what_it_was_lent() {
    let dev = Dev::start(&["--size", "512MiB"]);
    let mut nbd = dev.nbd();
    write_all(&mut nbd, 1, 32);
    verify(&mut nbd, 1, 32);
    assert!(gateway_metric(&dev, "lent_data_bytes_total") >= (64 * MIB) as f64, "too little was lent");
    let lent_by_nodes: f64 = (1..=3).map(|n| dev.node_metric(n, "lent_data_bytes_total").unwrap()).sum();
    assert!(lent_by_nodes >= (32 * MIB) as f64);

    // A node hangs with writes on their way to it, while more is written than there is memory to lend.
    for number in 0..8 {
        nbd.send(Command::Write { fua: false }, number * MIB, &megabyte(number, 2)).unwrap();
    }
    dev.signal("storage-node-2", Signal::STOP);
    for _ in 0..8 {
        nbd.receive().unwrap().1.unwrap();
    }
    write_all(&mut nbd, 3, 300);
    nbd.flush().unwrap();
    // No node has more on loan than allowed.
    assert!(gateway_metric(&dev, "data_on_loan_bytes") <= 3.0 * ON_LOAN_MAX);
    dev.signal("storage-node-2", Signal::CONT);
    dev.until_healthy();
    verify(&mut nbd, 3, 300);
    check_disks(&dev);
}

#[test]
fn a_gateway_that_ends_loses_nothing_acknowledged() {
    let dev = Dev::start(&["--size", "128MiB"]);
    for version in 1..=4 {
        let mut nbd = open(&dev);
        write_all(&mut nbd, version, 64);
        // These may or may not be carried out. The memory lent for them disappears with the gateway.
        for number in 64..72 {
            nbd.send(Command::Write { fua: false }, number * MIB, &megabyte(number, version)).unwrap();
        }
        // The gateway alternately crashes and is restarted by the supervisor, or is stopped in order and started again.
        if version % 2 == 1 {
            dev.control("kill", "gateway-1").ok();
        } else {
            dev.control("stop", "gateway-1").ok();
            dev.control("start", "gateway-1").ok();
        }
        verify(&mut open(&dev), version, 64);
    }
    let _nbd = open(&dev);
    check_disks(&dev);
}

#[test]
fn the_memory_of_a_burst_is_given_back() {
    const BURST: u64 = 24;
    let dev = Dev::start(&[]);
    let nodes = ["storage-node-1", "storage-node-2", "storage-node-3"];
    let until_held = |processes: &[&str], wanted: Range<u64>| {
        let bytes = |process: &&str| shared_memory(&dev, process)[0].metadata().unwrap().blocks() * 512;
        until("the size of the shared memory", PATIENCE, || {
            let mib = processes.iter().map(bytes).sum::<u64>() / MIB;
            if wanted.contains(&mib) { Ok(()) } else { Err(format!("{processes:?} have {mib} MiB")) }
        });
    };
    let mut nbd = dev.nbd();
    write_all(&mut nbd, 1, 1);
    // Writes stay in the gateway while the nodes hang.
    nodes.iter().for_each(|node| dev.signal(node, Signal::STOP));
    for number in 0..BURST {
        nbd.send(Command::Write { fua: false }, number * MIB, &megabyte(number, 1)).unwrap();
    }
    until_held(&["gateway-1"], BURST..u64::MAX);
    nodes.iter().for_each(|node| dev.signal(node, Signal::CONT));
    (0..BURST).for_each(|_| drop(nbd.receive().unwrap().1.unwrap()));
    nbd.flush().unwrap();
    // The answers to reads stay in the nodes while the client does not take them.
    for number in 0..BURST {
        nbd.send(Command::Read(MIB as u32), number * MIB, &[]).unwrap();
    }
    until_held(&nodes, BURST / 2..u64::MAX);
    (0..BURST).for_each(|_| drop(nbd.receive().unwrap().1.unwrap()));

    // Each keeps one block of 2 MiB.
    nodes.into_iter().chain(["gateway-1"]).for_each(|process| until_held(&[process], 0..3));
    verify(&mut nbd, 1, BURST);
}
