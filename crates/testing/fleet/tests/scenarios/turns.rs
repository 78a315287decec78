//! Shared volumes, as the managers see them (rules T2, T3, T6, T7). The models of gateways only ask and yield when a
//! test makes them.

use crate::identities::{known, with_authorities};
use crate::publications::volume;
use crate::*;
use quoin_cluster::commands::{FinishSharedFence, MarkLossy, apply};
use quoin_cluster::{Access, Command, State, Volume};
use quoin_cluster_manager::watch::NodeWatch;
use quoin_fleet::Life;
use quoin_types::GatewayId;

const LAYOUT: Layout = Layout { nodes: 6, volumes: 0, attached: 0, ..USUAL };
/// A fleet starts from a recovered state.
const EPOCHS_SKIPPED: u64 = 1 << 20;

fn wanted() -> v1::CreateVolumeRequest {
    v1::CreateVolumeRequest { name: "vm".to_owned(), size_bytes: 1 << 30, shared: true, ..Default::default() }
}

/// The volume `vm` is published to three gateways, and the first has had the turn for a while.
fn sharing(layout: Layout) -> Fleet {
    let mut fleet = start(layout);
    assert!(fleet.call(wanted()).unwrap().guarded);
    for gateway in 1..=3 {
        publish(&mut fleet, gateway).unwrap();
    }
    assert!(asks(&mut fleet, 1));
    fleet.run(4 * SECOND);
    fleet
}

fn vm(fleet: &Fleet) -> Volume {
    fleet.state().volume_named("vm").unwrap().clone()
}

fn publish(fleet: &mut Fleet, gateway: u64) -> Result<Reply, Refused> {
    let id = vm(fleet).id.0;
    publications::publish(fleet, id, gateway)
}

/// Whether the gateway gets the turn.
fn asks(fleet: &mut Fleet, gateway: usize) -> bool {
    let Reply::Attach(reply) = fleet.ask(&fleet.gateways[gateway - 1].attach("vm")).unwrap() else {
        panic!("another reply")
    };
    assert_eq!(reply.volume.is_some(), reply.queued.is_none());
    reply.volume.is_some()
}

/// For how many whole seconds the gateway has to ask.
fn seconds_until_turn(fleet: &mut Fleet, gateway: usize) -> u64 {
    let begun = fleet.managers.now();
    assert!((0..600).any(|_| asks(fleet, gateway)), "it never gets a turn");
    fleet.managers.now().since(begun).as_secs()
}

fn let_go(fleet: &mut Fleet) {
    let holder = vm(fleet).attachment.unwrap();
    let volume = "vm".to_owned();
    fleet
        .call(v1::DetachRequest { volume, epoch: holder.epoch.0, gateway: holder.gateway.0, clean: false })
        .unwrap();
}

fn pass_to(fleet: &mut Fleet, gateway: usize) {
    while vm(fleet).successor.is_none() {
        assert!(!asks(fleet, gateway));
    }
    let_go(fleet);
    assert!(asks(fleet, gateway));
}

fn fence_of(fleet: &Fleet, gateway: &str) -> v1::FenceRequest {
    v1::FenceRequest {
        volume: volume(fleet, vm(fleet).id.0),
        gateway: gateway.to_owned(),
        ..Default::default()
    }
}

/// In which of the volume's attachments, counted from 1, each publication's run began.
fn runs(fleet: &Fleet) -> Vec<Option<u64>> {
    vm(fleet)
        .access
        .publications()
        .iter()
        .map(|one| one.run_since.map(|epoch| epoch.0 - EPOCHS_SKIPPED))
        .collect()
}

