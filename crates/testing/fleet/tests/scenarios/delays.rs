//! A command ends when its effect can be seen, however slow the messages between the managers and a gateway are.

use crate::lineage::{SMALL, at, named, with_monday};
use crate::publications::volume;
use crate::*;
use quoin_cluster::RequestId;
use quoin_fleet::Life;

/// The volume `db` has a client on the first gateway.
fn in_use() -> Fleet {
    let mut fleet = with_monday(SMALL);
    fleet.ask(&fleet.gateways[0].attach("db")).unwrap();
    fleet.run(3 * SECOND);
    fleet
}

fn db(fleet: &Fleet) -> Option<v1::VolumeRef> {
    volume(fleet, named(fleet, "db").id.0)
}

/// What the first gateway would serve to a new client.
fn served(fleet: &Fleet) -> Option<&v1::Volume> {
    let is_for_clients = |volume: &&v1::Volume| volume.attachment.as_ref().is_some_and(|at| !at.steward);
    fleet.gateways[0].view().volumes.iter().filter(is_for_clients).find(|volume| volume.name == "db")
}

fn resize() -> v1::ResizeVolumeRequest {
    v1::ResizeVolumeRequest { name: "db".into(), size_bytes: 80 << 30 }
}

fn limit(fleet: &Fleet) -> v1::LimitVolumeRequest {
    let change = v1::IoLimitsChange { iops: Some(3000), ..Default::default() };
    v1::LimitVolumeRequest { volume: db(fleet), change: Some(change) }
}

fn publish(fleet: &Fleet) -> Request {
    v1::PublishVolumeRequest { volume: db(fleet), gateway: "gateway-2".into(), ..Default::default() }.into()
}

fn delete(force: bool) -> Request {
    v1::DeleteVolumeRequest { name: "db".into(), force, ..Default::default() }.into()
}

#[test]
fn a_change_is_answered_when_the_gateway_has_applied_it() {
    let mut fleet = in_use();
    fleet.gateways[0].view_delay = 2 * SECOND;
    fleet.call(resize()).unwrap();
    assert_eq!(served(&fleet).unwrap().size_bytes, 80 << 30);
    fleet.call(limit(&fleet)).unwrap();
    assert_eq!(served(&fleet).unwrap().limits.unwrap().iops, 3000);
    let durability = v1::Durability::WriteThrough.into();
    fleet.call(v1::ModifyVolumeRequest { volume: db(&fleet), durability, ..Default::default() }).unwrap();
    assert_eq!(served(&fleet).unwrap().durability, durability);
}

#[test]
fn a_gateway_knows_that_it_has_lost_a_volume_when_the_command_ends() {
    let commands: [fn(&Fleet) -> Request; 4] = [
        |_| delete(true),
        |_| delete(false),
        |_| v1::RollBackRequest { to: vec![at("db@monday")], ..Default::default() }.into(),
        publish,
    ];
    for command in commands {
        let mut fleet = in_use();
        fleet.gateways[0].is_idle = true;
        fleet.run(2 * SECOND);
        fleet.gateways[0].view_delay = 3 * SECOND;
        let request = command(&fleet);
        fleet.ask(&request).unwrap();
        assert_eq!(served(&fleet), None, "{request:?}");
    }
}

#[test]
fn a_request_that_is_repeated_at_the_next_leader_waits_there_too() {
    let mut fleet = in_use();
    let (id, request) = (RequestId([7; 16]), limit(&fleet).into());
    fleet.gateways[0].is_watch_stalled = true;
    fleet.ask_as(id, &request).unwrap();
    change_leader(&mut fleet);
    fleet.gateways[0].is_watch_stalled = false;
    fleet.gateways[0].view_delay = 2 * SECOND;
    fleet.ask_as(id, &request).unwrap();
    assert_eq!(served(&fleet).unwrap().limits.unwrap().iops, 3000);
}

#[test]
fn a_gateway_that_reports_but_gets_no_views_is_shown_as_behind() {
    let mut fleet = in_use();
    fleet.gateways[0].is_watch_stalled = true;
    let changed = fleet.call(resize()).unwrap().revision;
    let get = v1::GetVolumeRequest { name: "db".into(), volume: None };
    assert_eq!(fleet.call(get.clone()).unwrap().gateway_behind(changed), Some("gateway-1"));
    fleet.gateways[0].is_watch_stalled = false;
    fleet.run(2 * SECOND);
    assert_eq!(fleet.call(get).unwrap().gateway_behind(changed), None);
}

#[test]
fn a_gateway_that_a_new_leader_has_not_heard_from_is_shown_as_behind() {
    let mut fleet = in_use();
    fleet.gateways[0].life = Life::CutOff;
    change_leader(&mut fleet);
    let changed = fleet.call(limit(&fleet)).unwrap();
    assert_eq!(changed.gateway_behind(changed.revision), Some("gateway-1"));
}

#[test]
fn nobody_waits_for_a_gateway_that_is_silent() {
    let mut fleet = in_use();
    fleet.gateways[0].life = Life::CutOff;
    fleet.run(5 * SECOND);
    let asked = fleet.managers.now();
    fleet.call(limit(&fleet)).unwrap();
    assert!(fleet.managers.now().since(asked) < SECOND / 2);
}

/// D1: the last client leaves, or the first one comes, just before the request, at any time between two heartbeats.
#[test]
fn a_report_that_was_on_its_way_when_a_request_arrived_does_not_count() {
    for (has_left, tenths) in [true, false].into_iter().flat_map(|left| (0..10).map(move |n| (left, n))) {
        let mut fleet = in_use();
        fleet.gateways[0].is_idle = !has_left;
        fleet.gateways[0].heartbeat_delay = 9 * SECOND / 10;
        fleet.run(3 * SECOND + tenths * SECOND / 10);
        fleet.gateways[0].is_idle = has_left;
        let refusal = fleet.ask(&delete(false)).err().map(|refused| refused.code);
        assert_eq!(refusal, (!has_left).then_some("volume_in_use"), "after {tenths} tenths");
    }
}

#[test]
fn a_volume_can_go_to_another_gateway_right_after_its_client_has_left() {
    let commands: [fn(&Fleet) -> Request; 2] =
        [publish, |fleet| v1::HandOverRequest { volume: db(fleet), gateway: "gateway-2".into() }.into()];
    for command in commands {
        let mut fleet = in_use();
        fleet.gateways[0].heartbeat_delay = SECOND / 2;
        fleet.gateways[1].serve_iscsi("192.0.2.2:3260");
        fleet.run(2 * SECOND);
        assert_eq!(fleet.ask(&command(&fleet)).unwrap_err().code, "volume_in_use");
        fleet.gateways[0].is_idle = true;
        fleet.ask(&command(&fleet)).unwrap();
    }
}

#[test]
fn a_volume_is_not_taken_from_a_client_that_has_just_connected() {
    let commands: [fn(&Fleet) -> Request; 2] =
        [publish, |fleet| v1::HandOverRequest { volume: db(fleet), gateway: "gateway-2".into() }.into()];
    let refusals = commands.map(|command| {
        let mut fleet = in_use();
        fleet.gateways[0].is_idle = true;
        fleet.gateways[0].heartbeat_delay = 9 * SECOND / 10;
        fleet.gateways[1].serve_iscsi("192.0.2.2:3260");
        fleet.run(3 * SECOND);
        fleet.gateways[0].is_idle = false;
        fleet.ask(&command(&fleet)).err().map(|refused| refused.code)
    });
    assert_eq!(refusals, [Some("volume_in_use"); 2]);
}
