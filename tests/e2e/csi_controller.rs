//! The CSI controller plugin, driven as Kubernetes' sidecars drive it.

use crate::PATIENCE;
use quoin_csi::v1::volume_capability::access_mode::Mode;
use quoin_csi::v1::*;
use quoin_csi::{TOPOLOGY_ATTACH, VolumeHandle};
use quoin_e2e::csi::{Controller, at_least, call, capability};
use quoin_e2e::network::Link;
use quoin_e2e::processes::Signal;
use quoin_e2e::sockets::Connection;
use quoin_e2e::{Cluster, Nbd, Roles, until};
use std::collections::BTreeMap;
use std::fmt::Debug;
use tonic::{Code, Result};

const SIZE: i64 = 64 << 20;

fn start(roles: &Roles) -> Controller {
    Controller::start(roles, &["--volumes-per-node", "1"])
}

pub(crate) fn block() -> VolumeCapability {
    capability(None, Mode::SingleNodeWriter)
}

pub(crate) fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect()
}

#[track_caller]
pub(crate) fn refused(result: Result<impl Debug>, code: Code, words: &str) {
    let status = result.unwrap_err();
    assert!(status.code() == code && status.message().contains(words), "{status}");
}

/// All volumes with their nodes, read one per page.
pub(crate) fn listed(plugin: &Controller) -> BTreeMap<String, Vec<String>> {
    let (mut all, mut starting_token) = (BTreeMap::new(), String::new());
    loop {
        let page = call(plugin.client().list_volumes(ListVolumesRequest { max_entries: 1, starting_token }))
            .unwrap();
        assert!(page.entries.len() <= 1);
        all.extend(
            page.entries
                .into_iter()
                .map(|one| (one.volume.unwrap().volume_id, one.status.unwrap().published_node_ids)),
        );
        if page.next_token.is_empty() {
            return all;
        }
        starting_token = page.next_token;
    }
}

#[test]
fn volumes_are_created_changed_and_deleted_and_wrong_requests_leave_nothing_behind() {
    let mut roles = Roles::start();
    roles.start_gateway("gateway-a");
    let plugin = start(&roles);
    let create = || plugin.create("pvc-1", SIZE, &block()).unwrap();
    let [id, again] =
        std::thread::scope(|scope| [(); 2].map(|()| scope.spawn(create)).map(|call| call.join().unwrap()));
    assert_eq!(id, again);
    wrong_volumes(&roles, &plugin);
    assert_eq!(listed(&plugin), [(id.clone(), vec![])].into());

    growth(&roles, &plugin, &id);
    let modify = |pairs| {
        call(plugin.client().controller_modify_volume(ControllerModifyVolumeRequest {
            volume_id: id.clone(),
            mutable_parameters: map(pairs),
        }))
    };
    refused(modify(&[("replicas", "9")]), Code::InvalidArgument, "1 to 7");
    refused(modify(&[("replicas", "5")]), Code::InvalidArgument, "too few");
    refused(modify(&[("replicas", "2"), ("iops", "5")]), Code::InvalidArgument, "too low");
    modify(&[("iops", "3000"), ("bandwidth", "125Mi")]).unwrap();
    modify(&[("minReplicas", "3")]).unwrap();
    refused(modify(&[("replicas", "2")]), Code::InvalidArgument, "minimum of 3");
    modify(&[("replicas", "2"), ("minReplicas", "1"), ("durability", "write-through"), ("iops", "0")])
        .unwrap();
    refused(plugin.create("pvc-1", SIZE, &block()), Code::AlreadyExists, "different settings");
    let shown = roles.json(&["volume", "set", "pvc-1", "--label", "team=a"]);
    assert!(
        shown["replicas"] == 2
            && shown["min_replicas"] == 1
            && shown["durability"] == "write-through"
            && shown["csi_handle"] == id.as_str(),
        "{shown}"
    );
    assert!(shown["limits"]["iops"].is_null() && shown["limits"]["bytes_per_second"] == 125 << 20, "{shown}");
    assert!(shown["labels"]["team"] == "a" && shown["created"].is_string(), "{shown}");
    for (mode, replicas, holds) in [
        (Mode::SingleNodeMultiWriter, "2", true),
        (Mode::MultiNodeMultiWriter, "2", false),
        (Mode::SingleNodeWriter, "3", false),
    ] {
        let request = ValidateVolumeCapabilitiesRequest {
            volume_id: id.clone(),
            volume_capabilities: vec![capability(None, mode)],
            parameters: map(&[("replicas", replicas)]),
            ..Default::default()
        };
        assert_eq!(
            call(plugin.client().validate_volume_capabilities(request)).unwrap().confirmed.is_some(),
            holds
        );
    }

    let other = plugin.create("any text: ü", SIZE, &block()).unwrap();
    snapshots(&plugin, &id, &other);
    let of_another_cluster = format!("{}{}", "0".repeat(32), &other[32..]);
    // The id of a volume that was deleted by hand must not name the next one with that name.
    roles.quoin(&["volume", "delete", "pvc-1", "--yes"]).ok();
    let next = create();
    for gone in [&id, &of_another_cluster, "nonsense"] {
        refused(plugin.publish(gone, "gateway-a", &block()), Code::NotFound, "volume");
        plugin.unpublish(gone, "gateway-a").unwrap();
        plugin.delete(gone).unwrap();
    }
    assert!(listed(&plugin).keys().eq([&other, &next]));
    plugin.delete(&other).unwrap();
    health(&mut roles, &plugin, &next);
}