#[test]
fn gateways_are_served_in_order_and_keep_their_runs() {
    let mut fleet = sharing(LAYOUT);
    let events = fleet.state().events().last();
    assert!(!asks(&mut fleet, 3) && !asks(&mut fleet, 2));
    assert_eq!(fleet.gateways[0].view().volumes[0].successor, "gateway-3");
    let_go(&mut fleet);
    fleet.run(SECOND / 2);
    assert_eq!(fleet.gateways[2].view().published[0].attachment, None, "no steward gets in the way");
    assert!(!asks(&mut fleet, 1) && !asks(&mut fleet, 2) && asks(&mut fleet, 3));
    assert!(!asks(&mut fleet, 1) && vm(&fleet).successor.is_none(), "the second came before it");
    pass_to(&mut fleet, 2);
    pass_to(&mut fleet, 1);
    assert_eq!(runs(&fleet), [Some(1), Some(3), Some(2)]);
    assert_eq!(vm(&fleet).unbroken_since().unwrap().0, EPOCHS_SKIPPED + 1);
    assert_eq!(fleet.state().events().last(), events);
    let stored = copy_of_state(&fleet);
    assert_eq!(stored.volumes(), fleet.state().volumes());
}

#[test]
fn a_successor_keeps_its_place_under_a_new_leader_but_only_while_it_asks() {
    let mut fleet = sharing(LAYOUT);
    assert!(!asks(&mut fleet, 2));
    change_leader(&mut fleet);
    assert!(!asks(&mut fleet, 3));
    assert_eq!(vm(&fleet).successor.unwrap().0, "gateway-2");
    fleet.until(5 * SECOND, |fleet| vm(fleet).successor.is_none());
    pass_to(&mut fleet, 3);
}

#[test]
fn a_gateway_that_does_not_yield_loses_its_turn_and_waits_longer_each_time() {
    let mut fleet = sharing(LAYOUT);
    for penalty in [0, 10, 30, 30] {
        assert_eq!(seconds_until_turn(&mut fleet, 2), 5);
        let lost_at = fleet.managers.now();
        pass_to(&mut fleet, 1);
        assert_eq!(fleet.managers.now().since(lost_at).as_secs(), penalty);
    }
    seconds_until_turn(&mut fleet, 2);
    let_go(&mut fleet);
    assert!(asks(&mut fleet, 1), "nobody else wants it");
    assert_eq!(runs(&fleet), [Some(1), Some(2), None]);
}

#[test]
fn a_holder_that_is_dead_or_has_restarted_is_not_waited_for_as_long_nor_punished() {
    let mut fleet = sharing(LAYOUT);
    fleet.gateways[0].life = Life::Dead;
    assert!(seconds_until_turn(&mut fleet, 2) <= 3);
    fleet.gateways[0].life = Life::Running;
    fleet.run(4 * SECOND);
    fleet.gateways[1].start();
    assert!(seconds_until_turn(&mut fleet, 1) <= 1);
}

#[test]
fn no_turn_is_taken_by_force_while_the_majority_is_away() {
    let mut fleet = sharing(Layout { nodes: 3, ..LAYOUT });
    fleet.nodes[..2].iter_mut().for_each(|node| node.kill());
    assert!(!(0..100).any(|_| asks(&mut fleet, 2)));
}

#[test]
fn a_snapshot_delays_the_next_turn_but_not_for_ever() {
    let mut fleet = sharing(LAYOUT);
    fleet.gateways[0].is_watch_stalled = true;
    fleet
        .call(v1::CreateSnapshotRequest { volume: "vm".to_owned(), name: "s".to_owned(), no_wait: true })
        .unwrap();
    assert_eq!(seconds_until_turn(&mut fleet, 2), 10);
    fleet.until(5 * SECOND, |fleet| !vm(fleet).is_taking());
    let_go(&mut fleet);
    fleet
        .call(v1::CreateSnapshotRequest { volume: "vm".to_owned(), name: "t".to_owned(), no_wait: true })
        .unwrap();
    fleet.gateways[0].is_watch_stalled = false;
    fleet.until(10 * SECOND, |fleet| !vm(fleet).is_taking());
    assert_eq!(vm(&fleet).snapshots.len(), 2, "without a holder, a steward takes it");
}

