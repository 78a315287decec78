//! What a segment reports about copies that do not work or catch up, and what it does about them.

use crate::support::{self, Sent, at, opened, position, report, resynced, write_zeros};
use quoin_replication::writer::*;
use quoin_types::*;
use quoin_wire::*;
use std::time::Duration;

const MIB: u64 = 1 << 20;

fn health(segment: &Segment) -> VoterHealth {
    segment.status()[2].health.clone()
}

/// The MiB done and in all, and the obstacle, of the third voter.
fn progress(segment: &Segment) -> (u64, u64, String) {
    let VoterHealth::CatchingUp { done_bytes, total_bytes, obstacle, .. } = health(segment) else {
        panic!("{:?}", health(segment))
    };
    (done_bytes / MIB, total_bytes / MIB, obstacle.map(|obstacle| obstacle.to_string()).unwrap_or_default())
}

/// A segment whose third voter was told to join, because it has missed what is no longer in memory.
fn with_a_joiner(links: &mut Sent) -> Segment {
    let mut segment = support::running(links, 1, &report(&[], 0), 0);
    segment.session_down(NodeId(2), at(2), links);
    write_zeros(&mut segment, links, 1);
    (0..2).for_each(|replica| position(&mut segment, links, replica, 1, 1));
    segment.session_up(NodeId(2), at(2), links);
    answer_open(&mut segment, links);
    segment
}

fn answer_open(segment: &mut Segment, links: &mut Sent) {
    opened(segment, links, 1, 2, ReplicaReport { mixed: true, ..report(&[(1, 1)], 0) });
}

fn tell(segment: &mut Segment, links: &mut Sent, state: ResyncState, done: u64, total: u64) {
    let report = ResyncReport { done_bytes: done * MIB, total_bytes: total * MIB, ..resynced(2, 1, state) };
    segment.on_resync_report(&report, at(2), links);
}

/// The pause after a failure ends, and the next pull begins.
fn retry(segment: &mut Segment, links: &mut Sent) {
    segment.tick(at(900), links);
    answer_open(segment, links);
}

#[test]
fn a_copy_on_a_faulty_disk_is_not_in_sync_and_not_read_from() {
    let links = &mut Sent::default();
    let mut segment = support::running(links, 1, &report(&[], 0), 1 << 20);
    segment.set_distance(NodeId(2), quoin_replication::Distance::SameMachine);
    let mut reader = |segment: &mut Segment| {
        segment.submit(Token(1), Request::Read { offset: 0, length: 4096, in_order: false }, at(2), links);
        links.messages.pop().map(|(node, _)| node.0)
    };
    assert_eq!(reader(&mut segment), Some(2));
    segment.set_disk_fault(NodeId(2), Some(DiskFault::ReadsHang));
    assert_eq!(
        (health(&segment), segment.status()[2].whole),
        (VoterHealth::Unusable(DiskFault::ReadsHang), false)
    );
    assert_eq!(reader(&mut segment), Some(0));
    segment.set_disk_fault(NodeId(2), None);
    assert_eq!((health(&segment), reader(&mut segment)), (VoterHealth::InSync, Some(2)));
}

#[test]
fn an_attach_does_without_an_authority_whose_disk_hangs() {
    let links = &mut Sent::default();
    let mut segment = support::opening(links, 2, 1 << 20);
    let answer = |segment: &mut Segment, links: &mut Sent| {
        for (replica, last) in [(2, 9), (0, 5), (1, 4)] {
            opened(segment, links, 2, replica, report(&[(1, 1)], last));
        }
        links.resyncs().last().map(|order| order.source.replica.0)
    };
    assert_eq!(answer(&mut segment, links), Some(2));
    segment.set_disk_fault(NodeId(2), Some(DiskFault::ReadsHang));
    segment.on_resync_report(&resynced(0, 2, ResyncState::Failed(Refusal::Behind)), at(2), links);
    segment.tick(at(900), links);
    assert_eq!(answer(&mut segment, links), Some(0));
}

