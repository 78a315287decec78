//! Credit (rule W5): how several gateways share a disk with little room.

use crate::support::messages::{self, gateway, start};
use crate::support::{assignment, node, node_with};
use bytes::Bytes;
use quoin_storage_node::node::{Assignment, Node, Output, Wanted};
use quoin_store::CheckpointJob;
use quoin_types::{EXTENT_BYTES, Epoch, Moment, ReplicaId, Seq, SessionId};
use quoin_wire::{Message, Positions, Write};
use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::time::Duration;

const EXTENTS: u64 = 100;
/// By then, everything that has gathered is applied.
const LATER: Moment = Moment::from_nanos(1_000_000_000);

/// Asks for replicas of one segment each to be created or dropped.
fn assign(node: &mut Node, wanted: Wanted, replicas: RangeInclusive<u64>, extents: u64) {
    let assignment = |number: u64| Assignment { wanted, ..assignment(ReplicaId(number), extents) };
    let assignments: Vec<Assignment> = replicas.map(assignment).collect();
    node.on_assignments(&assignments, Moment::ZERO).unwrap();
}

/// A session opens a replica under an epoch. Returns the credit that was reported to each session.
fn open(node: &mut Node, session: SessionId, gateway: u8, replica: u64, epoch: u64) -> Vec<(SessionId, u64)> {
    let open = messages::open(ReplicaId(replica), gateway, Epoch(epoch));
    credits(&say(node, session, Message::Open(open)))
}

fn credits(heard: &Sent) -> Vec<(SessionId, u64)> {
    heard.told.iter().map(|(session, positions)| (*session, positions.credit)).collect()
}

/// Otherwise each batch of requests would be followed by a tick, which goes through all sessions and replicas.
#[test]
fn a_node_rests_when_a_whole_interval_has_passed_without_a_request() {
    let mut node = node(EXTENTS);
    let session = node.on_session(gateway(1));
    for _ in 0..2 {
        node.tick(LATER).unwrap();
    }
    let (idle, at_rest) = (LATER + Duration::from_millis(200), LATER.next_multiple(Duration::from_secs(1)));
    assert_eq!(node.next_tick(LATER), at_rest);
    let unknown = messages::open(ReplicaId(9), 1, Epoch(1));
    for expected in [LATER, idle, idle] {
        node.on_message(session, Message::Open(unknown.clone()), LATER).unwrap();
        assert_eq!(node.next_tick(LATER), expected, "only the first request after a rest brings a tick");
        node.tick(LATER).unwrap();
        assert_eq!(node.next_tick(LATER), idle, "there were requests before that tick");
    }
    node.tick(LATER).unwrap();
    assert_eq!(node.next_tick(LATER), at_rest);
}

#[test]
fn a_gateway_that_uses_nothing_leaves_some_for_others() {
    let mut node = node(EXTENTS);
    assign(&mut node, Wanted::Created, 1..=5, EXTENTS);
    let credit_of = |node: &mut Node, number: u8| {
        let session = node.on_session(gateway(number));
        assert_eq!(credits(&hear(node)), [], "it needs none before it opens a replica");
        let told = open(node, session, number, number.into(), 1);
        assert!(told.iter().all(|(to, _)| *to == session));
        told.last().expect("its credit is reported").1
    };
    let all: Vec<u64> = (1..=4).map(|number| credit_of(&mut node, number)).collect();
    // Some of the 100 are left for the maps of five replicas, in case these must grow at the cost of free slots.
    assert_eq!(all, [46, 23, 12, 6]);
    for _ in 0..10 {
        hear(&mut node);
    }
    assert!(credit_of(&mut node, 5) > 0, "ticks give nobody more than half");
    assert!(all.iter().sum::<u64>() <= EXTENTS, "no more than there is");
}

/// Each gateway gets half of what the others have left, which is nothing for the last ones.
#[test]
fn a_disk_is_not_full_while_other_gateways_hold_its_room() {
    const DISK: u64 = 4096;
    const GATEWAYS: u8 = 16;
    const MEBIBYTE: u64 = (1 << 20) / EXTENT_BYTES;
    let mut node = node(DISK);
    assign(&mut node, Wanted::Created, 1..=GATEWAYS.into(), EXTENTS);
    let mut held = BTreeMap::new();
    for number in 1..=GATEWAYS {
        let session = node.on_session(gateway(number));
        held.extend(open(&mut node, session, number, number.into(), 1));
        assert!(held[&session] >= MEBIBYTE, "gateway {number}: {held:?}");
        assert!(held.values().sum::<u64>() <= DISK, "those that lose credit are told: {held:?}");
    }
    for _ in 0..10 {
        hear(&mut node);
    }
    assert_eq!(credits(&hear(&mut node)), [], "credit does not go back and forth");
}

/// A gateway may keep its session for ever, even after others have taken over its volumes.
#[test]
fn a_session_that_has_lost_its_replicas_holds_no_credit() {
    let mut node = node(EXTENTS);
    assign(&mut node, Wanted::Created, 1..=2, EXTENTS);
    let (former, next) = (node.on_session(gateway(1)), node.on_session(gateway(2)));
    assert_eq!(open(&mut node, former, 1, 1, 1), [(former, 49)]);
    assert_eq!(open(&mut node, former, 1, 2, 1), [(former, 49)]);
    assert_eq!(open(&mut node, next, 2, 1, 2), [(next, 24)], "the former still has one");
    assert_eq!(open(&mut node, next, 2, 2, 2), [(former, 0), (next, 49)]);
    assert_eq!(credits(&hear(&mut node)), []);
    // The former gateway comes back. Dropping a replica also releases its session.
    assert_eq!(open(&mut node, former, 1, 1, 3), [(former, 24)]);
    assign(&mut node, Wanted::Dropped, 1..=1, EXTENTS);
    assert_eq!(credits(&hear(&mut node)), [(former, 0)]);
}

