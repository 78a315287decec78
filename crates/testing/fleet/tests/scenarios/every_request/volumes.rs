//! The requests about volumes, their snapshots and their clients.

use super::*;

pub(super) fn try_all(t: &mut Trial) {
    look(t);
    create_and_change(t);
    snapshots_and_clones(t);
    copies(t);
    clients(t);
    if t.is_server_away() {
        of_the_absent_gateway(t);
    }
}

fn look(t: &mut Trial) {
    assert!(t.ok(request!(GetCapacityRequest)).bytes > 0);
    assert!(t.ok(request!(GetCapacityRequest, volume: t.volume("db"))).bytes > 32 << 30);
    t.ok(request!(ForecastLossRequest, names: vec!["node-1".to_owned()]));
    t.ok(request!(CheckSharingRequest));
    t.ok(request!(GetVolumeRequest, name: "db"));
    t.ok(request!(ListVolumesRequest));
    t.ok(request!(ListVolumeSummariesRequest));
    t.ok(request!(ListSnapshotsRequest));
    t.ok(request!(LocateRequest, volume: "db", snapshot: "monday"));
}

fn create_and_change(t: &mut Trial) {
    let created = t.ok(v1::CreateVolumeRequest { encrypt: "old".into(), ..small("first") });
    assert_eq!(created.state(), v1::VolumeState::Ready);
    t.ok(request!(RenameVolumeRequest, volume: t.volume("first"), name: "new"));
    for name in ["new", &format!("used-{}", t.here)] {
        assert_eq!(
            t.ok(request!(ResizeVolumeRequest, name: name, size_bytes: 32_u64 << 30)).size_bytes,
            32 << 30
        );
    }
    t.ok(v1::BeginImportRequest { volume: Some(small("imported")) });
    t.ok(request!(FinishImportRequest, volume: t.volume("imported"), pass: 1_u64));
    t.ok(request!(RewrapVolumeRequest, volume: t.volume("new"), key: "new"));
    t.ok(request!(ModifyVolumeRequest, volume: t.volume("new"), durability: v1::Durability::WriteThrough));
    t.ok(request!(LimitVolumeRequest, volume: t.volume("new"), change: request!(IoLimitsChange, iops: 500)));
}

fn snapshots_and_clones(t: &mut Trial) {
    let is_filled = |name| {
        move |site: &Site| named(&site.fleet, name).source.is_none() && !named(&site.fleet, name).is_awaited()
    };
    let taken = t.ok(request!(CreateSnapshotRequest, volume: "db", name: "tuesday"));
    assert_eq!(taken.state(), v1::SnapshotState::Ready);
    for release in [false, true] {
        t.ok(request!(HoldSnapshotRequest, snapshot: at("db@tuesday"), hold: "audit", release: release));
    }
    let group = ["db", "new"].map(str::to_owned);
    t.ok(request!(CreateSnapshotGroupRequest, volumes: group.clone(), name: "both"));
    t.until(|site| !named(&site.fleet, "db").is_taking());
    t.ok(request!(DeleteSnapshotsRequest, volumes: group, name: "both"));

    for (name, from) in [("clone", "db@tuesday"), ("twin", "db")] {
        assert_eq!(t.ok(cloning(name, from)).state(), v1::VolumeState::Ready);
    }
    t.ok(request!(FlattenVolumeRequest, volume: t.volume("clone")));
    t.until(is_filled("clone"));
    let source = named(&t.site.fleet, "twin").source.unwrap().snapshot.0;
    t.ok(request!(ForgetSourceRequest, volume: t.volume("twin"), snapshot: source));
    t.ok(request!(RollBackRequest, to: [at("db@monday")]));
    t.until(is_filled("db"));
    t.ok(request!(DeleteSnapshotRequest, volume: "db", name: "tuesday"));
    t.ok(request!(CreateSnapshotRequest, volume: "twin", name: "kept"));
    t.ok(request!(RetainVolumeRequest, delete: request!(DeleteVolumeRequest, name: "twin")));
}

