//! The clusters that 0.5.0 wrote.

use super::{list, v0_3};
use crate::PATIENCE;
use crate::backups::kubernetes::publish;
use crate::backups::returning::{returning, until_provisioned};
use quoin_e2e::csi::Controller;
use quoin_e2e::nbd::NbdError;
use quoin_e2e::released::facts;
use quoin_e2e::roles::free_address;
use quoin_e2e::{Background, Cluster, Dev, quoin, until};
use serde_json::{Value, json};

const RELEASE: &str = "d345549f";
const MIB: u32 = 1 << 20;
/// The block that no copy of the volume `holed` has.
const LOST: u32 = 65_536 + 3 * 4096;

#[test]
fn every_fact_about_a_stopped_cluster_holds() {
    has_its_facts("stopped");
}

#[test]
fn every_fact_about_a_killed_cluster_holds() {
    has_its_facts("killed");
}

fn has_its_facts(state: &str) {
    v0_3::has_its_facts(RELEASE, state, &["guest", "pair", "logs", "moved"], |dev, _| {
        assert_eq!(dev.status()["cluster_name"], facts(RELEASE)["cluster_name"]);
    });
}

/// Reads the first MiB of a volume.
fn first_mib(dev: &Dev, volume: &str) -> Vec<u8> {
    dev.try_nbd(volume).unwrap_or_else(|error| panic!("{volume}: {error}")).read(0, MIB).unwrap()
}

/// Waits until `quoin volume show` says something.
fn until_shown(dev: &Dev, volume: &str, is_right: impl Fn(&Value) -> bool) {
    until(&format!("what is expected of {volume}"), PATIENCE, || {
        let shown = dev.json(&["volume", "show", volume]);
        if is_right(&shown) { Ok(()) } else { Err(shown.to_string()) }
    });
}

#[test]
fn a_pool_a_lost_block_a_missing_copy_and_a_deleted_claim_are_as_they_were_left() {
    let dev = Dev::start_with(&format!("{RELEASE}/outage.tar.zst"), &["--size", "1MiB"]);
    let (listen, admin) = (free_address(), free_address());
    let flags = format!(
        "storage-node --name hdd-1 --machine hdd-1 --pool hdd --listen {listen} --admin-listen {admin} --managers {}",
        dev.managers()
    );
    let mut node = quoin(&Vec::from_iter(flags.split(' ')));
    let _node = Background::start(node.arg("--data-dir").arg(dev.dir().join("data/hdd-1")));
    assert_eq!(dev.json(&["volume", "show", "archive"])["pool"], "hdd");
    assert!(first_mib(&dev, "archive") == vec![1; MIB as usize]);

    let mut holed = dev.try_nbd("holed").unwrap();
    let lost = json!([{ "offset_bytes": LOST, "length_bytes": 4096, "live": true, "snapshots": [] }]);
    assert!(matches!(holed.read(LOST.into(), 4096), Err(NbdError::Answer(5))));
    until_shown(&dev, "holed", |shown| shown["lost"] == lost);
    holed.write_fua(LOST.into(), &[2; 4096]).unwrap();
    assert!(holed.read(0, MIB).unwrap() == vec![2; MIB as usize]);

    assert!(first_mib(&dev, "short") == vec![3; MIB as usize]);
    until_shown(&dev, "short", |shown| {
        let copies = list(&shown["segments"][0]["replicas"]);
        copies.len() == 3 && copies.iter().all(|copy| copy["role"] == "voter")
    });

    let plugin = Controller::start(&dev, &[]);
    let id = until_provisioned(&plugin, &returning("pvc-2", "shop/db")).volume_id;
    assert!(publish(&dev, &plugin, &id, "pvc-2").read(0, MIB).unwrap() == vec![4; MIB as usize]);
    dev.until_healthy();
}
