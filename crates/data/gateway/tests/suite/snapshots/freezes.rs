//! Freezing the filesystem for snapshots. The test also plays the clients that offer that.

use super::*;
use quoin_api::v1::Freeze;
use quoin_gateway::core::{FreezeView, Freezer};
use quoin_nbd::freeze::Answer;

const FREEZE: Option<Order> = Some(Order::Freeze);
const THAW: Option<Order> = Some(Order::Thaw);
const FIRST: SnapshotId = SnapshotId(5);

impl Gateway {
    fn with_freezers(count: u64) -> Self {
        let mut gateway = Self::new();
        (0..count).for_each(|number| gateway.core.add_freezer(VOLUME, Freezer(number), NOW));
        gateway
    }

    fn want(&mut self, id: SnapshotId, seconds: u64) {
        self.core.place_snapshots(VOLUME, &[id], NOW + Duration::from_secs(seconds));
        self.settle();
    }

    fn hear(&mut self, freezer: u64, answer: Answer) {
        self.core.on_freezer(VOLUME, Freezer(freezer), answer, NOW);
        self.settle();
    }

    /// Shows a view with a group that is not placed yet.
    fn announce(&mut self, is_off: bool, seconds: u64) {
        self.show_freeze(FreezeView { is_off, is_hurried: false, waiting: vec![FIRST] }, seconds);
    }

    fn show_freeze(&mut self, freeze: FreezeView, seconds: u64) {
        let shown = ViewedVolume {
            spec: spec(false),
            epoch: EPOCH,
            instance: INSTANCE,
            purpose: Purpose::Clients,
            lossy: false,
            taking: Vec::new(),
            grouped: Default::default(),
            freeze,
        };
        let view = View { revision: 1, volumes: vec![shown], ..Default::default() };
        self.core.on_view(&view, NOW + Duration::from_secs(seconds));
        self.settle();
    }

    fn outcome(&self, id: SnapshotId) -> Option<Freeze> {
        self.core.reports()[0].freeze.outcomes.get(&id).copied()
    }
}

#[test]
fn a_snapshot_only_counts_as_frozen_if_the_client_confirms_that_afterwards() {
    for (last, outcome) in [
        (Some(Answer::Thawed), Freeze::Frozen),
        (Some(Answer::TimedOut), Freeze::TimedOut),
        (Some(Answer::Failed), Freeze::Failed),
        (None, Freeze::TimedOut),
    ] {
        let mut gateway = Gateway::with_freezers(2);
        gateway.want(FIRST, 0);
        gateway.hear(0, Answer::NotMounted);
        assert!(gateway.placed.is_empty() && gateway.core.is_freezing());
        gateway.hear(1, Answer::Frozen);
        assert_eq!(gateway.orders, [FREEZE, FREEZE, THAW]);
        for (segment, node) in [(0, 1), (0, 2), (1, 1), (1, 2)] {
            gateway.told(segment, node, 1, 1);
        }
        assert!(gateway.durable().is_empty());
        match last {
            Some(answer) => gateway.hear(1, answer),
            None => gateway.want(FIRST, 5),
        }
        assert_eq!((gateway.durable(), gateway.outcome(FIRST)), (vec![FIRST], Some(outcome)));
        assert_eq!(gateway.core.is_freezing(), last.is_none());
    }
}

#[test]
fn a_snapshot_is_taken_anyway_if_the_client_does_not_freeze() {
    for (answer, outcome) in [
        (Some(Answer::NotMounted), None),
        (Some(Answer::External), Some(Freeze::External)),
        (Some(Answer::Thawed), Some(Freeze::Failed)),
        (None, Some(Freeze::Failed)),
    ] {
        let mut gateway = Gateway::with_freezers(1);
        gateway.want(FIRST, 0);
        match answer {
            Some(answer) => gateway.hear(0, answer),
            None => gateway.core.remove_freezer(VOLUME, Freezer(0), NOW),
        }
        gateway.settle();
        assert_eq!((gateway.placed.len(), gateway.outcome(FIRST)), (6, outcome));
        assert_eq!(gateway.orders, [FREEZE]);
    }
}

