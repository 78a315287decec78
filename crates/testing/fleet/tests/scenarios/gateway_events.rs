//! Events tell when gateways come and go, but never crowd out the others.

use crate::*;
use quoin_cluster::events::{Event, GATEWAY_EVENTS_MAX, GatewayEvent};
use quoin_fleet::Life;

const IDLE: Layout = Layout { nodes: 3, volumes: 0, attached: 0, ..USUAL };

/// The events about gateways, and all others.
fn events(fleet: &Fleet) -> (Vec<Event>, Vec<Event>) {
    fleet.state().events().after(0).cloned().partition(|event| GatewayEvent::of(&event.kind).is_some())
}

/// The events about gateways that are recorded within ten seconds of a change.
fn events_after(fleet: &mut Fleet, change: impl FnOnce(&mut Fleet)) -> Vec<String> {
    let before = fleet.state().events().last();
    change(fleet);
    fleet.run(10 * SECOND);
    let new = events(fleet).0.into_iter().filter(|event| event.number > before);
    new.map(|event| format!("{}: {}", event.kind, event.text)).collect()
}

/// Lets some gateways lose the managers and find them again.
fn flap(fleet: &mut Fleet, gateways: usize, times: usize) {
    for life in [Life::CutOff, Life::Running].repeat(times) {
        fleet.gateways[..gateways].iter_mut().for_each(|gateway| gateway.life = life);
        fleet.run(5 * SECOND + gateways as u32 * SECOND / 200);
    }
}

#[test]
fn each_change_of_a_gateway_is_recorded_once() {
    let mut fleet = start(Layout { gateways: 1, ..IDLE });
    fleet.run(10 * SECOND);
    assert_eq!(
        Vec::from_iter(events(&fleet).0.iter().map(|event| &event.text)),
        ["gateway gateway-1 is online"]
    );
    let again = ["gateway_online: gateway gateway-1 is online again"];
    assert_eq!(
        events_after(&mut fleet, |fleet| fleet.gateways[0].life = Life::CutOff),
        ["gateway_unreachable: gateway gateway-1 is unreachable"]
    );
    assert_eq!(events_after(&mut fleet, |fleet| fleet.gateways[0].life = Life::Running), again);
    assert_eq!(
        events_after(&mut fleet, |fleet| fleet.gateways[0].stop(&mut fleet.managers)),
        ["gateway_stopped: gateway gateway-1 was stopped"]
    );
    assert_eq!(events_after(&mut fleet, |fleet| fleet.gateways[0].start()), again);
    fleet.gateways[0].stop(&mut fleet.managers);
    fleet.run(SECOND);
    assert_eq!(events_after(&mut fleet, |fleet| fleet.run(11 * MINUTE)), [""; 0], "it is only forgotten");
}

#[test]
fn a_new_leader_records_only_what_has_changed() {
    let mut fleet = start(Layout { gateways: 4, ..IDLE });
    fleet.run(10 * SECOND);
    fleet.gateways[..2].iter_mut().for_each(|gateway| gateway.life = Life::CutOff);
    fleet.run(10 * SECOND);
    let recorded = events_after(&mut fleet, |fleet| {
        fleet.gateways[2].life = Life::Dead;
        change_leader(fleet);
        fleet.gateways[1].life = Life::Running;
    });
    assert_eq!(
        recorded,
        [
            "gateway_online: gateway gateway-2 is online again",
            "gateway_unreachable: gateway gateway-3 is unreachable"
        ]
    );
}

#[test]
fn a_flapping_gateway_only_pushes_out_its_own_events() {
    let mut fleet = start(IDLE);
    fleet.run(10 * SECOND);
    flap(&mut fleet, 1, 20);
    let about = |name: &str| events(&fleet).0.iter().filter(|event| event.subject == name).count();
    assert_eq!(["gateway-1", "gateway-2", "gateway-3"].map(about), [16, 1, 1]);
}

#[test]
fn a_thousand_gateways_push_out_no_other_event_and_are_not_announced_again() {
    let mut fleet = start(Layout { gateways: 1000, ..IDLE });
    fleet.run(10 * SECOND);
    let (_, others) = events(&fleet);
    flap(&mut fleet, 1000, 1);
    assert!(fleet.state().events().last() > 3000 && !others.is_empty());
    let (about_gateways, others_now) = events(&fleet);
    assert_eq!((about_gateways.len(), others_now), (GATEWAY_EVENTS_MAX, others));
    assert_eq!(events_after(&mut fleet, change_leader), [""; 0]);
}
