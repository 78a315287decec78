//! What is read from the labels of nodes.

use crate::support::World;
use quoin_csi::{DRIVER, TOPOLOGY_ATTACH};
use serde_json::{Value, json};

#[tokio::test]
async fn a_missing_label_is_no_zone_but_a_missing_node_is_an_error() {
    let world = World::new().await;
    world.apply("nodes/a", json!({ "metadata": { "labels": { "zone": "west" } } }));
    assert_eq!(world.kubernetes.node_label("a", "zone").await.unwrap().as_deref(), Some("west"));
    assert_eq!(world.kubernetes.node_label("b", "zone").await.unwrap(), None);
    assert!(world.kubernetes.node_label("d", "zone").await.is_err());
}

#[tokio::test]
async fn the_label_follows_what_the_plugin_has_registered() {
    let world = World::new().await;
    let (with, without) = (json!([TOPOLOGY_ATTACH]), Value::Null);
    for (node, driver, keys) in [
        ("a", DRIVER, &with),
        ("b", "disks.example", &without),
        ("d", DRIVER, &with),
        ("e", DRIVER, &without),
    ] {
        let drivers = json!([{ "name": driver, "nodeID": node, "topologyKeys": keys }]);
        world.apply(&format!("csinodes/{node}"), json!({ "spec": { "drivers": drivers } }));
    }
    world.apply("nodes/d", json!({}));
    world.node("e");
    world.operating(world.until_event("e", "NbdMissing")).await;
    let is_labelled =
        |node| world.get(&format!("nodes/{node}"))["metadata"]["labels"][TOPOLOGY_ATTACH] == "true";
    assert_eq!(["a", "b", "d", "e"].map(is_labelled), [true, true, true, false]);
    assert_eq!((world.requests("POST events"), world.requests("PATCH")), (1, 2));
}