fn copies(t: &mut Trial) {
    t.ok(request!(SpreadReplicasRequest, volume: "idle"));
    t.refused(request!(MoveReplicaRequest, volume: "idle", from: "node-1"));
    t.refused(request!(SalvageVolumeRequest, volume: t.volume(&format!("used-{}", t.here))));
    let verify = request!(VerifyVolumeRequest, volume: t.volume("idle"));
    if t.servers == 2 && t.is_server_away() {
        t.refused(verify);
    } else {
        t.ok(verify);
        t.until(|site| !named(&site.fleet, "idle").is_being_compared());
    }
    t.ok(request!(SetReplicasRequest, volume: "idle", replicas: t.servers as u32 - 1));
    t.until(|site| !named(&site.fleet, "idle").is_changing());
    t.site.fleet.run(2 * SECOND);
    let more = request!(SetReplicasRequest, volume: "idle", replicas: t.servers as u32);
    if t.is_server_away() {
        t.refused(more);
    } else {
        t.ok(more);
    }
    t.ok(request!(AbortChangeRequest, volume: "idle"));
    t.ok(request!(DeleteVolumeRequest, name: "idle"));
    t.ok(request!(UndeleteVolumeRequest, name: "idle"));
    t.ok(request!(DeleteVolumeRequest, name: "idle", now: true));
}

/// Opens a volume on the server that is there, and returns the epoch.
fn attach(t: &mut Trial, name: &str) -> u64 {
    let Request::Attach(request) = t.site.fleet.gateways[t.here as usize - 1].attach(name) else {
        unreachable!()
    };
    t.ok(request);
    t.until(|site| named(&site.fleet, name).segments.iter().all(|it| site.fleet.state().has_majority(it)));
    named(&t.site.fleet, name).epoch.0
}

fn clients(t: &mut Trial) {
    let id = t.ok(small("lun")).id;
    t.ok(request!(HandOverRequest, volume: t.volume("lun"), gateway: t.gateway()));
    let epoch = attach(t, "lun");
    t.ok(request!(AnnounceLoginRequest, volume: id, epoch: epoch));
    let registration = request!(Registration, initiator: "iqn.2000-01.example:one", isid: [1; 6], key: 7_u64);
    let reservations = request!(Reservations, version: 1_u64, registrations: [registration]);
    t.ok(request!(SetReservationsRequest, volume: id, epoch: epoch, reservations: reservations));
    t.ok(request!(DetachRequest, volume: "lun", gateway: t.gateway(), epoch: epoch));
    t.ok(request!(ClearReservationsRequest, volume: t.volume("lun")));
    t.ok(request!(DetachVolumeRequest, volume: t.volume("lun"), gateway: format!("gateway-{}", t.away)));

    t.ok(v1::CreateVolumeRequest { guarded: true, ..small("claim") });
    let claim = t.volume("claim");
    t.ok(request!(PublishVolumeRequest, volume: claim.clone(), gateway: t.gateway(), sets_content: true));
    attach(t, "claim");
    t.ok(request!(SetContentRequest, volume: claim.clone(), gateway: t.gateway(), content: v1::Content::Formatting));
    let usage = request!(FilesystemUsage, used_bytes: 4096_u64);
    t.ok(request!(ReportFilesystemRequest, volume: claim.clone(), gateway: t.gateway(), usage: usage));
    t.ok(request!(GetFilesystemsRequest, volumes: [claim.clone().unwrap()]));
    assert!(t.ok(request!(FenceRequest, volume: claim, gateway: t.gateway())).done);
}

fn of_the_absent_gateway(t: &mut Trial) {
    let name = &format!("used-{}", t.away);
    t.refused(cloning("other", name));
    t.refused(request!(DeleteVolumeRequest, name: name));
    t.refused(request!(RenameVolumeRequest, volume: t.volume(name), name: "other"));
    t.refused(request!(RollBackRequest, to: [at(&format!("{name}@monday"))]));
    t.ok(cloning("other", &format!("{name}@monday")));
    t.ok(request!(ResizeVolumeRequest, name: name, size_bytes: 32_u64 << 30));
    t.ok(request!(DetachVolumeRequest, volume: t.volume(name), gateway: format!("gateway-{}", t.away)));
    attach(t, name);
}
