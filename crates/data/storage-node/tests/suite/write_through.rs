//! A write that a client waits for becomes accepted and durable at once, and is reported only once.

use crate::support::messages::{gateway, open, start};
use crate::support::{OFF, assignment, node_on};
use bytes::Bytes;
use quoin_disk::{Dir, Effect, Fault, FaultyDir, MemDir, Operation};
use quoin_storage_node::node::{Node, Output, SYNCS_MAX};
use quoin_store::{Options, SyncJob};
use quoin_types::{Epoch, Moment, ReplicaId, Seq, SessionId};
use quoin_wire::{Message, Position, Write};
use std::sync::Arc;
use std::time::Duration;

const NOW: Moment = Moment::ZERO;
const REPLICA: ReplicaId = ReplicaId(1);
const EPOCH: Epoch = Epoch(1);

/// A node with a replica that a gateway writes to, and the gateway's session.
fn with_replica() -> (Node, SessionId) {
    // So large that no checkpoint begins.
    let options = Options { journal_file_bytes: 1 << 20, journal_files: 4, reserve_bytes: 0 };
    with_replica_on(Arc::new(MemDir::new()), options)
}

fn with_replica_on(dir: Arc<dyn Dir>, options: Options) -> (Node, SessionId) {
    let mut node = node_on(dir, 100, options, OFF, NOW);
    node.on_assignments(&[assignment(REPLICA, 1)], NOW).unwrap();
    settle(&mut node);
    let session = node.on_session(gateway(1));
    say(&mut node, session, [Message::Open(open(REPLICA, 1, EPOCH))]);
    settle(&mut node);
    say(&mut node, session, [Message::StartEpoch(start(REPLICA, EPOCH))]);
    settle(&mut node);
    (node, session)
}

/// Sends one batch of messages.
fn say(node: &mut Node, session: SessionId, messages: impl IntoIterator<Item = Message>) {
    for message in messages {
        node.on_message(session, message, NOW).unwrap();
    }
    node.end_batch(NOW).unwrap();
}

/// Runs all jobs.
fn settle(node: &mut Node) {
    loop {
        let (told, job) = heard(node);
        drop(told);
        match job {
            Some(job) => node.on_synced(job.run(), NOW).unwrap(),
            None => return,
        }
    }
}

/// The positions that were reported, as (accepted, durable), and the sync to run.
fn heard(node: &mut Node) -> (Vec<(u64, u64)>, Option<SyncJob>) {
    let (mut told, mut sync) = (Vec::new(), None);
    for output in node.outputs() {
        match output {
            Output::Send(_, Message::Positions(positions)) => {
                let told_of = |position: &Position| (position.accepted.0, position.durable.0);
                told.extend(positions.replicas.iter().map(told_of));
            }
            Output::Sync(job) => assert!(sync.replace(job).is_none(), "one at a time"),
            Output::Apply(job) => node.on_applied(job.run(), NOW).unwrap(),
            _ => {}
        }
    }
    (told, sync)
}

fn write(seq: u64) -> Message {
    write_blocks(seq, 1)
}

fn write_blocks(seq: u64, count: usize) -> Message {
    let data = Bytes::from(vec![seq as u8; count * 4096]);
    let checksums = quoin_wire::block_checksums(&data);
    Message::Write(Write {
        replica: REPLICA,
        epoch: EPOCH,
        seq: Seq(seq),
        offset: 0,
        checksums,
        data,
        prefers_journal: false,
        marks: quoin_wire::Marks::NONE,
    })
}

#[test]
fn a_write_is_reported_once_when_it_is_durable() {
    let (mut node, session) = with_replica();
    let before = node.engine().accepted();
    say(&mut node, session, [write(1), Message::Sync(vec![REPLICA])]);
    let (told, sync) = heard(&mut node);
    assert_eq!((told, node.engine().accepted()), (vec![], before));
    node.on_synced(sync.unwrap().run(), NOW).unwrap();
    let (told, sync) = heard(&mut node);
    assert_eq!((told, sync.is_none()), (vec![(1, 1)], true));
}

fn commit(node: &mut Node, session: SessionId, seq: u64) -> Option<SyncJob> {
    say(node, session, [write(seq), Message::Sync(vec![REPLICA])]);
    heard(node).1
}

