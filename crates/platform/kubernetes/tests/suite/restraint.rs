//! When failover does not start. Each test ends by changing one fact, to show that this fact held it back.

use crate::support::{AFTER_MS, World};
use quoin_os::clock;
use serde_json::json;
use std::time::Duration;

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

#[tokio::test]
async fn the_machine_is_still_booting_or_has_no_volumes() {
    let world = silent_world().await;
    world.kubelet("a", true);
    world.managers.hear("b", AFTER_MS, false);
    (0..9).for_each(|n| world.node(&format!("other-{n}")));
    let (begun, looks) = (clock::now(), || world.requests("GET leases/kube-node-lease/b"));
    let script = async {
        world.until_event("a", "GatewaySilent").await;
        assert!(clock::now().since(begun) >= Duration::from_millis(5 * AFTER_MS));
        let enough = looks() + 6;
        world.until("more looks", || looks() >= enough).await;
    };
    world.operating(script).await;
    assert_eq!(world.event("b", "GatewaySilent"), None);
}

/// It renews long after the probes have ended, and its clock is wrong.
#[tokio::test]
async fn kubelet_renews_its_lease() {
    let world = silent_world().await;
    let kubelet = async {
        for seconds in 0.. {
            let time = jiff::Timestamp::from_second(seconds).unwrap();
            let spec = json!({ "leaseDurationSeconds": 400, "renewTime": format!("{time:.6}") });
            world.apply("leases/kube-node-lease/a", json!({ "spec": spec }));
            world.give_it_time().await;
        }
    };
    tokio::select! {
        biased;
        () = kubelet => {}
        () = holds_until(&world, Some(("a", "GatewaySilent")), || world.give_up("a")) => {}
    }
}

#[tokio::test]
async fn the_lease_is_not_due_yet() {
    let world = silent_world().await;
    let (begun, now) =
        (clock::now(), jiff::Timestamp::from_millisecond(clock::unix_ms().cast_signed()).unwrap());
    let spec = json!({ "leaseDurationSeconds": 8, "renewTime": format!("{now:.6}") });
    world.apply("leases/kube-node-lease/a", json!({ "spec": spec }));
    world.operating(world.until("the fence", || !world.fenced().is_empty())).await;
    assert!(clock::now().since(begun) >= Duration::from_secs(2));
}

#[tokio::test]
async fn the_operator_reaches_only_its_own_node() {
    let world = silent_world().await;
    world.kubelet("b", false);
    holds_until(&world, Some(("a", "FailoverHeld")), || world.give_up("a")).await;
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

/// Two nodes of six are silent.
async fn without_a_zone() -> World {
    let world = silent_world().await;
    world.kill("b");
    ["d", "e", "f"].into_iter().for_each(|name| world.node(name));
    world
}

#[tokio::test]
async fn a_zone_is_lost_but_kubernetes_does_not_know_yet() {
    let world = without_a_zone().await;
    holds_until(&world, Some(("a", "FailoverHeld")), || world.give_up("a")).await;
}

#[tokio::test]
async fn kubernetes_has_lost_the_nodes_that_work_too() {
    let world = without_a_zone().await;
    ["a", "b", "c", "d", "e", "f"].into_iter().for_each(|name| world.give_up(name));
    let working = ["c", "d", "e", "f"];
    working.into_iter().for_each(|name| world.managers.hear(name, 0, false));
    holds_until(&world, Some(("a", "FailoverHeld")), || {
        working.into_iter().for_each(|name| world.node(name));
    })
    .await;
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
