//! The clusters that 0.2.0 wrote.

use super::content::{Content, Sums, extents};
use super::{assert_reads_back, by_id, list, works_in_the_new_format};
use quoin_e2e::released::{assert_includes, facts};
use quoin_e2e::{Cluster, Dev};
use serde_json::{Value, json};

#[test]
fn every_fact_about_a_stopped_cluster_holds() {
    has_its_facts("stopped");
}

#[test]
fn every_fact_about_a_killed_cluster_holds() {
    has_its_facts("killed");
}

fn has_its_facts(state: &str) {
    let (facts, mut sums) = (facts("b35ac35"), Sums::default());
    let mut dev = Dev::start_with(&format!("b35ac35/{state}.tar.zst"), &["--size", "256MiB"]);
    check_what_managers_know(&dev, &facts);
    assert!(dev.try_nbd("team/locked").is_err(), "it is guarded, and not published");
    assert!(dev.try_nbd("team/image").unwrap().write(0, &[0; 4096]).is_err(), "it is published read-only");
    dev.quoin(&["volume", "publish", "team/locked", "gateway-1"]).ok();
    for (volume, expected) in facts[format!("{state}_sha256")].as_object().unwrap() {
        let found = if volume == "wide" { parts_of_wide(&dev) } else { Content::of_export(&dev, volume) };
        sums.check(found, expected.as_str().unwrap(), volume);
    }
    assert_eq!(extents_kib(&dev, "wide", "base:allocation", 0), facts["wide_data"]);
    for (snapshot, expected) in facts[format!("{state}_changes")].as_object().unwrap() {
        assert_eq!(
            extents_kib(&dev, "vol1", &format!("x-quoin:changed-since:{snapshot}"), 1),
            *expected,
            "{snapshot}"
        );
    }
    for snapshot in list(&facts["snapshots"]) {
        let [volume, name] = ["volume", "name"].map(|key| snapshot[key].as_str().unwrap());
        assert_reads_back(
            &dev,
            &mut sums,
            &format!("{volume}@{name}"),
            facts["snapshot_sha256"][name].as_str().unwrap(),
        );
    }
    // The ids of what was deleted are not used again.
    assert_eq!(dev.json(&["volume", "create", "next", "--size", "1MiB"])["id"], 10);
    assert_eq!(dev.json(&["snapshot", "create", "next", "next"])["id"], 5);
    works_in_the_new_format(&dev, 4);
    dev.interrupt().ok();
    check_snapshots(&dev, &mut sums, &facts);
}

fn check_what_managers_know(dev: &Dev, facts: &Value) {
    let status = dev.json(&["status", "--wait"]);
    assert_eq!(status["cluster_id"], facts["cluster_id"]);
    assert!(status["problems"].to_string().contains("node-4 is cordoned"), "{status}");
    assert_includes(
        &status["gateways"],
        &json!([{"id": "gateway-1", "iscsi_addresses": ["127.0.0.1:3260"]}]),
    );
    assert_eq!(dev.managers(), facts["managers"]);
    assert_includes(&by_id(&dev.json(&["node", "list"])["nodes"]), &facts["nodes"]);
    assert_eq!(list(&dev.json(&["volume", "list"])["volumes"]).len(), list(&facts["volumes"]).len());
    for volume in list(&facts["volumes"]) {
        assert_includes(&dev.json(&["volume", "show", volume["name"].as_str().unwrap()]), volume);
    }
    assert_includes(&by_id(&dev.json(&["snapshot", "list"])["snapshots"]), &facts["snapshots"]);
    assert_includes(&dev.json(&["quota", "list"]), &facts["quota"]);
    let events = dev.json(&["events"]);
    assert_includes(&list(&events["events"])[..list(&facts["events"]).len()].into(), &facts["events"]);
}

/// The first MiB of `wide`, followed by the 2 MiB around the border of its segments.
fn parts_of_wide(dev: &Dev) -> Content {
    let (mut nbd, mut content) = (dev.try_nbd("wide").unwrap(), Content::zeros(3 << 20));
    content.write(0, &[0, 16_383, 16_384].map(|mib| nbd.read(mib << 20, 1 << 20).unwrap()).concat());
    content
}

/// The extents of a volume that have this type in a context, each as `offset+length`.
fn extents_kib(dev: &Dev, volume: &str, context: &str, wanted: u64) -> String {
    let found = extents(dev, volume, context, |kind| kind == wanted).into_iter();
    let texts = found.map(|range| format!("{}+{}", range.start >> 10, (range.end - range.start) >> 10));
    texts.collect::<Vec<_>>().join(" ")
}

/// Every copy of a volume has its snapshots.
fn check_snapshots(dev: &Dev, sums: &mut Sums, facts: &Value) {
    let find = |what: &str, key: &str, value: &Value| {
        list(&facts[what]).iter().find(|one| one[key] == *value).unwrap()
    };
    for snapshot in list(&facts["snapshots"]) {
        let (id, bytes) = (snapshot["id"].as_u64().unwrap(), snapshot["size_bytes"].as_u64().unwrap());
        let expected = facts["snapshot_sha256"][snapshot["name"].as_str().unwrap()].as_str().unwrap();
        for copy in list(&find("volumes", "name", &snapshot["volume"])["segments"][0]["replicas"]) {
            let node = find("nodes", "id", &copy["node"])["name"].as_str().unwrap();
            sums.check(Content::of_copy(dev, node, id, bytes), expected, &format!("{snapshot} on {node}"));
        }
    }
}
