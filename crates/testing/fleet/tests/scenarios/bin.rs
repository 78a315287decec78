//! A deleted volume can be undeleted for a day, and the bin is never in the way (rule D4).

use crate::lineage::*;
use crate::policies::{HOUR_MS, MONDAY_MS, move_clocks};
use crate::*;
use quoin_cluster::Access;

const HOUR: Duration = Duration::from_secs(3600);
const GIB: u64 = 1 << 30;

fn deleting(name: &str) -> v1::DeleteVolumeRequest {
    v1::DeleteVolumeRequest { name: name.to_owned(), force: true, ..Default::default() }
}

/// Returns its name there.
#[track_caller]
pub(crate) fn to_bin(fleet: &mut Fleet, name: &str) -> String {
    let id = named(fleet, name).id;
    fleet.call(deleting(name)).unwrap();
    format!("{name}~{id}")
}

fn undeleting(name: &str, new_name: &str) -> v1::UndeleteVolumeRequest {
    v1::UndeleteVolumeRequest { name: name.to_owned(), new_name: new_name.to_owned() }
}

pub(crate) fn undelete(fleet: &mut Fleet, name: &str, new_name: &str) -> Result<v1::Volume, Refused> {
    fleet.call(undeleting(name, new_name))
}

fn in_bin(fleet: &Fleet) -> Vec<String> {
    fleet.state().bin().map(|(volume, _)| volume.former_name().to_owned()).collect()
}

fn skip(fleet: &mut Fleet, time: Duration) {
    fleet.managers.suspend(time);
    fleet.run(5 * SECOND);
}

fn with_clocks(mut fleet: Fleet) -> Fleet {
    fleet.managers.network.wall_clocks = (1..=3).map(|machine| (machine, MONDAY_MS)).collect();
    fleet
}

/// Lets each node report that it has so much of a volume of four segments.
fn set_used(fleet: &mut Fleet, name: &str, bytes: u64) {
    fleet.set_copy_bytes(name, bytes / 4);
    let id = named(fleet, name).id.0;
    for node in &mut fleet.nodes {
        node.space.insert(id, v1::VolumeSpace { used_bytes: bytes, ..Default::default() });
    }
    fleet.run(2 * SECOND);
}

#[test]
pub(crate) fn a_volume_comes_back_whole_until_its_day_has_elapsed_whatever_the_clocks_say() {
    let mut fleet = with_clocks(with_monday(SMALL));
    assert_eq!(shown(&mut fleet, "db").undo_ms, 86_400_000);
    let before = named(&fleet, "db");
    let name = to_bin(&mut fleet, "db");
    assert_eq!(refusal(&mut fleet, deleting(&name)), "volume_in_bin");
    assert_eq!(fleet.ask(&fleet.gateways[0].attach(&name)).unwrap_err().code, "volume_in_bin");
    for years in [30, -80, 50] {
        move_clocks(&mut fleet, years * 365 * 24 * HOUR_MS);
        skip(&mut fleet, 7 * HOUR);
        next_leader(&mut fleet);
    }
    rest(&mut fleet);
    assert!(shown(&mut fleet, &name).bin_left_ms.abs_diff(3 * 3_600_000) < 600_000);

    undelete(&mut fleet, "db", "").unwrap();
    let after = named(&fleet, "db");
    assert_eq!((after.id, after.segments, after.snapshots), (before.id, before.segments, before.snapshots));
    fleet.ask(&fleet.gateways[0].attach("db")).unwrap();

    to_bin(&mut fleet, "db");
    skip(&mut fleet, 23 * HOUR);
    assert_eq!(in_bin(&fleet), ["db"], "its time has begun again");
    skip(&mut fleet, HOUR);
    rest(&mut fleet);
    assert!(fleet.state().volumes().is_empty() && last_event(&fleet, "volume_discarded").is_some());
    assert_eq!(refusal(&mut fleet, undeleting("db", "")), "not_in_bin");
}

#[test]
fn its_name_and_its_quota_are_free_and_are_checked_when_it_comes_back() {
    let mut fleet = with_monday(SMALL);
    fleet.call(v1::SetQuotaRequest { prefix: "db".into(), bytes: Some(64 * GIB) }).unwrap();
    let first = to_bin(&mut fleet, "db");
    create(&mut fleet, "db", 3, None).unwrap();
    assert_eq!(refusal(&mut fleet, undeleting("db", "")), "volume_exists");
    assert_eq!(refusal(&mut fleet, undeleting("db", "db-old")), "over_quota");
    assert_eq!(refusal(&mut fleet, undeleting("db", "no name")), "invalid");
    to_bin(&mut fleet, "db");
    assert_eq!(refusal(&mut fleet, undeleting("db", "")), "several_in_bin");
    assert_eq!(undelete(&mut fleet, &first, "orders").unwrap().snapshots[0].name, "monday");

    let mut listed = |with_retained, with_bin| {
        let request = v1::ListVolumesRequest { with_retained, with_bin, ..Default::default() };
        fleet.call(request).unwrap().volumes.len()
    };
    assert_eq!([listed(false, false), listed(true, false), listed(false, true)], [1, 1, 2]);
}

