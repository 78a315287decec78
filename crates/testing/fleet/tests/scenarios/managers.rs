//! Managers that are upgraded one by one, or lost but for one.

use crate::*;
use prost::Message as _;
use quoin_disk::OsDir;
use raft::eraftpb::{ConfState, HardState, Snapshot, SnapshotMetadata};
use std::path::Path;

/// A directory in store format 1, with a snapshot at index 1 of term 1.
fn older_directory(path: &Path, layout: Layout) -> Box<OsDir> {
    let conf_state = Some(ConfState { voters: vec![1, 2, 3], ..Default::default() });
    let metadata = Some(SnapshotMetadata { conf_state, index: 1, term: 1 });
    std::fs::create_dir(path).unwrap();
    let database = redb::Database::create(path.join("raft.redb")).unwrap();
    let transaction = database.begin_write().unwrap();
    for (key, value) in [
        ("format", b"1".to_vec()),
        ("hard_state", HardState { term: 1, vote: 0, commit: 1 }.encode_to_vec()),
        ("snapshot", Snapshot { data: layout.older_state().encode(), metadata }.encode_to_vec()),
        ("compacted", 1_u64.to_le_bytes().repeat(2)),
    ] {
        let mut meta = transaction.open_table(redb::TableDefinition::<&str, &[u8]>::new("meta")).unwrap();
        meta.insert(key, value.as_slice()).unwrap();
    }
    transaction.commit().unwrap();
    Box::new(OsDir::open(path).unwrap())
}

/// A fleet in which an upgraded manager leads, and only the third is not upgraded.
fn half_upgraded(root: &Path, layout: Layout) -> Fleet {
    let directory = |name| older_directory(&root.join(name), layout);
    let mut fleet = Fleet::open(layout, directory("1"));
    fleet.managers.add(directory("2"));
    let third = fleet.managers.add(directory("3"));
    fleet.managers.network.older.insert(third);
    loop {
        fleet.until(MINUTE, |fleet| fleet.managers.leader().leads() && is_healthy(fleet));
        if !fleet.managers.members()[2].leads() {
            return fleet;
        }
        fleet.managers.restart(2);
    }
}

#[test]
fn new_commands_wait_for_the_last_manager_but_repairs_do_not() {
    let root = tempfile::tempdir().unwrap();
    let mut fleet = half_upgraded(root.path(), USUAL);
    assert_says(&fleet, "not all cluster managers are upgraded");
    assert_says(&fleet, "encryption, backups, identities");
    let quota = Request::SetQuota(v1::SetQuotaRequest { prefix: "a".to_owned(), bytes: Some(1 << 40) });
    let refused = fleet.ask(&quota).unwrap_err();
    assert!(refused.message.contains("manager 3"), "{refused:?}");
    let to = vec![lineage::at("volume-1@monday")];
    let delete =
        Some(v1::DeleteVolumeRequest { name: "volume-1".to_owned(), force: true, ..Default::default() });
    for request in [
        Request::CloneVolume(lineage::cloning("test", "volume-1")),
        v1::RollBackRequest { to, ..Default::default() }.into(),
        v1::RetainVolumeRequest { delete }.into(),
    ] {
        assert_eq!(lineage::refusal(&mut fleet, request), "manager_too_old");
    }
    create(&mut fleet, "new", 3, None).unwrap();
    fleet.nodes[0].kill();
    fleet.until(15 * MINUTE, |fleet| copies_on(fleet, 1) == 0 && is_at_rest(fleet));
    assert_eq!(
        (fleet.state().format(), fleet.state().events().after(0).count()),
        (quoin_cluster::Format::V4, 0)
    );

    fleet.managers.network.older.clear();
    fleet.managers.restart(2);
    fleet.until(MINUTE, |fleet| fleet.state().format() == quoin_cluster::Format::NEWEST);
    fleet.ask(&quota).unwrap();
    fleet.run(5 * SECOND);
    assert!(fleet.managers.members().iter().all(|member| *member.state() == *fleet.state()));
    assert_in_three_zones(&fleet);
}

