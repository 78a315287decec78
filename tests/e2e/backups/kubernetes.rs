//! Backups as Kubernetes uses them: through the CSI controller, and as PersistentVolumes for a new cluster.

use super::policies::{damage_and_check, objects, run};
use super::restore::{assert_has, lose_cluster};
use super::write;
use crate::PATIENCE;
use crate::csi_controller::{block, map, refused};
use crate::sources::open;
use quoin_csi::ClaimRecord;
use quoin_csi::v1::volume_capability::access_mode::Mode;
use quoin_csi::v1::*;
use quoin_e2e::csi::{Controller, at_least, call, capability, content_source};
use quoin_e2e::{Cluster, Dev, Nbd, until};
use serde_json::{Value, json};
use std::fs;
use tonic::{Code, Result};

pub(super) const SIZE: i64 = 4 << 20;

fn controller(dev: &Dev) -> Controller {
    Controller::start(dev, &[])
}

pub(super) fn claim_request(name: &str, claim: &str, parameters: &[(&str, &str)]) -> CreateVolumeRequest {
    let (namespace, claim) = claim.split_once('/').unwrap();
    let metadata = [("csi.storage.k8s.io/pvc/namespace", namespace), ("csi.storage.k8s.io/pvc/name", claim)];
    CreateVolumeRequest {
        name: name.to_owned(),
        capacity_range: at_least(SIZE),
        volume_capabilities: vec![block()],
        parameters: map(&[&metadata[..], parameters].concat()),
        ..Default::default()
    }
}

pub(super) fn provision(plugin: &Controller, request: CreateVolumeRequest) -> Result<Volume> {
    call(plugin.client().create_volume(request)).map(|answer| answer.volume.unwrap())
}

pub(crate) fn publish(dev: &Dev, plugin: &Controller, id: &str, name: &str) -> Nbd {
    plugin.publish(id, "gateway-1", &block()).unwrap();
    open(dev, name)
}

fn back_up(plugin: &Controller, id: &str, name: &str, repository: &str) -> Result<Snapshot> {
    let request = CreateSnapshotRequest {
        source_volume_id: id.to_owned(),
        name: name.to_owned(),
        parameters: map(&[("repository", repository)]),
        ..Default::default()
    };
    call(plugin.client().create_snapshot(request)).map(|answer| answer.snapshot.unwrap())
}

/// Repeats the call as the sidecar does.
fn until_ready(plugin: &Controller, id: &str, name: &str) -> Snapshot {
    until("the backup to be ready", PATIENCE, || match back_up(plugin, id, name, "local") {
        Ok(snapshot) if snapshot.ready_to_use => Ok(snapshot),
        other => Err(format!("{other:?}")),
    })
}

pub(super) fn until_idle(dev: &Dev) {
    until("all jobs to end", PATIENCE, || {
        let jobs = dev.try_json(&["backup", "jobs"])?;
        if jobs["jobs"] == json!([]) { Ok(()) } else { Err(jobs.to_string()) }
    });
}

fn listed(plugin: &Controller, id: &str) -> Vec<Snapshot> {
    let request = ListSnapshotsRequest { snapshot_id: id.to_owned(), ..Default::default() };
    let entries = call(plugin.client().list_snapshots(request)).unwrap().entries;
    entries.into_iter().map(|entry| entry.snapshot.unwrap()).collect()
}

fn backups(dev: &Dev) -> Vec<Value> {
    dev.json(&["backup", "list"])["backups"]
        .as_array()
        .unwrap()
        .iter()
        .map(|one| one["name"].clone())
        .collect()
}

