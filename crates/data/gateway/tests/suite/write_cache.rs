//! U8: which NBD clients have a write cache. The gateway and all storage nodes lose power right after an answer.

use crate::world::{VOLUME, World};
use quoin_gateway::connections::{Connection, Terms};
use quoin_gateway::control::{AttachmentInfo, Description};
use quoin_gateway::core::{ClientOperation, Reply};
use quoin_gateway::nbd::export_info;
use quoin_nbd::Negotiated;
use quoin_types::{ClusterId, Durability, Epoch};

const SIZE: u64 = 256 << 10;
const EXTENT: u64 = 64 << 10;
const OLD: u8 = 1;

/// Every kind of change, without FUA, and what it leaves in the first byte.
fn changes() -> [(ClientOperation, u8); 5] {
    let write = |bytes| ClientOperation::Write { offset: 0, data: vec![2; bytes].into(), durable: false };
    let zero = |allocate| ClientOperation::Zero { offset: 0, length: EXTENT, durable: false, allocate };
    let trim = ClientOperation::Trim { offset: 0, length: EXTENT, durable: false };
    [(write(4096), 2), (write(512), 2), (zero(false), 0), (zero(true), 0), (trim, 0)]
}

fn connect(knows_attachment: bool, write_back: bool) -> Connection {
    let attachment = AttachmentInfo {
        cluster: ClusterId([1; 16]),
        volume: VOLUME,
        epoch: Epoch(1),
        unbroken_since: Epoch(1),
    };
    let told = Description {
        id: VOLUME,
        size_bytes: SIZE,
        read_only: false,
        is_encrypted: false,
        is_shared: false,
        attachment,
    };
    let negotiated = Negotiated { knows_attachment, ..Negotiated::default() };
    let terms =
        Terms::nbd("local", &export_info("v", SIZE, false, Some(attachment)), &negotiated, write_back);
    Connection::to_volume(&told, Some(told), terms).unwrap()
}

/// The volume's first byte, when the power has failed after the answer to this change.
fn after_power_cut(seed: u64, client: &Connection, change: ClientOperation) -> u8 {
    let mut world = World::new(seed, 3, 1, SIZE, Durability::Flush);
    let old = ClientOperation::Write { offset: 0, data: vec![OLD; 4096].into(), durable: true };
    for operation in [old, change] {
        let ticket = world.submit_through(client, operation);
        assert_eq!(world.answer(ticket), Ok(Reply::Done));
    }
    (0..3).for_each(|node| world.kill(node, true));
    (0..3).for_each(|node| world.start(node));
    world.restart_gateway_after_outage();
    world.heal();
    world.contents()[0][0]
}

/// For each kind of change, whether any run loses it.
fn losses(client: &Connection) -> [bool; 5] {
    changes().map(|(change, new)| (0..16).any(|seed| after_power_cut(seed, client, change.clone()) != new))
}

#[test]
fn a_client_that_would_not_learn_of_a_loss_has_nothing_to_lose() {
    assert_eq!(losses(&connect(false, false)), [false; 5]);
}

#[test]
fn a_client_that_checks_the_attachment_does_not_wait_for_the_disks() {
    assert_eq!(losses(&connect(true, false)), [true; 5]);
}

#[test]
fn an_access_rule_can_allow_a_write_cache() {
    assert_eq!(losses(&connect(false, true)), [true; 5]);
}
