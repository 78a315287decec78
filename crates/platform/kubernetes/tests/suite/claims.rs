//! Bound claims whose labels and annotations ask for policies or for growth, and events about their health.

use crate::support::{World, handle};
use quoin_cluster::policy::Policy;
use quoin_csi::returning::{Origin, RETURNS_LABEL, SITE_LABEL};
use quoin_csi::v1::volume_health::VolumeHealthEntry;
use quoin_csi::v1::{VolumeHealth, VolumeHealthErrorType};
use quoin_csi::{ClaimRecord, DRIVER};
use serde_json::{Value, json};
use std::time::Duration;

const GROW_TO: &str = "csi.quoin.io/grow-to";
const HOURLY: &str = "policy.csi.quoin.io/hourly";

/// The class `quoin`, and the policy `hourly`.
async fn world() -> World {
    let mut world = World::new().await;
    world.check_claims_every = Duration::from_millis(50);
    world.apply("storageclasses/quoin", json!({ "provisioner": DRIVER, "allowVolumeExpansion": true }));
    world.managers.policies.borrow_mut().push("hourly".to_owned());
    world
}

fn key(volume: u64) -> String {
    format!("persistentvolumeclaims/app/c{volume}")
}

/// Adds the claim `cVOLUME` of 10Gi.
fn claim(world: &World, volume: u64, metadata: &Value) {
    let (name, csi) = (format!("pv{volume}"), json!({ "driver": DRIVER, "volumeHandle": handle(volume) }));
    world.apply(&format!("persistentvolumes/{name}"), json!({ "spec": { "csi": csi } }));
    let size = json!({ "storage": "10Gi" });
    let spec = json!({ "storageClassName": "quoin", "volumeName": name, "resources": { "requests": size } });
    let status = json!({ "phase": "Bound", "capacity": size });
    world.apply(&key(volume), json!({ "metadata": metadata, "spec": spec, "status": status }));
}

fn growing(world: &World, volume: u64, to: &str) {
    claim(world, volume, &json!({ "annotations": { GROW_TO: to } }));
}

fn request(world: &World, volume: u64) -> Value {
    world.get(&key(volume))["spec"]["resources"]["requests"]["storage"].take()
}

fn policy(world: &World, volume: u64, name: &str) -> Option<String> {
    world.managers.labels.borrow().get(&volume)?.get(&format!("policy/{name}")).cloned()
}

/// Lets the operator go through all claims a few times, while the filesystems of these volumes are measured.
async fn rounds(world: &World, measured: &[(u64, u64)]) {
    let enough = world.requests("GET storageclasses") + 5;
    world
        .until("more rounds", || {
            measured
                .iter()
                .for_each(|(volume, percent)| world.managers.measure(*volume, *percent, Duration::ZERO));
            world.requests("GET storageclasses") >= enough
        })
        .await;
}

#[tokio::test]
async fn a_volume_follows_the_policies_of_its_claim_and_keeps_those_that_were_set_by_hand() {
    let world = world().await;
    claim(&world, 11, &json!({ "labels": { HOURLY: "enabled" } }));
    claim(&world, 12, &json!({ "annotations": { HOURLY: "false" } }));
    claim(&world, 13, &json!({ "labels": { HOURLY: "true" } }));
    world.apply("persistentvolumes/pv13", json!({ "spec": { "csi": { "driver": "disks.example" } } }));
    world.managers.labels.borrow_mut().insert(11, [("policy/own".to_owned(), "true".to_owned())].into());
    world.operating(rounds(&world, &[])).await;
    let found = [11, 12, 13].map(|volume| policy(&world, volume, "hourly"));
    assert_eq!(found, [Some("true".to_owned()), Some("false".to_owned()), None]);
    assert!(world.event("c11", "PoliciesChanged").unwrap().contains("is under policy hourly"));
    assert_eq!((world.managers.label_reads.get(), world.requests("GET persistentvolumes/pv")), (4, 5));

    // No operator runs while the label is removed.
    world.apply(&key(11), json!({ "metadata": { "labels": { HOURLY: null } } }));
    world.operating(rounds(&world, &[])).await;
    let labels = world.managers.labels.borrow();
    assert_eq!(Vec::from_iter(labels[&11].keys().filter(|key| key.starts_with("policy"))), ["policy/own"]);
}