fn wrong_volumes(roles: &Roles, plugin: &Controller) {
    refused(plugin.create("pvc-1", 2 * SIZE, &block()), Code::AlreadyExists, "different size");
    refused(plugin.create("pvc-2", 60 << 40, &block()), Code::ResourceExhausted, "60Ti does not fit");
    refused(plugin.create("", SIZE, &block()), Code::InvalidArgument, "name");
    refused(plugin.create("pvc-2", 65 << 40, &block()), Code::OutOfRange, "64 TiB");
    refused(
        plugin.create("pvc-2", SIZE, &capability(Some("ext4"), Mode::MultiNodeMultiWriter)),
        Code::InvalidArgument,
        "shares.md",
    );
    refused(
        plugin.create("pvc-2", SIZE, &capability(Some("ntfs"), Mode::SingleNodeWriter)),
        Code::InvalidArgument,
        "ext4 or xfs",
    );
    for (parameter, code, words) in [
        (("copies", "3"), Code::InvalidArgument, "takes replicas"),
        (("replicas", "5"), Code::ResourceExhausted, "too few storage nodes for 5"),
        (("on", "ssd=true"), Code::ResourceExhausted, "node-1 lacks the label"),
    ] {
        let request = CreateVolumeRequest {
            name: "pvc-2".to_owned(),
            capacity_range: at_least(SIZE),
            volume_capabilities: vec![block()],
            parameters: map(&[parameter]),
            ..Default::default()
        };
        refused(call(plugin.client().create_volume(request)), code, words);
    }
    let capacity = |replicas| {
        let request = GetCapacityRequest { parameters: map(&[("replicas", replicas)]), ..Default::default() };
        call(plugin.client().get_capacity(request)).unwrap().available_capacity
    };
    assert!(capacity("4") == 0 && capacity("3") > SIZE && capacity("1") > 2 * capacity("3"));
    for (segments, fits) in [(&[(TOPOLOGY_ATTACH, "true")][..], true), (&[], false)] {
        let accessible_topology = Some(Topology { segments: map(segments) });
        let request = GetCapacityRequest { accessible_topology, ..Default::default() };
        assert_eq!(call(plugin.client().get_capacity(request)).unwrap().available_capacity > 0, fits);
    }
    roles.quoin(&["quota", "set", "pvc-", "65MiB"]).ok();
    assert_eq!(capacity("3"), 1 << 20);
    refused(plugin.create("pvc-2", SIZE, &block()), Code::ResourceExhausted, "quota");
    roles.quoin(&["quota", "set", "pvc-", "1TiB"]).ok();
    refused(
        call(
            plugin
                .client()
                .list_volumes(ListVolumesRequest { max_entries: 0, starting_token: "7".to_owned() }),
        ),
        Code::Aborted,
        "starting_token",
    );
}

/// A refusal has the one code with which the resizer accepts a lower size afterwards.
fn growth(roles: &Roles, plugin: &Controller, id: &str) {
    refused(plugin.expand(id, 60 << 40), Code::OutOfRange, "60Ti does not fit");
    roles.quoin(&["quota", "set", "pvc-", "128MiB"]).ok();
    refused(plugin.expand(id, 3 * SIZE), Code::OutOfRange, "only 128Mi: a quota");
    assert_eq!(plugin.expand(id, 2 * SIZE - 1).unwrap(), 2 * SIZE);
    assert_eq!(plugin.expand(id, SIZE).unwrap(), 2 * SIZE);
    roles.quoin(&["quota", "remove", "pvc-"]).ok();

    // With segments of the usual size, growing by one would take a large disk.
    let (name, bytes) = ("segments".to_owned(), SIZE.cast_unsigned());
    let request = quoin_api::v1::CreateVolumeRequest {
        name,
        size_bytes: bytes,
        segment_bytes: bytes,
        ..Default::default()
    };
    let volume = call(async {
        crate::identity::managers(roles).cluster(async |mut to| to.create_volume(request.clone()).await).await
    });
    let id = VolumeHandle::from(volume.unwrap().reference()).to_string();
    assert_eq!(plugin.expand(&id, 3 * SIZE).unwrap(), 3 * SIZE);
    plugin.delete(&id).unwrap();
}