#[test]
fn a_volume_snapshot_is_a_backup_of_one_instant_that_another_cluster_restores() {
    let mut dev = Dev::start(&["--size", "1MiB"]);
    let plugin = controller(&dev);
    let class = [("replicas", "2"), ("minReplicas", "1"), ("iops", "5000")];
    let id = provision(&plugin, claim_request("pvc-1", "shop/db", &class)).unwrap().volume_id;
    dev.quoin(&["volume", "set", "pvc-1", "--label", "policy/old=true"]).ok();
    let (mut nbd, mut content) = (publish(&dev, &plugin, &id, "pvc-1"), vec![0; SIZE as usize]);
    write(&mut nbd, &mut content, 0..20, 1);
    refused(back_up(&plugin, &id, "first", "other"), Code::FailedPrecondition, "they have local");
    refused(back_up(&plugin, &id, "first", ""), Code::InvalidArgument, "`repository`");
    let group = CreateVolumeGroupSnapshotRequest {
        name: "group".to_owned(),
        source_volume_ids: vec![id.clone()],
        parameters: map(&[("repository", "local")]),
    };
    refused(call(plugin.group_client().create_volume_group_snapshot(group)), Code::InvalidArgument, "policy");
    let first = until_ready(&plugin, &id, "first");

    // Without the series' heads, every job fails.
    let (heads, away) = (dev.dir().join("backups/heads").join(&id), dev.beside("heads"));
    fs::rename(&heads, &away).unwrap();
    write(&mut nbd, &mut content, 5..8, 2);
    let name = "snapshot-0a1b2c3d-0a1b-0a1b-0a1b-0a1b2c3d4e5f";
    let [begun, given_up] = [name, "given-up"].map(|name| back_up(&plugin, &id, name, "local").unwrap());
    assert!(!begun.ready_to_use && begun.size_bytes == SIZE);
    write(&mut nbd, &mut content.clone(), 0..20, 3);
    until("the failure to be reported", PATIENCE, || match back_up(&plugin, &id, name, "local") {
        Err(status) if status.message().contains("has failed, and is tried again") => Ok(()),
        other => Err(format!("{other:?}")),
    });
    fs::rename(&away, &heads).unwrap();
    let backup = until_ready(&plugin, &id, name);
    assert_eq!(backup, Snapshot { ready_to_use: true, ..begun });
    assert_eq!(back_up(&plugin, &id, name, "local").unwrap(), backup, "a retry");
    let handle = &backup.snapshot_id;
    refused(plugin.ranges(None, handle, 0, 0), Code::InvalidArgument, "a backup");

    let uploading = back_up(&plugin, &id, "uploading", "local").unwrap();
    for gone in [&uploading, &first, &first, &given_up] {
        plugin.delete_snapshot(&gone.snapshot_id).unwrap();
        assert_eq!(listed(&plugin, &gone.snapshot_id), []);
    }
    assert_eq!((backups(&dev), listed(&plugin, "")), (vec![json!(name)], Vec::new()));

    drop((nbd, plugin));
    lose_cluster(&mut dev);
    let plugin = controller(&dev);
    let get = GetSnapshotRequest { snapshot_id: handle.clone() };
    let found = call(plugin.client().get_snapshot(get)).unwrap();
    plugin.delete_snapshot(handle).unwrap();
    assert_eq!(
        [found.snapshot.into_iter().collect(), listed(&plugin, handle)],
        [[backup.clone()], [backup.clone()]]
    );

    let from = |source: &str| CreateVolumeRequest {
        volume_content_source: content_source(source),
        ..claim_request("pvc-2", "test/copy", &[("replicas", "2")])
    };
    let small = Some(CapacityRange { required_bytes: 1 << 20, limit_bytes: 1 << 20 });
    let many = vec![capability(None, Mode::MultiNodeReaderOnly)];
    let elsewhere = format!("backup/{}/{id}/{name}", "0".repeat(16));
    for (request, code, words) in [
        (CreateVolumeRequest { capacity_range: small, ..from(handle) }, Code::OutOfRange, "its source"),
        (
            CreateVolumeRequest { volume_capabilities: many, ..from(handle) },
            Code::InvalidArgument,
            "a backup",
        ),
        (from(&first.snapshot_id), Code::NotFound, "has no backup"),
        (from(&elsewhere), Code::FailedPrecondition, "repository"),
    ] {
        refused(provision(&plugin, request), code, words);
    }
    let restored = provision(&plugin, from(handle)).unwrap();
    assert_eq!(restored.content_source, content_source(handle));
    assert_eq!(provision(&plugin, from(handle)).unwrap(), restored, "a retry");
    let labels = json!({ "namespace": "test", "claim": "copy", "csi.quoin.io/source": handle });
    let mut found = dev.json(&["volume", "show", "pvc-2"])["labels"].take();
    assert!(found.as_object_mut().unwrap().remove("csi.quoin.io/provisioned").is_some());
    assert_eq!(found, labels);
    assert_has(&mut publish(&dev, &plugin, &restored.volume_id, "pvc-2"), &content);
}

