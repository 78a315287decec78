//! Storage nodes that are lost, come back, or only seem lost.

use crate::*;
use quoin_fleet::Life;

#[test]
fn a_lost_node_is_rebuilt_from_many_nodes_to_many_within_the_limits() {
    let mut fleet = start(USUAL);
    let (begun, lost) = (copies_begun(&fleet), copies_on(&fleet, 1));
    let attached: BTreeSet<bool> =
        fleet.state().replicas_on(NodeId(1)).map(|(volume, ..)| volume.attachment.is_some()).collect();
    assert_eq!(attached.len(), 2, "it has copies of attached and of detached volumes");
    assert_in_three_zones(&fleet);
    fleet.nodes[0].kill();
    fleet.run(10 * MINUTE);
    assert_eq!(copies_begun(&fleet), begun);
    assert_says(&fleet, "its copies will be rebuilt elsewhere in");
    let mut sources = BTreeSet::new();
    fleet.until(5 * MINUTE, |fleet| {
        let segments = segments(fleet);
        let filled = |node| {
            segments.iter().flat_map(Segment::learners).filter(|replica| replica.node.0 == node).count()
        };
        assert!((1..=12).all(|node| filled(node) <= 2));
        let filling = segments.iter().filter(|segment| segment.learners().next().is_some());
        sources.extend(filling.flat_map(Segment::voters).map(|replica| replica.node));
        is_at_rest(fleet)
    });
    let targets: BTreeSet<u64> =
        made_for(&fleet, Reason::Repair).iter().map(|replica| replica.node.0).collect();
    assert_eq!((targets, copies_begun(&fleet) - begun), ([4, 7, 10].into(), lost));
    assert!(sources.len() > 6, "{sources:?}");
    assert_in_three_zones(&fleet);
    let state = fleet.state();
    let events: Vec<&str> = state
        .events()
        .after(0)
        .filter(|event| event.subject == "node-1")
        .map(|event| event.kind.as_str())
        .collect();
    assert_eq!(events, ["node_joined", "node_silent", "rebuild_begun", "rebuild_done"]);
}

#[test]
fn volumes_that_the_next_loss_would_stop_come_first() {
    let mut fleet = start(Layout { nodes: 6, volumes: 0, attached: 0, ..USUAL });
    for (name, replicas) in [("five", 5), ("three", 3), ("more", 3)] {
        create(&mut fleet, name, replicas, None).unwrap();
    }
    fleet.nodes[0].kill();
    fleet.until(11 * MINUTE, |fleet| fleet.state().changing_volumes().next().is_some());
    let first =
        made_for(&fleet, Reason::Repair).into_iter().filter(|replica| replica.node == NodeId(4)).count();
    let of_three = fleet
        .state()
        .replicas_on(NodeId(4))
        .filter(|(volume, .., replica)| volume.settings.replicas == 3 && replica.reason == Reason::Repair)
        .count();
    assert_eq!((first, of_three), (2, 2));
    fleet.until(5 * MINUTE, is_at_rest);
}

#[test]
fn a_node_that_returns_keeps_what_is_not_rebuilt_yet_even_under_another_leader() {
    let mut fleet = start(Layout { copy_time: 5 * MINUTE, attached: 16, ..USUAL });
    let had = copies_on(&fleet, 1);
    fleet.nodes[0].kill();
    fleet.until(11 * MINUTE, |fleet| !made_for(fleet, Reason::Repair).is_empty());
    change_leader(&mut fleet);
    fleet.nodes[0].start();
    fleet.until(MINUTE, is_at_rest);
    assert_eq!((copies_on(&fleet, 1), made_for(&fleet, Reason::Repair)), (had, vec![]));
}

