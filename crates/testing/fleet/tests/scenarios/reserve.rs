//! The snapshots that backups and rollbacks may take above the limit.

use crate::lineage::*;
use crate::*;

#[test]
fn a_volume_that_takes_no_more_snapshots_can_be_rolled_back() {
    let mut fleet = with_monday(SMALL);
    let taking = |number: u32| v1::CreateSnapshotRequest {
        volume: "db".into(),
        name: format!("s{number}"),
        no_wait: true,
    };
    for number in 1..1024 {
        fleet.call(taking(number)).unwrap();
    }
    rest(&mut fleet);
    assert_eq!(refusal(&mut fleet, taking(1024)), "too_many_snapshots");
    assert!(
        fleet.call(v1::RollBackRequest { to: vec![at("db@monday")], ..Default::default() }).unwrap().done
    );
    assert_eq!(named(&fleet, "db").snapshots.len(), 1025);
}
