use super::*;
use crate::view::examples::{a_changing_volume, a_mover, a_node, a_status, a_volume};
use quoin_api::v1;

fn keys(value: &serde_json::Value) -> Vec<&str> {
    let mut keys: Vec<&str> = value.as_object().unwrap().keys().map(String::as_str).collect();
    keys.sort_unstable();
    keys
}

#[test]
fn the_shape_of_a_volume() {
    let json = serde_json::to_value(Volume::from(&a_volume())).unwrap();
    assert_eq!(
        keys(&json),
        [
            "attachment",
            "bin",
            "claim",
            "comparison",
            "created",
            "csi_handle",
            "dependents",
            "durability",
            "encryption",
            "epoch",
            "guarded",
            "id",
            "importing",
            "iscsi",
            "labels",
            "last_backup",
            "limits",
            "local",
            "lost",
            "min_replicas",
            "name",
            "on",
            "pool",
            "publication",
            "publications",
            "relocation",
            "replicas",
            "retained",
            "revision",
            "role",
            "rolling_back",
            "salvaged",
            "segment_bytes",
            "segments",
            "shared",
            "size_bytes",
            "snapshot_bytes",
            "snapshots",
            "source",
            "state",
            "used_bytes"
        ]
    );
    assert_eq!(json["durability"], "write-through");
    assert_eq!(json["state"], "ready");
    assert_eq!(json["attachment"]["instance"], "07".repeat(16));
    let replica = &json["segments"][0]["replicas"][1];
    assert_eq!(replica["health"], "catching_up");
    assert_eq!(replica["disk"], "02".repeat(16));
    assert_eq!(replica["resync_done_bytes"], 43 << 20);
    assert_eq!(
        keys(replica),
        [
            "detail",
            "disk",
            "health",
            "id",
            "node",
            "reason",
            "resync_bytes_per_second",
            "resync_done_bytes",
            "resync_total_bytes",
            "role",
            "state"
        ]
    );
    assert_eq!(keys(&json["segments"][0]), ["change", "generation", "index", "replicas"]);
    assert!(json["segments"][0]["change"].is_null() && json["min_replicas"].is_null());
    assert_eq!(
        keys(&json["snapshots"][0]),
        [
            "changed_bytes",
            "created",
            "epoch",
            "freed_bytes",
            "freeze",
            "group",
            "hidden",
            "holds",
            "id",
            "name",
            "policy",
            "size_bytes",
            "state",
            "volume"
        ]
    );
    assert_eq!((&json["attachment"]["steward"], &replica["role"]), (&false.into(), &"voter".into()));
    let changing = serde_json::to_value(Volume::from(&a_changing_volume())).unwrap();
    let change = &changing["segments"][0]["change"];
    assert_eq!(*change, serde_json::json!({ "add": [14], "remove": [13], "stage": "filling" }));
    let detached = v1::Volume { attachment: None, ..a_volume() };
    assert!(serde_json::to_value(Volume::from(&detached)).unwrap()["attachment"].is_null());
}

#[test]
fn figures_say_what_the_threads_were_doing() {
    let processor =
        Some(v1::ProcessorWaits { length_ms: 1, turns: 2, waited_us: 4, throttled_us: 3, paused_us: 5 });
    let json = performance::top(&v1::Measurements {
        volumes: vec![v1::VolumeFigures {
            processor,
            busy_percent: 6,
            open_requests: 7,
            ..Default::default()
        }],
        disks: vec![v1::DiskFigures { processor, ..Default::default() }],
        ..Default::default()
    });
    let waits =
        serde_json::json!({ "length_ms": 1, "turns": 2, "waited_us": 4, "throttled_us": 3, "paused_us": 5 });
    let volume = &json["volumes"][0];
    assert_eq!([&volume["gateway_processor"], &json["nodes"][0]["processor"]], [&waits; 2]);
    assert_eq!(volume["gateway_busy_percent"], 6);
    assert_eq!(volume["open_requests"], 7);
}

#[test]
fn the_shape_of_a_node_and_its_placements() {
    let json = serde_json::to_value(NodeDetail {
        node: Node::from(&a_node(2)),
        placements: placements(&[a_volume()], 2),
    })
    .unwrap();
    assert_eq!(json["name"], "node-2");
    assert_eq!(json["health"], "online");
    assert_eq!(json["disk"], "02".repeat(16));
    assert_eq!((&json["mode"], &json["drain"]), (&"open".into(), &serde_json::Value::Null));
    assert_eq!(json["placements"].as_array().unwrap().len(), 1);
    assert_eq!(json["placements"][0]["volume"], "vol1");
    assert_eq!(json["placements"][0]["segment"], 0);
    assert_eq!(json["placements"][0]["id"], 12);
}

#[test]
fn the_shape_of_the_status() {
    let json =
        serde_json::to_value(Status::from(&v1::ClusterStatus { movers: vec![a_mover()], ..a_status() }))
            .unwrap();
    assert_eq!(
        keys(&json),
        [
            "causes",
            "cluster_id",
            "cluster_name",
            "findings",
            "gateways",
            "healthy",
            "machines",
            "managers",
            "movers",
            "nodes",
            "notes",
            "pools",
            "problems",
            "raft_term",
            "repairs",
            "repositories",
            "security",
            "space",
            "verdict",
            "volumes",
            "volumes_left_out"
        ]
    );
    assert_eq!(json["cluster_id"], "01".repeat(16));
    assert_eq!(json["managers"][0]["leader"], true);
    assert_eq!(json["gateways"][0]["id"], "gateway-1");
    let mover = &json["movers"][0];
    assert_eq!(keys(mover), ["address", "jobs", "jobs_max", "name", "repositories", "silent_ms", "state"]);
    assert_eq!(mover["repositories"][0]["id"], "03".repeat(16));
    let error = "the credentials are not accepted";
    let unusable = serde_json::json!({ "name": "offsite", "id": null, "state": "unusable", "error": error, "write_error": null });
    assert_eq!(mover["repositories"][2], unusable);
}