#[test]
fn a_volume_is_created_and_grows_although_the_node_of_its_new_copies_never_returns() {
    let mut fleet =
        start(Layout { nodes: 4, zones: 1, volumes: 1, attached: 1, replace_after: MINUTE, ..USUAL });
    fleet.run(5 * SECOND);
    // The managers do not know yet, and place new copies there.
    fleet.nodes[0].kill();
    let grow = v1::ResizeVolumeRequest { name: "volume-1".to_owned(), size_bytes: 128 << 30 };
    fleet.managers.request(Request::ResizeVolume(grow));
    let new = v1::CreateVolumeRequest { name: "new".to_owned(), size_bytes: 64 << 30, ..Default::default() };
    fleet.managers.request(new.into());
    fleet.run(SECOND);
    let waiting = |fleet: &Fleet| fleet.state().outlines().filter(|(_, outline)| outline.is_creating).count();
    assert_eq!(waiting(&fleet), 2);
    fleet.until(10 * SECOND, |fleet| waiting(fleet) == 0);
    assert_eq!(fleet.state().volume_named("volume-1").unwrap().size_bytes, 128 << 30);
    fleet.until(3 * MINUTE, |fleet| copies_on(fleet, 1) == 0 && is_at_rest(fleet));
}

#[test]
fn a_node_that_goes_up_and_down_is_replaced_once() {
    let mut fleet = start(USUAL);
    let (begun, had) = (copies_begun(&fleet), copies_on(&fleet, 1));
    for _ in 0..12 {
        fleet.nodes[0].kill();
        fleet.run(4 * MINUTE);
        fleet.nodes[0].start();
        fleet.run(2 * MINUTE);
    }
    assert_eq!((copies_on(&fleet, 1), copies_begun(&fleet) - begun), (0, had));
}

#[test]
fn nothing_is_rebuilt_while_a_third_of_the_machines_is_silent() {
    let mut fleet = start(USUAL);
    let begun = copies_begun(&fleet);
    fleet.nodes[..4].iter_mut().for_each(|node| node.kill());
    fleet.gateways[2].life = Life::Dead;
    fleet.run(15 * MINUTE);
    assert_says(&fleet, "4 of 12 machines with storage nodes are silent");
    // Machines do not all boot equally fast.
    for index in 0..4 {
        fleet.nodes[index].start();
        fleet.run(MINUTE);
    }
    let has_attachment = |volume: &&quoin_cluster::Volume| {
        volume.attachment.as_ref().is_some_and(|it| !it.purpose.is_steward())
    };
    assert_eq!(fleet.state().volumes().values().filter(has_attachment).count(), 8);
    fleet.gateways[2].life = Life::Running;
    fleet.until(MINUTE, is_at_rest);
    assert_eq!(copies_begun(&fleet), begun);
}

#[test]
fn a_silent_gateway_loses_a_volume_only_if_it_is_dead_and_holds_up_a_repair() {
    let mut fleet = start(Layout { segments: 1, gateways: 2, attached: 16, ..USUAL });
    let attached =
        |fleet: &Fleet| fleet.state().volumes().values().filter(|volume| volume.attachment.is_some()).count();
    let node = fleet.state().volume_named("volume-1").unwrap().segments[0].replicas[0].node.0;
    fleet.nodes[node as usize - 1].kill();
    fleet.gateways[0].life = Life::CutOff;
    fleet.run(13 * MINUTE);
    let held_up = copies_on(&fleet, node);
    assert!(attached(&fleet) == 16 && (1..8).contains(&held_up), "{held_up}");
    fleet.gateways[0].life = Life::Dead;
    fleet.until(2 * MINUTE, |fleet| copies_on(fleet, node) == 0 && attached(fleet) == 16 - held_up);
}

/// A scrub can find damage faster than it is repaired.
#[test]
fn a_steward_stays_while_it_repairs_damage_that_was_found_after_it_came() {
    let mut fleet = start(Layout { nodes: 3, gateways: 1, volumes: 1, attached: 0, ..USUAL });
    let has_steward = |fleet: &Fleet| fleet.state().volumes().values().all(|one| one.attachment.is_some());
    fleet.nodes[0].damaged.insert(1, 5);
    fleet.until(MINUTE, has_steward);
    for extents in (20..80).rev() {
        fleet.nodes[0].damaged.insert(1, extents);
        fleet.run(SECOND);
        assert!(has_steward(&fleet), "it has left with {extents} extents to repair");
    }
    fleet.until(MINUTE, |fleet| !has_steward(fleet));
}
