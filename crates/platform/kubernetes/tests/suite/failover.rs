//! What happens to the pods and volumes of a dead machine.

use crate::support::{FAILED, World, owned_by, unique_name};
use serde_json::json;

async fn fail_over(world: &World) {
    world.kill("a");
    world.operating(world.until_event("a", "FailedOver")).await;
}

#[tokio::test]
async fn only_running_pods_with_our_volumes_on_the_dead_node_are_deleted() {
    let world = World::new().await;
    for (name, volumes) in [("elsewhere", &[2][..]), ("finished", &[3]), ("scratch", &[4]), ("web", &[])] {
        world.pod(name, volumes);
    }
    world.apply("pods/app/elsewhere", json!({ "spec": { "nodeName": "b" } }));
    world.apply("pods/app/finished", json!({ "status": { "phase": "Succeeded" } }));
    world.apply("pods/app/scratch", json!({ "spec": { "volumes": [{ "name": "tmp", "ephemeral": {} }] } }));
    world.apply("persistentvolumeclaims/app/scratch-tmp", json!({ "spec": { "volumeName": "v4" } }));
    world.set_in_use(&[unique_name(1), unique_name(5)]);
    fail_over(&world).await;
    assert_eq!(world.pods(), ["elsewhere", "finished", "web"]);
    assert_eq!((world.fenced(), world.in_use()), (vec![1, 4, 5], vec![]));
    assert_eq!(world.taints(), [FAILED]);
    assert!(world.event("db", "FailedOver").is_some());
    assert_eq!(world.metric("quoin_failovers_total"), 1);
    assert_eq!(world.metric("quoin_failover_pods_deleted_total"), 2);
    assert_eq!(world.metric("quoin_failover_nodes{state=\"dead\"}"), 1);
}

#[tokio::test]
async fn each_pod_waits_for_its_own_fences_and_a_new_operator_continues() {
    let world = World::new().await;
    world.pod("slow", &[2, 3]);
    world.managers.stuck.replace([1, 2, 3].into());
    world.kill("a");
    world.operating(world.until_event("a", "FenceWaiting")).await;
    assert_eq!((world.pods().len(), world.taints().len(), world.in_use().len()), (2, 0, 3));

    world.managers.stuck.replace([3].into());
    world.operating(world.until("the release", || world.in_use() == [unique_name(3)])).await;
    assert_eq!(world.pods(), ["slow"]);
    assert_eq!(world.taints(), [FAILED]);

    world.managers.stuck.take();
    fail_over(&world).await;
    assert!(world.pods().is_empty());
    assert_eq!(world.taints(), [FAILED]);
}

/// A Job's finalizer keeps its pod, and with a `podFailurePolicy` the Job waits for that pod to fail.
#[tokio::test]
async fn pods_fail_with_a_disruption_before_they_are_deleted() {
    let world = World::new().await;
    world.pod("deleted-by-hand", &[2]);
    let pods = ["pods/app/db", "pods/app/deleted-by-hand"];
    for (pod, grace) in pods.into_iter().zip([30, 0]) {
        let deleted =
            json!({ "deletionTimestamp": "2000-01-01T00:00:00Z", "deletionGracePeriodSeconds": grace });
        world.apply(pod, json!({ "metadata": deleted }));
    }
    let status = json!({ "phase": "Running", "conditions": [{ "type": "Ready", "status": "True" }] });
    for pod in pods {
        world.apply(pod, json!({ "metadata": { "finalizers": ["job-tracking"] }, "status": status }));
    }
    // The first operator ends between the two steps.
    world.api.lock().forbidden = Some("DELETE");
    world.kill("a");
    world.operating(world.until("both deletions to be tried", || world.requests("DELETE") >= 2)).await;
    world.api.lock().forbidden = None;
    world.operating(world.until_event("db", "FailedOver")).await;
    for pod in pods.map(|pod| world.get(pod)) {
        let conditions = pod["status"]["conditions"].as_array().unwrap().iter().map(|one| &one["type"]);
        assert_eq!(conditions.collect::<Vec<_>>(), ["Ready", "DisruptionTarget"]);
        assert_eq!(
            (&pod["status"]["phase"], &pod["metadata"]["deletionGracePeriodSeconds"]),
            (&json!("Failed"), &json!(0))
        );
    }
}

