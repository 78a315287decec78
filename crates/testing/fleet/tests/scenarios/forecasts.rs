//! `quoin status --without`: each forecast is compared with what happens when the machines really go.

use crate::lineage::*;
use crate::*;
use quoin_api::v1::LossEffect;
use quoin_cluster::Host;
use quoin_fleet::Outage;

const SIX: Layout =
    Layout { nodes: 6, volumes: 6, attached: 3, replace_after: MINUTE, copy_time: SECOND, ..USUAL };

fn request(names: &[&str]) -> v1::ForecastLossRequest {
    v1::ForecastLossRequest { names: names.iter().map(|name| (*name).to_owned()).collect() }
}

pub(crate) fn without(fleet: &mut Fleet, names: &[&str]) -> v1::LossForecast {
    fleet.call(request(names)).unwrap()
}

fn with(forecast: &v1::LossForecast, effect: LossEffect) -> Vec<String> {
    forecast.affected.iter().filter(|it| it.effect() == effect).flat_map(|it| it.names.clone()).collect()
}

/// The managers say that they are on the first three machines.
fn start_placed(layout: Layout) -> Fleet {
    let mut fleet = start(layout);
    for number in 1..=3 {
        fleet.managers.network.hosts.insert(number, Host::reported(&format!("machine-{number}"), ""));
        fleet.managers.restart(number as usize - 1);
        fleet.run(10 * SECOND);
    }
    fleet
}

/// Takes the machines away, and checks that the same volumes stop and as many copies are made.
#[track_caller]
pub(crate) fn comes_true(fleet: &mut Fleet, machines: &[u64]) -> v1::LossForecast {
    fleet.run(3 * SECOND);
    let names: Vec<String> = machines.iter().map(|number| format!("machine-{number}")).collect();
    let before = fleet.state().volumes().clone();
    let forecast = fleet.call(v1::ForecastLossRequest { names }).unwrap();
    assert_eq!(*fleet.state().volumes(), before);
    let begun = copies_begun(fleet);
    machines.iter().for_each(|machine| fleet.take_away(*machine, Outage::Dead));
    fleet.run(4 * MINUTE);
    if forecast.is_outage {
        assert_eq!(copies_begun(fleet), begun);
        machines.iter().for_each(|node| set_mode(fleet, *node, v1::NodeMode::Draining));
        fleet.run(4 * MINUTE);
    }
    let summaries = fleet.call(v1::ListVolumeSummariesRequest::default()).unwrap().volumes;
    let stalled = summaries.into_iter().filter(|it| it.condition() == v1::Condition::Stalled);
    let stopping = forecast.affected.iter().filter(|it| it.effect() <= LossEffect::NoSource);
    let stopping: BTreeSet<String> = stopping.flat_map(|it| it.names.clone()).collect();
    assert_eq!(BTreeSet::from_iter(stalled.map(|it| it.name)), stopping);
    assert_eq!(forecast.stopping, stopping.len() as u64);
    assert_eq!((copies_begun(fleet) - begun) as u64, forecast.rebuilt_copies, "{forecast:?}");
    assert_eq!(forecast.rebuilt_bytes, forecast.rebuilt_copies * fleet.layout.copy_bytes);
    forecast
}

#[test]
fn one_machine_takes_its_gateway_and_manager_along_and_is_rebuilt() {
    let forecast = comes_true(&mut start_placed(SIX), &[2]);
    assert_eq!((forecast.stopping, forecast.rebuilt_copies, forecast.unplaced_copies), (0, 12, 0));
    assert_eq!((forecast.managers_left, forecast.keeps_majority), (2, true));
    assert_eq!(with(&forecast, LossEffect::NoGateway), ["volume-2"]);
}

#[test]
fn two_machines_stop_the_volumes_that_they_share() {
    let layout = Layout { nodes: 9, zones: 1, volumes: 20, segments: 1, attached: 0, ..SIX };
    let forecasts = [[4, 5], [5, 9], [6, 7], [4, 8]].map(|gone| comes_true(&mut start(layout), &gone));
    assert!(forecasts.iter().any(|it| it.stopping > 0 && it.rebuilt_copies > 0));
}

#[test]
fn a_zone_is_only_rebuilt_once_it_is_given_up() {
    let mut fleet = start_placed(SIX);
    let of_zone = without(&mut fleet, &["zone-3"]);
    assert!(of_zone.is_outage && of_zone.rebuilt_copies == 24, "{of_zone:?}");
    assert_eq!(comes_true(&mut fleet, &[3, 6]), of_zone);
}

#[test]
fn full_disks_are_told_from_too_few_machines() {
    let tight = Layout { nodes: 4, zones: 1, volumes: 4, capacity_bytes: 240 << 30, ..SIX };
    let forecast = comes_true(&mut start(tight), &[4]);
    assert_eq!((forecast.rebuilt_copies, forecast.unplaced_copies), (6, 6));
    assert!(!with(&forecast, LossEffect::NoRoom).is_empty());
    let forecast = comes_true(&mut start(Layout { nodes: 3, attached: 0, ..SIX }), &[3]);
    assert_eq!(with(&forecast, LossEffect::NoMachine).len(), 6);
}

