//! What `quoin events` says about moves, leaders and recoveries.

use crate::*;

fn events_after(fleet: &mut Fleet, after: u64, subject: &str) -> Vec<String> {
    let events = fleet.call(v1::ListEventsRequest { after, last: 0 }).unwrap().events;
    let about = events.into_iter().filter(|event| event.subject == subject);
    about.map(|event| format!("{}: {}", event.kind, event.text)).collect()
}

#[test]
fn a_move_has_one_event_when_it_begins_and_one_when_it_ends() {
    let mut fleet = start(Layout { nodes: 3, volumes: 1, attached: 1, ..USUAL });
    fleet.add_node();
    let (volume, before) = ("volume-1".to_owned(), fleet.state().events().last());
    let (from, to) = ("node-1".to_owned(), "node-4".to_owned());
    let request = v1::MoveReplicaRequest { volume: volume.clone(), segment: None, from, to };
    fleet.call(request.clone()).unwrap();
    fleet.call(v1::AbortChangeRequest { volume: volume.clone() }).unwrap();
    fleet.run(5 * SECOND);
    fleet.call(request).unwrap();
    fleet.until(5 * MINUTE, is_at_rest);
    fleet.call(v1::SetReplicasRequest { volume, replicas: 2 }).unwrap();
    fleet.until(5 * MINUTE, |fleet| fleet.state().tended_volumes().next().is_none());
    let begun = "move_begun: copies of volume volume-1 are being moved from node-1 to node-4";
    let expected = [
        begun,
        "move_cancelled: the move of copies of volume volume-1 was cancelled",
        begun,
        "move_done: the move of copies of volume volume-1 is complete",
        "copies_changed: the number of copies of volume volume-1 was set to 2",
    ];
    assert_eq!(events_after(&mut fleet, before, "volume-1"), expected);
}

#[test]
fn rebalancing_has_one_event_for_each_full_node() {
    let mut fleet = start(Layout { nodes: 3, volumes: 8, attached: 8, ..USUAL });
    let before = fleet.state().events().last();
    fleet.add_node();
    fleet.until(60 * MINUTE, |fleet| made_for(fleet, Reason::Balance).len() > 4);
    let expected = ["rebalance_begun: copies are being moved from storage node node-1 to emptier disks"];
    assert_eq!(events_after(&mut fleet, before, "node-1"), expected);
}

#[test]
fn a_recovery_is_recorded() {
    let mut fleet = start(Layout { volumes: 0, attached: 0, ..USUAL });
    let is_recorded =
        |fleet: &Fleet| fleet.state().events().after(0).any(|event| event.kind == "managers_recovered");
    assert!(!is_recorded(&fleet));
    fleet.managers.recover_from_first();
    assert!(is_recorded(&fleet));
}

#[test]
fn every_new_leader_is_recorded_once_even_if_it_has_led_before() {
    let mut fleet = start(Layout { volumes: 0, attached: 0, ..USUAL });
    let before = fleet.state().events().last();
    for to in [2, 1, 2] {
        fleet.call(v1::TransferLeaderRequest { from: 0, to }).unwrap();
        fleet.run(5 * SECOND);
    }
    let state = fleet.state();
    let changes = state.events().after(before).filter(|event| event.kind == "leader_changed");
    assert_eq!(Vec::from_iter(changes.map(|event| event.subject.as_str())), ["2", "1", "2"]);
}