fn snapshots(plugin: &Controller, id: &str, other: &str) {
    let take = |source: &str, name: &str| {
        let request = CreateSnapshotRequest {
            source_volume_id: source.to_owned(),
            name: name.to_owned(),
            ..Default::default()
        };
        call(plugin.client().create_snapshot(request)).map(|answer| answer.snapshot.unwrap())
    };
    let taken = [take(other, &"long".repeat(32)).unwrap(), take(id, "a").unwrap(), take(id, "b").unwrap()];
    assert!(taken.iter().all(|one| one.ready_to_use && one.creation_time.unwrap().seconds > 0));
    assert_eq!(take(id, "a").unwrap(), taken[1]);
    refused(take(other, "a"), Code::AlreadyExists, "another volume");
    for (source, expected) in [("", &taken[..]), (id, &taken[1..])] {
        let mut starting_token = String::new();
        for one in expected {
            let request = ListSnapshotsRequest {
                max_entries: 1,
                starting_token,
                source_volume_id: source.to_owned(),
                ..Default::default()
            };
            let page = call(plugin.client().list_snapshots(request)).unwrap();
            assert!(page.entries.iter().flat_map(|entry| &entry.snapshot).eq([one]));
            starting_token = page.next_token;
        }
        assert_eq!(starting_token, "");
    }
    let snapshot_id = || taken[0].snapshot_id.clone();
    let get = || call(plugin.client().get_snapshot(GetSnapshotRequest { snapshot_id: snapshot_id() }));
    assert_eq!(get().unwrap().snapshot.unwrap(), taken[0]);
    for _ in 0..2 {
        call(plugin.client().delete_snapshot(DeleteSnapshotRequest { snapshot_id: snapshot_id() })).unwrap();
    }
    refused(get(), Code::NotFound, "no snapshot");
}

fn health(roles: &mut Roles, plugin: &Controller, id: &str) {
    let ill = || {
        call(plugin.client().controller_list_volume_health(ControllerListVolumeHealthRequest::default()))
            .map(|answer| answer.entries)
    };
    assert_eq!(ill().unwrap(), []);
    for (node, reason) in [("node-1", "CopiesMissing"), ("node-2", "NoMajority")] {
        roles.quoin(&["node", "show", node, "--in-sync"]).ok();
        roles.terminate(node, PATIENCE);
        until(reason, PATIENCE, || match &ill().map_err(|status| status.to_string())?[..] {
            [one] if one.volume_id == id && one.health_statuses[0].reason == reason => Ok(()),
            others => Err(format!("{others:?}")),
        });
        assert!(roles.quoin(&["node", "show", node, "--in-sync"]).stderr.contains("not online"));
        if reason == "CopiesMissing" {
            assert_eq!(plugin.expand(id, 2 * SIZE).unwrap(), 2 * SIZE, "it grows without a copy");
        }
    }
    roles.kill("manager-1");
    refused(plugin.delete(id), Code::Unavailable, "no cluster manager");
}

#[test]
fn a_node_that_is_cut_off_can_neither_read_nor_write_once_its_volume_is_unpublished() {
    let mut roles = Roles::setup().on_network().start();
    let (first, second) = (roles.start_gateway("gateway-a"), roles.start_gateway("gateway-b"));
    let plugin = start(&roles);
    let [id, other] = ["v", "w"].map(|name| plugin.create(name, SIZE, &block()).unwrap());
    let reading = capability(None, Mode::SingleNodeReaderOnly);
    assert!(Nbd::open(first, "v").err().unwrap().to_string().contains("not published"));
    (0..2).for_each(|_| plugin.publish(&id, "gateway-a", &block()).unwrap());
    refused(plugin.publish(&id, "gateway-a", &reading), Code::AlreadyExists, "other mode");
    refused(plugin.publish(&other, "gateway-a", &block()), Code::ResourceExhausted, "limit");
    refused(plugin.publish(&other, "nowhere", &block()), Code::NotFound, "nowhere");
    refused(plugin.delete(&id), Code::FailedPrecondition, "gateway-a");
    assert!(roles.quoin(&["volume", "delete", "v", "--yes"]).code(1).stderr.contains("published"));
    let (mut reader, mut writer) = (Nbd::open(first, "v").unwrap(), Nbd::open(first, "v").unwrap());

    // The gateway hears nothing of the fence, and still reaches all copies.
    roles.network().set("gateway-a", "manager-1", Link::PARTITION);
    writer.write(0, &[1; 4096]).unwrap();
    refused(plugin.publish(&id, "gateway-b", &block()), Code::FailedPrecondition, "gateway-a");
    drop(plugin);
    let plugin = start(&roles);
    assert_eq!(listed(&plugin)[&id], ["gateway-a"]);
    plugin.unpublish(&id, "gateway-a").unwrap();
    assert!(reader.read(0, 4096).is_err() && writer.write(0, &[2; 4096]).is_err());

    plugin.publish(&id, "gateway-b", &reading).unwrap();
    let mut next = Nbd::open(second, "v").unwrap();
    assert!(next.write(0, &[3; 4096]).is_err() && next.trim(0, 65536).is_err());
    assert_eq!(next.read(0, 4096).unwrap(), [1; 4096]);
    roles.network().heal();
    assert!(Nbd::open(first, "v").is_err());

    roles.quoin(&["volume", "unpublish", "v"]).ok();
    assert!(next.read(0, 4096).is_err());
    roles.quoin(&["volume", "publish", "w", "gateway-b"]).ok();
    roles.quoin(&["volume", "set", "v", "--unguarded"]).ok();
    for volume in ["v", "w"] {
        Nbd::open(second, volume).unwrap().write(0, &[4; 4096]).unwrap();
    }
}