/// Creates a replica that a gateway opens and starts. Returns the session.
fn with_replica(node: &mut Node, extents: u64) -> SessionId {
    assign(node, Wanted::Created, 1..=1, extents);
    let session = node.on_session(gateway(1));
    open(node, session, 1, 1, 1);
    say(node, session, Message::StartEpoch(start(ReplicaId(1), Epoch(1))));
    session
}

/// The reports to gateways, in order, and the requested checkpoint. All other jobs are run at once.
#[derive(Default)]
struct Sent {
    told: Vec<(SessionId, Positions)>,
    checkpoint: Option<CheckpointJob>,
}

fn say(node: &mut Node, session: SessionId, message: Message) -> Sent {
    node.on_message(session, message, Moment::ZERO).unwrap();
    node.end_batch(Moment::ZERO).unwrap();
    hear(node)
}

/// Runs all jobs: data reaches its place at once, and everything else follows when nothing gathers any more.
fn hear(node: &mut Node) -> Sent {
    node.tick(LATER).unwrap();
    let mut heard = Sent::default();
    let mut outputs = VecDeque::from(node.outputs());
    while let Some(output) = outputs.pop_front() {
        match output {
            Output::Send(to, Message::Positions(positions)) => heard.told.push((to, positions)),
            Output::Place(job) => node.on_placed(job.run(), Moment::ZERO).unwrap(),
            Output::Sync(job) => node.on_synced(job.run(), LATER).unwrap(),
            Output::Apply(job) => node.on_applied(job.run(), LATER).unwrap(),
            Output::Checkpoint(job) => heard.checkpoint = Some(job),
            _ => {}
        }
        outputs.extend(node.outputs());
    }
    heard
}

/// One extent is written again and again. Its former slots wait for a checkpoint, which is not a lack of space.
#[test]
fn a_disk_is_not_full_if_a_checkpoint_will_free_space() {
    const DISK: u64 = 24;
    let mut node = node(DISK);
    let session = with_replica(&mut node, 4);
    let data = Bytes::from(vec![1; EXTENT_BYTES as usize]);
    let checksums: Vec<u32> = data.chunks(4096).map(crc32fast::hash).collect();
    let mut checkpoint = None;
    let mut told = Positions::default();
    for seq in 1..=DISK {
        if seq > 1 && told.credit < seq {
            break;
        }
        let (checksums, data) = (checksums.clone(), data.clone());
        let (replica, epoch, seq) = (ReplicaId(1), Epoch(1), Seq(seq));
        let write = Write {
            replica,
            epoch,
            seq,
            offset: 0,
            checksums,
            data,
            prefers_journal: false,
            marks: quoin_wire::Marks::NONE,
        };
        let heard = say(&mut node, session, Message::Write(write));
        told = heard.told.last().map_or(told, |(_, positions)| positions.clone());
        checkpoint = checkpoint.or(heard.checkpoint);
        assert!(seq == Seq(1) || !told.full, "{seq}: one extent of {DISK} is in use");
    }
    let space = node.engine().space();
    assert!(space.freeing_bytes > space.capacity_bytes / 2, "{space:?}");
    let before = told.credit;
    let mut next = Some(checkpoint.expect("a checkpoint frees the space"));
    while let Some(checkpoint) = next {
        node.on_checkpointed(checkpoint.run(), LATER).unwrap();
        let heard = hear(&mut node);
        told = heard.told.last().map_or(told, |(_, positions)| positions.clone());
        next = heard.checkpoint;
    }
    assert!(told.credit > before + DISK / 4, "{} and {before}", told.credit);
    assert_eq!(node.engine().space().freeing_bytes, 0);
}

/// The reserve of a larger disk has more slots than get blocks in advance. Those without blocks do not count as space
/// that comes back.
#[test]
fn a_disk_whose_capacity_is_used_up_is_reported_as_full() {
    const DISK: u64 = 16_384;
    const WRITTEN: u64 = 1;
    let mut node = node_with(DISK, DISK);
    let session = with_replica(&mut node, DISK);
    let data = Bytes::from(vec![1; 4096]);
    let checksum = crc32fast::hash(&data);
    let mut told = Positions { credit: WRITTEN, ..Positions::default() };
    for seq in 1..=DISK / WRITTEN {
        if told.credit < told.used + WRITTEN {
            break;
        }
        let (checksums, data) = (vec![checksum], data.clone());
        let (replica, epoch, offset) = (ReplicaId(1), Epoch(1), (seq - 1) * EXTENT_BYTES);
        let write = Write {
            replica,
            epoch,
            seq: Seq(seq),
            offset,
            checksums,
            data,
            prefers_journal: false,
            marks: quoin_wire::Marks::NONE,
        };
        let heard = say(&mut node, session, Message::Write(write));
        told = heard.told.last().map_or(told, |(_, positions)| positions.clone());
    }
    assert!(told.used > DISK * 3 / 4, "{told:?}");
    assert!(told.full, "{told:?}, {:?}", node.engine().space());
}
