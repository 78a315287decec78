//! What the CSI controller plugin makes of snapshots: clones, read-only volumes, and lists of changed blocks.

use crate::PATIENCE;
use crate::csi_controller::{block, listed, map, refused};
use quoin_csi::v1::volume_capability::access_mode::Mode;
use quoin_csi::v1::*;
use quoin_e2e::csi::{Controller, at_least, call, capability, content_source};
use quoin_e2e::{Cluster, Nbd, Roles, until};
use std::net::SocketAddr;
use tonic::Code;

const SIZE: i64 = 64 << 20;
const MIB: i64 = 1 << 20;
const EXTENT: i64 = 64 << 10;

/// A cluster with the volume `db`, which is published and begins with ones.
fn with_volume() -> (Roles, Controller, SocketAddr, String, Nbd) {
    let mut roles = Roles::start();
    let gateway = roles.start_gateway("gateway-a");
    let plugin = Controller::start(&roles, &[]);
    let id = plugin.create("db", SIZE, &block()).unwrap();
    plugin.publish(&id, "gateway-a", &block()).unwrap();
    let mut live = Nbd::open(gateway, "db").unwrap();
    live.write(0, &vec![1; 4 << 20]).unwrap();
    (roles, plugin, gateway, id, live)
}

fn snapshots(plugin: &Controller, source: &str) -> Vec<String> {
    let request = ListSnapshotsRequest { source_volume_id: source.to_owned(), ..Default::default() };
    let entries = call(plugin.client().list_snapshots(request)).unwrap().entries;
    entries.into_iter().map(|entry| entry.snapshot.unwrap().snapshot_id).collect()
}

fn empty_the_bin(roles: &Roles) {
    let all = roles.json(&["volume", "list", "--all"]);
    for volume in all["volumes"].as_array().unwrap().iter().filter(|one| !one["bin"].is_null()) {
        roles.quoin(&["volume", "delete", volume["name"].as_str().unwrap(), "--now"]).ok();
    }
}

fn until_nothing_is_left(roles: &Roles) {
    empty_the_bin(roles);
    until("all volumes to be gone", PATIENCE, || {
        let all = roles.try_json(&["volume", "list", "--all"])?;
        if all["volumes"] == serde_json::json!([]) { Ok(()) } else { Err(all.to_string()) }
    });
}

#[test]
fn claims_are_cloned_and_restored_even_after_their_source_is_deleted() {
    let (roles, plugin, gateway, id, mut live) = with_volume();
    let first_block = |id: &str, name| {
        plugin.publish(id, "gateway-a", &block()).unwrap();
        let data = Nbd::open(gateway, name).unwrap().read(0, 4096).unwrap();
        plugin.unpublish(id, "gateway-a").unwrap();
        data
    };
    let snapshot = plugin.snapshot(&id, "monday").unwrap();
    live.write(0, &[2; 4096]).unwrap();
    let copy = plugin.create_from("copy", 0, &block(), &id).unwrap();
    assert_eq!((copy.capacity_bytes, &copy.content_source), (SIZE, &content_source(&id)));
    refused(plugin.create_from("copy", SIZE, &block(), &snapshot), Code::AlreadyExists, "another source");
    refused(plugin.create("copy", SIZE, &block()), Code::AlreadyExists, "another source");
    for unknown in [format!("{id}9"), format!("{snapshot}9"), "nonsense".to_owned()] {
        refused(plugin.create_from("none", SIZE, &block(), &unknown), Code::NotFound, "");
    }

    plugin.unpublish(&id, "gateway-a").unwrap();
    (0..2).for_each(|_| plugin.delete(&id).unwrap());
    assert!(listed(&plugin).keys().eq([&copy.volume_id]));
    let all = roles.json(&["volume", "list", "--all"]);
    let volumes = all["volumes"].as_array().unwrap().iter();
    let marks: Vec<_> = volumes.filter_map(|one| one["labels"][quoin_csi::DELETED_LABEL].as_str()).collect();
    assert_eq!(marks, [id.as_str()], "the operator cleans up only what Kubernetes has deleted");
    assert_eq!([snapshots(&plugin, ""), snapshots(&plugin, &id)], [[snapshot.clone()], [snapshot.clone()]]);
    assert_eq!(plugin.create_from("copy", 0, &block(), &id).unwrap(), copy, "a retry");
    refused(plugin.create_from("none", SIZE, &block(), &id), Code::NotFound, "deleted");
    refused(plugin.snapshot(&id, "tuesday"), Code::NotFound, "deleted");
    refused(plugin.publish(&id, "gateway-a", &block()), Code::NotFound, "");
    plugin.unpublish(&id, "gateway-a").unwrap();

    let restore = |capacity_range| {
        let request = CreateVolumeRequest {
            name: "restored".to_owned(),
            capacity_range,
            volume_capabilities: vec![block()],
            parameters: map(&[("clone", "full"), ("replicas", "2")]),
            volume_content_source: content_source(&snapshot),
            ..Default::default()
        };
        call(plugin.client().create_volume(request)).map(|answer| answer.volume.unwrap())
    };
    refused(
        restore(Some(CapacityRange { required_bytes: MIB, limit_bytes: MIB })),
        Code::OutOfRange,
        "its source",
    );
    let restored = restore(at_least(2 * SIZE)).unwrap();
    assert_eq!((restored.capacity_bytes, &restored.content_source), (2 * SIZE, &content_source(&snapshot)));
    plugin.delete_snapshot(&snapshot).unwrap();
    assert_eq!(snapshots(&plugin, &id), Vec::<String>::new());
    assert_eq!(first_block(&copy.volume_id, "copy"), [2; 4096]);
    plugin.delete(&copy.volume_id).unwrap();
    empty_the_bin(&roles);
    until("the full clone to be all that is left", PATIENCE, || {
        let all = roles.try_json(&["volume", "list", "--all"])?;
        if all["volumes"].as_array().unwrap().len() == 1 { Ok(()) } else { Err(all.to_string()) }
    });
    assert_eq!(restore(at_least(2 * SIZE)).unwrap(), restored, "a retry");
    assert_eq!(first_block(&restored.volume_id, "restored"), [1; 4096]);
}

