//! Time in which the leader did not run counts towards none of its deadlines.

use crate::*;
use quoin_fleet::Life;

#[test]
fn a_suspended_leader_does_not_take_volumes_from_a_silent_gateway_early() {
    let mut fleet = start(USUAL);
    let is_served = |fleet: &Fleet| fleet.state().volume_named("volume-1").unwrap().serving().is_some();
    let node = fleet.state().volume_named("volume-1").unwrap().segments[0].replicas[0].node;
    fleet.gateways[0].life = Life::Dead;
    set_mode(&mut fleet, node.0, v1::NodeMode::Draining);
    fleet.run(MINUTE);
    fleet.managers.suspend(60 * MINUTE);
    fleet.run(8 * MINUTE);
    assert!(is_served(&fleet), "the gateway has been missed for only nine minutes");
    fleet.until(2 * MINUTE, |fleet| !is_served(fleet));
}
