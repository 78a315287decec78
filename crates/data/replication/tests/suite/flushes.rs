//! When voters are asked to sync a write that nobody has flushed yet.

use crate::support::{Sent, at, position, report, running, write_zeros};
use quoin_replication::writer::{Operation, Request, Token};
use quoin_wire::{Message, block_checksums, zeros};

/// Sends a write for each `w` and a flush for each `f`. Returns them, with a `W` for each write that came with a sync.
/// `c` and `C` are writes that are still unanswered when the next one comes.
fn synced_early(requests: &str) -> String {
    let links = &mut Sent::default();
    let mut segment = running(links, 1, &report(&[], 0), 1 << 20);
    let mut seq = 0;
    let mut flushes = 0;
    let send = |(token, request): (u64, char)| {
        if request == 'f' {
            flushes += 1;
            segment.note_flushes(flushes);
            return request;
        }
        (seq, links.syncs) = (seq + 1, 0);
        write_zeros(&mut segment, links, token);
        let is_synced = links.syncs == 3;
        if request == 'w' {
            (0..3).for_each(|replica| position(&mut segment, links, replica, seq, seq));
        }
        if is_synced { request.to_ascii_uppercase() } else { request }
    };
    (0..).zip(requests.chars()).map(send).collect()
}

#[test]
fn writes_are_synced_at_once_while_each_is_flushed() {
    for expected in ["wfwfwfwfWfWffWf", "wfwfwfwfWwwfwfwfwfWf", "wwfwwfwwfwwfwwfwwf", "ffffffwfwf"] {
        assert_eq!(synced_early(&expected.to_lowercase()), expected);
    }
}

#[test]
fn writes_that_are_sent_together_need_only_one_flush() {
    for expected in ["cwfcwfcwfcwfCWfCCWf", "cwffcwffcwffcwffCWff", "cwwfcwwfcwwfcwwfcwwfcwwf"] {
        assert_eq!(synced_early(&expected.to_lowercase()), expected);
    }
}

#[test]
fn writers_are_synced_beside_frequent_commits_but_not_beside_rare_ones() {
    assert!(synced_early(&"cfcwccw".repeat(8)).ends_with(&"CfCWCCW".repeat(3)));
    assert!(synced_early(&("cfcwccw".repeat(8) + &"ccw".repeat(4))).ends_with("ccwccw"));
    let rare = ("cfcw".to_owned() + &"ccw".repeat(3)).repeat(10);
    assert_eq!(synced_early(&rare), rare);
}

/// How many of ten rounds of writes with these sizes prefer the journal, in any of their writes.
fn rounds_for_the_journal(kibs: &[u64], durable: bool, flushes: bool) -> usize {
    let links = &mut Sent::default();
    let mut segment = running(links, 1, &report(&[], 0), 64 << 20);
    let prefers_journal = |round: &u64| {
        links.messages.clear();
        for kib in kibs {
            let data = zeros(kib << 10);
            let operation = Operation::Write {
                offset: 0,
                checksums: block_checksums(&data),
                data,
                marks: quoin_wire::Marks::NONE,
            };
            segment.submit(
                Token(segment.next_seq().0),
                Request::Replicate { operation, durable },
                at(2),
                links,
            );
        }
        let last = segment.next_seq().0 - 1;
        (0..3).for_each(|replica| position(&mut segment, links, replica, last, last));
        segment.note_flushes(round * u64::from(flushes));
        links
            .messages
            .iter()
            .any(|(_, message)| matches!(message, Message::Write(write) if write.prefers_journal))
    };
    (1..=10).filter(prefers_journal).count()
}

#[test]
fn commits_prefer_the_journal_and_streams_do_not() {
    for (durable, flushes) in [(false, true), (true, false)] {
        let rounds = [&[64][..], &[256], &[128, 24], &[260], &[64; 8]]
            .map(|kibs| rounds_for_the_journal(kibs, durable, flushes));
        assert_eq!(rounds, [9, 9, 9, 0, 0]);
    }
    assert_eq!(rounds_for_the_journal(&[64], false, false), 0);
}

#[test]
fn one_client_is_not_taken_for_several() {
    let pairs = "wwff".repeat(10);
    assert_eq!(synced_early(&pairs), pairs);
    assert!(synced_early(&format!("fcccwffff{pairs}{pairs}")).ends_with(&pairs));
}

#[test]
fn writes_kept_for_a_stopped_voter_cause_no_waits_or_syncs() {
    let links = &mut Sent::default();
    // That is the memory for 16 of these writes.
    let mut segment = running(links, 1, &report(&[], 0), 4096);
    for seq in 1..=20 {
        write_zeros(&mut segment, links, seq);
        (0..2).for_each(|replica| position(&mut segment, links, replica, seq, seq));
    }
    (21..=28).for_each(|token| write_zeros(&mut segment, links, token));
    assert_eq!((segment.next_seq().0, links.syncs, segment.retained_bytes()), (29, 0, 4096));
}