#[test]
fn no_volume_is_provisioned_from_a_damaged_backup() {
    let dev = Dev::start(&["--size", "1MiB"]);
    let plugin = controller(&dev);
    let id = provision(&plugin, claim_request("pvc-1", "shop/db", &[])).unwrap().volume_id;
    write(&mut publish(&dev, &plugin, &id, "pvc-1"), &mut vec![0; SIZE as usize], 0..20, 1);
    let handle = until_ready(&plugin, &id, "first").snapshot_id;

    damage_and_check(&dev, "pvc-1");
    let from = CreateVolumeRequest {
        volume_content_source: content_source(&handle),
        ..claim_request("pvc-2", "shop/copy", &[])
    };
    refused(provision(&plugin, from), Code::FailedPrecondition, "is damaged");
}

#[test]
fn a_backup_that_is_listed_is_not_ready_unless_its_job_has_succeeded() {
    let dev = Dev::start(&["--size", "1MiB"]);
    let plugin = controller(&dev);
    let id = provision(&plugin, claim_request("pvc-1", "shop/db", &[])).unwrap().volume_id;
    let handle = until_ready(&plugin, &id, "first").snapshot_id;
    let before: Vec<_> = ["heads", "manifests"]
        .into_iter()
        .flat_map(|folder| objects(&dev, folder))
        .map(|path| (fs::read(&path).unwrap(), path))
        .collect();
    plugin.delete_snapshot(&handle).unwrap();
    until_idle(&dev);

    // Without its newer heads, the repository lists the deleted backup again, and every job fails.
    objects(&dev, "heads").into_iter().try_for_each(fs::remove_file).unwrap();
    for (bytes, path) in before {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }
    assert_eq!(backups(&dev), [json!("first")]);
    assert_eq!(listed(&plugin, &handle), []);
    let from = CreateVolumeRequest {
        volume_content_source: content_source(&handle),
        ..claim_request("pvc-2", "shop/copy", &[])
    };
    refused(provision(&plugin, from), Code::NotFound, "has no");

    // So it looks as if each further job had written its head without getting it accepted.
    assert!(!back_up(&plugin, &id, "first", "local").unwrap().ready_to_use);
    until_idle(&dev);
    refused(back_up(&plugin, &id, "first", "local"), Code::Aborted, "has failed, and is tried again");
    until_idle(&dev);

    // While the repository is away, a job stays pending and can be cancelled.
    let (repository, away) = (dev.dir().join("backups"), dev.beside("away"));
    fs::rename(&repository, &away).unwrap();
    let job = run(&dev, "backup create pvc-1@backup-first first --no-wait")["job"].take();
    run(&dev, &format!("backup cancel {job}"));
    fs::rename(&away, &repository).unwrap();
    until("the cancellation to be reported", PATIENCE, || match back_up(&plugin, &id, "first", "local") {
        Ok(snapshot) => panic!("{snapshot:?}"),
        Err(status) if status.message().contains("was cancelled") => Ok(()),
        Err(status) => Err(status.to_string()),
    });
    assert_eq!(backups(&dev), [json!("first")]);
}

