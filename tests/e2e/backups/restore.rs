//! Restores, with the mover of `quoin dev`.

use super::mover::{metric, until_status_says};
use super::{EXTENT, MIB, write};
use crate::PATIENCE;
use crate::sources::open;
use quoin_e2e::processes::Signal;
use quoin_e2e::{Cluster, Dev, Nbd, keys, until};
use serde_json::Value;
use std::fs;
use std::path::PathBuf;

const SIZE: usize = 16 << 20;

#[track_caller]
pub(super) fn assert_has(nbd: &mut Nbd, content: &[u8]) {
    for (at, expected) in (0..).step_by(MIB as usize).zip(content.chunks(MIB as usize)) {
        assert!(nbd.read(at, expected.len() as u32).unwrap() == expected, "the data at {at} differs");
    }
}

fn pins(dev: &Dev) -> Vec<Value> {
    dev.json(&["backup", "list"])["pins"].as_array().unwrap().clone()
}

pub(super) fn until_unpinned(dev: &Dev, left: usize) {
    until("pins to be removed", PATIENCE, || {
        let pins = dev.try_json(&["backup", "list"])?["pins"].take();
        if pins.as_array().unwrap().len() == left { Ok(()) } else { Err(pins.to_string()) }
    });
}

/// The packs with data, oldest first.
fn packs(dev: &Dev) -> Vec<PathBuf> {
    let entries = |dir: PathBuf| fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let mut packs: Vec<PathBuf> = entries(dev.dir().join("backups/data")).flat_map(entries).collect();
    packs.sort();
    packs
}

/// Deletes the cluster, and starts an empty one with the same repository and keys.
pub(super) fn lose_cluster(dev: &mut Dev) {
    dev.interrupt().ok();
    dev.start_again(&["--reset", "--size", "1MiB"]);
}

