//! Data that released versions wrote can be opened without any loss.

use crate::PATIENCE;
use quoin_disk::OsDir;
use quoin_e2e::released::{assert_includes, facts};
use quoin_e2e::{Dev, program, run, until};
use quoin_store::{Engine, Options, ReadOutcome, View};
use quoin_types::{BootId, SnapshotId};
use serde_json::{Value, json};
use std::fs::File;
use std::io::Write;
use std::sync::Arc;

/// The SHA-256 of the volume `second` and of the snapshot `first`, which are the same in both archives of e965937.
const SECOND: &str = "d2b2a22498ecb8af02d22d56024fe86a0d6679146b5841a285e5102abbb18a56";
const FIRST: &str = "b137b2410ca0297028589298a4c9480afbb4775ae89758a8b444bcfbc1210bea";

/// The SHA-256 of a volume's whole content.
fn sha256(dev: &Dev, volume: &str) -> String {
    sha256_of_output(&format!("nbdcopy '{}' -", dev.uri_of(volume)))
}

fn sha256_of_output(command: &str) -> String {
    // The volumes have gigabytes, and `sha256sum` would take twice as long.
    let pipe = format!("set -o pipefail; {command} | openssl dgst -sha256 -r");
    let ran = run(&mut program("bash", &["-c", &pipe]), PATIENCE).ok();
    ran.stdout.split(' ').next().unwrap().to_owned()
}

/// Reads a snapshot in both ways that users have.
#[track_caller]
fn assert_reads_back(dev: &Dev, snapshot: &str, expected: &str) {
    assert_eq!(sha256(dev, snapshot), expected, "{snapshot} through the gateway");
    let path = dev.beside("exported").display().to_string();
    dev.quoin(&["snapshot", "export", snapshot, "--to", &path, "--force"]).ok();
    assert_eq!(sha256_of_output(&format!("cat '{path}'")), expected, "{snapshot} as a file");
}

/// The SHA-256 of a snapshot on a stopped node's disk. A client cannot choose the copy, so this asks the disk engine.
fn snapshot_sha256(dev: &Dev, node: &str, snapshot: u64, bytes: u64) -> String {
    const PIECE: u64 = 1 << 20;
    let dir = Arc::new(OsDir::open(dev.dir().join(format!("data/storage-{node}"))).unwrap());
    let (mut engine, _) = Engine::open(dir, None, BootId([1; 16]), Options::default()).unwrap();
    let has_snapshot = |id| engine.snapshots(id).unwrap().iter().any(|own| own.id == SnapshotId(snapshot));
    let (id, _) = engine.replicas().find(|(id, _)| has_snapshot(*id)).expect("a snapshot");
    let path = dev.beside("snapshot");
    let mut copy = File::create(&path).unwrap();
    for piece in 0..bytes / PIECE {
        let mut plan = engine.read(id, View::Snapshot(SnapshotId(snapshot)), piece * PIECE, PIECE).unwrap();
        plan.run();
        let ReadOutcome::Data { data, .. } = engine.finish_read(plan).unwrap() else { panic!("MiB {piece}") };
        copy.write_all(&data).unwrap();
    }
    sha256_of_output(&format!("cat '{}'", path.display()))
}

/// What the volume was created with.
fn settings(dev: &Dev, volume: &str) -> Value {
    let shown = dev.json(&["volume", "show", volume]);
    ["name", "size_bytes", "replicas", "min_replicas", "durability"].map(|key| shown[key].clone()).into()
}

/// E8: the disks get format 3. Writes to `vol1` then borrow from slots that the release wrote, and a fold hands these on.
fn works_in_the_new_format(dev: &Dev, nodes: u32) {
    const BYTES: usize = 4 << 20;
    for node in 1..=nodes {
        until("the disk to have the new format", PATIENCE, || {
            match dev.node_metric(node, "disk_format")? {
                3.0 => Ok(()),
                format => Err(format.to_string()),
            }
        });
    }
    let (before, mut nbd) = (sha256(dev, "vol1"), dev.nbd());
    let mut expected = nbd.read(0, BYTES as u32).unwrap();
    dev.quoin(&["snapshot", "create", "vol1", "upgraded"]).ok();
    for offset in (8192..BYTES).step_by(64 << 10) {
        nbd.write(offset as u64, &[6; 4096]).unwrap();
        expected[offset..offset + 4096].fill(6);
    }
    assert!(nbd.read(0, BYTES as u32).unwrap() == expected);
    assert_eq!(sha256(dev, "vol1@upgraded"), before);
    dev.quoin(&["snapshot", "delete", "vol1", "upgraded"]).ok();
    assert!(nbd.read(0, BYTES as u32).unwrap() == expected);
}

/// Opens a cluster and checks that the data is unchanged, the managers know each other's directories, and a restart
/// works.
fn opens(archive: &str, vol1: &str) {
    let mut dev = Dev::start_with(archive, &["--size", "256MiB"]);
    assert_eq!(sha256(&dev, "vol1"), vol1);
    assert_eq!(sha256(&dev, "second"), SECOND);
    assert_eq!(settings(&dev, "vol1"), json!(["vol1", 256 << 20, 3, null, "flush"]));
    assert_eq!(settings(&dev, "second"), json!(["second", 64 << 20, 2, 1, "write-through"]));
    let snapshots = dev.json(&["snapshot", "list", "vol1"]);
    assert_eq!(snapshots["snapshots"][0]["name"], "first", "{snapshots}");
    assert_reads_back(&dev, "vol1@first", FIRST);
    until("the managers to have directories", PATIENCE, || {
        let managers = dev.json(&["manager", "list"]);
        let known = managers["managers"].as_array().unwrap();
        let all = known.len() == 3 && known.iter().all(|manager| manager["directory"].is_string());
        if all { Ok(()) } else { Err(managers.to_string()) }
    });
    works_in_the_new_format(&dev, 3);
    dev.nbd().write(4096, &[5; 4096]).unwrap();
    dev.interrupt().ok();
    dev.start_again(&[]);
    assert_eq!(dev.nbd().read(4096, 4096).unwrap(), [5; 4096]);
    dev.interrupt().ok();
    for node in ["node-1", "node-2", "node-3"] {
        assert_eq!(snapshot_sha256(&dev, node, 1, 256 << 20), FIRST, "{node}");
    }
}

