//! Which machines wait for others when they shut down.

use crate::*;
use quoin_fleet::Life;

/// Each volume has a copy on each machine, and the first machine has the only clients.
const THREE: Layout = Layout { nodes: 3, gateways: 1, volumes: 2, attached: 1, ..USUAL };

/// A cluster in which no machine has gone lately.
fn settled(layout: Layout) -> Fleet {
    let mut fleet = start(layout);
    fleet.run(2 * MINUTE);
    fleet
}

/// What the machine should wait for.
fn report(fleet: &mut Fleet, machine: u64, has_disks: bool) -> String {
    let names = vec!["unknown".to_owned(), format!("machine-{machine}")];
    fleet.call(v1::ReportShutdownRequest { names, has_disks }).unwrap().wait_for
}

/// For how many seconds a machine waits, while these others keep reporting, too.
fn waits_s(fleet: &mut Fleet, machine: u64, others: &[u64], at_most_s: u64) -> Option<u64> {
    (0..at_most_s).find(|_| {
        others.iter().for_each(|other| drop(report(fleet, *other, false)));
        let may_stop = report(fleet, machine, false).is_empty();
        fleet.run(SECOND);
        may_stop
    })
}

#[test]
fn a_machine_that_reboots_alone_does_not_wait() {
    let mut fleet = settled(THREE);
    for machine in 1..=4 {
        assert_eq!(report(&mut fleet, machine, false), "");
        fleet.run(20 * SECOND);
    }
    change_leader(&mut fleet);
    fleet.run(5 * SECOND);
    assert_eq!(report(&mut fleet, 2, false), "");
}

#[test]
fn idle_machines_stay_for_as_long_as_another_that_shuts_down_has_clients() {
    let mut fleet = settled(THREE);
    report(&mut fleet, 1, true);
    assert_eq!(report(&mut fleet, 2, false), "volumes are still in use on machine-1");
    assert_eq!(waits_s(&mut fleet, 3, &[1, 2], 100), None);
    change_leader(&mut fleet);
    assert_eq!(waits_s(&mut fleet, 2, &[1, 3], 100), None);

    fleet.gateways[0].is_idle = true;
    fleet.run(3 * SECOND);
    report(&mut fleet, 1, true);
    assert_ne!(report(&mut fleet, 2, false), "", "the disk's process is only being replaced");
    (1..=3).for_each(|machine| assert_eq!(report(&mut fleet, machine, false), ""));
}

#[test]
fn the_second_machine_waits_for_an_order_that_reaches_the_clients_late() {
    let mut fleet = settled(THREE);
    assert_eq!(report(&mut fleet, 2, false), "");
    assert!(report(&mut fleet, 3, false).contains("machine-1, which may shut down, too"));
    fleet.nodes[1].kill();
    assert_eq!(waits_s(&mut fleet, 3, &[], 40), None);
    assert_eq!(waits_s(&mut fleet, 3, &[1], 100), None);
}

#[test]
fn it_also_waits_if_the_first_machine_had_the_leader_but_not_forever() {
    let mut fleet = settled(THREE);
    assert_eq!(report(&mut fleet, 2, false), "");
    fleet.nodes[1].kill();
    change_leader(&mut fleet);
    let waited_s = waits_s(&mut fleet, 3, &[], 100).unwrap();
    assert!((40..=60).contains(&waited_s), "{waited_s}");
}

#[test]
fn a_machine_that_is_too_busy_to_report_still_counts_as_having_clients() {
    let mut fleet = settled(THREE);
    fleet.gateways[0].life = Life::CutOff;
    fleet.run(10 * SECOND);
    report(&mut fleet, 2, false);
    let waited_s = waits_s(&mut fleet, 3, &[2], 100).unwrap();
    assert!((40..=60).contains(&waited_s), "{waited_s}");
}

#[test]
fn a_machine_that_clients_need_waits_only_briefly_if_no_other_shuts_down() {
    let mut fleet = settled(THREE);
    fleet.nodes[1].kill();
    fleet.run(2 * MINUTE);
    assert!(report(&mut fleet, 3, false).contains("volume-1 (node-2 does not report)"));
    assert!(waits_s(&mut fleet, 3, &[], 6).is_some());
}

#[test]
fn without_clients_nobody_waits() {
    let mut fleet = settled(Layout { attached: 0, ..THREE });
    (1..=3).for_each(|machine| assert_eq!(report(&mut fleet, machine, false), ""));
}

#[test]
fn a_machine_without_a_manager_reports_with_the_identity_of_any_role() {
    let mut fleet = identities::with_authorities(1);
    for principal in ["gateway/gateway-1", "storage-node/node-1", "mover/mover-1"] {
        let request = v1::ReportShutdownRequest { names: vec!["machine-1".to_owned()], has_disks: false };
        fleet.call_as(&identities::known(principal), request).unwrap();
    }
}

#[test]
fn a_member_reports_only_for_the_machine_that_it_runs_on() {
    let mut fleet = identities::secure(settled(THREE), 1);
    fleet.run(2 * MINUTE);
    let request = v1::ReportShutdownRequest { names: vec!["machine-1".to_owned()], has_disks: true };
    fleet.call_as(&identities::known("storage-node/node-2"), request).unwrap();
    assert_eq!(report(&mut fleet, 2, false), "", "no other machine is shutting down");
}