#[test]
fn a_read_write_many_block_claim_is_used_on_two_nodes_and_taken_from_one() {
    let mut roles = Roles::start();
    let nodes = ["gateway-a", "gateway-b"];
    let gateways = nodes.map(|name| roles.start_gateway(name));
    let plugin = Controller::start(&roles, &[]);
    let many = capability(None, Mode::MultiNodeMultiWriter);
    let ext4 = capability(Some("ext4"), Mode::SingleNodeWriter);
    let image = plugin.create("image", SIZE, &block()).unwrap();
    refused(plugin.create("image", SIZE, &many), Code::AlreadyExists, "different settings");
    refused(plugin.publish(&image, "gateway-a", &many), Code::InvalidArgument, "one node");
    let id = plugin.create_from("vm", SIZE, &many, &image).unwrap().volume_id;
    refused(plugin.publish(&id, "gateway-a", &ext4), Code::InvalidArgument, "cannot be mounted");
    assert!(listed(&plugin).values().all(Vec::is_empty));

    nodes.iter().for_each(|node| plugin.publish(&id, node, &many).unwrap());
    assert_eq!(listed(&plugin)[&id], nodes);
    let [mut source, mut target] = gateways.map(|gateway| Nbd::open(gateway, "vm").unwrap());
    source.write(0, &[1; 4096]).unwrap();
    assert_eq!(target.read(0, 4096).unwrap(), [1; 4096]);
    plugin.unpublish(&id, "gateway-a").unwrap();
    assert!(source.write(0, &[2; 4096]).is_err());
    assert_eq!(target.read(0, 4096).unwrap(), [1; 4096]);
    assert_eq!(listed(&plugin)[&id], ["gateway-b"]);

    plugin.publish(&id, "gateway-a", &many).unwrap();
    assert_eq!(plugin.expand(&id, 2 * SIZE).unwrap(), 2 * SIZE);
    let snapshot = plugin.snapshot(&id, "monday").unwrap();
    let copy = plugin.create_from("copy", 2 * SIZE, &ext4, &snapshot).unwrap().volume_id;
    plugin.publish(&copy, "gateway-a", &ext4).unwrap();
    plugin.unpublish(&id, "").unwrap();
    assert!(listed(&plugin)[&id].is_empty());
}

#[test]
fn a_fence_gets_past_a_hung_manager_and_a_steward_that_reaches_no_copy() {
    let mut roles = Roles::setup().managers(3).on_network().start();
    let [first, ..] = ["gateway-a", "gateway-b", "gateway-c"].map(|name| roles.start_gateway(name));
    roles.quoin(&["manager", "transfer-leader", "2"]).ok();
    let id = start(&roles).create("v", SIZE, &block()).unwrap();
    roles.quoin(&["volume", "publish", "v", "gateway-a"]).ok();
    Nbd::open(first, "v").unwrap().write(0, &[1; 4096]).unwrap();
    (1..=3).for_each(|number| roles.network().set("gateway-b", &format!("node-{number}"), Link::PARTITION));
    // It asks the first manager first.
    let plugin = start(&roles);
    roles.signal("manager-1", Signal::STOP);
    assert_eq!(listed(&plugin)[&id], ["gateway-a"]);
    // It did not wait for that connection to time out.
    let hung = roles.managers.split(',').next().unwrap().parse().unwrap();
    Connection::find(plugin.pid(), hung);
    roles.signal("manager-1", Signal::CONT);
    plugin.unpublish(&id, "gateway-a").unwrap();
}
