//! The status begins with what has failed, and speaks of machines.

use crate::*;
use quoin_cluster::{Host, Process};
use quoin_fleet::Life;
use quoin_types::{BootId, GatewayId};

/// A time of day that no test takes past midnight.
const NOON_MS: u64 = 12 * 3_600_000;

/// `host-1` to `host-3`, each with a manager, a storage node and a gateway. Nobody has set `machine`, and the roles'
/// addresses have nothing in common. The leader is on `host-1`.
fn three_machines(volumes: u64, attached: u64) -> Fleet {
    let layout = Layout { nodes: 3, gateways: 3, volumes, attached, segments: 1, ..USUAL };
    let directory = MemDir::new();
    layout.write(&directory);
    let mut fleet = Fleet::open(layout, Box::new(directory));
    for (index, gateway) in fleet.gateways.iter_mut().enumerate() {
        let number = index as u64 + 1;
        fleet.managers.network.hosts.insert(number, host(index));
        fleet.managers.network.wall_clocks.insert(number, NOON_MS);
        gateway.set_host(host(index));
    }
    fleet.managers.restart(0);
    fleet.until(MINUTE, is_healthy);
    (0..2).for_each(|_| fleet.add_manager(Box::new(MemDir::new())));
    for (index, node) in fleet.nodes.iter_mut().enumerate() {
        node.kill();
        node.set_machine(&host(index).machine);
        node.host = host(index).name;
        node.start();
    }
    fleet.run(5 * SECOND);
    fleet.until(MINUTE, |fleet| is_at_rest(fleet) && fleet.state().hosts().len() == 9);
    fleet
}

fn host(index: usize) -> Host {
    Host { machine: BootId([index as u8; 16]).to_string(), name: format!("host-{}", index + 1) }
}

fn power_off(fleet: &mut Fleet, number: usize) {
    fleet.nodes[number - 1].kill();
    fleet.gateways[number - 1].life = Life::Dead;
    fleet.managers.network.lose(number as u64);
    // The models of the other roles need a manager to turn to.
    for _ in 0..200 {
        if fleet.managers.network.leader().is_none() {
            fleet.managers.network.tick();
        }
    }
    fleet.run(15 * SECOND);
}

fn ask_status(fleet: &mut Fleet) -> v1::ClusterStatus {
    fleet.call(v1::GetStatusRequest { brief: true }).unwrap()
}

#[test]
fn a_dead_machine_is_one_cause_however_many_volumes_suffer() {
    let mut fleet = three_machines(12, 2);
    assert!(ask_status(&mut fleet).causes.is_empty());
    power_off(&mut fleet, 3);
    let status = ask_status(&mut fleet);
    let [cause] = &status.causes[..] else { panic!("{:#?}", status.causes) };
    assert!(cause.text.starts_with("host-3 has been down since 12:0"), "{cause:#?}");
    assert!(cause.text.ends_with(" UTC; 12 volumes have no spare copy"), "{cause:#?}");
    assert_eq!(status.verdict.as_ref().unwrap().text, format!("{}.", cause.text));
    for words in ["storage node node-3", "manager 3", "gateway gateway-3", "volume volume-1", "up to 7 more"]
    {
        assert!(cause.consequences.iter().any(|finding| finding.text.starts_with(words)), "{cause:#?}");
    }
    let states: Vec<_> = status.machines.iter().map(v1::Machine::state).collect();
    assert_eq!(states, [v1::MachineState::Up, v1::MachineState::Up, v1::MachineState::Down]);
}

#[test]
fn the_next_leader_knows_what_ran_on_the_machine_of_the_last() {
    let mut fleet = three_machines(3, 3);
    power_off(&mut fleet, 1);
    let status = ask_status(&mut fleet);
    let [cause] = &status.causes[..] else { panic!("{:#?}", status.causes) };
    assert!(cause.text.starts_with("host-1 has been down since"), "{cause:#?}");
    assert_eq!(status.machines[0].gateways, ["gateway-1"]);
}

#[test]
fn a_second_failure_is_a_second_cause_and_giving_up_copies_is_advised_late() {
    let mut fleet = three_machines(3, 1);
    let commands = |fleet: &mut Fleet| -> String {
        let findings = ask_status(fleet).causes.into_iter().flat_map(|cause| cause.consequences);
        findings.map(|finding| finding.command).collect()
    };
    power_off(&mut fleet, 3);
    assert_eq!(commands(&mut fleet), "");
    fleet.run(10 * MINUTE);
    fleet.nodes[1].kill();
    fleet.run(8 * SECOND);
    let causes = ask_status(&mut fleet).causes;
    let [first, second] = &causes[..] else { panic!("{causes:#?}") };
    assert!(first.text.starts_with("host-3 has been down"), "{first:#?}");
    assert!(second.text.starts_with("storage node node-2 on host-2 has been down"), "{second:#?}");
    assert!(second.text.ends_with("; 3 volumes cannot be used now"), "{second:#?}");
    assert_eq!(second.consequences.len(), 4, "one line for the node, and one for each volume");
    assert!(!commands(&mut fleet).contains("salvage"), "node-2 may well come back");
    fleet.run(10 * MINUTE);
    assert!(commands(&mut fleet).contains("quoin volume salvage volume-1"));
}

