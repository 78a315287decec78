//! Runs the commands that came with 0.4.0, so that every field and metric shows.

use super::v0_3::check_until;
use super::{check, check_all};
use quoin_e2e::released::Json;
use quoin_e2e::{Cluster, Dev};
use std::fs;

const COMMANDS: &[(&str, &str)] = &[
    ("cluster rename", "berlin"),
    ("token create", "--machine --managers 1"),
    ("identity list", ""),
    ("events", ""),
    ("volume create", "guest --size 1MiB --copies 1 --shared"),
    ("volume publish", "guest gateway-1"),
    ("volume unpublish", "guest --all"),
    ("policy set", "brief --every 1d --keep last=1 --repository local --first-after 2h --keep-deleted 30d"),
    ("backup restore --dry-run", "db@monday --to planned"),
    ("key generate", "--to DIR/other.key"),
];

/// Needs what [`super::v0_3::build_up`] has made.
pub(super) fn build_up(dev: &Dev, json: &mut Json) {
    const REPOSITORY: &str = "--config DIR/config/mover-1.toml";
    check_all(dev, json, COMMANDS);
    let key = check(dev, json, "backup key add", &format!("DIR/other.key {REPOSITORY}"));
    check(dev, json, "backup key remove", &format!("{} {REPOSITORY}", key["added"].as_str().expect("an id")));
    check(dev, json, "backup key list", REPOSITORY);
    check_until(dev, json, "cluster usage", "--last 10m", &["/steps/0/load", "/steps/0/space"]);
    check_unreadable_series(dev, json);
}

/// Lists the backups while the heads of their series are away.
fn check_unreadable_series(dev: &Dev, json: &mut Json) {
    let (heads, aside) = (dev.dir().join("backups/heads"), dev.beside("heads"));
    fs::rename(&heads, &aside).unwrap();
    check_until(dev, json, "backup list", "", &["/unreadable/0"]);
    fs::rename(&aside, &heads).unwrap();
}