#[test]
fn a_fence_waits_for_the_holder_to_be_exclusive_and_does_not_disturb_it() {
    let mut fleet = sharing(LAYOUT);
    fleet.gateways[1].awaits_leases = true;
    pass_to(&mut fleet, 2);
    let before = vm(&fleet);
    assert!(!fleet.call(fence_of(&fleet, "gateway-1")).unwrap().done);
    assert!(fleet.gateways[0].view().published[0].run_since("gateway-1") > before.epoch.0);
    assert_eq!(fleet.ask(&fleet.gateways[0].attach("vm")).unwrap_err().code, "fencing");
    publish(&mut fleet, 3).unwrap();
    fleet.gateways[1].awaits_leases = false;
    assert!(fleet.call(fence_of(&fleet, "gateway-1")).unwrap().done);
    assert_eq!(vm(&fleet).attachment, before.attachment);

    publish(&mut fleet, 1).unwrap();
    let late = FinishSharedFence {
        volume: before.id,
        gateway: GatewayId("gateway-1".to_owned()),
        epoch: before.epoch,
    };
    assert!(apply(&mut copy_of_state(&fleet), &late.into()).is_err());
    pass_to(&mut fleet, 1);
    assert_eq!(runs(&fleet), [Some(2), None, Some(3)]);
}

#[test]
fn a_turn_that_its_gateway_never_learned_of_holds_up_no_fence() {
    let mut fleet = sharing(LAYOUT);
    fleet.gateways[1].is_watch_stalled = true;
    pass_to(&mut fleet, 2);
    fleet.call(fence_of(&fleet, "gateway-1")).unwrap();
    fleet.until(MINUTE, |fleet| vm(fleet).access.fencing().is_none());
    assert_eq!(runs(&fleet), [Some(2), None]);
}

fn copy_of_state(fleet: &Fleet) -> State {
    State::decode(&fleet.state().encode()).unwrap()
}

#[test]
fn one_request_fences_all_other_gateways_even_if_they_are_dead() {
    let mut fleet = sharing(LAYOUT);
    fleet.gateways[1].awaits_leases = true;
    pass_to(&mut fleet, 2);
    fleet.gateways[..2].iter_mut().for_each(|gateway| gateway.life = Life::Dead);
    fleet.run(5 * SECOND);
    assert_eq!(fleet.call(fence_of(&fleet, "")).unwrap_err().code, "several_publications");
    let all = v1::FenceRequest { all: true, ..fence_of(&fleet, "") };
    assert!(fleet.call(v1::FenceRequest { except: "gateway-3".to_owned(), ..all.clone() }).unwrap().done);
    assert_eq!(runs(&fleet), [None]);
    assert!(fleet.call(all).unwrap().done);
    assert_eq!(vm(&fleet).access, Access::Guarded);
    fleet.run(SECOND);
    assert!(fleet.gateways[2].view().published.is_empty());
}

#[test]
fn after_a_recovery_no_earlier_turn_completes_a_fence() {
    let mut fleet = sharing(LAYOUT);
    let before = vm(&fleet).epoch;
    fleet.managers.recover_from_first();
    assert!((0..5).any(|_| fleet.call(fence_of(&fleet, "gateway-2")).unwrap().done));
    assert!(vm(&fleet).epoch > before);
    assert_eq!(runs(&fleet), [Some(1), None]);
}

#[test]
fn a_lossy_turn_ends_all_runs() {
    let mut fleet = sharing(LAYOUT);
    pass_to(&mut fleet, 2);
    let mut state = copy_of_state(&fleet);
    let epoch = vm(&fleet).epoch;
    apply(&mut state, &Command::from(MarkLossy { volume: vm(&fleet).id, epoch })).unwrap();
    let all = state.volumes()[&vm(&fleet).id].access.publications();
    assert_eq!(all.iter().map(|one| one.run_since).collect::<Vec<_>>(), [Some(epoch), Some(epoch), None]);
}