#[test]
fn an_unrelated_problem_is_not_folded_away() {
    let mut fleet = three_machines(1, 1);
    set_mode(&mut fleet, 2, v1::NodeMode::Cordoned);
    power_off(&mut fleet, 3);
    let causes = ask_status(&mut fleet).causes;
    assert_eq!(causes.len(), 2, "{causes:#?}");
    assert_eq!(causes[1].command, "quoin node uncordon node-2");
}

#[test]
fn the_host_of_a_gateway_that_has_left_is_forgotten() {
    let mut fleet = three_machines(0, 0);
    fleet.gateways[2].stop(&mut fleet.managers);
    let gone = Process::Gateway(GatewayId("gateway-3".into()));
    fleet.until(MINUTE, |fleet| !fleet.state().hosts().contains_key(&gone));
    assert!(ask_status(&mut fleet).causes.is_empty());
}

#[test]
fn maintenance_spares_the_managers_whatever_their_addresses_are() {
    let mut fleet = three_machines(0, 0);
    fleet.managers.network.lose(3);
    fleet.run(5 * SECOND);
    maintenance::assert_refused(&mut fleet, 2, "no majority (manager 3 does not answer)");
    maintenance::announce(&mut fleet, 3).unwrap();
    maintenance::assert_refused(&mut fleet, 1, "no majority (manager 3 is in maintenance)");
}

#[test]
fn the_last_manager_names_the_machines_of_the_others_and_tells_what_it_has_stored() {
    let mut fleet = three_machines(2, 0);
    (2..=3).for_each(|number| fleet.managers.network.lose(number));
    fleet.run(15 * SECOND);
    let managers = fleet.call(v1::ListManagersRequest {}).unwrap().managers;
    let seen: Vec<_> = managers.iter().map(|manager| (manager.machine.as_str(), manager.reachable)).collect();
    assert_eq!(seen, [("host-1", true), ("host-2", false), ("host-3", false)]);
    let known = fleet.call(v1::GetLastKnownRequest {}).unwrap();
    assert_eq!((known.nodes.len(), known.volumes.len()), (3, 2));
    assert!(known.nodes.iter().all(|node| node.health() != v1::NodeHealth::Online), "nobody can tell");
}

#[test]
fn firewalls_on_all_machines_are_one_cause_and_no_machine_may_stop() {
    let mut fleet = three_machines(3, 0);
    for (own, gateway) in (1..).zip(&mut fleet.gateways) {
        gateway.cut_off_from = (1..=3).filter(|node| *node != own).collect();
    }
    fleet.run(20 * SECOND);
    let status = ask_status(&mut fleet);
    let [cause] = &status.causes[..] else { panic!("{:#?}", status.causes) };
    assert!(cause.text.contains("a firewall on each") && cause.advice.contains("port 7410"), "{cause:#?}");
    assert!(status.nodes.iter().all(|node| node.detail.starts_with("cut off from gateways")), "{status:#?}");
    maintenance::assert_refused(&mut fleet, 1, "not every gateway is known to reach node-2");

    change_leader(&mut fleet);
    for _ in 0..20 {
        assert!(!is_healthy(&fleet), "a new leader has no proof yet");
        fleet.run(SECOND);
    }
    fleet.gateways.iter_mut().for_each(|gateway| gateway.cut_off_from.clear());
    fleet.until(10 * SECOND, is_healthy);
}

#[test]
fn a_cut_cable_blames_neither_end_and_lets_only_those_stop() {
    let mut fleet = three_machines(3, 0);
    fleet.gateways[0].cut_off_from.insert(2);
    fleet.gateways[1].cut_off_from.insert(1);
    fleet.run(20 * SECOND);
    let causes = ask_status(&mut fleet).causes;
    let [cause] = &causes[..] else { panic!("{causes:#?}") };
    assert!(cause.text.starts_with("machines host-1 and host-2 cannot reach each other"), "{cause:#?}");
    maintenance::assert_refused(&mut fleet, 3, "would lose their majority");
    maintenance::announce(&mut fleet, 1).unwrap();
}

#[test]
fn a_cut_cable_blames_neither_end_even_if_the_third_machine_has_no_gateway() {
    let mut fleet = three_machines(3, 0);
    fleet.gateways[2].stop(&mut fleet.managers);
    fleet.gateways[0].cut_off_from.insert(2);
    fleet.gateways[1].cut_off_from.insert(1);
    fleet.run(MINUTE);
    let causes = ask_status(&mut fleet).causes;
    let [cause] = &causes[..] else { panic!("{causes:#?}") };
    assert!(cause.text.starts_with("machines host-1 and host-2 cannot reach each other"), "{cause:#?}");

    fleet.gateways[1].cut_off_from.clear();
    fleet.run(MINUTE);
    assert_says(&fleet, "gateways cannot reach it");
}

