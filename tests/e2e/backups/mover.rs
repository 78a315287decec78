//! Backups through the cluster, with the mover of `quoin dev`.

use super::{EXTENT, write};
use crate::PATIENCE;
use quoin_e2e::processes::Signal;
use quoin_e2e::{Cluster, Dev, http, keys, quoin, run, until};
use serde_json::Value;
use std::fs;

fn names(listed: &Value) -> Vec<&str> {
    listed["backups"].as_array().unwrap().iter().map(|backup| backup["name"].as_str().unwrap()).collect()
}

/// Reads a backup without the cluster.
pub(super) fn export(dev: &Dev, name: &str) -> Vec<u8> {
    let image = dev.beside("image");
    let mut command = quoin(&["backup", "export", name, "--force", "--config"]);
    command.arg(dev.dir().join("config/mover-1.toml")).arg("--to").arg(&image);
    run(command.arg("--keys-dir").arg(dev.dir().join("keys")), PATIENCE).ok();
    fs::read(image).unwrap()
}

pub(super) fn metric(dev: &Dev, name: &str) -> f64 {
    http::metric(dev.admin("mover-1"), &format!("quoin_mover_{name}")).unwrap()
}

pub(super) fn until_status_says(dev: &Dev, words: &str) {
    until(words, PATIENCE, || {
        let status = dev.quoin(&["status"]).stdout;
        if status.contains(words) { Ok(()) } else { Err(status) }
    });
}

#[test]
fn backups_need_no_set_up_and_an_increment_reads_only_what_has_changed() {
    let mut dev = Dev::start(&["--size", "16MiB"]);
    let (mut nbd, mut content) = (dev.nbd(), vec![0; 16 << 20]);
    write(&mut nbd, &mut content, 0..100, 1);
    let first = dev.json(&["backup", "create", "vol1"]);
    assert_eq!([&first["state"], &first["repository"]], ["done", "local"]);
    let (first, before) = (first["name"].as_str().unwrap(), content.clone());
    assert!(!dev.quoin(&["volume", "show", "vol1", "--output", "json"]).ok().stdout.contains("backup~"));

    write(&mut nbd, &mut content, 50..53, 2);
    assert!(
        dev.quoin(&["backup", "create", "vol1", "second"]).ok().stdout.contains("created backup vol1@second")
    );
    assert_eq!(metric(&dev, "read_bytes_total"), (103 * EXTENT) as f64);
    assert_eq!(names(&dev.json(&["backup", "list", "vol1"])), [first, "second"]);
    assert!(export(&dev, &format!("vol1@{first}")) == before);

    let taken = dev.quoin(&["backup", "create", "vol1", "second"]).code(1).stderr;
    assert!(taken.contains("already has a backup named second") && taken.contains("hint: "), "{taken}");
    dev.quoin(&["backup", "create", "vol1", "--repository", "other"]).code(3);
    dev.quoin(&["backup", "delete", "vol1@latest"]).code(2);
    dev.quoin(&["backup", "delete", "vol1@third"]).code(3);
    dev.quoin(&["backup", "delete", &format!("vol1@{first}")]).ok();
    assert_eq!(names(&dev.json(&["backup", "list"])), ["second"]);
    assert!(
        dev.quoin(&["events"]).ok().stdout.contains("backup vol1@second to repository local is complete")
    );

    keys::provide(&dev.dir().join("keys"), &["tenant"]);
    dev.quoin(&["volume", "create", "db", "--size", "16MiB", "--encrypt", "tenant"]).ok();
    let mut secret = vec![0; 16 << 20];
    write(&mut dev.try_nbd("db").unwrap(), &mut secret, 3..9, 3);
    dev.quoin(&["snapshot", "create", "db", "monday"]).ok();
    dev.quoin(&["backup", "create", "db@monday"]).ok();
    assert_eq!(dev.json(&["backup", "list", "db"])["backups"][0]["key"], "tenant");

    drop(nbd);
    dev.interrupt().ok();
    assert!(export(&dev, "vol1@latest") == content && export(&dev, "db@monday") == secret);
}

#[test]
fn a_job_outlasts_its_mover_and_a_repository_that_is_away() {
    let dev = Dev::start(&["--size", "16MiB"]);
    let (mut nbd, mut content) = (dev.nbd(), vec![0; 16 << 20]);
    write(&mut nbd, &mut content, 0..20, 1);
    dev.quoin(&["backup", "list"]).ok();
    let (repository, away) = (dev.dir().join("backups"), dev.beside("away"));
    fs::rename(&repository, &away).unwrap();
    let job = dev.json(&["backup", "create", "vol1", "patient", "--no-wait"])["job"].clone();
    until_status_says(&dev, "the last attempt has failed");
    write(&mut nbd, &mut vec![0; 16 << 20], 0..20, 2);

    dev.signal("mover-1", Signal::STOP);
    until_status_says(&dev, "mover mover-1 no longer reports");
    assert!(dev.quoin(&["backup", "create", "vol1"]).code(1).stderr.contains("no mover is online"));
    dev.replace("mover-1", Signal::KILL);
    until_status_says(&dev, "mover mover-1 cannot use repository local");
    assert_eq!(dev.json(&["backup", "jobs"])["jobs"][0]["job"], job);

    fs::rename(&away, &repository).unwrap();
    until("the job to end", PATIENCE, || {
        let jobs = dev.try_json(&["backup", "jobs", "--all"])?;
        if jobs["jobs"][0]["state"] == "done" { Ok(()) } else { Err(jobs.to_string()) }
    });
    assert!(export(&dev, "vol1@patient") == content);
    assert_eq!(metric(&dev, "attempts_total"), 1.0);
}
