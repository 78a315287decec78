//! Snapshots that are needed outlive their deletion and their volume, but no longer than that (rule D3).

use crate::lineage::*;
use crate::*;
use quoin_cluster::Retained;

fn hold(snapshot: v1::SnapshotRef, hold: &str, release: bool) -> v1::HoldSnapshotRequest {
    v1::HoldSnapshotRequest { snapshot: Some(snapshot), hold: hold.to_owned(), release }
}

/// Deletes `db` but not its snapshots, and returns its new name.
fn retain(fleet: &mut Fleet) -> String {
    let id = named(fleet, "db").id;
    let delete = Some(v1::DeleteVolumeRequest { name: "db".to_owned(), now: true, ..Default::default() });
    fleet.call(v1::RetainVolumeRequest { delete }).unwrap();
    format!("db~{id}")
}

#[test]
pub(crate) fn a_needed_snapshot_is_hidden_frees_its_name_and_goes_with_its_last_need() {
    let mut fleet = with_monday(SMALL);
    clone(&mut fleet, "test", "db@monday").unwrap();
    let id = fleet.call(hold(at("db@monday"), "backup", false)).unwrap().snapshot.unwrap().id;
    let by_id = v1::SnapshotRef { id, ..at("db") };
    delete_snapshot(&mut fleet, "db", "monday");
    snapshot(&mut fleet, "db", "monday").unwrap();
    rest(&mut fleet);
    assert_eq!(everything(&fleet), ["db", "db@monday~", "db@monday", "test"]);
    let disk = fleet.state().nodes()[&NodeId(1)].disk;
    let assigned = fleet.managers.leader().node_view(NodeId(1), disk).replicas;
    assert!(assigned[0].snapshots.contains(&id), "the nodes keep it");

    assert_eq!(refusal(&mut fleet, cloning("other", &format!("db@monday~{id}"))), "snapshot_unknown");
    assert_eq!(refusal(&mut fleet, hold(by_id.clone(), "another", false)), "snapshot_unknown");
    assert_eq!(refusal(&mut fleet, hold(at("db@monday"), "no good", false)), "invalid");
    fleet.call(hold(by_id.clone(), "backup", false)).expect("a repeated request");
    delete_snapshot(&mut fleet, "db", &format!("monday~{id}"));
    next_leader(&mut fleet);
    delete(&mut fleet, "test");
    assert_eq!(everything(&fleet), ["db", "db@monday~", "db@monday"]);
    for _ in 0..2 {
        assert_eq!(fleet.call(hold(by_id.clone(), "backup", true)).unwrap().snapshot, None);
    }
    assert_eq!(everything(&fleet), ["db", "db@monday"]);
}

#[test]
fn a_snapshot_of_a_clone_keeps_the_source_after_the_clone_is_flattened() {
    let mut fleet = with_monday(SMALL);
    snapshot(&mut fleet, "db", "tuesday").unwrap();
    clone(&mut fleet, "test", "db@monday").unwrap();
    snapshot(&mut fleet, "test", "early").unwrap();
    delete(&mut fleet, "db");
    flatten(&mut fleet, "test").unwrap();
    rest(&mut fleet);
    snapshot(&mut fleet, "test", "late").unwrap();
    assert_eq!(everything(&fleet), ["db~", "db~@monday~", "test", "test@early", "test@late"]);
    delete_snapshot(&mut fleet, "test", "early");
    assert_eq!(everything(&fleet), ["test", "test@late"]);
}

