//! The verdict on the safety of the data, and the short answers about volumes.

use crate::*;
use quoin_fleet::Life;
use v1::Condition;

fn verdict(fleet: &Fleet) -> (Condition, String) {
    let verdict = fleet.status(true).verdict.unwrap();
    (verdict.condition(), verdict.text)
}

fn summaries(fleet: &mut Fleet, ids: Vec<u64>) -> Vec<(Condition, u32)> {
    let reply = fleet.call(v1::ListVolumeSummariesRequest { after: 0, ids }).unwrap();
    reply.volumes.iter().map(|volume| (volume.condition(), volume.good_copies)).collect()
}

#[test]
fn the_verdict_follows_the_failures_of_machines() {
    // One volume has clients, and the other has none.
    let mut fleet = start(Layout { nodes: 3, gateways: 1, volumes: 2, attached: 1, ..USUAL });
    assert_eq!(verdict(&fleet).0, Condition::Safe);
    assert_eq!(summaries(&mut fleet, Vec::new()), [(Condition::Safe, 3); 2]);

    fleet.nodes[0].kill();
    fleet.run(5 * SECOND);
    assert_eq!(
        verdict(&fleet),
        (
            Condition::AtRisk,
            "Storage node node-1 on machine-1 is down; 2 volumes have no spare copy.".to_owned()
        )
    );
    assert_eq!(summaries(&mut fleet, vec![2, 99]), [(Condition::AtRisk, 2)]);
    let status = fleet.status(true);
    assert!(status.findings.iter().map(|finding| &finding.text).eq(&status.problems));
    assert!(status.findings.iter().any(|finding| finding.node == 1));

    fleet.nodes[1].kill();
    fleet.run(5 * SECOND);
    let text = "Storage nodes node-1 and node-2 are down; 2 volumes cannot be used now.";
    assert_eq!(verdict(&fleet), (Condition::Stalled, text.to_owned()));
    assert!(fleet.status(true).findings.iter().any(|finding| finding.rank() == v1::FindingRank::Stalled));
}

#[test]
fn a_silent_gateway_makes_its_volume_neither_safe_nor_stalled() {
    let mut fleet = start(Layout { nodes: 3, gateways: 1, volumes: 1, attached: 1, ..USUAL });
    fleet.gateways[0].life = Life::CutOff;
    fleet.run(5 * SECOND);
    let text = "Gateway gateway-1 on machine-1 is down; it is not known whether 1 volume is safe.";
    assert_eq!(verdict(&fleet), (Condition::Unknown, text.to_owned()));
}

#[test]
fn volumes_without_redundancy_are_counted_separately() {
    let mut fleet = start(USUAL);
    create(&mut fleet, "scratch", 1, None).unwrap();
    fleet.until(MINUTE, is_at_rest);
    let (condition, text) = verdict(&fleet);
    assert!(condition == Condition::Unprotected && text.starts_with("Except for 1 volume "), "{text}");
    assert_eq!(summaries(&mut fleet, Vec::new()).last(), Some(&(Condition::Unprotected, 1)));
}

#[test]
fn a_repair_shows_its_progress_until_it_ends() {
    let mut fleet = start(Layout { replace_after: 10 * SECOND, ..USUAL });
    fleet.nodes[0].kill();
    let repairs = |fleet: &Fleet| fleet.status(true).repairs.unwrap();
    fleet.until(MINUTE, |fleet| repairs(fleet).copies > 0 && !repairs(fleet).volumes.is_empty());
    assert_ne!(verdict(&fleet).0, Condition::Safe);
    fleet.until(10 * MINUTE, |fleet| repairs(fleet) == v1::Repairs::default());
    fleet.until(MINUTE, |fleet| copies_on(fleet, 1) == 0);
}

#[test]
fn a_volume_with_damage_is_not_safe() {
    let mut fleet = start(Layout { nodes: 3, gateways: 1, volumes: 2, attached: 2, ..USUAL });
    fleet.nodes[0].damaged.insert(1, 1);
    fleet.run(2 * SECOND);
    assert_eq!(summaries(&mut fleet, Vec::new()), [(Condition::Degraded, 2), (Condition::Safe, 3)]);
    assert_eq!(verdict(&fleet).1, "1 volume is short of good copies, but can still lose any one machine.");
    fleet.nodes[1].damaged.insert(1, 1);
    fleet.run(2 * SECOND);
    assert_eq!(verdict(&fleet).0, Condition::Unknown);
    fleet.nodes.iter_mut().for_each(|node| node.damaged.clear());
    fleet.until(MINUTE, |fleet| verdict(fleet).0 == Condition::Safe);
}

