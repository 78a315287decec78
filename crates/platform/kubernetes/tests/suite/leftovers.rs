//! The snapshots that rollbacks and standbys have left on the volumes of deleted claims.

use crate::support::{World, handle};
use quoin_api::v1::{Snapshot, Volume};
use quoin_cluster::Labels;
use quoin_csi::returning::RETURNS_LABEL;
use quoin_csi::{ClaimRecord, DELETED_LABEL, DRIVER};
use serde_json::json;
use std::time::Duration;

const MARK: &str = "before-rollback-20270105-020000";
const LOOKS_IN_A_DAY: u64 = 24;

/// A deleted claim's volume, whose snapshot has the same id.
fn retained(id: u64, snapshot: &str, reclaim_policy: &str) -> Volume {
    let claim = ClaimRecord {
        namespace: "app".to_owned(),
        name: "db".to_owned(),
        access_modes: vec!["ReadWriteOnce".to_owned()],
        volume_mode: "Block".to_owned(),
        reclaim_policy: reclaim_policy.to_owned(),
        ..ClaimRecord::default()
    };
    let mut labels = claim.changes(&Labels::new()).0;
    labels.insert(DELETED_LABEL.to_owned(), handle(id));
    Volume {
        id,
        name: format!("pvc~{id}"),
        retained: true,
        labels,
        snapshots: vec![Snapshot { id, name: snapshot.to_owned(), ..Snapshot::default() }],
        ..Volume::default()
    }
}

async fn world(volumes: Vec<Volume>) -> World {
    let mut world = World::new().await;
    world.keep_leftovers_for = Duration::from_millis(5 * LOOKS_IN_A_DAY);
    *world.managers.retained.borrow_mut() = volumes;
    world
}

fn import(world: &World, name: &str, id: u64) {
    let source = json!({ "snapshotHandle": format!("{}.{id}", handle(id)) });
    world.apply(&format!("volumesnapshotcontents/{name}"), json!({ "spec": { "source": source } }));
}

/// All snapshots that are deleted after so many more looks.
async fn deleted_after(world: &World, looks: u64) -> Vec<String> {
    let enough = world.managers.retained_reads.get() + looks;
    world.until("more looks", || world.managers.retained_reads.get() > enough).await;
    world.managers.deleted.borrow().iter().cloned().collect()
}

#[tokio::test]
async fn leftovers_are_only_reported_by_default() {
    const STANDBY: &str = "standby-20270105-020000";
    let mut held = retained(3, MARK, "Delete");
    held.snapshots[0].holds.push("keep".to_owned());
    let volumes =
        vec![retained(1, MARK, "Delete"), retained(2, STANDBY, "Delete"), held, retained(4, MARK, "Delete")];
    let world = world(volumes).await;
    import(&world, "wanted", 4);
    let script = async {
        assert_eq!(deleted_after(&world, 2 * LOOKS_IN_A_DAY).await, [""; 0]);
        assert_eq!(world.metric("quoin_leftover_snapshots"), 2);
        let event = world.event(DRIVER, "LeftoverSnapshots").unwrap();
        for command in [format!("delete pvc~1@{MARK}`"), format!("delete pvc~2@{STANDBY}`")] {
            assert!(event.contains(&format!("`quoin snapshot {command}")), "{event}");
        }
        world.managers.retained.borrow_mut().clear();
        world.until("none to be left", || world.metric("quoin_leftover_snapshots") == 0).await;
    };
    world.operating(script).await;
}

#[tokio::test]
async fn an_event_about_many_leftovers_cuts_no_command_short() {
    let long = |id| Volume { name: format!("{}~{id}", "v".repeat(63)), ..retained(id, MARK, "Delete") };
    let world = world((1..=50).map(long).collect()).await;
    world.operating(world.until_event(DRIVER, "LeftoverSnapshots")).await;
    let event = world.event(DRIVER, "LeftoverSnapshots").unwrap();
    assert!(event.contains("50 snapshots") && event.ends_with("log has the others\""), "{event}");
}