#[test]
fn it_keeps_its_guard_and_needs_its_key() {
    let mut fleet = start(SMALL);
    fleet.gateways[1].keys.names = ["old", "new"].into();
    fleet.run(5 * SECOND);
    let (name, encrypt) = ("db".to_owned(), "old".to_owned());
    fleet
        .call(v1::CreateVolumeRequest { name, size_bytes: GIB, encrypt, guarded: true, ..Default::default() })
        .unwrap();
    let (volume, gateway) = (reference(&fleet, "db"), "gateway-2".to_owned());
    fleet.call(v1::PublishVolumeRequest { volume: volume.clone(), gateway, ..Default::default() }).unwrap();
    to_bin(&mut fleet, "db");

    fleet.call(v1::RewrapVolumeRequest { volume, key: "new".to_owned() }).unwrap();
    fleet.gateways[1].keys.names = ["old"].into();
    fleet.run(2 * MINUTE);
    assert_eq!(fleet.status(true).problems, [""; 0]);
    assert_eq!(undelete(&mut fleet, "db", "").unwrap_err().code, "key_unavailable");
    fleet.gateways[1].keys.names = ["new"].into();
    undelete(&mut fleet, "db", "").unwrap();
    assert_eq!(named(&fleet, "db").access, Access::Guarded);
}

#[test]
pub(crate) fn what_is_kept_or_needed_outlasts_the_bin() {
    let mut fleet = with_monday(SMALL);
    snapshot(&mut fleet, "db", "tuesday").unwrap();
    clone(&mut fleet, "test", "db@monday").unwrap();
    snapshot(&mut fleet, "test", "kept").unwrap();
    to_bin(&mut fleet, "db");
    fleet.call(v1::RetainVolumeRequest { delete: Some(deleting("test")) }).unwrap();
    assert_eq!(everything(&fleet), ["db~", "db~@monday", "db~@tuesday", "test~", "test~@kept"]);

    let test = fleet.state().in_bin_called("test").unwrap().name.clone();
    delete(&mut fleet, &test);
    skip(&mut fleet, 25 * HOUR);
    rest(&mut fleet);
    assert_eq!(everything(&fleet), ["db~", "db~@monday~", "test~", "test~@kept"]);
    assert!(
        fleet.state().volumes().values().all(|one| one.retained == Some(quoin_cluster::Retained::Trimmed))
    );
}

#[test]
fn a_clone_keeps_its_source_and_is_only_filled_once_it_is_back() {
    let mut fleet = with_monday(SMALL);
    clone(&mut fleet, "test", "db@monday").unwrap();
    flatten(&mut fleet, "test").unwrap();
    let name = to_bin(&mut fleet, "test");
    delete(&mut fleet, "db");
    rest(&mut fleet);
    assert!(named(&fleet, &name).source.is_some());
    assert_eq!((fleet.status(false).volumes.len(), fleet.state().provisioned("")), (0, 0));

    undelete(&mut fleet, "test", "").unwrap();
    rest(&mut fleet);
    assert_eq!(everything(&fleet), ["test"]);
}

#[test]
fn the_temporary_volumes_of_mounts_skip_it() {
    let mut fleet = with_monday(SMALL);
    let mut request = cloning("mounted", "db@monday");
    request.volume.as_mut().unwrap().labels =
        [(quoin_cluster::rules::TEMPORARY_LABEL.into(), "x".into())].into();
    fleet.call(request).unwrap();
    assert_eq!(shown(&mut fleet, "mounted").undo_ms, 0);
    to_bin(&mut fleet, "mounted");
    assert_eq!(everything(&fleet), ["db", "db@monday"]);
}