#[tokio::test]
async fn a_pod_whose_status_cannot_be_set_is_deleted_anyway() {
    let world = World::new().await;
    world.api.lock().forbidden = Some("PATCH pods");
    fail_over(&world).await;
    assert!(world.pods().is_empty());
}

#[tokio::test]
async fn disks_of_other_drivers_are_not_torn_off() {
    let (world, foreign) = (World::new().await, "kubernetes.io/csi/disks.example^1");
    world.set_in_use(&[unique_name(1), foreign.to_owned()]);
    fail_over(&world).await;
    assert!(world.pods().is_empty());
    assert_eq!(world.taints(), [FAILED]);
    assert_eq!(world.in_use(), [foreign]);
}

#[tokio::test]
async fn a_network_filesystem_does_not_keep_a_pod() {
    let world = World::new().await;
    world.pod("storage", &[2]);
    world.pod("wiki", &[3, 4]);
    world.apply("persistentvolumes/v2", json!({ "spec": { "csi": null, "local": { "path": "/data" } } }));
    world.apply(
        "persistentvolumes/v4",
        json!({ "spec": { "csi": { "driver": "nfs" }, "accessModes": ["ReadWriteMany"] } }),
    );
    world.set_in_use(&[]);
    fail_over(&world).await;
    assert_eq!(world.pods(), ["storage"]);
    assert_eq!(world.taints(), [FAILED]);
}

#[tokio::test]
async fn a_snapshot_is_not_fenced_and_ties_no_pod_to_one_that_stays() {
    let world = World::new().await;
    world.pod("daemon", &[2]);
    world.pod("wiki", &[2, 3]);
    world.apply("pods/app/daemon", json!({ "metadata": owned_by("DaemonSet") }));
    let csi = json!({ "volumeHandle": format!("{}.2.7.pvc-2", "0".repeat(32)) });
    world.apply("persistentvolumes/v2", json!({ "spec": { "csi": csi, "accessModes": ["ReadOnlyMany"] } }));
    world.set_in_use(&[]);
    fail_over(&world).await;
    assert_eq!(world.pods(), ["daemon"]);
    assert_eq!(world.fenced(), [1, 3]);
}

#[tokio::test]
async fn pods_that_stay_keep_their_volumes_and_learn_why() {
    let world = World::new().await;
    let staying = [
        ("ally", &[2, 3][..], "shares"),
        ("bare", &[4], "no controller"),
        ("daemon", &[5], "only run on this node"),
        ("exempt", &[6], "annotation"),
        ("friend", &[3, 4], "shares"),
        ("mixed", &[7, 8], "another driver"),
    ];
    staying.iter().for_each(|(name, volumes, _)| world.pod(name, volumes));
    world.apply("pods/app/bare", json!({ "metadata": { "ownerReferences": null } }));
    world.apply("pods/app/daemon", json!({ "metadata": owned_by("DaemonSet") }));
    world.apply(
        "pods/app/exempt",
        json!({ "metadata": { "annotations": { "csi.quoin.io/failover": "false" } } }),
    );
    world.apply("persistentvolumes/v8", json!({ "spec": { "csi": { "driver": "disks.example" } } }));
    world.set_in_use(&[unique_name(1), unique_name(4)]);
    fail_over(&world).await;
    assert_eq!(world.pods(), staying.map(|(name, ..)| name));
    assert_eq!((world.fenced(), world.in_use()), (vec![1], vec![unique_name(4)]));
    assert_eq!(world.taints(), [FAILED]);
    for (name, _, why) in staying {
        assert!(world.event(name, "FailoverSkipped").unwrap().contains(why), "{name}");
    }
}

