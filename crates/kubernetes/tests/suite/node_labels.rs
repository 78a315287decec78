//! What is read from the labels of nodes.

use crate::support::World;
use serde_json::json;

#[tokio::test]
async fn a_missing_label_is_no_zone_but_a_missing_node_is_an_error() {
    let world = World::new().await;
    world.apply("nodes/a", json!({ "metadata": { "labels": { "zone": "west" } } }));
    assert_eq!(world.kubernetes.node_label("a", "zone").await.unwrap().as_deref(), Some("west"));
    assert_eq!(world.kubernetes.node_label("b", "zone").await.unwrap(), None);
    assert!(world.kubernetes.node_label("d", "zone").await.is_err());
}

#[tokio::test]
async fn only_a_node_whose_plugin_cannot_attach_is_told_to_load_nbd() {
    let world = World::new().await;
    for (node, driver) in [("a", quoin_csi::DRIVER), ("d", "disks.example"), ("e", quoin_csi::DRIVER)] {
        let annotations = json!({ "csi.volume.kubernetes.io/nodeid": json!({ driver: node }).to_string() });
        world.apply(&format!("nodes/{node}"), json!({ "metadata": { "annotations": annotations } }));
    }
    world.operating(world.until_event("e", "NbdMissing")).await;
    assert_eq!(world.requests("POST events"), 1);
}
