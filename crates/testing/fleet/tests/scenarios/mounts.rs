//! What a gateway's identity may do so that its machine can mount snapshots and backups, and what it may not.

use crate::identities::{known, secure};
use crate::lineage::*;
use crate::*;
use quoin_cluster::rules::{MOUNT_PREFIX, MOUNTED_BY_LABEL, TEMPORARY_LABEL};

fn mounting(fleet: &Fleet, volume: &str, gateway: &str) -> v1::CloneVolumeRequest {
    let labels = [(TEMPORARY_LABEL, "true"), (MOUNTED_BY_LABEL, gateway)]
        .map(|(key, value)| (key.to_owned(), value.to_owned()));
    let wanted = v1::CreateVolumeRequest {
        name: format!("{MOUNT_PREFIX}{gateway}"),
        labels: labels.into(),
        ..Default::default()
    };
    let from = v1::SnapshotRef {
        volume: reference(fleet, volume),
        id: named(fleet, volume).snapshots[0].id.0,
        ..Default::default()
    };
    v1::CloneVolumeRequest { volume: Some(wanted), from: Some(from), ..Default::default() }
}

fn deleting(fleet: &Fleet, name: &str) -> v1::DeleteVolumeRequest {
    v1::DeleteVolumeRequest {
        name: name.to_owned(),
        id: named(fleet, name).id.0,
        now: true,
        ..Default::default()
    }
}

#[test]
fn a_gateway_makes_and_deletes_its_own_temporary_clones_and_nothing_else() {
    let mut fleet = secure(with_monday(SMALL), 1);
    let (own, other) = (known("gateway/host-1"), known("gateway/host-2"));
    let usual = mounting(&fleet, "db", "host-1");
    let changes: [fn(&mut v1::CloneVolumeRequest); 7] = [
        |request| request.flatten = true,
        |request| request.from.as_mut().unwrap().id = 0,
        |request| request.volume.as_mut().unwrap().name = "db2".to_owned(),
        |request| request.volume.as_mut().unwrap().size_bytes = 1 << 40,
        |request| request.volume.as_mut().unwrap().replicas = 5,
        |request| drop(request.volume.as_mut().unwrap().labels.remove(TEMPORARY_LABEL)),
        |request| request.volume.as_mut().unwrap().labels.extend([("claim".to_owned(), "db".to_owned())]),
    ];
    for change in changes {
        let mut request = usual.clone();
        change(&mut request);
        assert_eq!(fleet.call_as(&own, request).unwrap_err().code, "not_allowed");
    }
    assert_eq!(fleet.call_as(&other, usual.clone()).unwrap_err().code, "not_allowed");

    let clone = fleet.call_as(&own, usual).unwrap();
    let of_clone = deleting(&fleet, &clone.name);
    let by_name = v1::DeleteVolumeRequest { name: "db".to_owned(), ..of_clone.clone() };
    for (caller, request) in
        [(&other, of_clone.clone()), (&own, deleting(&fleet, "db")), (&own, by_name.clone())]
    {
        assert!(fleet.call_as(caller, request).is_err());
    }
    fleet.call_as(&own, of_clone).unwrap();
    assert!(fleet.call_as(&own, by_name).is_err(), "the id of a clone that is gone opens no other volume");
    rest(&mut fleet);
    assert_eq!(everything(&fleet), ["db", "db@monday"]);
}

#[test]
fn a_guarded_volumes_snapshots_are_only_for_the_gateway_that_it_is_published_to() {
    let mut fleet = secure(with_monday(SMALL), 1);
    let gateway = "gateway-1";
    fleet
        .call(v1::PublishVolumeRequest {
            volume: reference(&fleet, "db"),
            gateway: gateway.to_owned(),
            ..Default::default()
        })
        .unwrap();
    assert_eq!(
        fleet.call_as(&known("gateway/host-2"), mounting(&fleet, "db", "host-2")).unwrap_err().code,
        "not_allowed"
    );
    fleet.call_as(&known("gateway/gateway-1"), mounting(&fleet, "db", gateway)).unwrap();
}

#[test]
fn a_mounted_snapshot_opens_only_at_the_gateway_that_has_mounted_it() {
    let mut fleet = with_monday(SMALL);
    let clone = fleet.call(mounting(&fleet, "db", "gateway-1")).unwrap().name;
    rest(&mut fleet);
    let (own, other) = (fleet.gateways[0].attach(&clone), fleet.gateways[1].attach(&clone));
    assert_eq!(fleet.ask(&other).unwrap_err().code, "not_published");
    fleet.ask(&own).unwrap();
    assert_eq!(fleet.ask(&other).unwrap_err().code, "not_published", "nor can it take the clone over");

    // With a snapshot of its own, it is kept and is a volume like any other.
    let keep = v1::CreateSnapshotRequest { volume: clone, name: "kept".to_owned(), no_wait: true };
    fleet.call(keep).unwrap();
    fleet.ask(&other).unwrap();
}
