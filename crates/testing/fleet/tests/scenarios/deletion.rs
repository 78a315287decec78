//! A volume is only deleted without force when it is known to have no clients (rule D1).

use crate::*;
use quoin_fleet::Life;

/// Volume 1 has a client on gateway 1.
fn in_use() -> Fleet {
    start(Layout { nodes: 3, volumes: 2, attached: 1, ..USUAL })
}

fn delete(fleet: &mut Fleet, force: bool) -> Result<Reply, Refused> {
    let name = "volume-1".to_owned();
    fleet.ask(&Request::DeleteVolume(v1::DeleteVolumeRequest { name, force, ..Default::default() }))
}

#[track_caller]
fn assert_kept(fleet: &mut Fleet, why: &str) {
    let refused = delete(fleet, false).unwrap_err();
    assert!(refused.message.contains(why) && refused.hint.contains("quoin volume detach"), "{refused:?}");
    assert!(fleet.state().volume_named("volume-1").is_some());
}

#[test]
pub(crate) fn a_silent_gateway_may_still_serve_clients_whoever_leads_and_however_long_it_takes() {
    let mut fleet = in_use();
    fleet.gateways[0].life = Life::CutOff;
    fleet.run(5 * SECOND);
    assert_kept(&mut fleet, "no longer reports");
    change_leader(&mut fleet);
    assert_kept(&mut fleet, "no longer reports");
    fleet.run(11 * MINUTE);
    assert_kept(&mut fleet, "no longer reports");
    delete(&mut fleet, true).unwrap();
}

#[test]
fn a_report_without_clients_only_counts_if_it_is_newer_than_the_request() {
    let mut fleet = in_use();
    let mut after_an_idle_report = |life| {
        (fleet.gateways[0].is_idle, fleet.gateways[0].life) = (true, Life::Running);
        fleet.run(2 * SECOND);
        (fleet.gateways[0].is_idle, fleet.gateways[0].life) = (false, life);
        delete(&mut fleet, false).unwrap_err().message
    };
    assert!(after_an_idle_report(Life::Running).contains("1 client uses it"));
    assert!(after_an_idle_report(Life::CutOff).contains("no longer reports"));
    (fleet.gateways[0].is_idle, fleet.gateways[0].life) = (true, Life::Running);
    fleet.run(2 * SECOND);
    delete(&mut fleet, false).unwrap();
}

#[test]
fn clients_that_left_just_before_the_request_are_no_obstacle() {
    let mut fleet = in_use();
    fleet.run(2 * SECOND);
    fleet.gateways[0].is_idle = true;
    delete(&mut fleet, false).unwrap();
}

#[test]
fn another_gateway_still_takes_the_volume_of_a_silent_one() {
    let mut fleet = in_use();
    let Request::Attach(attach) = fleet.gateways[1].attach("volume-1") else { unreachable!() };
    let attach = Request::Attach(v1::AttachRequest { take_over: false, ..attach });
    fleet.ask(&attach).unwrap_err();
    fleet.gateways[0].life = Life::Dead;
    fleet.run(4 * SECOND);
    fleet.ask(&attach).unwrap();
}

#[test]
fn a_steward_that_comes_at_the_same_moment_does_not_stop_a_deletion_by_id() {
    let mut fleet = in_use();
    let volume = lineage::named(&fleet, "volume-2");
    let present = lineage::named(&fleet, "volume-1").attachment.unwrap();
    let steward = quoin_cluster::commands::AssignSteward {
        volume: volume.id,
        gateway: present.gateway,
        instance: present.instance,
        expected_epoch: volume.epoch,
        knows_sources: false,
    };
    let request = v1::DeleteVolumeRequest { name: volume.name, id: volume.id.0, ..Default::default() };
    fleet.managers.request(request.into());
    // The steward is proposed while the leader confirms that it leads, so the plan has not seen it.
    let leader = fleet.managers.network.leader().unwrap();
    fleet.managers.network.advance(leader);
    fleet.managers.request(Request::Propose(steward.into()));
    fleet.managers.network.advance(leader);
    while let Some(machine) = fleet.managers.network.deliver_next() {
        fleet.managers.network.advance(machine);
    }
    fleet.run(SECOND);
    assert!(fleet.state().volume_named("volume-2").is_none());
}