#[tokio::test]
async fn a_leftover_goes_after_a_day_in_which_nobody_has_wanted_it() {
    let mut held = retained(3, MARK, "Delete");
    held.snapshots[0].holds.push("keep".to_owned());
    // Their recorded reclaim policies are out of date.
    let deleted_by_kubernetes = retained(1, MARK, "Retain");
    let mut deleted_by_hand = retained(5, MARK, "Delete");
    deleted_by_hand.labels.remove(DELETED_LABEL);
    let restored = Volume { labels: deleted_by_kubernetes.labels.clone(), ..retained(6, MARK, "Delete") };
    let mut world = world(vec![
        deleted_by_kubernetes,
        retained(2, MARK, "Delete"),
        held,
        retained(4, "monday", "Delete"),
        deleted_by_hand,
        restored,
        Volume { retained: false, ..retained(7, MARK, "Delete") },
    ])
    .await;
    world.delete_leftovers = true;
    for id in 100..300 {
        import(&world, &format!("first-page-{id}"), id);
    }
    let both = [format!("pvc~1@{MARK}"), format!("pvc~2@{MARK}")];
    let script = async {
        assert!(deleted_after(&world, LOOKS_IN_A_DAY / 2).await.is_empty());
        import(&world, "second-page", 2);
        assert_eq!(deleted_after(&world, LOOKS_IN_A_DAY).await, &both[..1]);
        world.api.lock().remove("volumesnapshotcontents/second-page");
        assert_eq!(deleted_after(&world, LOOKS_IN_A_DAY / 2).await, &both[..1]);
        assert_eq!(deleted_after(&world, LOOKS_IN_A_DAY).await, both);
    };
    world.operating(script).await;
    assert_eq!(world.event(DRIVER, "LeftoverSnapshots"), None);
}

#[tokio::test]
async fn a_leftover_stays_while_imports_cannot_be_listed_but_not_where_there_can_be_none() {
    let mut world = world(vec![retained(1, MARK, "Delete")]).await;
    world.delete_leftovers = true;
    world.api.lock().forbidden = Some("GET volumesnapshotcontents");
    world.api.lock().undefined = Some("volumesnapshotcontents");
    let script = async {
        assert!(deleted_after(&world, 2 * LOOKS_IN_A_DAY).await.is_empty());
        assert!(world.metric("quoin_operator_errors_total{task=\"leftovers\"}") > 0);
        world.api.lock().forbidden = None;
        assert_eq!(deleted_after(&world, 2 * LOOKS_IN_A_DAY).await.len(), 1);
    };
    world.operating(script).await;
}

#[tokio::test]
async fn the_snapshot_from_which_a_claim_can_return_goes_after_a_day_without_being_asked_or_reported() {
    const LAST: &str = "deleted-20270105-020000";
    let [mut returning, mut imported, of_other_class] = [1, 2, 3].map(|id| retained(id, LAST, "Delete"));
    for volume in [&mut returning, &mut imported] {
        volume.labels.insert(RETURNS_LABEL.to_owned(), "true".to_owned());
    }
    let world = world(vec![returning, imported, of_other_class]).await;
    import(&world, "wanted", 2);
    let script = async {
        assert!(deleted_after(&world, LOOKS_IN_A_DAY / 2).await.is_empty());
        assert_eq!(deleted_after(&world, LOOKS_IN_A_DAY).await, [format!("pvc~1@{LAST}")]);
        assert_eq!(world.metric("quoin_leftover_snapshots"), 0);
    };
    world.operating(script).await;
    assert_eq!(world.event(DRIVER, "LeftoverSnapshots"), None);
}

#[tokio::test]
async fn a_policys_snapshot_is_held_for_as_long_as_it_is_imported() {
    let scheduled = |id, holds: &[&str]| {
        let (policy, holds) = ("hourly".to_owned(), holds.iter().map(ToString::to_string).collect());
        let state = quoin_api::v1::SnapshotState::Ready.into();
        Volume {
            id,
            snapshots: vec![Snapshot { id, policy, holds, state, ..Snapshot::default() }],
            ..Volume::default()
        }
    };
    let held = quoin_cluster::rules::IMPORT_HOLD;
    let world = world(vec![
        scheduled(1, &[]),
        scheduled(2, &[held]),
        scheduled(3, &[held, "audit"]),
        scheduled(4, &[]),
    ])
    .await;
    import(&world, "before-the-upgrade", 1);
    import(&world, "wanted", 2);
    world.operating(async { assert_eq!(deleted_after(&world, 2).await, [""; 0]) }).await;
    let holds =
        Vec::from_iter(world.managers.retained.borrow().iter().map(|one| one.snapshots[0].holds.join(" ")));
    assert_eq!(holds, [held, held, "audit", ""]);
}