#[test]
fn a_backup_that_no_head_lists_is_only_offered_where_nobody_can_repair_that() {
    let mut dev = Dev::start(&["--size", "1MiB"]);
    let plugin = controller(&dev);
    let id = provision(&plugin, claim_request("pvc-1", "shop/db", &[])).unwrap().volume_id;
    let mut content = vec![0; SIZE as usize];
    write(&mut publish(&dev, &plugin, &id, "pvc-1"), &mut content, 0..20, 1);
    let backup = until_ready(&plugin, &id, "first");
    until_idle(&dev);
    objects(&dev, "heads").into_iter().try_for_each(fs::remove_file).unwrap();

    let get = GetSnapshotRequest { snapshot_id: backup.snapshot_id.clone() };
    let from = CreateVolumeRequest {
        volume_content_source: content_source(&backup.snapshot_id),
        ..claim_request("pvc-2", "shop/copy", &[])
    };
    let hint = "quoin backup repair pvc-1";
    refused(call(plugin.client().get_snapshot(get)), Code::FailedPrecondition, hint);
    refused(back_up(&plugin, &id, "first", "local"), Code::FailedPrecondition, hint);
    refused(provision(&plugin, from.clone()), Code::FailedPrecondition, hint);

    drop(plugin);
    lose_cluster(&mut dev);
    let plugin = controller(&dev);
    let found = listed(&plugin, &backup.snapshot_id);
    assert_eq!(found, [backup]);
    let restored = provision(&plugin, from).unwrap();
    assert_has(&mut publish(&dev, &plugin, &restored.volume_id, "pvc-2"), &content);
}

/// Provisions a volume, records its claim as the operator does, fills it and backs it up.
fn claim_with_backup(dev: &Dev, plugin: &Controller, name: &str, claim: &str, created: u64) -> Vec<u8> {
    let id = provision(plugin, claim_request(name, claim, &[])).unwrap().volume_id;
    let (namespace, claim) = claim.split_once('/').unwrap();
    let record = ClaimRecord {
        namespace: namespace.to_owned(),
        name: claim.to_owned(),
        created,
        class: "quoin".to_owned(),
        access_modes: vec!["ReadWriteOnce".to_owned()],
        volume_mode: "Block".to_owned(),
        reclaim_policy: "Delete".to_owned(),
        ..ClaimRecord::default()
    };
    let labels = record.changes(&map(&[])).0.into_iter().map(|(key, value)| format!("{key}={value}"));
    dev.quoin(&["volume", "set", name, "--label", &labels.collect::<Vec<_>>().join(",")]).ok();
    let mut content = vec![0; SIZE as usize];
    write(&mut publish(dev, plugin, &id, name), &mut content, 0..10, created);
    dev.quoin(&["backup", "create", name, "monday"]).ok();
    content
}

