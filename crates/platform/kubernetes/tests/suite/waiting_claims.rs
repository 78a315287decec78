//! Claims whose pods find no node.

use crate::support::World;
use quoin_csi::{DRIVER, TOPOLOGY_ATTACH};
use serde_json::json;

const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";

/// Adds a claim, and a pod of the same name that waits for a node.
fn claim(world: &World, name: &str, provisioner: &str, size: &str, node: Option<&str>) {
    let class = json!({
        "provisioner": provisioner, "volumeBindingMode": "WaitForFirstConsumer", "parameters": { "replicas": "5" }
    });
    world.apply(&format!("storageclasses/{provisioner}"), class);
    let spec = json!({ "storageClassName": provisioner, "resources": { "requests": { "storage": size } } });
    let metadata = json!({ "annotations": { SELECTED_NODE: node } });
    world.apply(&format!("persistentvolumeclaims/app/{name}"), json!({ "metadata": metadata, "spec": spec }));
    let volumes = json!([{ "name": "data", "persistentVolumeClaim": { "claimName": name } }]);
    world.apply(
        &format!("pods/app/{name}"),
        json!({ "spec": { "volumes": volumes }, "status": { "phase": "Pending" } }),
    );
}

#[tokio::test]
async fn a_claim_that_does_not_fit_is_told_why() {
    let world = World::new().await;
    claim(&world, "fits", DRIVER, "1Gi", None);
    claim(&world, "foreign", "disks.example", "2Gi", None);
    claim(&world, "given-a-node", DRIVER, "2Gi", Some("a"));
    world.apply("nodes/without-nbd", json!({}));
    claim(&world, "pinned", DRIVER, "1Gi", None);
    let condition =
        json!({ "type": "PodScheduled", "message": "1 node(s) did not have enough free storage" });
    world.apply("pods/app/pinned", json!({ "status": { "conditions": [condition] } }));
    claim(&world, "too-large", DRIVER, "2Gi", None);
    world.operating(world.until_event("too-large", "ProvisioningFailed")).await;
    let message = world.event("too-large", "ProvisioningFailed").unwrap();
    assert!(message.contains("2147483648 bytes do not fit with replicas=5"), "{message}");
    assert!(
        world.event("pinned", "ProvisioningFailed").unwrap().contains("a node with the kernel module nbd")
    );
    assert_eq!((world.requests("POST events"), world.requests("PATCH")), (2, 0));
}

#[tokio::test]
async fn a_claim_is_taken_off_a_node_without_nbd_and_told_if_no_node_has_it() {
    let world = World::new().await;
    for node in ["nodes/a", "nodes/b", "nodes/c"] {
        world.apply(node, json!({ "metadata": { "labels": { TOPOLOGY_ATTACH: null } } }));
    }
    claim(&world, "stuck", DRIVER, "1Gi", Some("a"));
    claim(&world, "waiting", DRIVER, "1Gi", None);
    world.operating(world.until_event("waiting", "ProvisioningFailed")).await;
    assert!(world.event("waiting", "ProvisioningFailed").unwrap().contains("nbd"));
    assert_eq!(world.get("persistentvolumeclaims/app/stuck")["metadata"]["annotations"], json!({}));
}
