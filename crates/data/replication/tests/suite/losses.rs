//! L2, L3: which blocks a replica keeps when its peer has lost some.

use crate::support::replica::resync;
use crate::support::{Sent, at, config, member, opened, opening, report, resynced, started};
use bytes::Bytes;
use quoin_replication::replica::{PulledExtent, Puller, Repairer, Verdict};
use quoin_replication::writer::Segment;
use quoin_types::extent::{ExtentInfo, Loss};
use quoin_types::{Epoch, ExtentIndex, NodeId, ReplicaId, ReplicaRole, Seq};
use quoin_wire::{
    DamagedSources, FetchReply, FetchedExtent, OpenReply, Refusal, Repair, ReplicaReport, Resync, ResyncState,
};
use std::time::Duration;

const EXTENT: ExtentIndex = ExtentIndex(3);
/// The block that the peer has lost. All others are zeros.
const LOST: u16 = 0b100;

fn own(version: u64, checksum: u32) -> ExtentInfo {
    ExtentInfo { version: Seq(version), zero_mask: !LOST, checksums: [checksum; 16], loss: Loss::NONE }
}

/// The blocks that a resync from the common point 10 keeps. The lost block should have the checksum 7.
fn kept(theirs: u64, own: Option<ExtentInfo>, accepts_loss: bool) -> Result<u16, Refusal> {
    let puller = Puller::new(Resync { accepts_loss, ..resync(2, 10, 20) }, Seq(10), 1 << 20);
    let mut pulled = PulledExtent {
        extent: EXTENT,
        version: Seq(theirs),
        keep_blocks: 0,
        checksums: [7; 16],
        zero_mask: !LOST,
        loss: Loss::of(LOST),
        data: Bytes::new(),
    };
    puller.weigh_loss(&mut pulled, own).map(|()| pulled.keep_blocks)
}

#[test]
fn l2_a_loss_is_recorded_only_on_the_order_of_the_gateway() {
    assert_eq!(kept(15, Some(own(5, 9)), false), Err(Refusal::PeerDamaged));
    assert_eq!(kept(15, Some(own(5, 9)), true), Ok(0));
}

#[test]
fn l3_a_resync_keeps_a_block_only_if_it_is_certainly_current() {
    assert_eq!(kept(5, Some(own(5, 7)), false), Ok(LOST));
    // Another checksum, a change on either side, a seq that was given twice, and a damaged entry.
    for (theirs, own) in [
        (5, Some(own(5, 9))),
        (15, Some(own(5, 7))),
        (5, Some(own(15, 7))),
        (15, Some(own(15, 7))),
        (5, None),
    ] {
        assert_eq!(kept(theirs, own, true), Ok(0), "{theirs} {own:?}");
    }
}

#[test]
fn l3_a_repair_keeps_the_blocks_that_its_peer_has_lost() {
    let Resync { replica, source, .. } = resync(2, 0, 0);
    let (peer, version) = (source.replica, Seq(5));
    let order =
        Repair { replica, epoch: Epoch(2), extent: EXTENT, version: Some(version), source, snapshot: None };
    let mut repairer = Repairer::new(order, Epoch(2), 0b1);
    repairer.request(version);
    let fetched = FetchedExtent {
        position: version,
        version,
        zero_mask: !LOST,
        checksums: [7; 16],
        loss: Loss::of(LOST),
        data: Bytes::new(),
    };
    repairer.on_fetch(FetchReply { replica: peer, extent: EXTENT, result: Ok(fetched) }).unwrap();
    let Verdict::Store(pulled) = repairer.verdict(version, Some(own(5, 7))) else {
        panic!("it is not stored")
    };
    assert_eq!(pulled.keep_blocks, LOST);
}

/// An attach in which voter 0 is ahead, and cannot supply voter 1 because of damage.
struct Attach {
    segment: Segment,
    links: Sent,
}

