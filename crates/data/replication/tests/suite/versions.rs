//! An epoch does not use seqs that extents may already have as versions (rule A6).

use crate::support::*;
use quoin_types::*;
use quoin_wire::*;

/// A replica that has reached write 5, and has extents with versions up to `bound`.
fn at_five(mixed: bool, bound: u64) -> ReplicaReport {
    ReplicaReport { mixed, version_bound: Seq(bound), ..report(&[(1, 1)], 5) }
}

/// The replicas that were told to start the epoch, each with the number of seqs to skip.
fn starts(links: &Sent) -> Vec<(u64, u64)> {
    let start = |(_, message): &(NodeId, Message)| match message {
        Message::StartEpoch(start) => Some((start.replica.0, start.skips)),
        _ => None,
    };
    links.messages.iter().filter_map(start).collect()
}

fn first_write(links: &Sent) -> Option<Seq> {
    links.messages.iter().find_map(|(_, message)| match message {
        Message::Zero(zero) => Some(zero.seq),
        _ => None,
    })
}

#[test]
fn a6_writes_are_numbered_above_the_versions_of_a_mixed_authority() {
    let links = &mut Sent::default();
    let mut segment = opening(links, 2, 1 << 20);
    opened(&mut segment, links, 2, 0, at_five(true, 40));
    opened(&mut segment, links, 2, 1, report(&[(1, 1)], 3));
    segment.tick(at(200), links);
    segment.on_resync_report(&resynced(1, 2, ResyncState::Complete), at(200), links);
    assert_eq!(starts(links), [(0, 35), (1, 35)]);
    (0..2).for_each(|replica| started(&mut segment, links, 2, replica));
    segment.allow_serving(at(2), links);
    write_zeros(&mut segment, links, 1);
    assert_eq!(first_write(links), Some(Seq(41)));
    segment.check_invariants();
}

#[test]
fn a6_versions_that_an_older_release_has_left_ahead_are_skipped_by_the_next_attach() {
    let links = &mut Sent::default();
    let mut segment = running(links, 2, &at_five(false, 40), 1 << 20);
    assert_eq!(starts(links), [(0, 35), (1, 35), (2, 35)]);
    write_zeros(&mut segment, links, 1);
    assert_eq!(first_write(links), Some(Seq(41)));
}