#[test]
pub(crate) fn it_counts_as_free_and_makes_room_with_what_lived_briefly() {
    let mut fleet = with_clocks(start(SMALL));
    create(&mut fleet, "precious", 3, None).unwrap();
    skip(&mut fleet, 1000 * HOUR);
    for name in ["busy", "empty", "brief"] {
        create(&mut fleet, name, 3, None).unwrap();
    }
    for (name, gib) in [("precious", 100), ("busy", 100), ("empty", 0), ("brief", 100)] {
        set_used(&mut fleet, name, gib * GIB);
    }
    let capacity = |fleet: &mut Fleet| fleet.call(v1::GetCapacityRequest::default()).unwrap().bytes / GIB;
    let before = capacity(&mut fleet);
    ["precious", "empty", "brief"].into_iter().for_each(|name| drop(to_bin(&mut fleet, name)));
    fleet.run(10 * SECOND);
    assert_eq!(capacity(&mut fleet), before + 200);

    // 80 % of a disk are 512 GiB.
    for (gib, left) in
        [(308, &["precious", "empty", "brief"][..]), (316, &["precious", "empty"]), (416, &["empty"])]
    {
        set_used(&mut fleet, "busy", gib * GIB);
        fleet.run(20 * SECOND);
        assert_eq!(in_bin(&fleet), left, "{gib} GiB");
    }
    let event = last_event(&fleet, "volume_discarded_early").unwrap();
    assert!(event.contains("precious~") && event.contains("is filling up"), "{event}");
}

#[test]
fn a_claim_that_lacks_its_last_backup_goes_last_and_an_event_says_so() {
    let mut fleet = with_clocks(start(SMALL));
    policies::set(&mut fleet, v1::Policy { prefix: Some("pvc-".to_owned()), ..backup_policies::to_main(1) });
    create(&mut fleet, "precious", 3, None).unwrap();
    skip(&mut fleet, 1000 * HOUR);
    for name in ["busy", "pvc-1"] {
        create(&mut fleet, name, 3, None).unwrap();
    }
    let set_labels = [(quoin_cluster::claims::RETURNS_LABEL.to_owned(), "true".to_owned())].into();
    fleet
        .call(v1::ModifyVolumeRequest {
            volume: reference(&fleet, "pvc-1"),
            set_labels,
            ..Default::default()
        })
        .unwrap();
    for name in ["precious", "pvc-1"] {
        set_used(&mut fleet, name, 100 * GIB);
        to_bin(&mut fleet, name);
    }
    for (gib, left) in [(316, &["pvc-1"][..]), (416, &[])] {
        assert_eq!(last_event(&fleet, "last_backup_missed"), None);
        set_used(&mut fleet, "busy", gib * GIB);
        fleet.run(20 * SECOND);
        assert_eq!(in_bin(&fleet), left, "{gib} GiB");
    }
    assert!(last_event(&fleet, "last_backup_missed").unwrap().contains("pvc-1~"));
}

#[test]
fn it_gives_way_near_a_nodes_limits() {
    let mut fleet = with_monday(SMALL);
    for name in ["first", "second", "living"] {
        create(&mut fleet, name, 3, None).unwrap();
    }
    ["db", "first", "second"].into_iter().for_each(|name| drop(to_bin(&mut fleet, name)));
    // Each volume has four copies on the node.
    for (max, snapshots_max, left) in
        [(20, 5, &["db", "first", "second"][..]), (20, 3, &["first", "second"]), (10, 3, &["second"])]
    {
        fleet.nodes[0].replica_limit = Some(v1::ReplicaLimit { max, snapshots_max, ..Default::default() });
        fleet.run(40 * SECOND);
        assert_eq!(in_bin(&fleet), left, "{max} copies, {snapshots_max} snapshots");
    }
}

#[test]
fn a_clone_gives_way_for_the_deleted_snapshot_that_it_keeps() {
    let mut fleet = with_monday(SMALL);
    clone(&mut fleet, "test", "db@monday").unwrap();
    to_bin(&mut fleet, "test");
    let (id, snapshot) = (named(&fleet, "db").id.0, named(&fleet, "db").snapshots[0].id.0);
    set_used(&mut fleet, "db", 600 * GIB);
    let snapshots = vec![v1::SnapshotSpace { id: snapshot, freed_bytes: 200 * GIB, changed_bytes: 0 }];
    fleet.nodes[0]
        .space
        .insert(id, v1::VolumeSpace { used_bytes: 600 * GIB, snapshot_bytes: 200 * GIB, snapshots });
    fleet.run(20 * SECOND);
    assert_eq!(everything(&fleet), ["db", "db@monday", "test~"], "it would free nothing");
    delete_snapshot(&mut fleet, "db", "monday");
    fleet.run(20 * SECOND);
    assert_eq!(everything(&fleet), ["db"]);
}

#[test]
fn a_copy_that_is_gone_with_its_disk_does_not_keep_the_node() {
    let mut fleet = start(SMALL);
    create(&mut fleet, "single", 1, None).unwrap();
    rest(&mut fleet);
    let node = named(&fleet, "single").segments[0].replicas[0].node.0;
    to_bin(&mut fleet, "single");
    fleet.nodes[node as usize - 1].kill();
    fleet.run(20 * MINUTE);
    assert_eq!(in_bin(&fleet), ["single"], "the node may come back");
    set_mode(&mut fleet, node, v1::NodeMode::Draining);
    fleet.until(MINUTE, |fleet| in_bin(fleet).is_empty());
    fleet.call(v1::RemoveNodeRequest { name: node.to_string() }).unwrap();
}