/// The state of format 4 does not say why a copy is made.
#[test]
fn moves_to_new_nodes_are_completed_during_an_upgrade() {
    let root = tempfile::tempdir().unwrap();
    let mut fleet = half_upgraded(root.path(), Layout { replace_after: MINUTE, ..USUAL });
    fleet.add_node();
    fleet.until(10 * MINUTE, |fleet| copies_on(fleet, 13) >= 3);
}

#[test]
fn the_only_survivor_finishes_a_repair_and_takes_in_new_managers() {
    let mut fleet = start(USUAL);
    fleet.nodes[0].kill();
    fleet.until(11 * MINUTE, |fleet| fleet.state().changing_volumes().next().is_some());
    let epoch = |fleet: &Fleet| fleet.state().volume_named("volume-1").unwrap().epoch.0;
    let before = epoch(&fleet);
    fleet.managers.recover_from_first();
    (0..2).for_each(|_| fleet.add_manager(Box::new(MemDir::new())));
    fleet.until(5 * MINUTE, |fleet| copies_on(fleet, 1) == 0 && is_at_rest(fleet));
    assert_in_three_zones(&fleet);
    fleet.ask(&fleet.gateways[1].attach("volume-1")).unwrap();
    assert!(epoch(&fleet) > before + 1000, "the lost managers may have given out the next epochs");
    assert_eq!(fleet.state().managers().len(), 3);
}

#[test]
fn iscsi_begins_when_the_last_manager_is_upgraded() {
    let root = tempfile::tempdir().unwrap();
    let mut fleet = half_upgraded(root.path(), USUAL);
    let refused = fleet.ask(&Request::SetReservations(Default::default())).unwrap_err();
    assert!(refused.message.contains("manager 3"), "{refused:?}");
    assert_eq!(fleet.gateways[0].view().naming, None);
    fleet.managers.network.older.clear();
    fleet.managers.restart(2);
    fleet.until(MINUTE, |fleet| fleet.gateways[0].view().naming.is_some());
}

#[test]
fn no_command_enters_the_log_before_all_managers_know_it() {
    let root = tempfile::tempdir().unwrap();
    let mut fleet = half_upgraded(root.path(), Layout { volumes: 2, attached: 0, ..USUAL });
    let (volume, revision) = (publications::volume(&fleet, 1), fleet.state().revision());
    let (name, labels) =
        ("new".to_owned(), std::collections::BTreeMap::from([("a".to_owned(), "b".to_owned())]));
    let create = v1::CreateVolumeRequest { name: name.clone(), size_bytes: 1 << 30, ..Default::default() };
    let limits = Some(v1::IoLimits { iops: 100, bytes_per_second: 0, burst_ms: 1000 });
    let requests: Vec<Request> = vec![
        v1::LimitVolumeRequest { volume: volume.clone(), change: None }.into(),
        v1::LimitVolumeRequest::default().into(),
        v1::CheckSharingRequest {}.into(),
        v1::CreateVolumeRequest { limits, ..create.clone() }.into(),
        v1::RenameVolumeRequest { volume: volume.clone(), name }.into(),
        v1::ModifyVolumeRequest { volume: volume.clone(), pool: Some("hdd".into()), ..Default::default() }
            .into(),
        v1::RegisterNodeRequest { name: "large".into(), pool: "hdd".into(), ..Default::default() }.into(),
        v1::ModifyVolumeRequest { volume, set_labels: labels.clone(), ..Default::default() }.into(),
        v1::LabelNodeRequest { name: "node-1".to_owned(), set: labels.clone(), remove: Vec::new() }.into(),
        // The command is old, but these fields are not.
        v1::CreateVolumeRequest { labels, ..create.clone() }.into(),
        v1::CreateVolumeRequest { shared: true, ..create.clone() }.into(),
        v1::CreateVolumeRequest { guarded: true, ..create }.into(),
    ];
    for request in requests {
        assert_eq!(fleet.ask(&request).unwrap_err().code, "manager_too_old", "{request:?}");
    }
    assert_eq!(fleet.state().revision(), revision);
}