#[tokio::test]
async fn a_claim_is_recorded_in_the_labels_of_its_volume_and_so_are_its_changes() {
    let world = world().await;
    claim(&world, 11, &json!({ "creationTimestamp": "1970-01-01T00:01:00Z" }));
    claim(&world, 12, &json!({}));
    let spec = json!({
        "storageClassName": "quoin",
        "accessModes": ["ReadWriteOncePod"],
        "csi": { "fsType": "xfs" },
        "mountOptions": ["logbsize=256k"],
        "persistentVolumeReclaimPolicy": "Delete",
    });
    world.apply("persistentvolumes/pv11", json!({ "spec": spec }));
    let spec = json!({ "accessModes": ["ReadWriteOnce"], "mountOptions": ["a".repeat(400)] });
    world.apply("persistentvolumes/pv12", json!({ "spec": spec }));
    // It was restored from the backup of another claim.
    let other = ClaimRecord { name: "other".into(), attributes_class: "old".into(), ..Default::default() };
    world.managers.labels.borrow_mut().insert(11, other.changes(&Default::default()).0);
    let recorded = |volume| ClaimRecord::read(&world.managers.labels.borrow()[&volume]).unwrap();
    let expected = ClaimRecord {
        namespace: "app".into(),
        name: "c11".into(),
        created: 60,
        class: "quoin".into(),
        attributes_class: String::new(),
        access_modes: vec!["ReadWriteOncePod".into()],
        volume_mode: "Filesystem".into(),
        filesystem: "xfs".into(),
        mount_options: vec!["logbsize=256k".into()],
        reclaim_policy: "Delete".into(),
    };
    let script = async {
        rounds(&world, &[]).await;
        assert_eq!(recorded(11), expected);
        world.apply(&key(11), json!({ "spec": { "volumeAttributesClassName": "fast" } }));
        rounds(&world, &[]).await;
    };
    world.operating(script).await;
    assert_eq!(recorded(11), ClaimRecord { attributes_class: "fast".into(), ..expected });
    assert!(recorded(12).mount_options.is_empty());
    assert!(world.event("c12", "ClaimNotRecorded").unwrap().contains("mount options"));
}

#[tokio::test]
async fn claims_get_the_site_of_their_cluster_and_hear_where_their_data_has_come_from() {
    let world = world().await;
    [11, 12, 13].into_iter().for_each(|volume| claim(&world, volume, &json!({})));
    world.apply(&key(12), json!({ "spec": { "storageClassName": "returning" } }));
    let (unix_ms, passed_over) = (quoin_os::clock::unix_ms() - 7 * 3_600_000, String::new());
    let origin = Origin::Backup { repository: "offsite".into(), name: "monday".into(), unix_ms, passed_over };
    // This one was restored by hand from the backup of another site.
    let foreign = ClaimRecord {
        namespace: "app".into(),
        name: "c13".into(),
        created: 5,
        access_modes: vec!["ReadWriteOnce".into()],
        volume_mode: "Block".into(),
        reclaim_policy: "Delete".into(),
        ..Default::default()
    };
    let mut inherited = foreign.changes(&Default::default()).0;
    inherited.extend([(SITE_LABEL.into(), "staging".into()), (RETURNS_LABEL.into(), "true".into())]);
    world.managers.labels.borrow_mut().extend([(12, [origin.to_label()].into()), (13, inherited)]);
    let all = |key: &str| {
        let labels = world.managers.labels.borrow();
        [11, 12, 13].map(|volume| labels[&volume].get(key).cloned().unwrap_or_default())
    };
    let script = async {
        rounds(&world, &[]).await;
        assert_eq!([all(SITE_LABEL), all(RETURNS_LABEL), all(Origin::LABEL)], [[""; 3]; 3]);
        let parameters = json!({ "restoreFrom": "offsite", "site": "production" });
        world.apply("storageclasses/returning", json!({ "provisioner": DRIVER, "parameters": parameters }));
        rounds(&world, &[]).await;
        world.api.lock().remove("storageclasses/returning");
        rounds(&world, &[]).await;
    };
    world.operating(script).await;
    assert_eq!([all(SITE_LABEL), all(RETURNS_LABEL)], [["production"; 3], ["", "true", ""]]);
    let event = world.event("c12", "Restored").unwrap();
    assert!(event.contains("from backup monday in offsite, which is 7 hours old"), "{event}");
}

