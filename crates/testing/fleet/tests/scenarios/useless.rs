//! Storage nodes that report but do not work, and links that work only for some. Every repair must end.

use crate::*;
use quoin_fleet::Defect;
use quoin_types::random::Random;

/// One zone, so that any node can take any copy, and a short `replace_after`.
const SMALL: Layout = Layout {
    nodes: 5,
    zones: 1,
    volumes: 6,
    attached: 3,
    segments: 2,
    replace_after: Duration::from_secs(120),
    ..USUAL
};

fn events_about(fleet: &Fleet, subject: &str) -> Vec<String> {
    let state = fleet.state();
    let events = state.events().after(0).filter(|event| event.subject == subject);
    events.map(|event| format!("{}: {}", event.kind, event.text)).collect()
}

#[track_caller]
fn assert_recorded(fleet: &Fleet, subject: &str, words: &str) {
    let events = events_about(fleet, subject);
    assert!(events.iter().any(|event| event.contains(words)), "{events:#?}");
}

fn is_anything_on(fleet: &Fleet, node: u64) -> bool {
    fleet.state().replica_count_on(id_of(fleet, node)) > 0
}

/// Kills and starts the first node every few seconds, too quickly for it to be missed.
fn crash_for(fleet: &mut Fleet, time: Duration, every: Duration) {
    for _ in 0..time.as_secs() / every.as_secs() {
        fleet.nodes[0].kill();
        fleet.run(SECOND);
        fleet.nodes[0].start();
        fleet.run(every - SECOND);
    }
}

#[test]
fn a_node_that_keeps_crashing_is_replaced_and_gets_nothing_until_it_has_stopped_that() {
    for every in [3 * SECOND, 40 * SECOND] {
        let mut fleet = start(SMALL);
        let (begun, had) = (copies_begun(&fleet), copies_on(&fleet, 1));
        crash_for(&mut fleet, 2 * MINUTE, every);
        assert_eq!(copies_begun(&fleet), begun);
        assert!(!is_healthy(&fleet));
        assert_says(&fleet, "storage node node-1 keeps crashing");
        // Long enough for balancing to notice the empty node.
        crash_for(&mut fleet, 12 * MINUTE, every);
        assert_eq!((is_anything_on(&fleet, 1), copies_begun(&fleet) - begun), (false, had));
        assert_recorded(&fleet, "node-1", "node_faulty: storage node node-1 keeps crashing");
        assert_recorded(&fleet, "node-1", "rebuild_begun");
        fleet.until(15 * MINUTE, |fleet| is_anything_on(fleet, 1));
        assert_recorded(&fleet, "node-1", "node_working");
    }
}

#[test]
fn a_node_that_stops_crashing_is_not_said_to_have_lost_copies() {
    let mut fleet = start(Layout { nodes: 3, ..SMALL });
    crash_for(&mut fleet, MINUTE, 10 * SECOND);
    assert_says(&fleet, "storage node node-1 keeps crashing");
    for _ in 0..120 {
        fleet.run(SECOND / 4);
        let problems = fleet.status(true).problems;
        assert!(!problems.iter().any(|problem| problem.contains("has lost copies")), "{problems:#?}");
    }
    assert_eq!(fleet.status(true).problems, [""; 0]);
}

#[test]
fn a_few_crashes_cost_no_copies() {
    let mut fleet = start(SMALL);
    let begun = copies_begun(&fleet);
    crash_for(&mut fleet, 15 * SECOND, 3 * SECOND);
    fleet.until(10 * SECOND, is_at_rest);
    fleet.run(5 * MINUTE);
    assert_eq!(copies_begun(&fleet), begun);
}

