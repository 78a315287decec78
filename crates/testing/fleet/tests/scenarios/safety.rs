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
        (Condition::AtRisk, "2 volumes would stop if the machine of node-2 failed.".to_owned())
    );
    assert_eq!(summaries(&mut fleet, vec![2, 99]), [(Condition::AtRisk, 2)]);
    let status = fleet.status(true);
    assert!(status.findings.iter().map(|finding| &finding.text).eq(&status.problems));
    assert!(status.findings.iter().any(|finding| finding.node == 1));

    fleet.nodes[1].kill();
    fleet.run(5 * SECOND);
    assert_eq!(verdict(&fleet), (Condition::Stalled, "2 volumes cannot be used now.".to_owned()));
    assert!(fleet.status(true).findings.iter().any(|finding| finding.rank() == v1::FindingRank::Stalled));
}

#[test]
fn a_silent_gateway_makes_its_volume_neither_safe_nor_stalled() {
    let mut fleet = start(Layout { nodes: 3, gateways: 1, volumes: 1, attached: 1, ..USUAL });
    fleet.gateways[0].life = Life::CutOff;
    fleet.run(5 * SECOND);
    assert_eq!(verdict(&fleet), (Condition::Unknown, "It is not known whether 1 volume is safe.".to_owned()));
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