#[test]
fn a_cluster_that_was_stopped_in_order_can_be_opened() {
    opens("e965937/stopped.tar.xz", "98e6b2c6a964815173ec1fd94ae1874730b43e7514a1bd50fa4055f97321c731");
}

#[test]
fn a_cluster_whose_processes_were_all_killed_can_be_opened() {
    opens("e965937/killed.tar.xz", "b9122e86758b194087510472cb52c89e5c6f91a4b2e6bc0168b5abf82bf2180b");
}

#[test]
fn every_fact_about_a_stopped_cluster_of_0_2_holds() {
    has_its_facts("b35ac35", "stopped");
}

#[test]
fn every_fact_about_a_killed_cluster_of_0_2_holds() {
    has_its_facts("b35ac35", "killed");
}

fn has_its_facts(release: &str, state: &str) {
    let facts = facts(release);
    let mut dev = Dev::start_with(&format!("{release}/{state}.tar.zst"), &["--size", "256MiB"]);
    check_what_managers_know(&dev, &facts);
    assert!(dev.try_nbd("team/locked").is_err(), "it is guarded, and not published");
    assert!(dev.try_nbd("team/image").unwrap().write(0, &[0; 4096]).is_err(), "it is published read-only");
    dev.quoin(&["volume", "publish", "team/locked", "gateway-1"]).ok();
    for (volume, expected) in facts[format!("{state}_sha256")].as_object().unwrap() {
        let found = if volume == "wide" { sha256_of_wide(&dev) } else { sha256(&dev, volume) };
        assert_eq!(found, *expected, "{volume}");
    }
    assert_eq!(extents(&dev, "wide", "base:allocation", 0), facts["wide_data"]);
    for (snapshot, expected) in facts[format!("{state}_changes")].as_object().unwrap() {
        assert_eq!(
            extents(&dev, "vol1", &format!("x-quoin:changed-since:{snapshot}"), 1),
            *expected,
            "{snapshot}"
        );
    }
    for snapshot in list(&facts["snapshots"]) {
        let [volume, name] = ["volume", "name"].map(|key| snapshot[key].as_str().unwrap());
        assert_reads_back(
            &dev,
            &format!("{volume}@{name}"),
            facts["snapshot_sha256"][name].as_str().unwrap(),
        );
    }
    // The ids of what was deleted are not used again.
    assert_eq!(dev.json(&["volume", "create", "next", "--size", "1MiB"])["id"], 10);
    assert_eq!(dev.json(&["snapshot", "create", "next", "next"])["id"], 5);
    works_in_the_new_format(&dev, 4);
    dev.interrupt().ok();
    check_snapshots(&dev, &facts);
}

fn list(value: &Value) -> &[Value] {
    value.as_array().expect("a list")
}

fn by_id(value: &Value) -> Value {
    let mut items = list(value).to_vec();
    items.sort_by_key(|item| item["id"].as_u64());
    items.into()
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

/// The SHA-256 of the first MiB of `wide`, followed by the 2 MiB around the border of its segments.
fn sha256_of_wide(dev: &Dev) -> String {
    let (mut nbd, path) = (dev.try_nbd("wide").unwrap(), dev.beside("wide"));
    std::fs::write(&path, [0, 16_383, 16_384].map(|mib| nbd.read(mib << 20, 1 << 20).unwrap()).concat())
        .unwrap();
    sha256_of_output(&format!("cat '{}'", path.display()))
}

/// The extents of a volume that have this type in a context, each as `offset+length` in KiB.
fn extents(dev: &Dev, volume: &str, context: &str, kind: u64) -> String {
    let map = format!("--map={context}");
    let found = run(&mut program("nbdinfo", &[&map, "--json", &dev.uri_of(volume)]), PATIENCE).ok().json();
    let kib = |bytes: &Value| bytes.as_u64().unwrap() >> 10;
    let wanted = list(&found).iter().filter(|extent| extent["type"] == kind);
    wanted
        .map(|extent| format!("{}+{}", kib(&extent["offset"]), kib(&extent["length"])))
        .collect::<Vec<_>>()
        .join(" ")
}

/// Every copy of a volume has its snapshots.
fn check_snapshots(dev: &Dev, facts: &Value) {
    let find = |what: &str, key: &str, value: &Value| {
        list(&facts[what]).iter().find(|one| one[key] == *value).unwrap()
    };
    for snapshot in list(&facts["snapshots"]) {
        let (id, bytes) = (snapshot["id"].as_u64().unwrap(), snapshot["size_bytes"].as_u64().unwrap());
        let expected = &facts["snapshot_sha256"][snapshot["name"].as_str().unwrap()];
        for copy in list(&find("volumes", "name", &snapshot["volume"])["segments"][0]["replicas"]) {
            let node = find("nodes", "id", &copy["node"])["name"].as_str().unwrap();
            assert_eq!(snapshot_sha256(dev, node, id, bytes), *expected, "{snapshot} on {node}");
        }
    }
}