#[tokio::test]
async fn a_mistake_is_explained_once_and_takes_no_policy_away() {
    let world = world().await;
    claim(&world, 11, &json!({ "labels": { HOURLY: "true" } }));
    claim(&world, 12, &json!({ "labels": { "policy.csi.quoin.io/hourley": "true" } }));
    growing(&world, 13, "500");
    let script = async {
        rounds(&world, &[(13, 99)]).await;
        world.apply(&key(11), json!({ "metadata": { "labels": { HOURLY: "ture" } } }));
        rounds(&world, &[(13, 99)]).await;
    };
    world.operating(script).await;
    assert_eq!(policy(&world, 11, "hourly").as_deref(), Some("true"));
    assert!(world.event("c11", "InvalidAnnotation").unwrap().contains("ture"));
    assert!(world.event("c12", "PolicyNotApplied").unwrap().contains("name one of: hourly"));
    assert!(world.event("c13", "InvalidAnnotation").unwrap().contains("such as 500Gi"));
    assert_eq!((world.requests("POST events"), world.requests("PATCH")), (5, 0));
}

#[tokio::test]
async fn a_claim_grows_once_for_each_new_measurement_until_it_has_its_maximum() {
    let world = world().await;
    world.apply("storageclasses/quoin", json!({ "metadata": { "annotations": { GROW_TO: "13 GiB" } } }));
    claim(&world, 11, &json!({}));
    let resized =
        |size: &str| world.apply(&key(11), json!({ "status": { "capacity": { "storage": size } } }));
    let script = async {
        rounds(&world, &[(11, 79)]).await;
        assert_eq!(request(&world, 11), "10Gi");
        for _ in 0..2 {
            rounds(&world, &[(11, 85)]).await;
            assert_eq!(request(&world, 11), "12Gi", "Kubernetes has not resized it yet");
        }
        resized("12Gi");
        rounds(&world, &[]).await;
        assert_eq!(request(&world, 11), "12Gi", "the last measurement is from before the resize");
        rounds(&world, &[(11, 85)]).await;
        assert_eq!(request(&world, 11), "13Gi");
        resized("13Gi");
        rounds(&world, &[(11, 85)]).await;
    };
    world.operating(script).await;
    assert!(world.event("c11", "GrowthLimitReached").unwrap().contains("maximum of 13Gi"));
    let events = world.api.lock().list("events");
    assert!(
        events
            .iter()
            .any(|event| event["message"].to_string().contains("85% full, so the claim grows from 10Gi"))
    );
    assert_eq!((world.requests("PATCH"), world.metric("quoin_claims_grown_total")), (2, 2));
}

#[tokio::test]
async fn a_new_operator_trusts_no_measurement_from_before_its_time() {
    let world = world().await;
    growing(&world, 11, "1Ti");
    world.managers.measure(11, 99, Duration::from_secs(1));
    world.operating(rounds(&world, &[])).await;
    assert_eq!(world.requests("PATCH"), 0);
}

#[tokio::test]
async fn a_request_that_somebody_has_just_raised_is_not_overwritten() {
    let world = world().await;
    growing(&world, 11, "1Ti");
    world.api.lock().before(&format!("PATCH {}", key(11)), |api| {
        api.apply(&key(11), json!({ "spec": { "resources": { "requests": { "storage": "50Gi" } } } }));
    });
    world.operating(rounds(&world, &[(11, 90)])).await;
    assert_eq!((request(&world, 11), world.requests("PATCH")), (json!("50Gi"), 1));
    assert_eq!(world.event("c11", "Growing"), None);
}

#[tokio::test]
async fn a_claim_that_cannot_grow_is_left_alone_and_told_why() {
    let world = world().await;
    (11..=15).for_each(|volume| growing(&world, volume, "1Ti"));
    world.managers.room_bytes.borrow_mut().insert(11, 11 << 30);
    world.api.lock().forbidden = Some("PATCH persistentvolumeclaims/app/c12");
    world.apply(&key(13), json!({ "spec": { "volumeMode": "Block" } }));
    world.apply(&key(14), json!({ "spec": { "storageClassName": "fixed" } }));
    let pending = json!([{ "type": "FileSystemResizePending", "status": "True" }]);
    world.apply(&key(15), json!({ "status": { "conditions": pending } }));
    world.operating(rounds(&world, &[11, 12, 13, 14, 15].map(|volume| (volume, 95)))).await;
    assert!((11..=15).all(|volume| request(&world, volume) == "10Gi"));
    for (claim, reason, words) in [
        ("c11", "GrowthBlocked", "from 10Gi to 12Gi: a quota"),
        ("c12", "GrowthBlocked", "Forbidden"),
        ("c13", "InvalidAnnotation", "block device"),
        ("c14", "InvalidAnnotation", "allowVolumeExpansion"),
    ] {
        assert!(world.event(claim, reason).is_some_and(|message| message.contains(words)), "{claim}");
    }
    assert_eq!(world.requests("POST events"), 4);
}

