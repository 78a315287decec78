//! When voters are asked to sync a write that nobody has flushed yet.

use crate::support::{Sent, position, report, running, write_zeros};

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
fn several_committers_may_interleave_in_any_way() {
    for expected in ["fcccwffffcccWffCfCWffffCCCW", "fcwffcwffcWffCWcccw", "fcwfcwfcwfcwfcwfcwf"] {
        assert_eq!(synced_early(&expected.to_lowercase()), expected);
    }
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
