//! Data that released versions wrote can be opened without any loss.

mod content;
mod v0_1;
mod v0_2;
mod v0_3;
mod v0_4;
mod v0_5;

use crate::PATIENCE;
use content::{Content, Sums};
use quoin_e2e::{Cluster, Dev, run, until};
use serde_json::Value;

fn list(value: &Value) -> &[Value] {
    value.as_array().expect("a list")
}

fn by_id(value: &Value) -> Value {
    let mut items = list(value).to_vec();
    items.sort_by_key(|item| item["id"].as_u64());
    items.into()
}

/// Runs a command that exports an image, and reads that.
#[track_caller]
fn exported(dev: &Dev, arguments: &[&str]) -> Content {
    let (mut command, path) = (dev.command(arguments), dev.beside("exported"));
    command.args(["--force", "--to"]).arg(&path).arg("--keys-dir").arg(dev.dir().join("keys"));
    run(&mut command, PATIENCE).ok();
    Content::of_file(&path)
}

/// Reads a snapshot in both ways that users have.
#[track_caller]
fn assert_reads_back(dev: &Dev, sums: &mut Sums, snapshot: &str, sha256: &str) {
    sums.check(Content::of_export(dev, snapshot), sha256, &format!("{snapshot} through the gateway"));
    sums.check(exported(dev, &["snapshot", "export", snapshot]), sha256, &format!("{snapshot} as a file"));
}

fn until_disks_are_migrated(dev: &Dev, nodes: u32) {
    for node in 1..=nodes {
        until("the disk to have the new format", PATIENCE, || {
            match dev.node_metric(node, "disk_format")? {
                5.0 => Ok(()),
                format => Err(format.to_string()),
            }
        });
    }
}

/// E8: the disks get the newest format. Writes to `vol1` then borrow from slots that the release wrote, and a fold hands these on.
fn works_in_the_new_format(dev: &Dev, nodes: u32) {
    const BYTES: usize = 4 << 20;
    until_disks_are_migrated(dev, nodes);
    let (before, mut nbd) = (Content::of_export(dev, "vol1"), dev.nbd());
    let mut expected = nbd.read(0, BYTES as u32).unwrap();
    dev.quoin(&["snapshot", "create", "vol1", "upgraded"]).ok();
    for offset in (8192..BYTES).step_by(64 << 10) {
        nbd.write(offset as u64, &[6; 4096]).unwrap();
        expected[offset..offset + 4096].fill(6);
    }
    assert!(nbd.read(0, BYTES as u32).unwrap() == expected);
    assert!(Content::of_export(dev, "vol1@upgraded") == before);
    dev.quoin(&["snapshot", "delete", "vol1", "upgraded"]).ok();
    assert!(nbd.read(0, BYTES as u32).unwrap() == expected);
}