#[test]
fn sizes_are_right_on_nodes_with_more_copies_than_a_heartbeat_lists() {
    let mut fleet = start(Layout { volumes: 100, copy_bytes: 1 << 30, ..SIX });
    assert_eq!(without(&mut fleet, &["node-4"]).rebuilt_bytes, (copies_on(&fleet, 4) as u64) << 30);
}

#[test]
fn a_machine_that_is_down_already_counts() {
    let mut fleet = start(Layout { nodes: 3, attached: 0, ..SIX });
    fleet.nodes[0].kill();
    fleet.run(10 * SECOND);
    assert_eq!(with(&comes_true(&mut fleet, &[3]), LossEffect::NoMajority).len(), 6);
}

#[test]
fn the_last_undamaged_copy_is_missed() {
    let mut fleet = start(Layout { nodes: 3, ..SIX });
    fleet.nodes[..2].iter_mut().for_each(|node| node.damaged = [(1, 1)].into());
    fleet.run(2 * SECOND);
    assert_eq!(with(&without(&mut fleet, &["machine-3"]), LossEffect::Damaged), ["volume-1"]);
    assert!(with(&without(&mut fleet, &["machine-2"]), LossEffect::Damaged).is_empty());
}

#[test]
fn one_of_two_copies_needs_the_managers() {
    let mut fleet = start_placed(Layout { nodes: 2, replace_after: MINUTE, ..SMALL });
    let pair = v1::CreateVolumeRequest {
        name: "db".into(),
        size_bytes: 4096,
        replicas: 2,
        min_replicas: 1,
        ..Default::default()
    };
    fleet.call(pair).unwrap();
    fleet.ask(&fleet.gateways[0].attach("db")).unwrap();
    fleet.run(3 * SECOND);
    let with_witness = without(&mut fleet, &["machine-2", "machine-3"]);
    assert!(!with_witness.keeps_majority);
    assert_eq!(with(&with_witness, LossEffect::NoManagers), ["db"]);
    assert_eq!(comes_true(&mut fleet, &[2]).stopping, 0);
}

#[test]
fn a_clone_stops_with_the_last_copy_of_its_source() {
    let mut fleet = start(Layout { replace_after: MINUTE, ..SMALL });
    create(&mut fleet, "image", 1, None).unwrap();
    snapshot(&mut fleet, "image", "gold").unwrap();
    let mut request = cloning("vm", "image@gold");
    request.volume.as_mut().unwrap().replicas = 3;
    fleet.call(request).unwrap();
    rest(&mut fleet);
    let forecast = comes_true(&mut fleet, &[3]);
    assert_eq!([LossEffect::NoCopy, LossEffect::NoSource].map(|it| with(&forecast, it)), [["image"], ["vm"]]);
}

#[test]
fn a_new_leader_gives_the_same_answer() {
    let mut fleet = start_placed(SIX);
    let before = without(&mut fleet, &["machine-4"]);
    next_leader(&mut fleet);
    assert_eq!(without(&mut fleet, &["machine-4"]), before);
}

#[test]
fn wrong_names_are_refused() {
    let mut fleet = start(SIX);
    fleet.add_node_with(|node| node.set_machine("zone-2"));
    let unknown = fleet.call(request(&["machine-1", "rack-1"])).unwrap_err();
    assert!(unknown.hint.contains("the zones are zone-1, zone-2, zone-3"), "{unknown:?}");
    assert_eq!(refusal(&mut fleet, request(&["zone-2"])), "machine_ambiguous");
    assert_eq!(["machine=zone-2", "zone=zone-2"].map(|it| without(&mut fleet, &[it]).machines.len()), [1, 2]);
    for names in [&[][..], &[""], &["machine-1"; 1001]] {
        assert_eq!(fleet.call(request(names)).unwrap_err().code, "invalid");
    }
}

#[test]
fn an_answer_that_would_take_too_long_says_what_it_leaves_out() {
    let layout =
        Layout { volumes: 600, segments: 64, attached: 0, copy_bytes: 1 << 20, checks_watches: false, ..SIX };
    let forecast = without(&mut start(layout), &["zone-1", "zone-2"]);
    assert!(forecast.not_examined > 0 && forecast.stopping > 0);
    assert_eq!(forecast.not_examined + forecast.stopping, 600);
}

#[test]
fn room_is_still_counted_when_there_are_too_many_copies_to_find_the_best_place_for_each() {
    let layout = Layout {
        nodes: 90,
        volumes: 90,
        segments: 32,
        attached: 0,
        copy_bytes: 1 << 30,
        capacity_bytes: 140 << 30,
        checks_watches: false,
        ..SIX
    };
    let forecast = without(&mut start(layout), &["zone-1"]);
    // Each of the other 60 nodes has 96 copies on average, and may have 133.
    assert_eq!((forecast.rebuilt_copies, forecast.unplaced_copies), (60 * 37, 90 * 32 - 60 * 37));
}