#[test]
fn a_new_cluster_uses_a_backup_while_it_is_restored_and_gateway_and_mover_are_killed() {
    let mut dev = Dev::start(&["--size", "1MiB"]);
    let flags = ["--size", "40GiB", "--copies", "2", "--label", "team=search"];
    dev.quoin(&[&["volume", "create", "db"], &flags[..]].concat()).ok();
    let (mut nbd, mut content, far) = (open(&dev, "db"), vec![0; SIZE], 33 << 30);
    write(&mut nbd, &mut content, 0..200, 1);
    nbd.write(far, &[7; 4096]).unwrap();
    dev.quoin(&["backup", "create", "db", "monday"]).ok();
    write(&mut nbd, &mut content, 100..102, 2);
    dev.quoin(&["backup", "create", "db", "tuesday"]).ok();
    drop(nbd);
    lose_cluster(&mut dev);

    // Without this pack, which has two extents, the restore cannot end.
    let (pack, away) = (packs(&dev).pop().unwrap(), dev.beside("pack"));
    fs::rename(&pack, &away).unwrap();
    dev.quoin(&["backup", "restore", "db@latest"]).code(2);
    dev.quoin(&["backup", "restore", "db@latest", "--to", "db", "--yes"]).code(2);
    dev.quoin(&["backup", "restore", "db@sunday", "--to", "db"]).code(3);
    let refused = dev.quoin(&["backup", "restore", "db@tuesday", "--to", "db"]).code(5).stderr;
    assert!(refused.contains("db@tuesday is incomplete: the object data/"), "{refused}");
    until_unpinned(&dev, 0);
    let volume = dev.json(&["backup", "restore", "db@latest", "--to", "db", "--allow-incomplete"]);
    assert_eq!((&volume["replicas"], &volume["labels"]["team"]), (&2.into(), &"search".into()));
    assert_eq!([&volume["source"]["name"], &volume["source"]["repository"]], ["backup db@tuesday", "local"]);
    let mut nbd = open(&dev, "db");
    assert!(nbd.read(far, 4096).unwrap() == [7; 4096]);
    assert_has(&mut nbd, &content[..6 << 20]);
    nbd.write_fua(199 * EXTENT + 100, b"written meanwhile").unwrap();
    content[(199 * EXTENT + 100) as usize..][..17].copy_from_slice(b"written meanwhile");
    assert!(nbd.read(100 * EXTENT, 4096).is_err());
    until_status_says(&dev, "a part of backup db@tuesday is lost");
    assert!(metric(&dev, "served_bytes_total") >= f64::from(6 << 20));
    until("the gauges", PATIENCE, || {
        match ["restores", "failing_restores"].map(|name| metric(&dev, name) as u64) {
            [1, 1] => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    assert!(dev.quoin(&["snapshot", "create", "db", "early"]).code(1).stderr.contains("its restore"));
    let pin = &pins(&dev)[0];
    let pin = format!("{}/{}", pin["series"].as_str().unwrap(), pin["id"].as_str().unwrap());
    assert!(dev.quoin(&["backup", "unpin", &pin, "--yes"]).code(1).stderr.contains("needs that pin"));

    dev.signal("mover-1", Signal::STOP);
    until_status_says(&dev, "no mover that is online can reach repository local");
    write(&mut nbd, &mut content, 100..101, 3);
    nbd.flush().unwrap();
    drop(nbd);
    dev.replace("gateway-1", Signal::KILL);
    fs::rename(&away, &pack).unwrap();
    let mut nbd = open(&dev, "db");
    std::thread::scope(|scope| {
        // This waits for a mover.
        scope.spawn(|| assert_has(&mut nbd, &content));
        dev.replace("mover-1", Signal::KILL);
    });
    dev.quoin(&["volume", "flatten", "db", "--wait"]).ok();
    until_unpinned(&dev, 0);
    drop(nbd);
    fs::remove_dir_all(dev.dir().join("backups/data")).unwrap();
    dev.replace("gateway-1", Signal::KILL);
    let mut nbd = open(&dev, "db");
    assert_has(&mut nbd, &content);
    assert!(nbd.read(far, 4096).unwrap() == [7; 4096]);
}

#[test]
fn a_restore_in_place_downloads_only_differences_and_can_be_undone() {
    let dev = Dev::start(&["--size", "16MiB"]);
    let (mut nbd, mut content) = (dev.nbd(), vec![0; SIZE]);
    write(&mut nbd, &mut content, 0..200, 1);
    dev.quoin(&["backup", "create", "vol1", "first"]).ok();
    write(&mut nbd, &mut content, 10..20, 2);
    dev.quoin(&["backup", "create", "vol1", "second"]).ok();
    drop(nbd);
    // Nothing that a clone inherits is on its own copies.
    dev.quoin(&["volume", "create", "clone", "--from", "vol1"]).ok();
    dev.quoin(&["backup", "restore", "vol1@second", "--in-place", "--to", "clone", "--yes", "--wait"]).ok();
    assert!(dev.json(&["volume", "show", "clone"])["source"].is_null());
    assert_has(&mut open(&dev, "clone"), &content);

    dev.quoin(&["volume", "resize", "vol1", "--size", "20MiB"]).ok();
    content.resize(20 << 20, 0);
    let (mut nbd, mut later) = (open(&dev, "vol1"), content.clone());
    for extents in [12..15, 220..222, 300..301] {
        write(&mut nbd, &mut later, extents, 3);
    }
    nbd.trim(17 * EXTENT, EXTENT as u32).unwrap();
    later[17 * EXTENT as usize..][..EXTENT as usize].fill(0);
    let restore = ["backup", "restore", "vol1@second", "--in-place", "--allow-incomplete", "--yes", "--wait"];
    assert!(dev.quoin(&restore).code(1).stderr.contains("disconnect its clients"));
    nbd.flush().unwrap();
    drop(nbd);
    assert!(dev.quoin(&restore[..5]).code(1).stderr.contains("not confirmed"));
    // All that differs is in the second backup's own pack.
    let mut older = packs(&dev);
    older.pop();
    older.iter().for_each(|pack| fs::remove_file(pack).unwrap());
    let done = dev.json(&restore);
    assert!(dev.json(&["volume", "show", "vol1"])["source"].is_null());
    assert_has(&mut dev.nbd(), &content);
    until_unpinned(&dev, 0);

    let mark = done["volumes"][0]["undo_snapshot"].as_str().unwrap();
    dev.quoin(&["volume", "rollback", "vol1", mark, "--yes", "--wait"]).ok();
    assert_has(&mut dev.nbd(), &later);

    fs::remove_dir_all(dev.dir().join("backups/manifests")).unwrap();
    let refused = dev.quoin(&restore).code(1).stderr;
    assert!(refused.contains("has failed: the object manifests/") && refused.contains("hint: "), "{refused}");
    until_unpinned(&dev, 0);
    assert_has(&mut dev.nbd(), &later);
}

#[test]
fn an_encrypted_backup_is_restored_with_any_of_its_keys_or_to_another_one() {
    let mut dev = Dev::start(&["--size", "1MiB"]);
    keys::provide(&dev.dir().join("keys"), &["old", "new", "other"]);
    dev.quoin(&["volume", "create", "db", "--size", "16MiB", "--encrypt", "old"]).ok();
    let mut content = vec![0; SIZE];
    write(&mut open(&dev, "db"), &mut content, 3..40, 1);
    dev.quoin(&["backup", "create", "db", "monday"]).ok();
    let rewrap = ["volume", "rewrap", "--from-key", "old", "--key", "new"];
    let said = dev.quoin(&rewrap).ok().stdout;
    assert!(said.contains("keep key old") && said.contains("1 backup of db in repository local"), "{said}");
    assert_eq!(dev.json(&["backup", "restore", "db@monday", "--to", "same", "--dry-run"])["key"], "new");
    dev.quoin(&["backup", "create", "db", "tuesday"]).ok();
    assert_eq!(dev.json(&rewrap)["reasons_to_keep"], serde_json::json!([]));
    dev.quoin(&["backup", "restore", "db@monday", "--in-place", "--dry-run"]).ok();
    assert!(pins(&dev).is_empty());
    // This pins the backup, and the cluster is lost before it gives that up.
    dev.quoin(&["backup", "restore", "db@monday", "--in-place"]).code(1);
    lose_cluster(&mut dev);

    let pin = &pins(&dev)[0];
    let pin = format!("{}/{}", pin["series"].as_str().unwrap(), pin["id"].as_str().unwrap());
    assert!(dev.quoin(&["backup", "unpin", &pin]).code(1).stderr.contains("pinned by volume db of cluster"));
    dev.quoin(&["backup", "unpin", &pin, "--yes"]).ok();
    dev.quoin(&["backup", "unpin", &pin, "--yes"]).code(3);

    let (key, away) = (dev.dir().join("keys/new"), dev.beside("key"));
    fs::rename(&key, &away).unwrap();
    assert_eq!(dev.json(&["backup", "restore", "db@monday", "--to", "first"])["encryption"]["key"], "old");
    assert_has(&mut open(&dev, "first"), &content);
    fs::remove_file(dev.dir().join("keys/old")).unwrap();
    let refused = dev.quoin(&["backup", "restore", "db@monday", "--to", "same"]).code(1).stderr;
    assert!(refused.contains("no gateway can use key `new`"), "{refused}");
    fs::rename(&away, &key).unwrap();

    let same = dev.json(&["backup", "restore", "db@monday", "--to", "same"]);
    let other =
        dev.json(&["backup", "restore", "db@monday", "--to", "other", "--encrypt", "other", "--wait"]);
    assert_eq!([&same["encryption"]["key"], &other["encryption"]["key"]], ["new", "other"]);
    assert_ne!(same["encryption"]["data_key_id"], other["encryption"]["data_key_id"]);
    assert_has(&mut open(&dev, "other"), &content);
    assert_has(&mut open(&dev, "same"), &content);
    dev.quoin(&["volume", "flatten", "same", "--wait"]).ok();
    write(&mut open(&dev, "same"), &mut vec![0; SIZE], 0..9, 2);
    let in_place =
        |to| dev.quoin(&["backup", "restore", "db@monday", "--in-place", "--yes", "--wait", "--to", to]);
    assert!(in_place("other").code(1).stderr.contains("same data key"));
    in_place("same").ok();
    assert_has(&mut open(&dev, "same"), &content);
}

#[test]
fn a_restore_that_is_given_up_is_no_success() {
    let dev = Dev::start(&["--size", "1MiB"]);
    write(&mut dev.nbd(), &mut vec![0; MIB as usize], 0..1, 1);
    dev.quoin(&["backup", "create", "vol1", "monday"]).ok();
    packs(&dev).iter().for_each(|pack| fs::remove_file(pack).unwrap());
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| {
            dev.quoin(&["backup", "restore", "vol1@monday", "--to", "db", "--wait", "--allow-incomplete"])
        });
        until_status_says(&dev, "a part of backup vol1@monday is lost");
        let forget = ["volume", "set", "db", "--forget-source", "--yes"];
        assert!(dev.quoin(&forget[..4]).code(1).stderr.contains("copied so far: "));
        dev.quoin(&forget).ok();
        let failed = waiting.join().unwrap().code(1).stderr;
        assert!(failed.contains("was given up"), "{failed}");
    });
    until_unpinned(&dev, 0);
}

