//! When failover does not start. Each test ends by changing one fact, to show that this fact held it back.

use crate::support::{AFTER_MS, World};
use serde_json::json;

/// Nothing happens, apart from `event` on an object, until `change`.
async fn holds_until(world: &World, event: Option<(&str, &str)>, change: impl FnOnce()) {
    let script = async {
        if let Some((object, reason)) = event {
            world.until_event(object, reason).await;
        }
        world.give_it_time().await;
        assert_eq!((world.fenced().len(), world.requests("PATCH"), world.requests("DELETE")), (0, 0, 0));
        change();
        world.until("the failover", || world.pods().is_empty()).await;
    };
    world.operating(script).await;
}

async fn silent_world() -> World {
    let world = World::new().await;
    world.kill("a");
    world
}

#[tokio::test]
async fn kubelet_answers() {
    let world = silent_world().await;
    world.kubelet("a", true);
    holds_until(&world, Some(("a", "GatewaySilent")), || world.kubelet("a", false)).await;
}

#[tokio::test]
async fn the_node_plugin_answers() {
    let world = silent_world().await;
    world.plugin(true);
    holds_until(&world, Some(("a", "GatewaySilent")), || world.plugin(false)).await;
}

/// Kubernetes has not heard from the node for long.
fn give_up(world: &World) {
    world.apply("nodes/a", json!({ "status": { "conditions": [{ "type": "Ready", "status": "Unknown" }] } }));
    world.managers.hear("a", 5 * AFTER_MS, false);
}

#[tokio::test]
async fn kubelet_renews_its_lease() {
    let (world, key) = (silent_world().await, "leases/kube-node-lease/a");
    let lease = |time: &str| json!({ "spec": { "leaseDurationSeconds": 400, "renewTime": time } });
    world.apply(key, lease("2000-01-01T00:00:00.000000Z"));
    world.api.lock().before(&format!("GET {key}"), move |api| {
        api.before(&format!("GET {key}"), move |api| {
            drop(api.apply(key, lease("2000-01-01T00:01:40.000000Z")));
        });
    });
    // The renewal counts even though the managers are away when it is seen.
    let interruption = async {
        world.until("the first look", || world.requests("GET leases") > 0).await;
        let gateways = world.managers.gateways.take();
        world.give_it_time().await;
        world.managers.gateways.replace(gateways);
    };
    tokio::join!(interruption, holds_until(&world, Some(("a", "GatewaySilent")), || give_up(&world)));
}

#[tokio::test]
async fn the_operator_reaches_only_its_own_node() {
    let world = silent_world().await;
    world.kubelet("b", false);
    holds_until(&world, Some(("a", "FailoverHeld")), || give_up(&world)).await;
}

#[tokio::test]
async fn the_gateway_said_goodbye_a_short_while_ago() {
    let world = silent_world().await;
    world.managers.hear("a", 4 * AFTER_MS, true);
    holds_until(&world, None, || world.managers.hear("a", 5 * AFTER_MS, true)).await;
}

#[tokio::test]
async fn a_new_leader_has_not_listened_for_long() {
    let world = silent_world().await;
    world.managers.gateways.borrow_mut().remove("a");
    holds_until(&world, None, || world.managers.others_silent_ms.set(AFTER_MS)).await;
}

#[tokio::test]
async fn the_managers_do_not_answer() {
    let world = silent_world().await;
    let gateways = world.managers.gateways.take();
    holds_until(&world, None, || drop(world.managers.gateways.replace(gateways))).await;
}

#[tokio::test]
async fn two_of_three_nodes_are_silent() {
    let world = silent_world().await;
    world.kill("b");
    // Neither a gateway outside Kubernetes nor a node without a gateway changes the proportion.
    for n in 0..4 {
        world.managers.hear(&format!("outside-{n}"), 0, false);
        world.apply(&format!("nodes/windows-{n}"), json!({}));
    }
    let change = || {
        assert_eq!(world.metric("quoin_failover_nodes{state=\"held\"}"), 2);
        world.node("b");
    };
    holds_until(&world, Some(("a", "FailoverHeld")), change).await;
}

#[tokio::test]
async fn the_node_is_exempt() {
    let world = silent_world().await;
    let set = |value: &str| {
        world.apply("nodes/a", json!({ "metadata": { "annotations": { "csi.quoin.io/failover": value } } }));
    };
    set("false");
    holds_until(&world, Some(("db", "FailoverSkipped")), || set("true")).await;
}
