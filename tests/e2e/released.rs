//! Data that released versions wrote can be opened without any loss.

use crate::PATIENCE;
use quoin_disk::OsDir;
use quoin_e2e::{Dev, program, run, until};
use quoin_store::{Engine, Options, ReadOutcome, View};
use quoin_types::{BootId, SnapshotId};
use serde_json::{Value, json};
use std::fs::File;
use std::io::Write;
use std::sync::Arc;

/// The SHA-256 of the volume `second` and of the snapshot `first`, which are the same in both archives.
const SECOND: &str = "d2b2a22498ecb8af02d22d56024fe86a0d6679146b5841a285e5102abbb18a56";
const FIRST: &str = "b137b2410ca0297028589298a4c9480afbb4775ae89758a8b444bcfbc1210bea";

/// The SHA-256 of a volume's whole content.
fn sha256(dev: &Dev, volume: &str) -> String {
    sha256_of_output(&format!("nbdcopy '{}' -", dev.uri_of(volume)))
}

fn sha256_of_output(command: &str) -> String {
    let pipe = format!("set -o pipefail; {command} | sha256sum");
    let ran = run(&mut program("bash", &["-c", &pipe]), PATIENCE).ok();
    ran.stdout.split(' ').next().unwrap().to_owned()
}

/// The SHA-256 of the only snapshot on a stopped node's disk. No client can read it, so this asks the disk engine.
fn snapshot_sha256(dev: &Dev, node: u32) -> String {
    const PIECE: u64 = 1 << 20;
    let dir = Arc::new(OsDir::open(dev.dir().join(format!("data/storage-node-{node}"))).unwrap());
    let (mut engine, _) = Engine::open(dir, None, BootId([1; 16]), Options::default()).unwrap();
    let has_snapshot = |id| !engine.snapshots(id).unwrap().is_empty();
    let (id, replica) = engine.replicas().find(|(id, _)| has_snapshot(*id)).expect("a snapshot");
    let path = dev.beside("snapshot");
    let mut copy = File::create(&path).unwrap();
    for piece in 0..replica.segment_bytes.min(256 << 20) / PIECE {
        let mut plan = engine.read(id, View::Snapshot(SnapshotId(1)), piece * PIECE, PIECE).unwrap();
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
    until("the managers to have directories", PATIENCE, || {
        let managers = dev.json(&["manager", "list"]);
        let known = managers["managers"].as_array().unwrap();
        let all = known.len() == 3 && known.iter().all(|manager| manager["directory"].is_string());
        if all { Ok(()) } else { Err(managers.to_string()) }
    });
    dev.nbd().write(4096, &[5; 4096]).unwrap();
    dev.interrupt().ok();
    dev.start_again(&[]);
    assert_eq!(dev.nbd().read(4096, 4096).unwrap(), [5; 4096]);
    dev.interrupt().ok();
    for node in 1..=3 {
        assert_eq!(snapshot_sha256(&dev, node), FIRST, "node {node}");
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