#[test]
fn a_node_that_reports_but_cannot_serve_loses_attached_and_detached_copies() {
    for (defect, words) in [
        (
            Defect::Unreachable,
            "node-1 reports, but gateways cannot reach it at node-1.invalid:7410 (no answer)",
        ),
        (Defect::DiskHangs, "node-1 reports, but its disk has not answered"),
        (Defect::ReadsFail, "node-1 reports, but its disk fails on reads"),
    ] {
        let mut fleet = start(SMALL);
        let (begun, had) = (copies_begun(&fleet), copies_on(&fleet, 1));
        fleet.nodes[0].defect = Some(defect);
        fleet.run(110 * SECOND);
        assert_eq!(copies_begun(&fleet), begun);
        assert_says(&fleet, words);
        assert_eq!(fleet.status(true).nodes[0].health(), v1::NodeHealth::Faulty);
        let other =
            v1::AnnounceMaintenanceRequest { name: "node-2".to_owned(), for_ms: 1000, ..Default::default() };
        let refused = fleet.ask(&Request::AnnounceMaintenance(other)).unwrap_err();
        assert!(refused.message.contains("a copy on node-1 cannot be used"), "{refused:?}");
        fleet.until(3 * MINUTE, |fleet| copies_on(fleet, 1) == 0 && is_at_rest(fleet));
        fleet.run(10 * MINUTE);
        assert_eq!(copies_begun(&fleet) - begun, had);
        assert_recorded(&fleet, "node-1", words);
    }
}

#[test]
fn a_fault_during_announced_maintenance_does_not_count() {
    let mut fleet = start(SMALL);
    let begun = copies_begun(&fleet);
    let asked =
        v1::AnnounceMaintenanceRequest { name: "node-1".to_owned(), for_ms: 300_000, ..Default::default() };
    fleet.ask(&Request::AnnounceMaintenance(asked)).unwrap();
    fleet.nodes[0].defect = Some(Defect::Unreachable);
    fleet.run(6 * MINUTE);
    assert_eq!(copies_begun(&fleet), begun);
    fleet.until(4 * MINUTE, |fleet| copies_on(fleet, 1) == 0);
}

#[test]
fn a_node_with_a_wrong_address_gets_neither_new_volumes_nor_repairs() {
    let mut fleet = start(SMALL);
    fleet.run(5 * SECOND);
    fleet.add_node_with(|node| node.defect = Some(Defect::Unreachable));
    create(&mut fleet, "new", 3, None).unwrap();
    fleet.nodes[0].kill();
    fleet.until(6 * MINUTE, |fleet| {
        assert!(!is_anything_on(fleet, 6));
        copies_on(fleet, 1) == 0 && is_at_rest(fleet)
    });
    assert_says(&fleet, "check its `advertise` setting");
    let refused = create(&mut fleet, "seven", 7, None).unwrap_err();
    assert!(refused.message.contains("node-6 is faulty"), "{refused:?}");
    create(&mut fleet, "five", 5, None).unwrap();
    assert!(!is_anything_on(&fleet, 6));
    fleet.nodes[5].defect = None;
    fleet.until(5 * MINUTE, |fleet| outages::shapes(fleet, "five") == [(5, 5)]);
}

#[test]
fn a_node_that_is_probed_while_it_restarts_is_neither_passed_over_nor_called_faulty() {
    // Probes are ten seconds apart, so some of these restarts meet one.
    for (after, down) in (0..20).flat_map(|half| [SECOND, 2 * SECOND].map(|down| (half * SECOND / 2, down))) {
        let mut fleet = start(Layout { zones: 3, gateways: 1, ..SMALL });
        fleet.run(5 * SECOND + after);
        let had = copies_on(&fleet, 3);
        fleet.nodes[2].kill();
        fleet.run(down);
        fleet.nodes[2].start();
        // In smaller steps than `until`, so that the volume is created right after the registration.
        let started = fleet.managers.now();
        while fleet.nodes[2].id().is_none() {
            assert!(fleet.managers.now().since(started) < MINUTE, "it does not register");
            fleet.run(SECOND / 10);
        }
        create(&mut fleet, "new", 3, None).unwrap();
        assert!(copies_on(&fleet, 3) > had, "its zone has no copy: down for {down:?} after {after:?}");
        fleet.run(5 * SECOND);
        let events = events_about(&fleet, "node-3");
        assert!(!events.iter().any(|event| event.contains("node_faulty")), "{events:#?}");
    }
}