#[test]
fn a_retained_volume_is_trimmed_once_and_repaired_but_has_no_clients() {
    let mut fleet = with_monday(Layout { nodes: 4, ..SMALL });
    let name = retain(&mut fleet);
    rest(&mut fleet);
    let kept = named(&fleet, &name);
    assert_eq!(kept.retained, Some(Retained::Trimmed));
    let volume = reference(&fleet, &name);
    let requests: [Request; 6] = [
        fleet.gateways[0].attach(&name),
        v1::PublishVolumeRequest {
            volume: volume.clone(),
            gateway: "gateway-1".into(),
            ..Default::default()
        }
        .into(),
        v1::RenameVolumeRequest { volume, name: "back".into() }.into(),
        v1::ResizeVolumeRequest { name: name.clone(), size_bytes: 65 << 30 }.into(),
        v1::CreateSnapshotRequest { volume: name.clone(), name: "s".into(), no_wait: true }.into(),
        cloning("test", &name).into(),
    ];
    for request in requests {
        assert_eq!(refusal(&mut fleet, request), "volume_retained");
    }
    let mut listed = |with_retained| {
        fleet.call(v1::ListVolumesRequest { with_retained, ..Default::default() }).unwrap().volumes.len()
    };
    assert_eq!([listed(false), listed(true)], [0, 1]);
    assert_eq!(fleet.state().provisioned("db"), 64 << 30);

    let node = kept.segments[0].replicas[0].node.0;
    set_mode(&mut fleet, node, v1::NodeMode::Draining);
    fleet.until(5 * MINUTE, |fleet| copies_on(fleet, node) == 0);
    clone(&mut fleet, "db", &format!("{name}@monday")).unwrap();
    delete(&mut fleet, &name);
    assert_eq!(everything(&fleet), ["db~", "db~@monday~", "db"]);
    delete(&mut fleet, "db");
    rest(&mut fleet);
    assert!(fleet.state().volumes().is_empty());
}

#[test]
fn a_volume_is_only_retained_while_it_has_snapshots() {
    let mut fleet = with_monday(SMALL);
    let unused = v1::DeleteVolumeRequest { unused: reference(&fleet, "db"), now: true, ..Default::default() };
    assert_eq!(refusal(&mut fleet, unused.clone()), "has_snapshots");
    for _ in 0..2 {
        fleet.call(v1::RetainVolumeRequest { delete: Some(unused.clone()) }).unwrap();
    }
    fleet.call(unused.clone()).unwrap();
    assert_eq!(everything(&fleet), ["db~", "db~@monday"]);
    delete_snapshot(&mut fleet, &format!("db~{}", unused.unused.unwrap().id), "monday");
    create(&mut fleet, "db", 3, None).unwrap();
    retain(&mut fleet);
    assert_eq!(everything(&fleet), [""; 0]);
}

#[test]
fn the_mark_of_a_rollback_outlives_a_claim_and_can_be_restored() {
    let mut fleet = with_monday(SMALL);
    fleet.call(v1::RollBackRequest { to: vec![at("db@monday")], ..Default::default() }).unwrap();
    fleet.until(MINUTE, |fleet| named(fleet, "db").source.is_none());
    rest(&mut fleet);
    delete_snapshot(&mut fleet, "db", "monday");
    let volume = named(&fleet, "db");
    let mark = &volume.snapshots[0].name;
    assert!(quoin_cluster::is_leftover(mark), "{mark}");
    let unused = v1::DeleteVolumeRequest { unused: reference(&fleet, "db"), now: true, ..Default::default() };
    assert_eq!(refusal(&mut fleet, unused.clone()), "has_snapshots");
    fleet.call(v1::RetainVolumeRequest { delete: Some(unused) }).unwrap();
    clone(&mut fleet, "db", &format!("db~{}@{mark}", volume.id)).unwrap();
}

#[test]
fn a_salvage_keeps_the_rest_of_a_snapshot_that_a_clone_needs() {
    let mut fleet = with_monday(SMALL);
    snapshot(&mut fleet, "db", "tuesday").unwrap();
    clone(&mut fleet, "test", "db@monday").unwrap();
    rest(&mut fleet);
    fleet.nodes[0].contents = v1::ReplicaContents { exists: true, epoch: 1, seq: 1, ..Default::default() };
    fleet.nodes[1..].iter_mut().for_each(quoin_fleet::Node::kill);
    fleet.run(15 * SECOND);
    let volume = reference(&fleet, "db");
    let plan = fleet.call(v1::SalvageVolumeRequest { volume: volume.clone(), accepted: None }).unwrap();
    assert_eq!(plan.lost_snapshots.len(), 2);
    fleet.call(v1::SalvageVolumeRequest { volume, accepted: Some(plan) }).unwrap();
    assert_eq!(everything(&fleet), ["db", "db@monday~", "test"]);
    assert_says(&fleet, "volume test: its source is lost, at least in part");
}