#[test]
fn a_deleted_claim_can_be_undeleted_and_an_imported_snapshot_outlasts_its_policy() {
    let (roles, plugin, gateway, id, mut live) = with_volume();
    let run = |line: &str| roles.json(&Vec::from_iter(line.split(' ')));
    run("policy set hourly --prefix db --every 1h --keep 1");
    let taken = until("the policy's snapshot", PATIENCE, || {
        let taken =
            roles.try_json(&["snapshot", "list", "db"])?["snapshots"].get(0).cloned().unwrap_or_default();
        if taken["state"] == "ready" { Ok(taken) } else { Err(taken.to_string()) }
    });
    let snapshot = format!("{id}.{}", taken["id"]);
    let is_listed = || {
        let request = ListSnapshotsRequest { snapshot_id: snapshot.clone(), ..Default::default() };
        !call(plugin.client().list_snapshots(request)).unwrap().entries.is_empty()
    };
    assert!(is_listed(), "this is how Kubernetes imports it");
    run("policy delete hourly --yes");
    run(&format!("snapshot delete db {}", taken["name"].as_str().unwrap()));
    live.write_fua(0, &[2; 4096]).unwrap();
    drop(live);
    plugin.unpublish(&id, "gateway-a").unwrap();
    let first_block = |id: &str, name| {
        plugin.publish(id, "gateway-a", &block()).unwrap();
        let data = Nbd::open(gateway, name).unwrap().read(0, 4096).unwrap();
        plugin.unpublish(id, "gateway-a").unwrap();
        data
    };

    plugin.delete(&id).unwrap();
    assert_eq!(run("volume undelete db")["guarded"], true);
    assert_eq!(first_block(&id, "db"), [2; 4096]);

    plugin.delete(&id).unwrap();
    empty_the_bin(&roles);
    assert!(is_listed());
    let restored = plugin.create_from("restored", SIZE, &block(), &snapshot).unwrap().volume_id;
    assert_eq!(first_block(&restored, "restored"), [1; 4096]);
    plugin.delete_snapshot(&snapshot).unwrap();
    assert!(!is_listed());
    plugin.delete(&restored).unwrap();
    until_nothing_is_left(&roles);
}