#[test]
fn a_late_freeze_counts_neither_for_its_snapshot_nor_for_the_next() {
    let mut gateway = Gateway::with_freezers(1);
    gateway.want(FIRST, 0);
    gateway.want(FIRST, 9);
    assert!(gateway.placed.is_empty());
    gateway.want(FIRST, 10);
    assert_eq!((gateway.placed.len(), gateway.outcome(FIRST)), (6, Some(Freeze::TimedOut)));
    gateway.want(MEMBER, 10);
    for answer in [Answer::Frozen, Answer::Thawed] {
        gateway.core.on_freezer(VOLUME, Freezer(0), answer, NOW + Duration::from_secs(10));
        gateway.settle();
    }
    assert_eq!(gateway.placed.len(), 6);
    assert_eq!(gateway.orders, [FREEZE, THAW, FREEZE]);
}

#[test]
fn a_member_of_a_group_is_frozen_before_it_is_placed_but_does_not_wait_long_for_the_others() {
    for (seconds, orders, outcome) in [(4, 1, Freeze::Frozen), (5, 2, Freeze::TimedOut)] {
        let mut gateway = Gateway::with_freezers(1);
        gateway.announce(false, 0);
        assert!(gateway.core.reports()[0].freeze.prepared.is_empty());
        gateway.hear(0, Answer::Frozen);
        gateway.announce(false, seconds);
        assert!(gateway.core.reports()[0].freeze.prepared.contains(&FIRST));
        assert_eq!(gateway.orders.len(), orders);
        let now = NOW + Duration::from_secs(seconds);
        gateway.order(Some(GroupOrder::Pause), now);
        gateway.core.on_freezer(VOLUME, Freezer(0), Answer::Thawed, now);
        assert_eq!(gateway.orders, [FREEZE, THAW]);
        assert_eq!(gateway.outcome(MEMBER), Some(outcome));
    }
}

#[test]
fn the_snapshot_for_a_clone_is_placed_before_its_request_expires() {
    let mut gateway = Gateway::with_freezers(1);
    gateway.show_freeze(FreezeView { is_hurried: true, ..FreezeView::default() }, 0);
    gateway.want(FIRST, 0);
    gateway.want(FIRST, 2);
    assert_eq!((gateway.placed.len(), gateway.outcome(FIRST)), (6, Some(Freeze::TimedOut)));
}

#[test]
fn the_group_of_an_older_leader_is_placed_at_once() {
    let mut gateway = Gateway::with_freezers(1);
    gateway.announce(false, 0);
    gateway.order(Some(GroupOrder::Pause), NOW);
    assert_eq!((gateway.placed.len(), gateway.outcome(MEMBER)), (6, Some(Freeze::TimedOut)));
    assert_eq!(gateway.orders, [FREEZE, THAW]);
}

#[test]
fn nobody_is_asked_if_freezing_is_off_or_the_volume_cannot_be_written() {
    let mut off = Gateway::with_freezers(1);
    off.announce(true, 0);
    off.want(MEMBER, 0);
    assert_eq!((off.placed.len(), off.orders.len(), off.outcome(MEMBER)), (6, 0, None));
    let mut stalled = Gateway::with_freezers(1);
    (1..=2).for_each(|node| stalled.core.on_session_down(NodeId(node), NOW));
    stalled.want(FIRST, 0);
    assert!(stalled.orders.is_empty());
}

#[test]
fn a_freeze_ends_with_its_snapshot_and_an_offer_with_its_attachment() {
    let mut gateway = Gateway::with_freezers(1);
    gateway.announce(false, 0);
    gateway.hear(0, Answer::Frozen);
    gateway.order(None, NOW);
    gateway.core.detach(VOLUME, NOW);
    gateway.settle();
    assert_eq!(gateway.orders, [FREEZE, THAW, None]);
}