#[tokio::test]
async fn two_operators_spare_the_successor_of_a_pod_and_the_taints_of_others() {
    let world = World::new().await;
    world.api.lock().before("DELETE pods/app/db", |api| {
        api.remove("pods/app/db");
        api.apply("pods/app/db", json!({ "spec": { "nodeName": "b" } }));
    });
    // The first patch is the mark.
    world.managers.stuck.replace([1].into());
    world.kill("a");
    world.operating(world.until_event("a", "FenceWaiting")).await;
    world.managers.stuck.take();
    world.api.lock().before("PATCH nodes/a", |api| {
        api.apply("nodes/a", json!({ "spec": { "taints": [{ "key": "theirs", "effect": "NoSchedule" }] } }));
    });
    world.operating(fail_over(&world)).await;
    assert_eq!(world.pods(), ["db"]);
    assert_eq!(world.taints(), ["theirs", FAILED]);
}

#[tokio::test]
async fn a_pod_that_cannot_be_deleted_holds_up_no_other_not_even_a_latecomer() {
    let world = World::new().await;
    world.api.lock().forbidden = Some("DELETE pods/app/db");
    world.kill("a");
    let script = async {
        world.until("an error", || world.metric("quoin_operator_errors_total{task=\"failover\"}") > 0).await;
        world.pod("late", &[2]);
        world.until_event("late", "FailedOver").await;
        world.api.lock().forbidden = None;
        world.until("the deletion", || world.pods().is_empty()).await;
    };
    world.operating(script).await;
}

#[tokio::test]
async fn the_requests_do_not_grow_with_the_cluster() {
    let world = World::new().await;
    (0..1000).for_each(|n| world.node(&format!("n{n}")));
    world.operating(world.give_it_time()).await;
    assert_eq!(world.requests("GET nodes/") + world.requests("GET pods/"), 0);
    fail_over(&world).await;
    assert!(world.requests("") < 200, "{:?}", world.api.lock().requests);
}

/// Adds the pod of a virtual machine, and the pod with its hot-plugged disks.
fn guest(world: &World, name: &str, volumes: &[u64], hot_plugged: &[u64]) {
    let key = format!("pods/app/{name}");
    world.pod(name, volumes);
    world.apply(&key, json!({ "metadata": owned_by("VirtualMachineInstance") }));
    if !hot_plugged.is_empty() {
        let mut metadata = owned_by("Pod");
        metadata["ownerReferences"][0]["uid"] = world.get(&key)["metadata"]["uid"].take();
        world.pod(&format!("{name}-hp"), hot_plugged);
        world.apply(&format!("{key}-hp"), json!({ "metadata": metadata }));
    }
    for volume in volumes.iter().chain(hot_plugged) {
        let spec = json!({ "accessModes": ["ReadWriteMany"], "volumeMode": "Block" });
        world.apply(&format!("persistentvolumes/v{volume}"), json!({ "spec": spec }));
    }
}

#[tokio::test]
async fn the_death_of_a_migrations_target_leaves_its_source_alone() {
    let world = World::new().await;
    guest(&world, "source", &[2], &[]);
    guest(&world, "target", &[2], &[]);
    world.apply("pods/app/source", json!({ "spec": { "nodeName": "b" } }));
    world.apply("nodes/b", json!({ "status": { "volumesInUse": [unique_name(2)] } }));
    let source = || ["pods/app/source", "nodes/b"].map(|key| world.get(key));
    let before = source();
    fail_over(&world).await;
    assert_eq!(world.pods(), ["source"]);
    assert_eq!(world.fenced(), [1, 2]);
    assert_eq!(source(), before);
}

#[tokio::test]
async fn a_virtual_machine_moves_only_once_all_its_disks_are_fenced() {
    let world = World::new().await;
    guest(&world, "mixed", &[2], &[3]);
    guest(&world, "slow", &[4], &[5]);
    guest(&world, "plugged", &[], &[6]);
    world.apply("persistentvolumes/v2", json!({ "spec": { "csi": { "driver": "disks.example" } } }));
    world.set_in_use(&[]);
    world.managers.stuck.replace([5].into());
    world.kill("a");
    world.operating(world.until_event("a", "FenceWaiting")).await;
    assert_eq!(world.pods(), ["mixed", "mixed-hp", "slow", "slow-hp"]);
    assert_eq!(world.fenced(), [1, 4, 5, 6]);
    assert!(world.event("mixed", "FailoverSkipped").unwrap().contains("another driver"));
}