fn finish(node: &mut Node, job: Option<SyncJob>) -> (Vec<(u64, u64)>, Option<SyncJob>) {
    node.on_synced(job.unwrap().run(), NOW).unwrap();
    heard(node)
}

#[test]
fn a_few_commits_overlap_and_further_ones_share_a_batch() {
    let (mut node, session) = with_replica();
    let mut jobs: Vec<_> = (1..=6).map(|seq| commit(&mut node, session, seq)).collect();
    assert_eq!(jobs.iter().flatten().count(), SYNCS_MAX);
    assert_eq!(finish(&mut node, jobs[1].take()).0, []);
    let (told, shared) = finish(&mut node, jobs[0].take());
    assert_eq!(told, [(2, 2)]);
    assert_eq!(finish(&mut node, shared).0, []);
    assert_eq!(finish(&mut node, jobs[2].take()).0, [(3, 3)]);
    assert_eq!(finish(&mut node, jobs[3].take()).0, [(6, 6)]);
}

#[test]
fn commits_do_not_overlap_while_the_device_has_a_queue() {
    let (mut node, session) = with_replica();
    node.engine().measure(|speed| speed.syncs.note(Duration::from_millis(50), false));
    let first = commit(&mut node, session, 1);
    assert!((2..4).all(|seq| commit(&mut node, session, seq).is_none()));
    let (_, shared) = finish(&mut node, first);
    assert_eq!(finish(&mut node, shared).0, [(3, 3)]);
}

#[test]
fn a_write_that_nobody_waits_for_delays_no_report_and_gets_no_sync() {
    let (mut node, session) = with_replica();
    let [first, second] = [1, 2].map(|seq| commit(&mut node, session, seq));
    say(&mut node, session, [write(3)]);
    assert_eq!(finish(&mut node, first).0, [(1, 1)]);
    let (told, sync) = finish(&mut node, second);
    assert_eq!((told.last(), sync.is_none()), (Some(&(3, 2)), true));
}

#[test]
fn a_batch_is_reported_although_the_change_that_it_made_way_for_has_failed() {
    let dir = Arc::new(FaultyDir::new(MemDir::new()));
    let options = Options { journal_file_bytes: 32 << 10, journal_files: 7, reserve_bytes: 0 };
    let (mut node, session) = with_replica_on(dir.clone(), options);
    let (operation, effect) = (Operation::Allocate, Effect::NoSpace);
    dir.inject(Fault { operation, name_prefix: "map.2".to_owned(), after: 0, times: u64::MAX, effect });
    // No other record joins a batch that takes a quarter of the journal.
    node.on_message(session, write_blocks(1, 15), NOW).unwrap();
    assert!(node.engine().has_uncommitted());
    node.on_assignments(&[assignment(REPLICA, 1), assignment(ReplicaId(2), 1)], NOW).unwrap();
    assert!(!node.engine().has_uncommitted());
    node.end_batch(NOW).unwrap();
    assert_eq!(heard(&mut node).0, [(1, 0)]);
}

/// One that names no replicas is for all.
#[test]
fn a_sync_is_for_the_earlier_writes_to_the_replicas_that_it_names() {
    let (mut node, session) = with_replica();
    say(&mut node, session, [Message::Sync(vec![REPLICA]), write(1), Message::Sync(vec![ReplicaId(2)])]);
    let (told, sync) = heard(&mut node);
    assert_eq!((told, sync.is_none()), (vec![(1, 0)], true));
    say(&mut node, session, [Message::Sync(Vec::new())]);
    let (_, sync) = heard(&mut node);
    assert_eq!(finish(&mut node, sync).0, [(1, 1)]);
}

#[test]
fn the_nodes_own_thread_waits_only_for_brief_syncs_of_a_single_session() {
    let (mut node, session) = with_replica();
    let mut seqs = 1..;
    let mut waits = |node: &mut Node| {
        let job = commit(node, session, seqs.next().unwrap());
        let waits = node.may_wait_for(job.as_ref().unwrap());
        finish(node, job);
        waits
    };
    assert!((0..20).any(|_| waits(&mut node)));
    node.engine().measure(|speed| speed.syncs.note(Duration::from_millis(4), true));
    assert!(!waits(&mut node));
    assert!((0..4).any(|_| waits(&mut node)));
    let other = node.on_session(gateway(2));
    say(&mut node, other, [Message::Sync(Vec::new())]);
    assert!(!waits(&mut node));
}
