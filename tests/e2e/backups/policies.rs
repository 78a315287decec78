//! Backups on a schedule, and what keeps a repository small and sound. `fleet` tests the schedule itself.

use super::mover::{export, until_status_says};
use super::write;
use crate::PATIENCE;
use quoin_e2e::{Cluster, Dev, http, until};
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};

pub(super) fn run(dev: &Dev, command: &str) -> Value {
    dev.json(&command.split(' ').collect::<Vec<_>>())
}

/// The objects of one kind in all series, oldest first.
pub(super) fn objects(dev: &Dev, folder: &str) -> Vec<PathBuf> {
    let within = |dir: PathBuf| fs::read_dir(dir).into_iter().flatten().map(|entry| entry.unwrap().path());
    let mut all: Vec<_> = within(dev.dir().join("backups").join(folder)).flat_map(within).collect();
    all.sort();
    all
}

pub(super) fn flip(object: &Path) {
    let mut bytes = fs::read(object).unwrap();
    bytes[30] ^= 1;
    fs::write(object, bytes).unwrap();
}

/// Waits until the backups of `vol1` are as wanted and no job is left, and returns them.
pub(super) fn until_backups(dev: &Dev, is_wanted: impl Fn(&[Value]) -> bool) -> Vec<Value> {
    until("the backups", PATIENCE, || {
        let listed = dev.try_json(&["backup", "list", "vol1"])?["backups"].as_array().unwrap().clone();
        let jobs = || dev.try_json(&["backup", "jobs"]);
        if is_wanted(&listed) && jobs()?["jobs"].as_array().unwrap().is_empty() {
            Ok(listed)
        } else {
            Err(format!("{listed:?}"))
        }
    })
}

pub(super) fn leader_has(dev: &Dev, metric: &str) -> f64 {
    // No manager has it during an election.
    until(metric, PATIENCE, || {
        let scrape = |number| http::metric(dev.admin(&format!("cluster-manager-{number}")), metric).ok();
        (1..=dev.managers().split(',').count()).find_map(scrape).ok_or_else(String::new)
    })
}

/// Damages the only backup, which is of this volume, and waits until a check has marked it.
pub(crate) fn damage_and_check(dev: &Dev, volume: &str) {
    flip(&objects(dev, "data")[0]);
    let terms = "--every 366d --keep 1 --repository local --check-every 7d --check-sample 100%";
    run(dev, &format!("policy set rare --prefix {volume} {terms}"));
    until("the damage to be marked", PATIENCE, || {
        let listed = dev.try_json(&["backup", "list"])?;
        if listed["backups"][0]["damaged"] == true { Ok(()) } else { Err(listed.to_string()) }
    });
}

#[test]
fn a_policy_uploads_what_has_changed_prunes_and_frees_space() {
    let dev = Dev::start(&["--size", "32MiB"]);
    let (mut nbd, mut content) = (dev.nbd(), vec![0; 32 << 20]);
    let set = |keep| {
        run(
            &dev,
            &format!("policy set rare --every 366d --keep {keep} --prefix vol --group --repository local"),
        )
    };
    write(&mut nbd, &mut content, 0..400, 1);
    assert_eq!(set(9)["repository"], "local");
    until_backups(&dev, |all| all.len() == 1);
    // A new member makes the whole group due.
    write(&mut nbd, &mut content, 100..104, 2);
    run(&dev, "volume create vol2 --size 1MiB");
    let all = until_backups(&dev, |all| all.len() == 2);
    let [first, second] = [0, 1].map(|index| all[index]["uploaded_bytes"].as_u64().unwrap());
    assert!(second < first / 25, "changing 1 % has uploaded {second} of {first} bytes");
    assert_eq!(run(&dev, "snapshot list --all")["snapshots"].as_array().unwrap().len(), 0);
    assert!(
        leader_has(&dev, r#"quoin_manager_backup_age_seconds{volume="vol1",repository="local"}"#) < 600.0
    );
    assert!(leader_has(&dev, r#"quoin_manager_policy_backup_age_seconds{policy="rare"}"#) < 600.0);

    let old_packs = objects(&dev, "data");
    write(&mut nbd, &mut content, 0..400, 3);
    let said = dev.quoin(&["policy", "set", "rare", "--keep", "1"]).code(1).stderr;
    assert!(said.contains("policy rare would delete 1 backup\n"), "{said}");
    assert_eq!(run(&dev, "policy set rare --keep 1 --yes")["repository"], "local");
    assert_eq!(run(&dev, "policy prune rare --dry-run")["backups"][0]["name"], all[0]["name"]);
    run(&dev, "backup create vol1 mine");
    assert_eq!(run(&dev, "policy prune rare --yes")["backups"].as_array().unwrap().len(), 1);
    run(&dev, "volume create vol3 --size 1MiB");
    let left = until_backups(&dev, |left| left.len() == 2 && left[0]["name"] == "mine");
    run(&dev, "backup delete vol1@mine");
    until_backups(&dev, |left| left.len() == 1);
    assert!(!old_packs.is_empty() && old_packs.iter().all(|pack| !pack.exists()));
    assert!(export(&dev, "vol1@latest") == content);

    drop(nbd);
    let series = left[0]["series"].as_str().unwrap();
    assert!(
        dev.quoin(&["backup", "delete", "--series", series, "--yes"]).code(1).stderr.contains("still exists")
    );
    run(&dev, "volume delete vol1 --yes --force");
    let said = dev.quoin(&["policy", "set", "rare", "--keep-deleted", "1h"]).code(1).stderr;
    assert!(said.contains("would delete up to 1 backup of volumes that have been deleted for 1 h"), "{said}");
    assert!(dev.quoin(&["backup", "delete", "--series", series]).code(1).stderr.contains("not confirmed"));
    run(&dev, &format!("backup delete --series {series} --yes"));
    until_backups(&dev, <[Value]>::is_empty);
    assert_eq!(objects(&dev, "data"), [] as [PathBuf; 0]);
}

#[test]
fn a_flipped_bit_is_found_the_next_backup_is_sound_and_a_damaged_head_can_be_repaired() {
    let dev = Dev::start(&["--size", "16MiB"]);
    let (mut nbd, mut content) = (dev.nbd(), vec![0; 16 << 20]);
    write(&mut nbd, &mut content, 0..20, 1);
    run(&dev, "backup create vol1 first");
    flip(&objects(&dev, "data")[0]);
    run(
        &dev,
        "policy set rare --every 366d --keep 1 --prefix vol --repository local --check-every 7d --check-sample 100%",
    );
    until_status_says(&dev, "no new backup can heal that");
    assert!(export(&dev, "vol1@latest") == content);
    assert_eq!(leader_has(&dev, r#"quoin_manager_backup_checks_failed{repository="local"}"#), 1.0);
    let said = dev.quoin(&["policy", "set", "rare", "--unset", "repository"]).code(1).stderr;
    assert!(said.contains("would no longer make backups of 1 volume: vol1"), "{said}");
    assert_eq!(run(&dev, "policy set rare --unset repository --yes")["check"], Value::Null);
    run(&dev, "policy delete rare");
    until_backups(&dev, |all| all.len() == 2);

    flip(objects(&dev, "heads").last().unwrap());
    assert!(dev.quoin(&["backup", "create", "vol1"]).code(1).stderr.contains("quoin backup repair"));
    run(&dev, "backup repair vol1");
    run(&dev, "backup create vol1 last");
    assert!(export(&dev, "vol1@last") == content);
}
