//! When one of two copies loses its vote (rule C3).

use crate::lineage::*;
use crate::outages::{shapes, switch_off};
use crate::*;
use quoin_fleet::Outage;

fn create_pair(fleet: &mut Fleet, name: &str) {
    let request = v1::CreateVolumeRequest {
        name: name.into(),
        size_bytes: 4096,
        replicas: 2,
        min_replicas: 1,
        ..Default::default()
    };
    fleet.call(request).unwrap();
}

fn with_pair() -> Fleet {
    let mut fleet = start(Layout { nodes: 2, replace_after: MINUTE, copy_time: SECOND, ..SMALL });
    create_pair(&mut fleet, "db");
    fleet
}

fn advises_new_disk(fleet: &Fleet) -> bool {
    fleet.status(true).findings.iter().any(|it| it.command.starts_with("quoin disk replace"))
}

/// Leaves a volume detached, with copies that have to be checked.
fn end_uncleanly(fleet: &mut Fleet, name: &str) {
    fleet.ask(&fleet.gateways[1].attach(name)).unwrap();
    let epoch = named(fleet, name).epoch.0;
    fleet
        .call(v1::DetachRequest { volume: name.into(), gateway: "gateway-2".into(), epoch, clean: false })
        .unwrap();
}

#[test]
fn an_idle_volume_opens_with_whichever_server_returns() {
    let uses: [fn(&mut Fleet); 4] = [
        |_| {},
        |fleet| drop(fleet.ask(&fleet.gateways[1].attach("db")).unwrap()),
        |fleet| end_uncleanly(fleet, "db"),
        |fleet| fleet.nodes[1].damaged = [(named(fleet, "db").id.0, 1)].into(),
    ];
    for (number, last_use) in uses.into_iter().enumerate() {
        let mut fleet = with_pair();
        fleet.gateways[1].is_idle = true;
        fleet.take_away(1, Outage::Dead);
        last_use(&mut fleet);
        fleet.run(2 * MINUTE);
        assert_eq!(shapes(&fleet, "db"), [(2, 2)], "{number}");
        assert!(named(&fleet, "db").attachment.is_none_or(|at| !at.purpose.is_steward()), "{number}");
        assert_says(&fleet, "the other one continues alone as soon as the volume is used");
        assert_eq!(fleet.status(true).verdict.unwrap().condition(), v1::Condition::AtRisk);

        fleet.take_away(2, Outage::Dead);
        fleet.bring_back(1, Outage::Dead);
        fleet.run(15 * SECOND);
        fleet.ask(&fleet.gateways[0].attach("db")).unwrap();
        fleet.until(10 * SECOND, |fleet| [1, 2].map(|node| copies_on(fleet, node)) == [1, 0]);
    }
}

#[test]
fn a_job_a_new_place_or_a_drain_lets_one_copy_continue_alone() {
    let needs: [fn(&mut Fleet); 4] = [
        |fleet| drop(snapshot(fleet, "db", "now").unwrap()),
        |fleet| drop(fleet.call(v1::SetReplicasRequest { volume: "db".into(), replicas: 1 }).unwrap()),
        |fleet| set_mode(fleet, 1, v1::NodeMode::Draining),
        Fleet::add_node,
    ];
    for need in needs {
        let mut fleet = with_pair();
        // A steward comes, and leaves again without having checked the copies.
        fleet.gateways[1].is_idle = true;
        fleet.nodes[0].kill();
        end_uncleanly(&mut fleet, "db");
        fleet.run(2 * MINUTE);
        assert_says(&fleet, "no other machine can take its copies");
        need(&mut fleet);
        fleet.until(15 * SECOND, |fleet| copies_on(fleet, 1) == 0);
    }
}

#[test]
fn a_spare_machine_does_not_cost_a_vote_before_it_gets_the_copy() {
    let mut fleet = with_pair();
    fleet.add_node();
    switch_off(&mut fleet, 2);
    fleet.run(30 * SECOND);
    assert_eq!(copies_on(&fleet, 2), 1);
    fleet.until(2 * MINUTE, |fleet| [1, 2, 3].map(|node| copies_on(fleet, node)) == [1, 0, 1]);
}

#[test]
fn a_disk_is_not_to_be_replaced_while_the_other_copy_is_only_about_to_get_its_vote() {
    let mut fleet = with_pair();
    let is_joint = |fleet: &Fleet| {
        let change = named(fleet, "growing").segments[0].change.clone();
        change.is_some_and(|change| change.stage == quoin_cluster::ChangeStage::Joint)
    };
    create_pair(&mut fleet, "growing");
    fleet.call(v1::SetReplicasRequest { volume: "growing".into(), replicas: 1 }).unwrap();
    rest(&mut fleet);
    let first = named(&fleet, "growing").segments[0].replicas[0].node;
    fleet.call(v1::SetReplicasRequest { volume: "growing".into(), replicas: 2 }).unwrap();
    fleet.until(MINUTE, is_joint);
    fleet.nodes[first.0 as usize - 1].defect = Some(quoin_fleet::Defect::DiskHangs);
    fleet.gateways.iter_mut().for_each(|gateway| gateway.stop(&mut fleet.managers));
    for _ in 0..90 {
        fleet.run(SECOND);
        assert!(is_joint(&fleet) && !advises_new_disk(&fleet));
    }

    fleet
        .call(v1::DeleteVolumeRequest { name: "growing".into(), force: true, ..Default::default() })
        .unwrap();
    fleet.until(MINUTE, advises_new_disk);
}

#[test]
fn a_copy_that_has_lost_power_is_not_said_to_continue_alone() {
    let mut fleet = with_pair();
    fleet.gateways[1].is_idle = true;
    fleet.nodes[0].kill();
    fleet.until(5 * MINUTE, advises_new_disk);
    assert_says(&fleet, "the other one continues alone");

    fleet.nodes[1].doubt_copies(&fleet.managers.leader().state());
    fleet.run(MINUTE);
    assert_says(&fleet, "writes wait until it is back");
    assert!(!advises_new_disk(&fleet));
}

#[test]
fn a_disk_is_not_to_be_replaced_while_the_other_one_hangs() {
    let mut fleet = with_pair();
    fleet.gateways[1].is_idle = true;
    fleet.nodes[0].kill();
    fleet.until(5 * MINUTE, advises_new_disk);
    fleet.nodes[1].defect = Some(quoin_fleet::Defect::DiskHangs);
    fleet.run(MINUTE);
    assert!(!advises_new_disk(&fleet));
}

#[test]
fn checks_that_wait_for_a_cut_link_cost_no_vote_and_hold_up_no_snapshot() {
    let mut fleet = with_pair();
    fleet.gateways[1].is_idle = true;
    fleet.gateways[0].cut_off_from = [2].into();
    fleet.gateways[1].cut_off_from = [1].into();
    for name in (0..10).map(|number| format!("unchecked-{number}")) {
        create_pair(&mut fleet, &name);
        end_uncleanly(&mut fleet, &name);
    }
    fleet.run(30 * SECOND);
    assert_eq!([1, 2].map(|node| copies_on(&fleet, node)), [11; 2]);
    snapshot(&mut fleet, "db", "now").unwrap();
    fleet.gateways.iter_mut().for_each(|gateway| gateway.cut_off_from.clear());
    rest(&mut fleet);
}