#[test]
fn a_restore_that_is_given_up_while_another_is_awaited_is_no_success() {
    let mut dev = Dev::start(&["--size", "1MiB"]);
    for name in ["first", "second"] {
        dev.quoin(&["volume", "create", name, "--size", "1MiB"]).ok();
        write(&mut open(&dev, name), &mut vec![0; MIB as usize], 0..1, 1);
        dev.quoin(&["backup", "create", name, "monday"]).ok();
    }
    packs(&dev).iter().for_each(|pack| fs::remove_file(pack).unwrap());
    lose_cluster(&mut dev);
    std::thread::scope(|scope| {
        let waiting =
            scope.spawn(|| dev.quoin(&["backup", "restore", "--all", "--wait", "--allow-incomplete"]));
        for name in ["second", "first"] {
            until_status_says(&dev, &format!("a part of backup {name}@monday is lost"));
            dev.quoin(&["volume", "set", name, "--forget-source", "--yes"]).ok();
        }
        let ran = waiting.join().unwrap().code(1);
        assert!(ran.stderr.contains("the restore of volume second was given up"), "{ran:?}");
    });
}

#[test]
fn a_backup_that_lacks_objects_is_passed_over_and_its_volume_lives_on_in_the_new_cluster() {
    let mut dev = Dev::start(&["--size", "1MiB"]);
    dev.quoin(&["volume", "create", "db", "--size", "16MiB"]).ok();
    let mut content = vec![0; SIZE];
    write(&mut open(&dev, "db"), &mut content, 0..4, 1);
    dev.quoin(&["backup", "create", "db", "whole"]).ok();
    write(&mut open(&dev, "db"), &mut content.clone(), 0..4, 2);
    dev.quoin(&["backup", "create", "db", "torn"]).ok();
    fs::remove_file(packs(&dev).pop().unwrap()).unwrap();
    lose_cluster(&mut dev);

    let latest = ["backup", "restore", "db@latest", "--to", "other", "--dry-run"];
    assert_eq!(dev.json(&latest)["backup"], "whole");
    assert!(super::mover::export(&dev, "db@latest") == content);
    assert_eq!(dev.json(&["standby", "create", "db", "--to", "spare"])["volumes"][0]["backup"], "whole");
    until_status_says(&dev, "a part of backup db@torn is lost");
    let ran = dev.quoin(&["standby", "promote", "spare", "--force"]).ok();
    assert!(
        ran.stdout.contains("to backup whole") && ran.stderr.contains("db@torn is incomplete"),
        "{ran:?}"
    );
    assert_has(&mut open(&dev, "spare"), &content);
    for flag in ["--dry-run", "--wait"] {
        let ran = dev.quoin(&["backup", "restore", "--all", flag]).ok();
        assert!(
            ran.stdout.contains("from backup whole") && ran.stderr.contains("db@torn is incomplete"),
            "{ran:?}"
        );
    }
    assert_has(&mut open(&dev, "db"), &content);
    dev.quoin(&["backup", "create", "db", "later"]).ok();
    assert_eq!(dev.json(&latest)["backup"], "later");
    // Two series have the name now. A drill takes the one that lives on.
    assert_eq!(super::drill::drill(&dev, &["db"]).ok().json()["drills"][0]["name"], "later");

    let head = super::policies::objects(&dev, "heads").remove(0);
    let unreadable = dev.dir().join(format!("backups/heads/{}.1", quoin_types::ClusterId([7; 16])));
    fs::create_dir(&unreadable).unwrap();
    fs::write(unreadable.join(head.file_name().unwrap()), "rubbish").unwrap();
    let said = dev.quoin(&["standby", "create", "--all", "--prefix", "other"]).code(1).stderr;
    assert!(said.contains("a volume may be missing"), "{said}");

    // For a third cluster, both series are another site's.
    fs::remove_dir_all(unreadable).unwrap();
    lose_cluster(&mut dev);
    assert_eq!(dev.json(&["standby", "create", "db"])["volumes"][0]["backup"], "later");
}