#[test]
fn a_resize_waits_for_gateways_without_a_turn() {
    let mut fleet = sharing(LAYOUT);
    fleet.gateways[2].view_delay = 2 * SECOND;
    fleet.call(v1::ResizeVolumeRequest { name: "vm".to_owned(), size_bytes: 2 << 30 }).unwrap();
    let view = fleet.gateways[2].view();
    assert_eq!(view.published[0].size_bytes, 2 << 30);
    assert!(view.volumes.is_empty(), "it must not get the holder's grant");
}

#[test]
fn the_status_names_a_volume_with_many_turns() {
    let mut fleet = sharing(LAYOUT);
    (1..=62).for_each(|turn| pass_to(&mut fleet, 1 + turn % 2));
    assert_says(&fleet, "more than 60 turns a minute on vm");
    fleet.until(MINUTE, |fleet| !fleet.status(true).problems.iter().any(|one| one.contains("turns")));
}

#[test]
fn a_local_copy_only_follows_a_turn_that_lasts() {
    let mut fleet = start(Layout { gateways: 6, ..LAYOUT });
    let placement = Some(v1::Placement { local: true, ..Default::default() });
    fleet.call(v1::CreateVolumeRequest { placement, ..wanted() }).unwrap();
    let far = (1..=6).find(|node| copies_on(&fleet, *node) == 0).unwrap();
    publish(&mut fleet, far).unwrap();
    assert!(asks(&mut fleet, far as usize));
    assert!(fleet.until(2 * MINUTE, |fleet| vm(fleet).is_changing()) >= 29 * SECOND);
}

#[test]
fn catalogs_say_that_a_volume_is_shared_but_not_with_whom() {
    let fleet = sharing(LAYOUT);
    let copy = vm(&fleet).segments[0].voters().next().map(|voter| (voter.node, voter.disk));
    let (node, disk) = copy.unwrap();
    let described = NodeWatch::new(node, disk, true).next(&fleet.state()).unwrap().volumes.remove(0);
    assert!(described.shared && described.guarded && described.all_publications().is_empty());
}

#[test]
fn wrong_use_is_refused_and_changes_nothing() {
    let mut fleet = sharing(Layout { nodes: 18, gateways: 17, ..LAYOUT });
    for gateway in 5..=17 {
        publish(&mut fleet, gateway).unwrap();
    }
    let before = vm(&fleet);
    assert_eq!(publish(&mut fleet, 4).unwrap_err().code, "too_many_publications");
    let unguard = v1::ModifyVolumeRequest {
        volume: volume(&fleet, vm(&fleet).id.0),
        unguard: true,
        ..Default::default()
    };
    for (request, code) in [
        (fleet.gateways[3].attach("vm"), "not_published"),
        (fleet.gateways[1].log_in(before.id.0, None), "shared"),
        (unguard.into(), "shared"),
    ] {
        assert_eq!(fleet.ask(&request).unwrap_err().code, code);
    }
    assert_eq!(vm(&fleet), before);
}

#[test]
fn a_controller_may_only_rename_and_roll_back_shared_volumes() {
    let mut fleet = with_authorities(1);
    let caller = known("controller/pve");
    let shared = fleet.call(wanted()).unwrap().id;
    for (id, is_allowed) in [(1, false), (shared, true)] {
        let rename = v1::RenameVolumeRequest { volume: volume(&fleet, id), name: "base".to_owned() };
        let refused = fleet.call_as(&caller, rename).err().map(|refused| refused.code);
        assert_eq!(refused, (!is_allowed).then_some("not_allowed"));
        let to =
            vec![v1::SnapshotRef { volume: volume(&fleet, id), name: "s".to_owned(), ..Default::default() }];
        let refused = fleet.call_as(&caller, v1::RollBackRequest { to, ..Default::default() }).unwrap_err();
        assert_eq!(refused.code, if is_allowed { "snapshot_unknown" } else { "not_allowed" });
    }
}
