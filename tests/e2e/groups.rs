//! Snapshots of several volumes at one instant (rule N8), from the command line and through CSI.

use crate::PATIENCE;
use quoin_csi::v1::volume_capability::access_mode::Mode;
use quoin_csi::v1::*;
use quoin_e2e::csi::{Controller, call, capability};
use quoin_e2e::processes::Signal;
use quoin_e2e::{Cluster, Nbd, Roles, until};
use serde_json::Value;
use tonic::Code;

fn snapshots(roles: &Roles) -> Vec<Value> {
    let listed = roles.json(&["snapshot", "list"]);
    listed["snapshots"].as_array().expect("snapshots").clone()
}

#[test]
fn a_gateway_that_hangs_does_not_stop_the_clients_of_another() {
    let mut roles = Roles::start();
    let gateways = ["gateway-a", "gateway-b"].map(|name| roles.start_gateway(name));
    for name in ["data", "log", "idle", "other"] {
        roles.quoin(&["volume", "create", name, "--size", "16MiB"]).ok();
    }
    let mut clients =
        [(gateways[0], "data"), (gateways[1], "log")].map(|(at, name)| Nbd::open(at, name).unwrap());
    clients.iter_mut().for_each(|client| client.write(0, &[1; 4096]).unwrap());
    let taken =
        roles.quoin(&["snapshot", "create", "data", "--output", "json", "log", "idle", "monday"]).ok().json();
    let [data, log, idle] = [0, 1, 2].map(|index| &taken["snapshots"][index]);
    assert!(data["state"] == "ready" && idle["volume"] == "idle" && data["group"]["volumes"] == 3, "{taken}");
    assert!(data["group"] == log["group"] && log["group"] == idle["group"], "{taken}");
    assert!(roles.quoin(&["snapshot", "list", "log"]).ok().stdout.contains("(3 volumes)"));
    roles.quoin(&["snapshot", "delete", "data", "other", "monday"]).code(3);
    roles.quoin(&["snapshot", "delete", "log", "monday", "--group"]).ok();
    assert_eq!(snapshots(&roles).len(), 0);

    roles.signal("gateway-b", Signal::STOP);
    roles.quoin(&["snapshot", "create", "data", "log", "tuesday", "--no-wait"]).ok();
    // On a slow machine, the managers may have missed the gateway before the first attempt.
    until("the first attempt to fail", PATIENCE, || {
        clients[0].write(0, &[2; 4096]).unwrap();
        let (events, listed) = (roles.quoin(&["events"]).answered()?.stdout, snapshots(&roles));
        assert!(listed.iter().all(|one| one["state"] == "taking"), "{listed:?}");
        let is_missed =
            events.contains("gateway-b") && events.contains("unreachable") && listed[0]["epoch"] == 0;
        (is_missed || events.contains("could not wait for the others")).then_some(()).ok_or(events)
    });
    roles.signal("gateway-b", Signal::CONT);
    until("the next attempt to succeed", PATIENCE, || match snapshots(&roles) {
        listed if listed.len() == 2 && listed.iter().all(|one| one["state"] == "ready") => Ok(()),
        listed => Err(format!("{listed:?}")),
    });
}

#[test]
fn kubernetes_takes_finds_and_deletes_a_group() {
    let mut roles = Roles::start();
    roles.start_gateway("gateway-a");
    let plugin = Controller::start(&roles, &[]);
    let block = capability(None, Mode::SingleNodeWriter);
    let [a, b, c] = ["pvc-a", "pvc-b", "pvc-c"].map(|name| plugin.create(name, 16 << 20, &block).unwrap());
    let create = |name: &str, sources: &[&str]| {
        let (name, source_volume_ids) = (name.to_owned(), sources.iter().map(ToString::to_string).collect());
        let request = CreateVolumeGroupSnapshotRequest { name, source_volume_ids, ..Default::default() };
        let created = call(plugin.group_client().create_volume_group_snapshot(request));
        created.map(|created| created.group_snapshot.unwrap()).map_err(|status| status.code())
    };
    let get = |id: &str, snapshot_ids: &[String]| {
        let request = GetVolumeGroupSnapshotRequest {
            group_snapshot_id: id.to_owned(),
            snapshot_ids: snapshot_ids.to_vec(),
        };
        let found = call(plugin.group_client().get_volume_group_snapshot(request));
        found.map(|found| found.group_snapshot.unwrap()).map_err(|status| status.code())
    };
    let delete = |id: &str, snapshot_ids: &[String]| {
        let request = DeleteVolumeGroupSnapshotRequest {
            group_snapshot_id: id.to_owned(),
            snapshot_ids: snapshot_ids.to_vec(),
        };
        call(plugin.group_client().delete_volume_group_snapshot(request))
            .map(drop)
            .map_err(|status| status.code())
    };
    let group = create("group-1", &[&a, &b]).unwrap();
    let id = group.group_snapshot_id.as_str();
    let ids: Vec<_> = group.snapshots.iter().map(|one| one.snapshot_id.clone()).collect();
    assert!(group.ready_to_use && group.snapshots.iter().all(|one| one.group_snapshot_id == id), "{group:?}");
    assert_eq!(create("group-1", &[&b, &a]).as_ref(), Ok(&group));
    assert_eq!(get(id, &ids).as_ref(), Ok(&group));
    let import = ListSnapshotsRequest { snapshot_id: ids[0].clone(), ..Default::default() };
    let imported = call(plugin.client().list_snapshots(import)).unwrap().entries.remove(0).snapshot;
    assert_eq!(imported, Some(Snapshot { group_snapshot_id: String::new(), ..group.snapshots[0].clone() }));
    assert_eq!(create("group-1", &[&a, &c]), Err(Code::AlreadyExists));
    assert_eq!(create("group-1", &[&a]), Err(Code::AlreadyExists));
    assert_eq!(create("group-2", &[&a, "nonsense"]), Err(Code::NotFound));
    for (name, sources) in [("", &[a.as_str()][..]), ("group-2", &[]), ("group-2", &[&a, &a])] {
        assert_eq!(create(name, sources), Err(Code::InvalidArgument));
    }
    assert_eq!(delete(id, &ids[..1]), Err(Code::InvalidArgument));
    for other in [&format!("{}{}", "0".repeat(32), &id[32..]), &format!("{}.group-0", &id[..32]), &a] {
        assert_eq!((get(other, &[]), delete(other, &[])), (Err(Code::NotFound), Ok(())));
    }
    assert_eq!(snapshots(&roles).len(), 2);
    assert_eq!([delete(id, &ids), delete(id, &ids)], [Ok(()); 2]);
    assert_eq!((get(id, &ids), snapshots(&roles).len()), (Err(Code::NotFound), 0));
}