#[test]
fn it_is_repaired_last_and_raises_no_alert() {
    let layout = Layout { nodes: 4, zones: 1, volumes: 12, replace_after: MINUTE, ..SMALL };
    let mut fleet = start(layout);
    (1..=6).for_each(|number| drop(to_bin(&mut fleet, &format!("volume-{number}"))));
    rest(&mut fleet);
    fleet.nodes[0].kill();
    let waiting = |fleet: &Fleet, is_in_bin: bool| {
        let state = fleet.state();
        let left = state.needed_on(NodeId(1)).filter(|(_, segment, _)| segment.change.is_none());
        left.filter(|(id, ..)| state.volumes()[&id.volume].is_in_bin() == is_in_bin).count()
    };
    let all = waiting(&fleet, true);
    fleet.until(10 * MINUTE, |fleet| waiting(fleet, true) < all);
    assert!(waiting(&fleet, false) <= 2, "only copies that wait for a busy node are overtaken");
    fleet.until(20 * MINUTE, |fleet| {
        assert!(fleet.status(false).problems.iter().all(|problem| !problem.contains('~')));
        copies_on(fleet, 1) == 0
    });
    assert_eq!(in_bin(&fleet).len(), 6);
}

#[test]
fn it_holds_up_neither_maintenance_nor_a_drain_and_only_goes_if_it_has_to() {
    let mut fleet = start(SMALL);
    create(&mut fleet, "single", 1, None).unwrap();
    create(&mut fleet, "triple", 3, None).unwrap();
    rest(&mut fleet);
    let node = named(&fleet, "single").segments[0].replicas[0].node.0;
    let announcing =
        |for_ms| v1::AnnounceMaintenanceRequest { name: node.to_string(), for_ms, ..Default::default() };
    assert_eq!(fleet.call(announcing(60_000)).unwrap_err().code, "maintenance_unsafe");
    to_bin(&mut fleet, "single");
    fleet.call(announcing(60_000)).unwrap();
    fleet.call(announcing(0)).unwrap();

    create(&mut fleet, "stuck", 3, None).unwrap();
    to_bin(&mut fleet, "triple");
    set_mode(&mut fleet, node, v1::NodeMode::Draining);
    fleet.run(3 * MINUTE);
    assert_eq!(in_bin(&fleet), ["single", "triple"], "the drain waits for another volume anyway");
    to_bin(&mut fleet, "stuck");
    fleet.until(MINUTE, |fleet| copies_on(fleet, node) == 0);
    assert_eq!(in_bin(&fleet), ["single"]);
    assert!(last_event(&fleet, "volume_discarded_early").unwrap().contains("held up the drain"));
}

#[test]
fn after_a_recovery_its_day_begins_again_and_it_does_not_go_early() {
    let mut fleet = with_monday(SMALL);
    let name = to_bin(&mut fleet, "db");
    skip(&mut fleet, 23 * HOUR);
    fleet.managers.recover_from_first();
    fleet.run(10 * SECOND);
    set_used(&mut fleet, &name, 600 * GIB);
    skip(&mut fleet, 23 * HOUR);
    fleet.run(20 * SECOND);
    assert_eq!(in_bin(&fleet), ["db"]);
    skip(&mut fleet, HOUR);
    assert_eq!(in_bin(&fleet), [""; 0]);
}

#[test]
fn an_imported_snapshot_can_be_cloned_after_it_was_deleted() {
    let mut fleet = with_monday(SMALL);
    let id = named(&fleet, "db").snapshots[0].id.0;
    let by_id = v1::SnapshotRef { volume: reference(&fleet, "db"), id, ..Default::default() };
    let holding = |hold: &str, release| v1::HoldSnapshotRequest {
        snapshot: Some(by_id.clone()),
        hold: hold.into(),
        release,
    };
    let cloning = |name| v1::CloneVolumeRequest { from: Some(by_id.clone()), ..cloning(name, "") };
    fleet.call(holding(quoin_cluster::rules::IMPORT_HOLD, false)).unwrap();
    delete(&mut fleet, "db");
    fleet.call(cloning("restored")).unwrap();
    fleet.call(holding(quoin_cluster::rules::IMPORT_HOLD, true)).unwrap();
    assert_eq!(fleet.call(cloning("late")).unwrap_err().code, "snapshot_unknown");
}
