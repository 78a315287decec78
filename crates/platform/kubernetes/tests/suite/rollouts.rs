//! `helm upgrade` after a failed first install.

use crate::support::World;
use serde_json::{Value, json};

const START: &str = "2000-01-01T00:00:00Z";

fn set(world: &World, name: &str, ready: u32, partition: u32, pods: &[(&str, Value)]) {
    let labels = json!({ "app.kubernetes.io/name": "quoin" });
    let spec =
        json!({ "updateStrategy": { "type": "RollingUpdate", "rollingUpdate": { "partition": partition } } });
    let status = json!({ "replicas": pods.len(), "readyReplicas": ready, "updatedReplicas": 1, "updateRevision": "new" });
    let key = format!("statefulsets/quoin/{name}");
    world.apply(&key, json!({ "metadata": { "labels": labels }, "spec": spec, "status": status }));
    let owners = json!([{ "kind": "StatefulSet", "uid": world.get(&key)["metadata"]["uid"] }]);
    for (number, (revision, status)) in (1..).zip(pods) {
        let key = format!("pods/quoin/{name}-{number}");
        world.apply(
            &key,
            json!({ "metadata": { "labels": labels, "ownerReferences": owners }, "status": status }),
        );
        world.apply(&key, json!({ "metadata": { "labels": { "controller-revision-hash": revision } } }));
    }
}

fn unready_since(time: &str) -> Value {
    json!({ "startTime": START, "conditions": [{ "type": "Ready", "status": "False", "lastTransitionTime": time }] })
}

#[tokio::test]
async fn only_outdated_pods_that_have_never_worked_are_replaced_and_only_if_none_is_ready() {
    let world = World::new().await;
    let (stuck, unscheduled) = (unready_since(START), json!({ "phase": "Pending" }));
    set(&world, "canary", 0, 1, &[("old", stuck.clone()), ("new", stuck.clone())]);
    set(&world, "halted", 1, 0, &[("old", stuck.clone()), ("new", stuck.clone())]);
    set(&world, "outage", 0, 0, &[("old", unready_since("2000-02-01T00:00:00Z")), ("new", stuck.clone())]);
    set(&world, "quoin-manager", 0, 0, &[("old", stuck.clone()), ("old", unscheduled), ("new", stuck)]);
    world.operating(world.until("both deletions", || world.requests("DELETE") == 2)).await;
    let deleted =
        Vec::from_iter(world.api.lock().requests.iter().filter(|one| one.starts_with("DELETE")).cloned());
    assert_eq!(deleted, ["DELETE pods/quoin/quoin-manager-1", "DELETE pods/quoin/quoin-manager-2"]);
    assert!(world.event("quoin-manager", "ReplacedStuckPod").is_some());
}
