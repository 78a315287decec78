//! Volumes that are made while a machine is away, and what the managers do when it is back (rule C9).

use crate::lineage::*;
use crate::*;
use quoin_cluster::VolumeStage;
use quoin_fleet::{Defect, Outage};

const THREE: Layout = Layout { gateways: 3, copy_time: SECOND, ..SMALL };

fn with_two_disks_each() -> Fleet {
    let mut fleet = start(Layout { zones: 1, ..THREE });
    (1..=3).for_each(|machine| fleet.add_node_with(|node| node.set_machine(&format!("machine-{machine}"))));
    fleet
}

/// Takes a machine away, and lets the managers notice.
pub(crate) fn switch_off(fleet: &mut Fleet, machine: u64) {
    fleet.take_away(machine, Outage::Dead);
    fleet.run(10 * SECOND);
}

/// The numbers of voters that a volume's segments have, each with the number of their machines.
pub(crate) fn shapes(fleet: &Fleet, name: &str) -> Vec<(usize, usize)> {
    let volume = named(fleet, name);
    let state = fleet.state();
    let shape = |segment: &Segment| {
        let machines =
            BTreeSet::from_iter(segment.voters().map(|voter| state.nodes()[&voter.node].machine()));
        (segment.voters().count(), machines.len())
    };
    Vec::from_iter(BTreeSet::from_iter(volume.segments.iter().map(shape)))
}

fn may_reboot(fleet: &mut Fleet, node: &str) -> bool {
    fleet.call(v1::AnnounceMaintenanceRequest { name: node.into(), for_ms: 1, ..Default::default() }).is_ok()
}

#[test]
fn the_third_copy_waits_for_the_absent_machine_instead_of_sharing_one() {
    let mut fleet = with_two_disks_each();
    switch_off(&mut fleet, 3);
    create(&mut fleet, "db", 3, None).unwrap();
    fleet.run(MINUTE);
    assert_eq!(shapes(&fleet, "db"), [(2, 2)]);
    assert_says(&fleet, "volume db: it has 2 of 3 copies; a new copy is made when node-3 is back");
    assert!(last_event(&fleet, "volume_degraded").unwrap().contains("only 2 of its 3 copies"));
    let verdict = fleet.status(true).verdict.unwrap().text;
    assert!(verdict.contains("machine-3") && verdict.contains("1 volume has no spare copy"), "{verdict}");

    fleet.bring_back(3, Outage::Dead);
    fleet.until(MINUTE, |fleet| named(fleet, "db").is_changing());
    assert!(!may_reboot(&mut fleet, "node-1"));
    fleet.until(MINUTE, is_at_rest);
    assert_eq!(shapes(&fleet, "db"), [(3, 3)]);
    assert!(may_reboot(&mut fleet, "node-1"));
}

#[test]
fn the_cluster_is_not_healthy_until_the_third_copy_can_replace_either_of_the_others() {
    for is_repair in [true, false] {
        let mut fleet = start(THREE);
        if is_repair {
            switch_off(&mut fleet, 3);
            create(&mut fleet, "db", 3, None).unwrap();
            fleet.bring_back(3, Outage::Dead);
        } else {
            create(&mut fleet, "db", 2, None).unwrap();
            fleet.ask(&fleet.gateways[0].attach("db")).unwrap();
            fleet.run(10 * SECOND);
            fleet.call(v1::SetReplicasRequest { volume: "db".into(), replicas: 3 }).unwrap();
        }
        fleet.until(MINUTE, |fleet| fleet.status(true).healthy);
        assert_eq!(named(&fleet, "db").fewest_voters(), 3, "repair: {is_repair}");
    }
}