#[test]
fn a_gateway_that_is_stopped_under_clients_is_a_cause_until_nobody_waits() {
    let mut fleet = three_machines(3, 3);
    let waited_for = |fleet: &mut Fleet| -> Vec<String> {
        fleet.run(10 * SECOND);
        let keys = ask_status(fleet).causes.into_iter().map(|cause| cause.key);
        keys.filter_map(|key| key.strip_prefix("gateway/").map(str::to_owned)).collect()
    };
    let second = GatewayId("gateway-2".into());
    let of_second = fleet.state().volumes_attached_to(&second).next().unwrap().name.clone();
    fleet.gateways.iter_mut().for_each(|gateway| gateway.stop_under_clients(&mut fleet.managers));
    assert_eq!(waited_for(&mut fleet).len(), 3);
    assert_eq!(ask_status(&mut fleet).verdict.unwrap().condition(), v1::Condition::Stalled);
    change_leader(&mut fleet);
    assert_eq!(waited_for(&mut fleet).len(), 3, "the next leader knows it, too");
    let stored = quoin_cluster::State::decode(&fleet.state().encode()).unwrap();
    assert_eq!(stored.stranded(), fleet.state().stranded());

    fleet.gateways[0].start();
    assert_eq!(waited_for(&mut fleet), ["gateway-2", "gateway-3"]);
    fleet.ask(&fleet.gateways[0].attach(&of_second)).unwrap();
    assert_eq!(waited_for(&mut fleet), ["gateway-3"]);
    fleet.call(v1::ForgetGatewayRequest { name: "gateway-3".into(), keep_certificate: false }).unwrap();
    fleet.until(MINUTE, is_healthy);
    assert!(fleet.state().stranded().is_empty());
}

#[test]
fn a_request_that_hangs_is_a_cause_although_nobody_complains() {
    let mut fleet = three_machines(3, 3);
    fleet.gateways[0].waiting_ms = 29_000;
    fleet.run(2 * SECOND);
    assert!(is_healthy(&fleet));
    fleet.gateways[0].waiting_ms = 31_000;
    fleet.run(2 * SECOND);
    assert!(!is_healthy(&fleet));
    assert_says(&fleet, "a request has been waiting for 31 s");
    assert_eq!(ask_status(&mut fleet).verdict.unwrap().condition(), v1::Condition::Stalled);
}

#[test]
fn the_verdict_promises_less_if_the_managers_depend_on_one_machine() {
    let mut fleet = three_machines(1, 1);
    fleet.managers.network.hosts.insert(2, host(0));
    fleet.managers.restart(1);
    fleet.run(30 * SECOND);
    let text = ask_status(&mut fleet).verdict.unwrap().text;
    assert!(text.ends_with("but none can be opened while host-1 is down."), "{text}");
    let pair = v1::CreateVolumeRequest {
        name: "pair".into(),
        size_bytes: 1 << 30,
        replicas: 2,
        min_replicas: 1,
        ..Default::default()
    };
    fleet.call(pair).unwrap();
    assert_eq!(ask_status(&mut fleet).verdict.unwrap().unprotected, 1);
}

#[test]
fn a_node_that_ends_because_of_its_disk_is_not_blamed_on_the_network() {
    let mut fleet = three_machines(2, 1);
    fleet.nodes[2].disk_failure = "has disappeared".to_owned();
    fleet.run(2 * SECOND);
    fleet.nodes[2].kill();
    fleet.run(15 * SECOND);
    let status = ask_status(&mut fleet);
    let [cause] = &status.causes[..] else { panic!("{:#?}", status.causes) };
    assert!(
        cause.text.starts_with("the disk of storage node node-3 on host-3 has disappeared"),
        "{cause:#?}"
    );
    assert!(!format!("{cause:?}").contains("network"), "{cause:#?}");

    fleet.nodes[2].disk_failure.clear();
    fleet.nodes[2].start();
    fleet.until(MINUTE, is_healthy);
    fleet.nodes[2].kill();
    fleet.run(15 * SECOND);
    let causes = format!("{:?}", ask_status(&mut fleet).causes);
    assert!(causes.contains("host-3 still answers, so start it, or check its disk"), "{causes}");
}

#[test]
fn a_disk_that_overwrites_can_fill_is_named_while_it_still_works() {
    let mut fleet = three_machines(2, 1);
    fleet.nodes[0].copying_filesystem = "btrfs".to_owned();
    fleet.run(2 * SECOND);
    assert_says(&fleet, "the files of storage node node-1 (btrfs) are copy-on-write");
}
