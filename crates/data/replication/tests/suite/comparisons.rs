//! V1: which members take part in a comparison, and when they are asked.

use crate::support::*;
use bytes::Bytes;
use quoin_replication::writer::{Comparison, Operation, Request, Segment, Token};
use quoin_types::ExtentIndex;
use quoin_wire::{CompareReply, Compared, Digest, Message, block_checksums};

/// A comparison of two steps, which begins when only a majority has started the epoch.
fn comparing(links: &mut Sent, is_partial: bool) -> Segment {
    let mut segment = opening(links, 1, 64 << 20);
    (0..3).for_each(|replica| opened(&mut segment, links, 1, replica, report(&[], 0)));
    (0..2).for_each(|replica| started(&mut segment, links, 1, replica));
    let comparison = Comparison {
        snapshots: Vec::new(),
        disputed: [].into(),
        extents: 128,
        checks_data: true,
        is_partial,
    };
    segment.compare(comparison, at(1));
    segment
}

/// Answers the questions that have been sent by this time, and returns who was asked.
fn step(segment: &mut Segment, links: &mut Sent, now: u64) -> Vec<u64> {
    segment.tick(at(now), links);
    let mut asked = Vec::new();
    for (node, message) in std::mem::take(&mut links.messages) {
        let Message::Compare(question) = message else { continue };
        let digests = vec![Digest { version: None, content: 0 }];
        let result = Ok(Compared { digests, next: ExtentIndex(0), damaged: 0, is_independent: true });
        let reply = CompareReply { id: question.id, replica: question.replica, result };
        segment.on_compare_reply(reply, at(now), links);
        asked.push(node.0);
    }
    asked
}

#[test]
fn v1_a_member_that_starts_the_epoch_late_takes_part() {
    let links = &mut Sent::default();
    let mut segment = comparing(links, false);
    assert_eq!(step(&mut segment, links, 1), []);
    started(&mut segment, links, 1, 2);
    assert_eq!([2, 3].map(|now| step(&mut segment, links, now)), [[0, 1, 2]; 2]);
    assert!(segment.findings().is_some_and(|found| found.is_done && !found.is_partial));
}

#[test]
fn v1_a_member_that_stays_away_is_waited_for_only_once() {
    let links = &mut Sent::default();
    let mut segment = comparing(links, false);
    assert_eq!([1, 5000].map(|now| step(&mut segment, links, now)), [[]; 2]);
    assert_eq!([5001, 5002].map(|now| step(&mut segment, links, now)), [[0, 1]; 2]);
    assert!(segment.findings().is_some_and(|found| found.is_done && found.is_partial));

    let mut next_segment = comparing(links, true);
    assert_eq!(step(&mut next_segment, links, 1), [0, 1]);
}

#[test]
fn v1_a_member_is_asked_only_after_the_writes_that_the_others_have() {
    let links = &mut Sent::default();
    let mut segment = comparing(links, false);
    started(&mut segment, links, 1, 2);
    segment.allow_serving(at(1), links);
    // The third member answers none of these, so the last ones do not fit into its window.
    let data = Bytes::from(vec![1; 1 << 20]);
    let checksums = block_checksums(&data);
    for seq in 1..=18 {
        let operation = Operation::Write {
            offset: 0,
            checksums: checksums.clone(),
            data: data.clone(),
            marks: quoin_wire::Marks::NONE,
        };
        segment.submit(Token(seq), Request::Replicate { operation, durable: false }, at(2), links);
        (0..2).for_each(|replica| position(&mut segment, links, replica, seq, seq));
    }
    assert_eq!(step(&mut segment, links, 2), [0, 1]);
    position(&mut segment, links, 2, 10, 10);
    assert_eq!(step(&mut segment, links, 3), [2]);
}