#[test]
fn a_node_that_is_back_is_awaited_exactly_until_the_next_one_may_stop() {
    for (nodes, min_replicas, is_made_before) in [(3, 0, false), (2, 1, false), (2, 1, true)] {
        let mut fleet = start(Layout { nodes, ..THREE });
        let request = v1::CreateVolumeRequest {
            name: "db".into(),
            size_bytes: 80 << 30,
            replicas: nodes as u32,
            min_replicas,
            ..Default::default()
        };
        if is_made_before {
            fleet.call(request.clone()).unwrap();
            fleet.ask(&fleet.gateways[0].attach("db")).unwrap();
        }
        switch_off(&mut fleet, 2);
        assert_eq!(fleet.call(request).is_err(), is_made_before);
        fleet.bring_back(2, Outage::Dead);
        let is_awaited = (0..600).all(|_| {
            fleet.run(SECOND / 10);
            !fleet.single_node(NodeId(2)).awaited_by.is_empty()
        });
        assert!(
            !is_awaited && named(&fleet, "db").fewest_voters() == nodes as usize,
            "{:?}",
            named(&fleet, "db")
        );
    }
}

#[test]
fn a_machine_that_replaces_the_absent_one_gets_the_copy_even_if_the_others_have_moved() {
    let mut fleet = with_two_disks_each();
    switch_off(&mut fleet, 3);
    create(&mut fleet, "db", 3, None).unwrap();
    for (from, to) in [(1, 4), (4, 1), (2, 5), (5, 2)] {
        let [from, to] = [from, to].map(|node| format!("node-{node}"));
        fleet.call(v1::MoveReplicaRequest { volume: "db".into(), segment: None, from, to }).unwrap();
        fleet.run(15 * SECOND);
    }
    fleet.add_node();
    fleet.until(MINUTE, |fleet| shapes(fleet, "db") == [(3, 3)]);
}

#[test]
fn a_volume_needs_a_majority_now_and_a_machine_for_each_copy_later() {
    let mut fleet = start(THREE);
    let refusal = |fleet: &mut Fleet, replicas, min_replicas| {
        let capacity = v1::GetCapacityRequest { replicas, min_replicas, ..Default::default() };
        let has_room = fleet.call(capacity).unwrap().bytes > 0;
        let name = format!("db-{}", fleet.state().revision());
        let request =
            v1::CreateVolumeRequest { name, size_bytes: 4096, replicas, min_replicas, ..Default::default() };
        let code = fleet.call(request).err().map(|refused| refused.code);
        assert_eq!(has_room, code.is_none());
        code
    };
    let too_few = Some("too_few_nodes");
    assert_eq!(refusal(&mut fleet, 4, 0), too_few);
    set_mode(&mut fleet, 3, v1::NodeMode::Draining);
    switch_off(&mut fleet, 3);
    assert_eq!(refusal(&mut fleet, 3, 0), too_few, "that machine has left for good");
    set_mode(&mut fleet, 3, v1::NodeMode::Open);
    assert_eq!([0, 3].map(|min| refusal(&mut fleet, 3, min)), [None, too_few]);
    assert_eq!(refusal(&mut fleet, 4, 2), too_few);
    fleet.nodes[1].kill();
    fleet.run(10 * SECOND);
    assert_eq!(
        [(3, 0), (2, 0), (2, 1)].map(|(all, min)| refusal(&mut fleet, all, min)),
        [too_few, too_few, None]
    );
}

#[test]
fn a_disk_that_hangs_counts_as_away() {
    let mut fleet = start(THREE);
    fleet.nodes[2].defect = Some(Defect::DiskHangs);
    fleet.run(MINUTE);
    create(&mut fleet, "db", 3, None).unwrap();
    assert_eq!(shapes(&fleet, "db"), [(2, 2)]);
    fleet.nodes[2].defect = None;
    fleet.until(5 * MINUTE, |fleet| shapes(fleet, "db") == [(3, 3)]);
}

#[test]
fn what_is_made_before_a_death_is_noticed_does_not_wait_for_the_dead() {
    for (machine, copies, grows) in [(3, 1, false), (3, 3, false), (3, 3, true), (1, 3, false)] {
        let mut fleet = start(THREE);
        if grows {
            create(&mut fleet, "db", copies, None).unwrap();
        }
        fleet.take_away(machine, Outage::Dead);
        if grows {
            fleet.call(v1::ResizeVolumeRequest { name: "db".into(), size_bytes: 128 << 30 }).unwrap();
        } else {
            create(&mut fleet, "db", copies, None).unwrap();
        }
        fleet.until(10 * SECOND, |fleet| {
            let volume = named(fleet, "db");
            volume.stage() == VolumeStage::Ready && volume.growing_to_bytes.is_none()
        });
        fleet.bring_back(machine, Outage::Dead);
        rest(&mut fleet);
        assert_eq!(shapes(&fleet, "db"), [(copies as usize, copies as usize)]);
    }
}