impl Attach {
    fn new(voters: u64, shaken: bool) -> Self {
        let members = (0..voters).map(|number| member(number, ReplicaRole::Voter)).collect();
        let segment = Segment::new(config(2, members, 1 << 20), at(0));
        let mut attach = Self { segment, links: Sent::default() };
        (0..voters).for_each(|node| attach.segment.session_up(NodeId(node), at(0), &mut attach.links));
        attach.answer(0..voters, shaken, 200);
        attach.fail_pull(1, Refusal::PeerDamaged, 201);
        attach
    }

    /// Each voter has one write less than the one before it.
    fn answer(&mut self, voters: std::ops::Range<u64>, shaken: bool, now: u64) {
        self.segment.tick(at(now), &mut self.links);
        for voter in voters {
            let result = Ok(ReplicaReport { shaken, ..report(&[(1, 1)], 9 - voter) });
            let reply = OpenReply { replica: ReplicaId(voter), epoch: Epoch(2), result };
            self.segment.on_open_reply(reply, at(now), &mut self.links);
        }
        self.segment.tick(at(now), &mut self.links);
    }

    fn fail_pull(&mut self, voter: u64, refusal: Refusal, now: u64) {
        self.links.messages.clear();
        let failed = resynced(voter, 2, ResyncState::Failed(refusal));
        self.segment.on_resync_report(&failed, at(now), &mut self.links);
    }

    /// The pulls that are ordered until this time: by whom, from whom, and whether they record losses.
    fn pulls_at(&mut self, now: u64) -> Vec<(u64, u64, bool)> {
        self.segment.tick(at(now), &mut self.links);
        let orders = self.links.resyncs().into_iter();
        let mut pulls: Vec<_> =
            orders.map(|it| (it.replica.0, it.source.replica.0, it.accepts_loss)).collect();
        pulls.sort_unstable();
        pulls
    }
}

#[test]
fn l2_after_a_power_cut_a_damaged_voter_does_not_overwrite_the_others() {
    let mut attach = Attach::new(3, true);
    attach.answer(0..3, true, 500);
    assert_eq!(attach.pulls_at(2500), [(0, 1, false), (2, 1, false)]);
}

#[test]
fn l2_of_two_voters_the_damaged_one_gives_up_what_was_never_acknowledged() {
    let mut attach = Attach::new(2, false);
    attach.answer(0..2, false, 500);
    assert_eq!(attach.pulls_at(2500), [(0, 1, false)]);
}

#[test]
fn l2_each_choice_of_the_authority_waits_for_voters_without_damage() {
    let mut attach = Attach::new(3, false);
    attach.answer(0..3, false, 500);
    attach.pulls_at(700);
    attach.fail_pull(2, Refusal::Behind, 2600);
    attach.answer(0..2, false, 2610);
    assert_eq!(attach.pulls_at(4500), []);
    attach.pulls_at(4600);
    assert_eq!(attach.pulls_at(5000), [(1, 0, true)]);
}

/// The first pull that a new attachment orders for voter 2, which reports these damaged sources: its source, and whether it
/// records losses.
fn first_pull(damaged: &[u64], tried_for_ms: u64) -> (u64, bool) {
    let links = &mut Sent::default();
    let mut segment = opening(links, 2, 1 << 20);
    (0..2).for_each(|voter| opened(&mut segment, links, 2, voter, report(&[(1, 1)], 9)));
    segment.tick(at(500), links);
    (0..2).for_each(|voter| started(&mut segment, links, 2, voter));
    let replicas = damaged.iter().copied().map(ReplicaId).collect();
    let damaged_sources = Some(DamagedSources { replicas, tried_for: Duration::from_millis(tried_for_ms) });
    opened(&mut segment, links, 2, 2, ReplicaReport { mixed: true, damaged_sources, ..report(&[(1, 1)], 3) });
    let [order] = links.resyncs()[..] else { panic!("{:?}", links.messages) };
    (order.source.replica.0, order.accepts_loss)
}

#[test]
fn l2_a_new_attachment_goes_on_with_the_sources_that_are_left() {
    assert_eq!(first_pull(&[0], 5000), (1, false));
    assert_eq!(first_pull(&[1], 5000), (0, false));
    assert!(!first_pull(&[0, 1], 1900).1);
    assert!(first_pull(&[0, 1], 2000).1);
}
