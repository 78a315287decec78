//! Requests that cover gigabytes: they let other requests pass, and transfer hardly any data.

use crate::PATIENCE;
use quoin_e2e::nbd::Command;
use quoin_e2e::{Cluster, Dev, until};
use std::time::Duration;

const GIB: u64 = 1 << 30;
/// The most bytes that Linux zeroes with one request: 32 bits, in whole sectors.
const LONGEST: u32 = u32::MAX - 511;
/// How many writes must pass the zeroing. One or two could do so before it begins.
const PASSING_MIN: u64 = 10;

/// `blkdiscard -z` sends such requests on Linux 6.12 and newer.
#[test]
fn four_gigabytes_of_allocated_zeros_let_other_writes_pass() {
    let dev = Dev::start(&["--size", "64MiB"]);
    dev.quoin(&["volume", "create", "big", "--size", "5GiB", "--copies", "1"]).ok();
    let (mut zeroing, mut other) = (dev.try_nbd("big").unwrap(), dev.try_nbd("big").unwrap());
    let figures = |name: &str| -> u64 {
        let of = |node| dev.node_metric(node, name).unwrap() as u64;
        (1..=3).map(of).sum()
    };
    let (used, written) = (figures("used_bytes"), figures("data_bytes_total"));

    zeroing.send(Command::ZeroInPlace(LONGEST), 0, &[]).unwrap();
    let mut passed = 0;
    until("the zeroing to end", PATIENCE, || {
        for _ in 0..100 {
            if zeroing.answers_within(Duration::from_micros(1)).unwrap() {
                return Ok(());
            }
            other.write(GIB * 9 / 2 + passed % 1000 * 4096, &[7; 4096]).unwrap();
            passed += 1;
        }
        Err(format!("{passed} writes have passed it"))
    });
    zeroing.receive().unwrap().1.unwrap();
    println!("{passed} writes passed the zeroing");
    assert!(passed >= PASSING_MIN);

    zeroing.flush().unwrap();
    assert_eq!(zeroing.read(GIB * 3 + 5, 10).unwrap(), [0; 10]);
    // The node takes the space when it applies the request to its maps, which may be after the answer.
    until("all of it to be taken", PATIENCE, || match figures("used_bytes") - used {
        taken if taken >= u64::from(LONGEST) => Ok(()),
        taken => Err(format!("{taken} bytes")),
    });
    let written = figures("data_bytes_total") - written;
    assert!(written < GIB, "{written} bytes were written");
}

#[test]
fn a_client_that_closes_its_sending_side_still_gets_its_answers() {
    let dev = Dev::start(&["--size", "64MiB"]);
    let mut nbd = dev.nbd();
    for number in 0..64_u64 {
        nbd.send(Command::Write { fua: true }, number * 4096, &[number as u8 + 1; 4096]).unwrap();
        nbd.send(Command::Read(100_000), 32 << 20, &[]).unwrap();
    }
    nbd.end_writing().unwrap();
    for _ in 0..128 {
        nbd.receive().unwrap().1.unwrap();
    }
    assert!(nbd.receive().is_err(), "then the connection ends");
    assert_eq!(dev.nbd().read(63 * 4096, 1).unwrap(), [64]);
}