#[test]
fn a_read_only_claim_keeps_its_snapshot_and_takes_no_volume() {
    let (roles, plugin, gateway, id, live) = with_volume();
    let (many, snapshot) =
        (capability(None, Mode::MultiNodeReaderOnly), plugin.snapshot(&id, "monday").unwrap());
    refused(plugin.create("shared", SIZE, &many), Code::InvalidArgument, "VolumeSnapshot");
    refused(plugin.create_from("shared", SIZE, &many, &id), Code::InvalidArgument, "VolumeSnapshot");
    refused(plugin.create_from("shared", 2 * SIZE, &many, &snapshot), Code::OutOfRange, "exactly 67108864");
    refused(plugin.create_from("db", SIZE, &many, &snapshot), Code::AlreadyExists, "writable");
    refused(plugin.publish(&id, "gateway-a", &many), Code::InvalidArgument, "one node");
    let shared = plugin.create_from("shared", SIZE, &many, &snapshot).unwrap();
    let handle = &shared.volume_id;
    assert_eq!((handle, &shared.content_source), (&format!("{snapshot}.shared"), &content_source(&snapshot)));
    for node in ["gateway-a", "gateway-b"] {
        plugin.publish(handle, node, &many).unwrap();
    }
    refused(plugin.publish(handle, "gateway-a", &block()), Code::InvalidArgument, "read-only");
    refused(plugin.expand(handle, 2 * SIZE), Code::OutOfRange, "never changes");

    drop(live);
    plugin.unpublish(&id, "gateway-a").unwrap();
    plugin.delete(&id).unwrap();
    plugin.delete_snapshot(&snapshot).unwrap();
    assert_eq!(plugin.create_from("shared", SIZE, &many, &snapshot).unwrap(), shared, "a retry");
    refused(plugin.create_from("second", SIZE, &many, &snapshot), Code::NotFound, "no snapshot");
    let request = ControllerGetVolumeHealthRequest { volume_id: handle.clone() };
    let health = call(plugin.client().controller_get_volume_health(request)).unwrap().volume_health.unwrap();
    assert!(health.health_statuses.iter().all(|entry| entry.status() == VolumeHealthErrorType::Degraded));
    let export = format!("@{}", handle.split_once('.').unwrap().1);
    assert_eq!(Nbd::open(gateway, &export).unwrap().read(0, 4096).unwrap(), [1; 4096]);

    plugin.unpublish(handle, "gateway-a").unwrap();
    (0..2).for_each(|_| plugin.delete(handle).unwrap());
    refused(plugin.publish(handle, "gateway-a", &many), Code::NotFound, "");
    until_nothing_is_left(&roles);
}

#[test]
fn backup_programs_learn_what_has_data_and_what_has_changed() {
    let (roles, plugin, _, id, mut live) = with_volume();
    let other = plugin.create("other", SIZE, &block()).unwrap();
    let [sunday, empty] =
        [(&id, "sunday"), (&other, "empty")].map(|(id, name)| plugin.snapshot(id, name).unwrap());
    live.trim(1 << 20, EXTENT as u32).unwrap();
    live.write(32 << 20, &[2; 4096]).unwrap();
    let monday = plugin.snapshot(&id, "monday").unwrap();
    live.write(48 << 20, &[3; 4096]).unwrap();
    roles.kill("gateway-a");

    let data = [(0, MIB), (MIB + EXTENT, 3 * MIB - EXTENT), (32 * MIB, 4096)];
    assert_eq!(plugin.ranges(None, &monday, 0, 0).unwrap().concat(), data);
    assert_eq!(plugin.ranges(None, &monday, 2 * MIB + 1, 1).unwrap(), [[(2 * MIB, 2 * MIB)], [data[2]]]);
    assert_eq!(
        plugin.ranges(Some(&sunday), &monday, 0, 0).unwrap().concat(),
        [(MIB, EXTENT), (32 * MIB, EXTENT)]
    );
    for (base, target, offset) in
        [(None, &empty, 0), (None, &monday, SIZE), (Some(monday.as_str()), &monday, 0)]
    {
        assert_eq!(plugin.ranges(base, target, offset, 0).unwrap(), [[]]);
    }
    refused(plugin.ranges(Some(&monday), &sunday, 0, 0), Code::InvalidArgument, "earlier");
    refused(plugin.ranges(Some(&empty), &monday, 0, 0), Code::InvalidArgument, "same volume");
    refused(plugin.ranges(None, "", 0, 0), Code::InvalidArgument, "missing");
    refused(plugin.ranges(None, &monday, 0, -1), Code::InvalidArgument, "negative");
    for offset in [-1, SIZE + 1] {
        refused(plugin.ranges(None, &monday, offset, 0), Code::OutOfRange, "starting_offset");
    }
    plugin.delete_snapshot(&sunday).unwrap();
    refused(plugin.ranges(Some(&sunday), &monday, 0, 0), Code::NotFound, "no snapshot");
}

#[test]
fn many_clones_of_one_claim_at_once_do_not_each_wait_for_a_snapshot_of_their_own() {
    const CLONES: usize = 24;
    let (roles, plugin, _, id, live) = with_volume();
    drop(live);
    plugin.unpublish(&id, "gateway-a").unwrap();
    std::thread::scope(|scope| {
        for name in (0..CLONES).map(|number| format!("copy-{number}")) {
            let (plugin, id) = (&plugin, &id);
            scope.spawn(move || {
                until("a clone", PATIENCE, || {
                    plugin.create_from(&name, 0, &block(), id).map_err(|status| status.to_string())
                })
            });
        }
    });
    let snapshots = roles.json(&["snapshot", "list", "--all"])["snapshots"].as_array().unwrap().len();
    assert!((1..CLONES / 2).contains(&snapshots), "{snapshots} snapshots were taken");
}
