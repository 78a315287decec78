//! The clusters that 0.3.0 wrote. Those of later releases have the same volumes, snapshots and backups.

use super::content::{Content, Sums};
use super::{assert_reads_back, by_id, exported, list};
use crate::PATIENCE;
use quoin_e2e::released::{assert_includes, facts, lines};
use quoin_e2e::{Cluster, Dev, quoin, run};
use serde_json::{Value, json};
use std::collections::BTreeMap;

const RELEASE: &str = "4ea71646";
/// A volume of each kind.
const WRITTEN: [&str; 7] = ["vol1", "clone", "secret", "secret-clone", "rolled", "orphan", "restored"];

#[test]
fn every_fact_about_a_stopped_cluster_holds() {
    has_its_facts(RELEASE, "stopped", &[], |_, _| ());
}

#[test]
fn every_fact_about_a_killed_cluster_holds() {
    has_its_facts(RELEASE, "killed", &[], |_, _| ());
}

/// A later release may have more volumes to write to, and more to check before anything is changed.
pub(super) fn has_its_facts(
    release: &str,
    state: &str,
    more_volumes: &[&str],
    check_more: impl FnOnce(&Dev, &mut Sums),
) {
    let (facts, recorded, mut sums) = (facts(release), recorded_sums(release, state), Sums::default());
    let mut dev = Dev::start_with(&format!("{release}/{state}.tar.zst"), &["--size", "256MiB"]);
    assert_includes(&dev.json(&["backup", "list"])["backups"], &facts["backups"]);
    check_what_managers_know(&dev, &facts);
    for (export, sha256) in &recorded {
        if export.contains('@') {
            assert_reads_back(&dev, &mut sums, export, sha256);
        } else {
            sums.check(Content::of_export(&dev, export), sha256, export);
        }
    }
    check_more(&dev, &mut sums);
    check_backups(&dev, release, &mut sums);

    let volumes = [&WRITTEN[..], more_volumes].concat();
    let write = |volume: &&str| {
        let mut content = Content::of_export(&dev, volume);
        content.write(4096, &[5; 4096]);
        dev.try_nbd(volume).unwrap().write_fua(4096, &[5; 4096]).unwrap();
        content
    };
    let written: Vec<Content> = volumes.iter().map(write).collect();
    // This backup shares most of its data with those of the release.
    dev.quoin(&["backup", "create", "vol1", "third"]).ok();
    assert!(backup(&dev, "vol1@third") == written[0]);

    dev.interrupt().ok();
    dev.start_again(&[]);
    for (volume, content) in volumes.iter().zip(written) {
        assert!(Content::of_export(&dev, volume) == content, "{volume}");
    }
    for (export, sha256) in recorded.iter().filter(|(export, _)| !volumes.contains(&export.as_str())) {
        sums.check(Content::of_export(&dev, export), sha256, &format!("{export} after the restart"));
    }
    assert_is_secure(&dev, &facts);
}

/// The SHA-256 of each volume and snapshot in one of the archives.
pub(super) fn recorded_sums(release: &str, state: &str) -> BTreeMap<String, String> {
    let all = lines(&format!("{release}/sums.txt"));
    let own = all.iter().filter_map(|line| line.strip_prefix(state)?.trim_start().split_once(' '));
    own.map(|(export, sha256)| (export.to_owned(), sha256.to_owned())).collect()
}

fn check_what_managers_know(dev: &Dev, facts: &Value) {
    let status = dev.json(&["status", "--wait"]);
    assert_eq!(status["cluster_id"], facts["cluster_id"]);
    assert_eq!(dev.managers(), facts["managers"]);
    assert_eq!(
        ["managers", "nodes", "gateways", "movers"].map(|role| list(&status[role]).len()),
        [3, 4, 1, 1]
    );
    assert_includes(&by_id(&dev.json(&["volume", "list", "--all"])["volumes"]), &facts["volumes"]);
    assert_includes(&dev.json(&["policy", "list"])["policies"], &facts["policies"]);
    assert_is_secure(dev, facts);
}

fn assert_is_secure(dev: &Dev, facts: &Value) {
    let expected = json!({ "security": "secure", "cas": facts["cas"], "members": facts["members"] });
    assert_includes(&dev.json(&["identity", "list"]), &expected);
    let refused = run(&mut quoin(&["volume", "list", "--manager", &dev.managers()]), PATIENCE).code(1);
    assert!(refused.stderr.contains("requires a certificate"), "{refused:?}");
}

/// The backups were made before the cluster was first stopped, so they are the same in both archives.
fn check_backups(dev: &Dev, release: &str, sums: &mut Sums) {
    let stopped = recorded_sums(release, "stopped");
    for (name, origin) in
        [("vol1@first", "vol1@first"), ("vol1@second", "vol1@second"), ("secret@now", "secret")]
    {
        sums.check(backup(dev, name), &stopped[origin], &format!("backup {name}"));
    }
    dev.quoin(&["backup", "restore", "secret@now", "--to", "again", "--repository", "local", "--wait"]).ok();
    sums.check(Content::of_export(dev, "again"), &stopped["secret"], "the restore of secret@now");
}

/// Reads a backup from the repository.
pub(super) fn backup(dev: &Dev, name: &str) -> Content {
    let config = dev.dir().join("config/mover-1.toml").display().to_string();
    exported(dev, &["backup", "export", name, "--config", &config])
}
