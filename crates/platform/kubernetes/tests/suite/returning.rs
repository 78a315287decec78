//! A machine comes back during or after its failover.

use crate::support::{FAILED, OUT_OF_SERVICE, World, unique_name};
use axum::http::StatusCode;
use serde_json::json;

#[tokio::test]
async fn the_taint_stays_until_kubelet_and_the_plugin_have_cleaned_up() {
    let world = World::new().await;
    world.kill("a");
    world.operating(world.until_event("a", "FailedOver")).await;
    world.node("a");
    world.plugin(true);
    world.set_in_use(&[unique_name(1)]);
    let script = async {
        world.until_event("a", "AwaitingCleanup").await;
        world.give_it_time().await;
        *world.readyz.lock() = StatusCode::SERVICE_UNAVAILABLE;
        world.set_in_use(&[]);
        world.give_it_time().await;
        assert_eq!(world.taints(), [FAILED]);
        *world.readyz.lock() = StatusCode::OK;
        world.until_event("a", "BackInService").await;
        assert!(world.taints().is_empty());
        assert_eq!(world.get("nodes/a")["metadata"]["annotations"], json!({}));

        world.pod("next", &[2]);
        world.plugin(false);
        world.kill("a");
        world.until_event("next", "FailedOver").await;
    };
    world.operating(script).await;
}

#[tokio::test]
async fn an_administrators_taint_stays() {
    let world = World::new().await;
    let taint = json!({ "key": OUT_OF_SERVICE, "value": "nodeshutdown", "effect": "NoSchedule" });
    world.apply("nodes/a", json!({ "spec": { "taints": [taint] } }));
    world.kill("a");
    world.operating(world.until_event("a", "FailedOver")).await;
    assert_eq!(world.taints(), [OUT_OF_SERVICE, FAILED]);
    world.node("a");
    world.operating(world.until_event("a", "BackInService")).await;
    assert_eq!(world.taints(), [OUT_OF_SERVICE]);
}

#[tokio::test]
async fn a_return_just_before_the_fence_costs_nothing() {
    let world = World::new().await;
    world.managers.returns_in_time.set(true);
    world.kill("a");
    world.operating(world.until_event("a", "BackInService")).await;
    assert_eq!((world.fenced().len(), world.requests("DELETE"), world.taints().len()), (0, 0, 0));
}

#[tokio::test]
async fn a_return_just_after_the_fence_restarts_the_pods_that_lost_their_volumes() {
    let world = World::new().await;
    world.managers.stuck.replace([1].into());
    world.kill("a");
    world.operating(world.until_event("a", "FenceWaiting")).await;
    world.node("a");
    world.pod("new", &[2]);
    world.operating(world.until_event("a", "AwaitingCleanup")).await;
    assert_eq!(world.get("pods/app/db")["metadata"]["deletionGracePeriodSeconds"], 30);
    let status = &world.get("pods/app/db")["status"];
    assert!(status["conditions"][0]["type"] == "DisruptionTarget" && status["phase"].is_null(), "{status}");
    assert_eq!(world.taints(), [FAILED]);
    world.api.lock().remove("pods/app/db");
    world.set_in_use(&[unique_name(2)]);
    world.operating(world.until_event("a", "BackInService")).await;
    assert_eq!((world.requests("DELETE"), world.taints().len()), (1, 0));
}