#[test]
fn a_gateway_that_reaches_nobody_accuses_nobody() {
    let mut fleet = start(Layout { gateways: 1, ..SMALL });
    let begun = copies_begun(&fleet);
    fleet.gateways[0].cut_off_from = (1..=5).collect();
    fleet.run(5 * MINUTE);
    assert!(fleet.status(true).nodes.iter().all(|node| node.health() == v1::NodeHealth::Online));
    assert_eq!(copies_begun(&fleet), begun);
}

#[test]
fn copies_behind_a_broken_link_move_and_those_of_other_gateways_stay() {
    let mut fleet = start(Layout { attached: 6, ..SMALL });
    let of_gateway = |fleet: &Fleet, gateway: &str| {
        let is_its =
            |volume: &quoin_cluster::Volume| volume.attachment.as_ref().unwrap().gateway.0 == gateway;
        fleet.state().replicas_on(NodeId(2)).filter(|(volume, ..)| is_its(volume)).count()
    };
    let others = of_gateway(&fleet, "gateway-3");
    assert!(of_gateway(&fleet, "gateway-1") > 0 && others > 0);
    fleet.gateways[0].cut_off_from.insert(2);
    fleet.run(MINUTE);
    assert_says(&fleet, "(its gateway cannot reach it); it will be replaced in");
    fleet.until(3 * MINUTE, is_at_rest_with_a_cut_link);
    let begun = copies_begun(&fleet);
    fleet.run(15 * MINUTE);
    assert_eq!((of_gateway(&fleet, "gateway-1"), copies_begun(&fleet)), (0, begun));
    assert!(of_gateway(&fleet, "gateway-3") >= others);
    assert_recorded(&fleet, "node-2", "copy_useless");
}

#[test]
fn a_node_is_trusted_again_when_the_link_has_healed_that_has_cost_it_a_copy() {
    let mut fleet = start(Layout { attached: 6, ..SMALL });
    fleet.gateways[0].cut_off_from.insert(2);
    fleet.run(5 * MINUTE);
    assert_says(&fleet, "no copies are moved there to balance disks");
    fleet.gateways[0].cut_off_from.clear();
    fleet.until(MINUTE, |fleet| fleet.status(true).problems.is_empty());
}

#[test]
fn a_copy_that_works_only_for_moments_is_replaced() {
    let mut fleet = start(Layout { attached: 6, ..SMALL });
    for _ in 0..30 {
        fleet.gateways[0].cut_off_from.insert(2);
        fleet.run(8 * SECOND);
        fleet.gateways[0].cut_off_from.clear();
        fleet.run(2 * SECOND);
    }
    assert!(!made_for(&fleet, Reason::Repair).is_empty());
    fleet.until(MINUTE, is_at_rest);
}

#[test]
fn a_new_copy_that_stands_still_is_tried_elsewhere_and_a_slow_one_is_not() {
    let mut fleet = start(Layout { copy_time: 3 * MINUTE, volumes: 2, attached: 1, ..SMALL });
    (0..2).for_each(|_| fleet.add_node_with(|node| node.defect = Some(Defect::CannotPull)));
    let node = fleet.state().volume_named("volume-1").unwrap().segments[0].replicas[0].node.0;
    fleet.nodes[node as usize - 1].kill();
    fleet.until(15 * MINUTE, |fleet| copies_on(fleet, node) == 0 && is_at_rest(fleet));
    assert_recorded(&fleet, "volume-1", "made no progress with the new copy");
    assert_says(&fleet, "did not work there");
    let begun = copies_begun(&fleet);
    fleet.run(15 * MINUTE);
    assert_eq!(
        (is_anything_on(&fleet, 6), is_anything_on(&fleet, 7), copies_begun(&fleet)),
        (false, false, begun)
    );
}

