//! What operators do with storage nodes.

use crate::*;
use v1::NodeMode::{Cordoned, Draining, Open};

#[test]
fn a_drained_node_is_emptied_without_a_missing_copy_and_can_get_another_disk() {
    let mut fleet = start(USUAL);
    let mut left = copies_on(&fleet, 1) as u32;
    let kept = copies_on(&fleet, 4);
    set_mode(&mut fleet, 4, Cordoned);
    set_mode(&mut fleet, 1, Draining);
    fleet.until(10 * MINUTE, |fleet| {
        assert_in_three_zones(fleet);
        let copies = fleet.status(true).nodes[0].drain.as_ref().unwrap().copies;
        assert!(copies <= std::mem::replace(&mut left, copies));
        is_at_rest(fleet) && copies == 0
    });
    assert_eq!(copies_on(&fleet, 4), kept);
    fleet.nodes[0].swap_disk();
    fleet.nodes[0].start();
    fleet.run(2 * SECOND);
    create(&mut fleet, "new", 3, None).unwrap();
    assert_eq!(copies_on(&fleet, 1), 4);
}

#[test]
fn a_drain_says_why_it_is_stuck_and_goes_on_when_it_can() {
    let mut fleet = start(Layout { nodes: 4, volumes: 2, attached: 1, ..USUAL });
    set_mode(&mut fleet, 4, Cordoned);
    set_mode(&mut fleet, 1, Draining);
    fleet.run(3 * SECOND);
    assert_says(&fleet, "no other machine can take them (node-4 is cordoned)");
    set_mode(&mut fleet, 4, Open);
    fleet.until(5 * MINUTE, |fleet| copies_on(fleet, 1) == 0);
}

#[test]
fn nothing_is_rebuilt_during_announced_maintenance() {
    let mut fleet = start(USUAL);
    let announce = |name: &str| {
        Request::AnnounceMaintenance(v1::AnnounceMaintenanceRequest {
            name: name.to_owned(),
            for_ms: 30 * 60_000,
            force: false,
            exclusive: false,
            owner: String::new(),
        })
    };
    fleet.ask(&announce("node-1")).unwrap();
    let begun = copies_begun(&fleet);
    fleet.nodes[0].kill();
    fleet.run(39 * MINUTE);
    assert_eq!(copies_begun(&fleet), begun);
    assert!(fleet.ask(&announce("node-2")).unwrap_err().message.contains("clients would wait"));
    fleet.until(5 * MINUTE, is_at_rest);
}

#[test]
fn a_removed_node_never_answers_for_data_again() {
    let mut fleet = start(USUAL);
    let remove = Request::RemoveNode(v1::RemoveNodeRequest { name: "node-1".to_owned() });
    fleet.nodes[0].kill();
    fleet.run(5 * SECOND);
    assert!(fleet.ask(&remove).unwrap_err().message.contains("that are needed"));
    set_mode(&mut fleet, 1, Draining);
    fleet.until(5 * MINUTE, is_at_rest);
    fleet.ask(&remove).unwrap();
    fleet.nodes[0].start();
    fleet.run(SECOND);
    assert!(fleet.nodes[0].refused.as_ref().unwrap().contains("cannot come back"));
    fleet.nodes[0].swap_disk();
    fleet.nodes[0].start();
    fleet.run(SECOND);
    let id = fleet.nodes[0].id().unwrap();
    assert!(id != NodeId(1) && fleet.state().replica_count_on(id) == 0);
}