#[test]
fn progress_rises_through_rounds_and_falls_when_work_is_lost() {
    let links = &mut Sent::default();
    let segment = &mut with_a_joiner(links);
    tell(segment, links, ResyncState::Failed(Refusal::LacksSnapshot), 30, 100);
    retry(segment, links);
    assert_eq!(progress(segment), (30, 100, String::new()));
    // The node has restarted.
    tell(segment, links, ResyncState::Running, 5, 100);
    assert_eq!(progress(segment).0, 5);
    tell(segment, links, ResyncState::RoundDone, 100, 100);
    answer_open(segment, links);
    tell(segment, links, ResyncState::Running, 104, 120);
    assert_eq!(progress(segment), (104, 120, String::new()));
    // It has restarted again, but the round is durable.
    tell(segment, links, ResyncState::Running, 2, 20);
    assert_eq!(progress(segment), (102, 120, String::new()));
    tell(segment, links, ResyncState::Complete, 20, 20);
    assert_eq!(health(segment), VoterHealth::InSync);
}

#[test]
fn an_obstacle_is_reported_through_all_attempts_until_there_is_progress() {
    for (refusal, cause) in [
        (Refusal::NoSpace, "its disk has no room for the rest"),
        (Refusal::Behind, "it cannot fetch the data from n1"),
        (Refusal::PeerDamaged, "the data that it lacks is damaged on n1"),
    ] {
        let links = &mut Sent::default();
        let segment = &mut with_a_joiner(links);
        tell(segment, links, ResyncState::Failed(refusal), 30, 100);
        retry(segment, links);
        tell(segment, links, ResyncState::Running, 30, 100);
        assert_eq!(progress(segment), (30, 100, cause.into()));
        let sources: Vec<u64> = links.resyncs().iter().map(|order| order.source.replica.0).collect();
        assert_eq!(sources, [1, u64::from(refusal == Refusal::NoSpace)], "another source is tried");
        tell(segment, links, ResyncState::Running, 31, 100);
        assert_eq!(progress(segment), (31, 100, String::new()));
    }
}

#[test]
fn writes_that_a_slow_copy_is_sent_again_are_progress_once() {
    let links = &mut Sent::default();
    let segment = &mut support::running(links, 1, &report(&[], 0), 1 << 20);
    (1..=3).for_each(|token| write_zeros(segment, links, token));
    let mut return_and_reach = |accepted: u64| {
        segment.session_up(NodeId(2), at(2), links);
        opened(segment, links, 1, 2, report(&[(1, 1)], 0));
        (1..=accepted).for_each(|accepted| position(segment, links, 2, accepted, 0));
        match health(segment) {
            VoterHealth::CatchingUp { done_bytes, .. } => Some(done_bytes / 256),
            _ => None,
        }
    };
    assert_eq!([1, 1, 2, 3].map(&mut return_and_reach), [Some(1), Some(1), Some(2), None]);
}

#[test]
fn n3_snapshots_wait_briefly_for_a_copy_whose_joins_they_keep_aborting() {
    let links = &mut Sent::default();
    let segment = &mut with_a_joiner(links);
    for id in 1..=2 {
        assert!(!segment.delays_snapshot(Duration::ZERO));
        segment.place_snapshot(SnapshotId(id), at(2), links);
    }
    answer_open(segment, links);
    tell(segment, links, ResyncState::Running, 1, 10_000);
    assert!(!segment.delays_snapshot(Duration::ZERO), "it has far to go");
    tell(segment, links, ResyncState::Running, 9_999, 10_000);
    assert!(
        segment.delays_snapshot(Duration::from_secs(4)) && !segment.delays_snapshot(Duration::from_secs(5))
    );
    tell(segment, links, ResyncState::Failed(Refusal::NoSpace), 9_999, 10_000);
    assert!(!segment.delays_snapshot(Duration::ZERO), "waiting would not help it");
}

/// The managers would record it when they let that voter go on alone. If the other one answers meanwhile, the attach may
/// discard the write, and the segment would then seem to have been set back.
#[test]
fn a_write_that_only_one_voter_has_reported_is_not_called_durable() {
    let links = &mut Sent::default();
    let voters = (0..2).map(|number| support::member(number, ReplicaRole::Voter)).collect();
    let mut segment = Segment::new(support::config(3, voters, 0), at(0));
    (0..2).for_each(|node| segment.session_up(NodeId(node), at(0), links));
    opened(&mut segment, links, 3, 0, report(&[(1, 1)], 6));
    assert!(segment.status()[0].whole);
    let reached = segment.reached();

    opened(&mut segment, links, 3, 1, report(&[(1, 1), (2, 6)], 5));
    let order = links.resyncs()[0];
    assert_eq!((order.replica, order.common.seq), (ReplicaId(0), Seq(5)), "write 6 is discarded");
    assert_eq!(reached, None);
}