#[test]
fn an_operators_move_that_stands_still_is_given_up() {
    let mut fleet = start(SMALL);
    fleet.add_node_with(|node| node.defect = Some(Defect::CannotPull));
    let from = fleet.state().volume_named("volume-1").unwrap().segments[0].replicas[0].node.0.to_string();
    let asked = v1::MoveReplicaRequest {
        volume: "volume-1".to_owned(),
        segment: Some(0),
        from,
        to: "node-6".to_owned(),
    };
    fleet.ask(&Request::MoveReplica(asked)).unwrap();
    fleet.run(MINUTE);
    assert_says(&fleet, "its new copy of volume volume-1 has been unusable");
    fleet.until(2 * MINUTE, is_at_rest);
    assert_recorded(&fleet, "volume-1", "change_given_up");
}

#[test]
fn a_pair_that_may_go_on_alone_does_not_wait_for_a_node_that_only_reports() {
    let mut fleet = start(Layout { volumes: 0, attached: 0, ..SMALL });
    let (name, size_bytes) = ("pair".to_owned(), 1 << 30);
    let asked =
        v1::CreateVolumeRequest { name, size_bytes, replicas: 2, min_replicas: 1, ..Default::default() };
    fleet.ask(&Request::CreateVolume(asked)).unwrap();
    fleet.ask(&fleet.gateways[0].attach("pair")).unwrap();
    fleet.gateways[0].cut_off_from.insert(1);
    let voters = |fleet: &Fleet| segments(fleet)[0].voters().map(|voter| voter.node.0).collect::<Vec<_>>();
    fleet.until(20 * SECOND, |fleet| voters(fleet) == [2]);
    fleet.until(4 * MINUTE, |fleet| {
        voters(fleet).len() == 2 && !is_anything_on(fleet, 1) && is_at_rest(fleet)
    });
}

/// Its clients wait meanwhile, so neither its size nor a maintenance may delay that.
#[test]
fn a_pair_goes_on_alone_soon_after_its_gateway_misses_a_copy() {
    for is_in_maintenance in [false, true] {
        let mut fleet = start(Layout { nodes: 2, volumes: 0, attached: 0, ..SMALL });
        let asked = v1::CreateVolumeRequest {
            name: "pair".to_owned(),
            size_bytes: 64 << 30,
            segment_bytes: 1 << 30,
            replicas: 2,
            min_replicas: 1,
            ..Default::default()
        };
        fleet.ask(&Request::CreateVolume(asked)).unwrap();
        fleet.ask(&fleet.gateways[0].attach("pair")).unwrap();
        fleet.run(5 * SECOND);
        if is_in_maintenance {
            let name = "node-1".to_owned();
            fleet
                .call(v1::AnnounceMaintenanceRequest {
                    name,
                    for_ms: 60_000,
                    force: true,
                    exclusive: false,
                    owner: String::new(),
                })
                .unwrap();
        }
        fleet.gateways[0].cut_off_from.insert(1);
        fleet.until(3 * SECOND, |fleet| segments(fleet).iter().all(|it| it.voters().count() == 1));
    }
}

#[test]
fn a_pair_that_nobody_has_attached_is_repaired_too() {
    for defect in [None, Some(Defect::Unreachable)] {
        let mut fleet = start(Layout { volumes: 0, attached: 0, ..SMALL });
        let (name, size_bytes) = ("pair".to_owned(), 1 << 30);
        let asked =
            v1::CreateVolumeRequest { name, size_bytes, replicas: 2, min_replicas: 1, ..Default::default() };
        fleet.ask(&Request::CreateVolume(asked)).unwrap();
        match defect {
            None => fleet.nodes[0].kill(),
            defect => fleet.nodes[0].defect = defect,
        }
        fleet.until(6 * MINUTE, |fleet| copies_on(fleet, 1) == 0 && is_at_rest(fleet));
        assert_eq!(segments(&fleet)[0].voters().count(), 2);
    }
}

