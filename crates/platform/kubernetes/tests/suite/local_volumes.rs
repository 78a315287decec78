//! The volumes of Quoin's own pods, which are made before any manager runs.

use crate::support::World;
use serde_json::{Value, json};

async fn without_managers() -> World {
    let world = World::new().await;
    world.managers.gateways.take();
    world
}

/// Makes a claim, and returns its UID.
fn claim(world: &World, key: &str, class: &str, node: Option<&str>) -> Value {
    let claim = json!({
        "metadata": { "annotations": { "volume.kubernetes.io/selected-node": node } },
        "spec": { "storageClassName": class, "resources": { "requests": { "storage": "1Gi" } } },
    });
    world.api.lock().apply(&format!("persistentvolumeclaims/{key}"), claim)["metadata"]["uid"].take()
}

/// The claim's UID, the host and the path of each local volume.
fn volumes(world: &World) -> Vec<Value> {
    let all = world.api.lock().list("persistentvolumes");
    let describe = |spec: &Value| {
        assert_eq!(spec["persistentVolumeReclaimPolicy"], "Retain");
        let term = &spec["nodeAffinity"]["required"]["nodeSelectorTerms"][0];
        json!([spec["claimRef"]["uid"], term["matchExpressions"][0]["values"][0], spec["local"]["path"]])
    };
    all.iter().map(|volume| &volume["spec"]).filter(|spec| spec["local"].is_object()).map(describe).collect()
}

#[tokio::test]
async fn two_operators_make_one_volume_for_each_scheduled_claim_of_ours() {
    let world = without_managers().await;
    for (node, path) in [("nodes/b", "/mnt/disk"), ("nodes/c", "/dev/disk")] {
        world.apply(node, json!({ "metadata": { "annotations": { "local.csi.quoin.io/own": path } } }));
    }
    claim(&world, "app/intruder", "own", Some("a"));
    claim(&world, "quoin/1", "other", Some("a"));
    claim(&world, "quoin/2", "own", None);
    claim(&world, "quoin/3", "own", Some("deleted"));
    let (plain, named) =
        (claim(&world, "quoin/4", "own", Some("a")), claim(&world, "quoin/5", "own", Some("b")));
    claim(&world, "quoin/6", "own", Some("c"));
    world.operating(world.operating(world.until_event("6", "ProvisioningFailed"))).await;
    assert_eq!(
        volumes(&world),
        [json!([plain, "host-a", "/var/lib/quoin/storage"]), json!([named, "host-b", "/mnt/disk"])]
    );
}

#[tokio::test]
async fn a_claim_that_is_made_again_gets_its_data_back_while_the_node_exists() {
    let (world, path) = (without_managers().await, "/var/lib/quoin/storage");
    claim(&world, "quoin/data", "own", Some("a"));
    world.operating(world.until_event("data", "ProvisioningSucceeded")).await;
    let again = || {
        world.api.lock().remove("persistentvolumeclaims/quoin/data");
        claim(&world, "quoin/data", "own", Some("b"))
    };
    let second = again();
    world.operating(world.until_event("data", "VolumeReused")).await;
    assert_eq!(volumes(&world), [json!([second, "host-a", path])]);

    world.api.lock().remove("nodes/a");
    let third = again();
    world.operating(world.until("a new volume", || volumes(&world).len() == 2)).await;
    assert_eq!(volumes(&world), [json!([second, "host-a", path]), json!([third, "host-b", path])]);
}
