//! The clusters that 0.4.0 wrote.

use super::content::Content;
use super::v0_3::{self, backup, recorded_sums};
use super::{list, until_disks_are_migrated};
use quoin_e2e::released::facts;
use quoin_e2e::{Cluster, Dev};
use serde_json::Value;

const RELEASE: &str = "81f4ca6e";
const SECTOR_BYTES: usize = 512;

#[test]
fn every_fact_about_a_stopped_cluster_holds() {
    has_its_facts("stopped");
}

#[test]
fn every_fact_about_a_killed_cluster_holds() {
    has_its_facts("killed");
}

fn has_its_facts(state: &str) {
    v0_3::has_its_facts(RELEASE, state, &["guest", "pair"], |dev, sums| {
        assert_eq!(dev.status()["cluster_name"], facts(RELEASE)["cluster_name"]);
        sums.check(
            backup(dev, "restored@again"),
            &recorded_sums(RELEASE, state)["restored"],
            "restored@again",
        );
        let events = dev.json(&["events"]);
        let is_change =
            |event: &Value| event["kind"] == "volume_minimum_changed" && event["subject"] == "pair";
        assert!(list(&events["events"]).iter().any(is_change), "{events}");
        until_disks_are_migrated(dev, 4);
        if state == "stopped" {
            let [before, now] = ["guest@first", "guest"].map(|export| read_all(dev, export));
            let sectors = before.chunks(SECTOR_BYTES).zip(now.chunks(SECTOR_BYTES));
            assert_eq!(sectors.filter(|(before, now)| before != now).count(), 1);
        }
    });
}

fn read_all(dev: &Dev, export: &str) -> Vec<u8> {
    let mut nbd = dev.try_nbd(export).unwrap_or_else(|error| panic!("{export}: {error}"));
    nbd.read(0, u32::try_from(nbd.size).expect("a small volume")).unwrap()
}

/// The volume of `format-4.tar.zst` after so many steps. Step N fills the sector 7 × N, which wraps around, with N as two
/// bytes.
fn after(steps: u16) -> Vec<u8> {
    let mut image = vec![0; 1 << 20];
    for step in 1..=steps {
        let offset = 7 * usize::from(step) * SECTOR_BYTES % image.len();
        image[offset..offset + SECTOR_BYTES].copy_from_slice(&step.to_le_bytes().repeat(SECTOR_BYTES / 2));
    }
    image
}

/// E8
#[test]
fn a_disk_of_format_4_has_all_its_snapshots() {
    const SNAPSHOTS: u16 = 1024;
    let mut dev = Dev::start_with(&format!("{RELEASE}/format-4.tar.zst"), &["--size", "1MiB"]);
    until_disks_are_migrated(&dev, 1);
    let listed = dev.json(&["snapshot", "list", "vol1"]);
    let names: Vec<&str> =
        list(&listed["snapshots"]).iter().map(|one| one["name"].as_str().unwrap()).collect();
    assert_eq!(names.len(), usize::from(SNAPSHOTS) + 1);
    // The last one is in the reserve. The rollback that took it went back to s1000.
    for (step, name) in (1..).zip(&names) {
        assert!(
            *name == format!("s{step}") || step > SNAPSHOTS && name.starts_with("before-rollback-"),
            "{name}"
        );
        assert!(read_all(&dev, &format!("vol1@{name}")) == after(step), "{name}");
    }
    let mut expected = after(1000);
    expected[..4096].fill(0xee);
    assert!(read_all(&dev, "vol1") == expected);

    // The reserve is still open, and layers can be folded.
    dev.quoin(&["backup", "create", "vol1", "full"]).ok();
    let mut content = Content::zeros(expected.len() as u64);
    content.write(0, &expected);
    assert!(backup(&dev, "vol1@full") == content);
    dev.quoin(&["snapshot", "delete", "vol1", "s512"]).ok();
    dev.nbd().write_fua(8192, &[5; 4096]).unwrap();
    expected[8192..12288].fill(5);

    dev.interrupt().ok();
    let disk = dev.dir().join("data/storage-node-1").display().to_string();
    assert_eq!(dev.json(&["disk", "check", &disk])["damaged"], false);
    dev.start_again(&[]);
    assert!(read_all(&dev, "vol1") == expected);
    for step in [1, 511, 513, SNAPSHOTS] {
        assert!(read_all(&dev, &format!("vol1@s{step}")) == after(step), "s{step} after the restart");
    }
}