#[test]
fn a_copy_that_cannot_be_filled_does_not_keep_other_volumes_from_the_only_spare_node() {
    let mut fleet = start(Layout { nodes: 3, attached: 6, ..SMALL });
    fleet.add_node();
    let spare = id_of(&fleet, 4).0;
    fleet.gateways[0].cut_off_from.insert(spare);
    fleet.nodes[0].kill();
    // The first gateway has two volumes of two segments.
    fleet.until(7 * MINUTE, |fleet| copies_on(fleet, 1) == 4);
    let says_so =
        |fleet: &Fleet| fleet.status(true).problems.iter().any(|it| it.contains("tried again later"));
    fleet.until(3 * MINUTE, says_so);
    fleet.gateways[0].cut_off_from.clear();
    fleet.until(15 * MINUTE, |fleet| copies_on(fleet, 1) == 0 && is_at_rest(fleet));
}

#[test]
fn a_steward_that_cannot_reach_the_copies_is_replaced() {
    let mut fleet = start(Layout { attached: 0, ..SMALL });
    fleet.gateways[0].cut_off_from = (1..=5).collect();
    fleet.nodes[4].kill();
    fleet.until(6 * MINUTE, |fleet| copies_on(fleet, 5) == 0 && is_at_rest_with_a_cut_link(fleet));
}

/// Repairs can get around a cut link, but it stays a problem.
fn is_at_rest_with_a_cut_link(fleet: &Fleet) -> bool {
    let findings = fleet.status(false).findings;
    let mut serious = findings.iter().filter(|finding| finding.rank() != v1::FindingRank::Notable);
    fleet.state().tended_volumes().next().is_none()
        && serious.next().is_some_and(|first| first.text.contains(" cannot reach "))
        && serious.all(|finding| finding.text.contains("not every gateway can reach"))
}

/// Two lasting faults at a time, among disks and copies of many sizes.
#[test]
fn whatever_is_broken_every_repair_ends_and_the_cluster_comes_to_rest() {
    for seed in 0..12 {
        let mut random = Random::new(seed);
        let mut fleet = start(Layout { copy_bytes: 1 << 30, ..SMALL });
        for volume in 1..=SMALL.volumes {
            fleet.set_copy_bytes(&format!("volume-{volume}"), (16 << 30) >> random.index(8));
        }
        let defects = [Defect::Unreachable, Defect::DiskHangs, Defect::CannotPull];
        fleet.add_node_with(|node| node.defect = Some(defects[random.index(3)]));
        fleet.add_node_with(|node| node.set_capacity((2 << 30) << random.index(6)));
        let broken = random.index(5);
        match random.index(4) {
            0 => fleet.nodes[broken].kill(),
            1 => drop(fleet.gateways[random.index(3)].cut_off_from.insert(broken as u64 + 1)),
            kind => fleet.nodes[broken].defect = Some(defects[kind - 2]),
        }
        let has_room =
            |fleet: &Fleet| fleet.status(true).nodes.iter().all(|node| node.used_bytes < node.capacity_bytes);
        let (mut begun, mut quiet) = (0, 0);
        fleet.until(60 * MINUTE, |fleet| {
            assert!(has_room(fleet), "seed {seed}");
            quiet = if std::mem::replace(&mut begun, copies_begun(fleet)) == begun { quiet + 1 } else { 0 };
            quiet > 600
        });
        let is_cut = fleet.gateways.iter().any(|gateway| !gateway.cut_off_from.is_empty());
        let rests = if is_cut { is_at_rest_with_a_cut_link } else { is_at_rest };
        assert!(rests(&fleet), "seed {seed}: {:#?}", fleet.status(true).problems);
    }
}
