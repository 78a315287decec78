//! The clusters that 0.1.0 wrote.

use super::content::{Content, Sums};
use super::{assert_reads_back, works_in_the_new_format};
use crate::PATIENCE;
use quoin_e2e::{Cluster, Dev, until};
use serde_json::{Value, json};

/// The SHA-256 of the volume `second` and of the snapshot `first`, which are the same in both archives of e965937.
const SECOND: &str = "d2b2a22498ecb8af02d22d56024fe86a0d6679146b5841a285e5102abbb18a56";
const FIRST: &str = "b137b2410ca0297028589298a4c9480afbb4775ae89758a8b444bcfbc1210bea";

/// What the volume was created with.
fn settings(dev: &Dev, volume: &str) -> Value {
    let shown = dev.json(&["volume", "show", volume]);
    ["name", "size_bytes", "replicas", "min_replicas", "durability"].map(|key| shown[key].clone()).into()
}

/// Opens a cluster and checks that the data is unchanged, the managers know each other's directories, and a restart
/// works.
fn opens(archive: &str, vol1: &str) {
    let mut dev = Dev::start_with(archive, &["--size", "256MiB"]);
    let mut sums = Sums::default();
    sums.check(Content::of_export(&dev, "vol1"), vol1, "vol1");
    sums.check(Content::of_export(&dev, "second"), SECOND, "second");
    assert_eq!(settings(&dev, "vol1"), json!(["vol1", 256 << 20, 3, null, "flush"]));
    assert_eq!(settings(&dev, "second"), json!(["second", 64 << 20, 2, 1, "write-through"]));
    let snapshots = dev.json(&["snapshot", "list", "vol1"]);
    assert_eq!(snapshots["snapshots"][0]["name"], "first", "{snapshots}");
    assert_reads_back(&dev, &mut sums, "vol1@first", FIRST);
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
        sums.check(Content::of_copy(&dev, node, 1, 256 << 20), FIRST, node);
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