#[test]
fn after_a_recovery_a_copy_that_seems_unwritten_is_not_given_up_in_a_hurry() {
    let mut fleet = start(THREE);
    fleet.nodes[2].kill();
    let request = v1::CreateVolumeRequest {
        name: "db".into(),
        size_bytes: 64 << 30,
        replicas: 1,
        ..Default::default()
    };
    fleet.managers.request(request.into());
    fleet.run(SECOND);
    fleet.managers.recover_without(&["node-3"], false);
    fleet.run(MINUTE);
    assert_eq!(named(&fleet, "db").stage(), VolumeStage::Creating);
}

#[test]
fn copies_that_an_outage_has_put_on_one_machine_move_apart_but_chosen_ones_stay() {
    let mut fleet = with_two_disks_each();
    create(&mut fleet, "more", 2, None).unwrap();
    create(&mut fleet, "moved", 3, None).unwrap();
    fleet
        .call(v1::CreateVolumeRequest { name: "chosen".into(), size_bytes: 4096, ..Default::default() })
        .unwrap();
    let nodes = fleet.state().outline(&named(&fleet, "chosen")).nodes.clone();
    let twin = |node: &&NodeId| **node != nodes[0] && fleet.state().stop_together(**node, nodes[0]);
    let all = Vec::from_iter(fleet.state().nodes().keys().copied());
    let to = all.iter().find(twin).unwrap().0.to_string();
    let from = nodes[1].0.to_string();
    fleet.call(v1::MoveReplicaRequest { volume: "chosen".into(), segment: None, from, to }).unwrap();
    fleet.run(15 * SECOND);

    switch_off(&mut fleet, 3);
    fleet.call(v1::SetReplicasRequest { volume: "more".into(), replicas: 3 }).unwrap();
    fleet
        .call(v1::MoveReplicaRequest { volume: "moved".into(), from: "node-3".into(), ..Default::default() })
        .unwrap();
    fleet.run(30 * SECOND);
    assert!(shapes(&fleet, "moved").contains(&(3, 2)));
    fleet.bring_back(3, Outage::Dead);
    fleet.run(2 * MINUTE);
    assert_eq!(["more", "moved", "chosen"].map(|name| shapes(&fleet, name)), [[(3, 3)], [(3, 3)], [(3, 2)]]);
    assert!(last_event(&fleet, "spread_begun").is_some());
}

#[test]
fn copies_return_to_a_zone_that_was_away() {
    // The third zone has only one machine.
    let mut fleet = start(Layout { nodes: 5, replace_after: MINUTE, ..THREE });
    create(&mut fleet, "repaired", 3, None).unwrap();
    switch_off(&mut fleet, 3);
    create(&mut fleet, "new", 3, None).unwrap();
    fleet.until(5 * MINUTE, |fleet| copies_on(fleet, 3) == 0);
    fleet.bring_back(3, Outage::Dead);
    fleet.until(2 * MINUTE, |fleet| copies_on(fleet, 3) == 8 && is_at_rest(fleet));
    assert_in_three_zones(&fleet);
    let begun = copies_begun(&fleet);
    fleet.run(MINUTE);
    assert_eq!(copies_begun(&fleet), begun);
}

#[test]
fn a_copy_that_waits_for_its_machine_does_not_hold_up_a_drain() {
    let mut fleet = with_two_disks_each();
    switch_off(&mut fleet, 3);
    create(&mut fleet, "db", 3, None).unwrap();
    assert!(copies_on(&fleet, 1) > 0);
    set_mode(&mut fleet, 1, v1::NodeMode::Draining);
    fleet.until(MINUTE, |fleet| copies_on(fleet, 1) == 0);
    fleet.bring_back(3, Outage::Dead);
    fleet.until(MINUTE, |fleet| shapes(fleet, "db") == [(3, 3)]);
}