#[tokio::test]
async fn the_policies_of_the_chart_are_set_once_the_managers_answer() {
    let mut world = world().await;
    world.policies =
        ["nightly", "weekly"].map(|name| Policy { name: name.to_owned(), ..Policy::default() }).into();
    world.managers.refuses_policy.set(true);
    world.operating(world.until("the policies", || world.managers.policies.borrow().len() == 3)).await;
    assert_eq!(*world.managers.policies.borrow(), ["hourly", "nightly", "weekly"]);
}

fn health(volume: u64, problems: &[VolumeHealthErrorType]) -> VolumeHealth {
    let entry = |status: &VolumeHealthErrorType| VolumeHealthEntry {
        status: (*status).into(),
        reason: String::new(),
        message: format!("{status:?}"),
    };
    VolumeHealth { volume_id: handle(volume), health_statuses: problems.iter().map(entry).collect() }
}

#[tokio::test]
async fn claims_hear_of_trouble_a_few_at_a_time_and_of_a_recovery_only_if_it_is_known() {
    use VolumeHealthErrorType::{Degraded, Inaccessible};
    let world = world().await;
    (10..45).for_each(|volume| claim(&world, volume, &json!({})));
    let mut all = vec![health(10, &[]), health(11, &[Degraded, Inaccessible])];
    all.extend((12..45).map(|volume| health(volume, &[Degraded])));
    world.managers.health.replace(all);
    let script = async {
        world.until_event("c11", "VolumeUnavailable").await;
        for volume in 12..45 {
            world.until_event(&format!("c{volume}"), "VolumeDegraded").await;
        }
        world.managers.health.replace(vec![health(10, &[]), health(11, &[])]);
        world.until_event("c11", "VolumeRecovered").await;
        rounds(&world, &[]).await;
    };
    world.operating(script).await;
    assert!(world.event("c11", "VolumeUnavailable").unwrap().contains("unavailable: Inaccessible"));
    assert_eq!(world.requests("POST events"), 35);
    let api = world.api.lock();
    for round in api.requests.split(|request| request.starts_with("GET storageclasses")) {
        assert!(round.iter().filter(|request| request.starts_with("POST events")).count() <= 21);
    }
}

#[tokio::test]
async fn a_claim_whose_volume_is_missing_is_reported_until_that_is_back_and_nothing_is_deleted() {
    let world = world().await;
    (10..13).for_each(|volume| claim(&world, volume, &json!({})));
    let list = |volumes: &[u64]| {
        world.managers.health.replace(volumes.iter().map(|volume| health(*volume, &[])).collect());
        world.managers.gone.replace((10..13).filter(|volume| !volumes.contains(volume)).collect());
    };
    let reported = |claims: &[&str]| *world.managers.missing.borrow() == claims;
    list(&[10, 11]);
    let script = async {
        world.until("one that was missing from the start", || reported(&["app/c12"])).await;
        list(&[10]);
        world.until("one that has vanished", || reported(&["app/c11", "app/c12"])).await;
        assert_eq!(world.metric("quoin_claims_without_volumes"), 2);
        list(&[10, 11, 12]);
        world.until("their return", || reported(&[])).await;
        assert_eq!(world.metric("quoin_claims_without_volumes"), 0);
    };
    world.operating(script).await;
    assert_eq!(
        ["c10", "c11", "c12"].map(|claim| world.event(claim, "VolumeMissing").is_some()),
        [false, true, true]
    );
    assert_eq!(world.requests("DELETE"), 0);
}

#[tokio::test]
async fn a_returning_class_hears_of_another_default_class() {
    let world = world().await;
    let default = json!({ "annotations": { "storageclass.kubernetes.io/is-default-class": "true" } });
    let parameters = json!({ "restoreFrom": "offsite", "site": "production" });
    world.apply(
        "storageclasses/returning",
        json!({ "metadata": default, "provisioner": DRIVER, "parameters": parameters }),
    );
    let script = async {
        rounds(&world, &[]).await;
        assert_eq!(world.event("returning", "AnotherDefaultClass"), None);
        world.apply(
            "storageclasses/local-path",
            json!({ "metadata": default, "provisioner": "rancher.io/local-path" }),
        );
        world.until_event("returning", "AnotherDefaultClass").await;
    };
    world.operating(script).await;
    assert!(world.event("returning", "AnotherDefaultClass").unwrap().contains("local-path"));
}