#[test]
fn a_volume_whose_undamaged_copies_share_a_machine_cannot_lose_that_machine() {
    let mut fleet = start(Layout { nodes: 5, ..lineage::SMALL });
    create(&mut fleet, "db", 5, None).unwrap();
    fleet.nodes[1].kill();
    fleet.nodes[1].set_machine("machine-1");
    fleet.nodes[1].start();
    fleet.until(MINUTE, |fleet| fleet.state().stop_together(NodeId(1), NodeId(2)));
    let id = fleet.state().volumes().keys().next().unwrap().0;
    fleet.nodes[2..].iter_mut().for_each(|node| node.damaged = [(id, 1)].into());
    fleet.run(10 * SECOND);
    maintenance::assert_refused(&mut fleet, 1, "only damaged copies left");
    assert_eq!(summaries(&mut fleet, Vec::new()), [(Condition::Unknown, 2)]);
}

/// Makes a volume with this many copies, and a clone of it with five. Returns the clone's id.
fn with_clone_of(copies: u32) -> (Fleet, u64) {
    let mut fleet = start(Layout { nodes: 5, ..lineage::SMALL });
    create(&mut fleet, "db", copies, None).unwrap();
    lineage::snapshot(&mut fleet, "db", "monday").unwrap();
    let mut request = lineage::cloning("test", "db@monday");
    request.volume.as_mut().unwrap().replicas = 5;
    let id = fleet.call(request).unwrap().id;
    lineage::rest(&mut fleet);
    (fleet, id)
}

#[test]
fn a_clone_is_no_safer_than_what_it_inherits() {
    let (mut fleet, id) = with_clone_of(1);
    assert_eq!(summaries(&mut fleet, vec![id]), [(Condition::Unprotected, 5)]);

    let (mut fleet, id) = with_clone_of(2);
    assert_eq!(summaries(&mut fleet, vec![id]), [(Condition::Safe, 5)]);
    let holder = segments(&fleet)[0].voters().next().unwrap().node;
    fleet.nodes[holder.0 as usize - 1].kill();
    fleet.run(5 * SECOND);
    assert_eq!(summaries(&mut fleet, vec![id]), [(Condition::AtRisk, 4)]);
}

#[test]
fn a_volume_that_may_continue_with_one_copy_is_only_safe_with_three_managers() {
    let directory = MemDir::new();
    lineage::SMALL.write(&directory);
    let mut fleet = Fleet::open(lineage::SMALL, Box::new(directory));
    fleet.until(MINUTE, is_healthy);
    let (name, size_bytes) = ("db".to_owned(), 1 << 30);
    fleet
        .call(v1::CreateVolumeRequest {
            name,
            size_bytes,
            replicas: 2,
            min_replicas: 1,
            ..Default::default()
        })
        .unwrap();
    assert_eq!(summaries(&mut fleet, Vec::new()), [(Condition::Unprotected, 2)]);
    fleet.until(MINUTE, is_healthy);
    assert!(
        verdict(&fleet).1.ends_with("only if there are three cluster managers on different machines."),
        "{:?}",
        verdict(&fleet)
    );
    let holder = segments(&fleet)[0].voters().next().unwrap().node.0;
    maintenance::announce(&mut fleet, holder).expect("the only manager is on another machine");

    let node = &mut fleet.nodes[holder as usize - 1];
    node.kill();
    node.set_machine("manager-1");
    node.start();
    fleet.until(MINUTE, |fleet| {
        fleet.state().nodes()[&NodeId(holder)].machine() == "manager-1" && is_healthy(fleet)
    });
    maintenance::assert_refused(&mut fleet, holder, "db (one copy cannot continue alone");
    (0..2).for_each(|_| fleet.add_manager(Box::new(MemDir::new())));
    fleet.until(MINUTE, |fleet| verdict(fleet).0 == Condition::Safe);
    maintenance::announce(&mut fleet, holder).unwrap();
}