#[test]
fn the_claims_of_a_namespace_come_back_in_a_new_cluster_and_behave_like_provisioned_ones() {
    let mut dev = Dev::start(&["--size", "1MiB"]);
    let plugin = controller(&dev);
    let claims = [
        ("pvc-1", "2027/db", 1),
        ("pvc-2", "2027/db", 2),
        ("pvc-3", "other/db", 4),
        ("pvc-5", "other/db", 3),
    ];
    let [_, content, ..] =
        claims.map(|(name, claim, created)| claim_with_backup(&dev, &plugin, name, claim, created));
    provision(&plugin, claim_request("pvc-4", "unrecorded/db", &[])).unwrap();
    for name in ["pvc-4", "vol1"] {
        dev.quoin(&["backup", "create", name, "monday"]).ok();
    }
    let restore = ["backup", "restore", "--all"];
    drop(plugin);
    lose_cluster(&mut dev);
    let all = |flags: &[&str]| dev.quoin(&[&restore[..], flags].concat());
    for flags in [["--to", "a"], ["--size", "1GiB"], ["--manifests", "--dry-run"], ["--manifests", "--yes"]] {
        all(&flags).code(2);
    }
    dev.quoin(&["backup", "restore", "vol1@monday", "--to", "a", "--manifests"]).code(2);
    dev.quoin(&["backup", "restore", "vol1@monday", "--to", "a", "--dry-run"]).ok();
    assert_eq!(all(&["--namespace", "shop", "--manifests"]).code(3).stdout, "");
    let asked = all(&["--namespace", "2027"]).code(2).stderr;
    assert!(["--choose", "pvc-1@", "pvc-2@"].iter().all(|words| asked.contains(words)), "{asked}");
    assert!(
        all(&["--namespace", "2027", "--prefer-last", "--dry-run"])
            .ok()
            .stdout
            .starts_with("would restore pvc-2 ")
    );
    dev.quoin(&["volume", "show", "pvc-2"]).code(3);

    let [first, again] = [(); 2].map(|()| all(&["--namespace", "2027", "--prefer-last", "--manifests"]).ok());
    assert!(first.stdout.starts_with("---\napiVersion: \"v1\"\n") && first.stdout == again.stdout);
    assert!(first.stderr.contains("restoring pvc-2 (claim 2027/db)") && again.stderr.contains("already"));
    assert_eq!(dev.quoin(&["csi", "manifest", "pvc-2"]).ok().stdout, first.stdout);
    let list = all(&["--namespace", "2027", "--manifests", "--output", "json"]).ok().json();
    let [object] = &list["items"].as_array().unwrap()[..] else { panic!("{list}") };
    assert_eq!(object["spec"]["claimRef"], json!({ "namespace": "2027", "name": "db" }));
    assert_eq!(object["spec"]["capacity"]["storage"], SIZE.to_string());

    for name in ["pvc-3", "pvc-5"] {
        dev.quoin(&["standby", "create", name, "--to", &format!("{name}-rival")]).ok();
    }
    let asked = dev.quoin(&["standby", "promote", "--all", "--force", "--manifests"]).code(1);
    assert!(asked.stderr.contains("2 volumes have had the claim other/db"), "{asked:?}");
    dev.quoin(&["standby", "create", "pvc-3"]).ok();
    let promoted = dev.quoin(&["standby", "promote", "--all", "--force", "--manifests"]).ok();
    assert!(promoted.stderr.contains("promoted pvc-3") && promoted.stdout.contains("namespace: \"other\""));
    assert_eq!(dev.quoin(&["csi", "manifest", "pvc-3"]).ok().stdout, promoted.stdout);

    // The new cluster has a `vol1` and a `pvc-3` of its own.
    let rest = all(&["--manifests"]).code(1);
    assert_eq!(rest.stdout, first.stdout);
    for words in ["another volume is named vol1", "had not recorded claim unrecorded/db"] {
        assert!(rest.stderr.contains(words), "{}", rest.stderr);
    }
    dev.quoin(&["volume", "rename", "vol1", "empty"]).ok();
    let plain = all(&["--prefix", "vol", "--wait", "--output", "json"]).ok().json();
    assert_eq!([&plain["volumes"][0]["volume"], &plain["volumes"][0]["state"]], ["vol1", "restored"]);

    let (plugin, id) = (controller(&dev), object["spec"]["csi"]["volumeHandle"].as_str().unwrap());
    assert!(dev.try_nbd("pvc-2").is_err(), "it is guarded");
    assert_has(&mut publish(&dev, &plugin, id, "pvc-2"), &content);
    assert_eq!(plugin.expand(id, 2 * SIZE).unwrap(), 2 * SIZE);
    all(&["--namespace", "2027", "--wait"]).ok();
    plugin.delete_snapshot(&plugin.snapshot(id, "tuesday").unwrap()).unwrap();
    assert_eq!(until_ready(&plugin, id, "wednesday").size_bytes, 2 * SIZE);
    plugin.unpublish(id, "gateway-1").unwrap();
    plugin.delete(id).unwrap();
    // Both clusters have lost a volume of that claim now.
    assert!(all(&["--namespace", "2027"]).code(2).stderr.contains("--from-cluster"));
}
