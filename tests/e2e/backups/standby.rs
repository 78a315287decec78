//! Two clusters with one repository: standbys, planned moves, forced promotions and failback.

use super::mover::{metric, until_status_says};
use super::policies::{objects, run};
use super::restore::{assert_has, until_unpinned};
use super::{EXTENT, write};
use crate::PATIENCE;
use crate::sources::open;
use quoin_e2e::command::binary;
use quoin_e2e::load::{Load, Plan};
use quoin_e2e::{Cluster, Dev, files, http, keys, until};
use serde_json::Value;
use std::fs;

const SIZE: usize = 16 << 20;

/// The second site's mover uses the first one's repository.
fn two_sites() -> (Dev, Dev) {
    let options = ["--size", "1MiB"];
    let first = Dev::start(&options);
    let second = first.start_beside(binary(), &options);
    let file = |dev: &Dev| dev.dir().join("config/mover-1.toml");
    let [theirs, own] = [&first, &second].map(|dev| fs::read_to_string(file(dev)).unwrap());
    let start = |config: &str| config.find("[repositories").unwrap();
    second.control("stop", "mover-1").ok();
    fs::write(file(&second), [&own[..start(&own)], &theirs[start(&theirs)..]].concat()).unwrap();
    start_mover(&second);
    (first, second)
}

fn start_mover(dev: &Dev) {
    dev.control("start", "mover-1").ok();
    assert_eq!(dev.quoin(&["backup", "list"]).stderr, "");
}

/// Waits until the standby `db` has all of a backup, and its snapshot.
fn until_reached(dev: &Dev, backup: &str) -> Value {
    until_nth_reached(dev, 0, backup)
}

fn until_nth_reached(dev: &Dev, index: usize, backup: &str) -> Value {
    until(backup, PATIENCE, || match dev.try_json(&["standby", "list"])?["standbys"][index].take() {
        standby if standby["backup"]["name"] == backup && standby["copying"].is_null() => Ok(standby),
        standby => Err(standby.to_string()),
    })
}

/// How many extents a cluster has downloaded.
fn downloaded(dev: &Dev) -> u64 {
    metric(dev, "served_bytes_total") as u64 / EXTENT
}

fn manager_metric(dev: &Dev, name: &str) -> f64 {
    http::metric(dev.admin("cluster-manager-1"), &format!("quoin_manager_{name}")).unwrap()
}

#[track_caller]
fn assert_refuses(dev: &Dev, arguments: &[&str], words: &str) {
    let error = dev.quoin(arguments).code(1).stderr;
    assert!(error.contains(words) && error.contains("hint: "), "{error}");
}

#[track_caller]
fn assert_closed(dev: &Dev, words: &str) {
    let error = dev.try_nbd("db").err().expect("it admits no clients").to_string();
    assert!(error.contains(words), "{error}");
}

#[test]
fn a_planned_move_loses_no_write() {
    let (first, second) = two_sites();
    first.quoin(&["volume", "create", "db", "--size", "16MiB"]).ok();
    let plan = Plan { clients: 2, blocks: 2048, ..Plan::PLAIN };
    let load = Load::start(first.nbd_address(), "db", plan);
    load.until_more(200, PATIENCE);
    first.quoin(&["backup", "create", "db", "monday"]).ok();
    assert_eq!(second.json(&["standby", "create", "--all"])["volumes"][0]["backup"], "monday");
    first.quoin(&["backup", "create", "db", "tuesday"]).ok();
    until_reached(&second, "tuesday");
    assert_closed(&second, "is a standby");
    assert_refuses(&second, &["standby", "promote", "db"], "is not final");
    assert_refuses(&first, &["volume", "demote", "db"], "disconnect its clients");

    // None of these writes is flushed, or in a backup.
    load.until_more(200, PATIENCE);
    let work = load.stop();
    assert_eq!(work.errors, [""; 0]);
    first.quoin(&["volume", "demote", "db"]).ok();
    first.quoin(&["volume", "demote", "db", "--undo"]).ok();
    assert_refuses(&second, &["standby", "promote", "db"], "is not final");
    first.quoin(&["volume", "resize", "db", "--size", "20MiB"]).ok();
    open(&first, "db").write(19 << 20, b"the last write").unwrap();

    first.quoin(&["volume", "demote", "db"]).ok();
    assert_eq!(second.json(&["standby", "promote", "db"])["volumes"][0]["final"], true);
    let mut nbd = second.try_nbd("db").unwrap();
    work.verify(&mut nbd);
    assert_eq!(nbd.read(19 << 20, 14).unwrap(), b"the last write");
    assert_refuses(&first, &["volume", "demote", "db", "--undo"], "stays demoted");
    assert_closed(&first, "was demoted");
    assert_eq!(
        [&first, &second].map(|dev| dev.json(&["volume", "show", "db"])["role"].take()),
        ["demoted", "primary"]
    );
}

#[test]
fn a_forced_promotion_is_noticed_at_the_old_site_and_a_failback_downloads_only_differences() {
    let (first, second) = two_sites();
    first.quoin(&["volume", "create", "db", "--size", "16MiB"]).ok();
    let (mut old, mut content) = (open(&first, "db"), vec![0; SIZE]);
    write(&mut old, &mut content, 0..200, 1);
    first.quoin(&["backup", "create", "db", "monday"]).ok();
    second.quoin(&["standby", "create", "db"]).ok();
    until_reached(&second, "monday");
    write(&mut old, &mut content, 10..15, 2);
    first.quoin(&["backup", "create", "db", "tuesday"]).ok();
    let behind = until_reached(&second, "tuesday")["behind_seconds"].as_f64().unwrap();
    assert_eq!(downloaded(&second), 205);
    assert!(
        (behind..behind + 60.0).contains(&manager_metric(&second, "standby_behind_seconds{volume=\"db\"}"))
    );

    // The old site is only cut off, so its client goes on.
    let mut stranded = content.clone();
    write(&mut old, &mut stranded, 20..23, 3);
    second.quoin(&["standby", "promote", "db", "--force"]).ok();
    let mut new = second.try_nbd("db").unwrap();
    assert_has(&mut new, &content);
    write(&mut new, &mut content, 198..202, 4);
    until_status_says(&first, "a standby of volume db was promoted");
    assert_eq!(manager_metric(&first, "volumes_promoted_elsewhere"), 1.0);
    write(&mut old, &mut stranded, 23..24, 5);
    drop(old);

    assert!(first.quoin(&["standby", "create", "db", "--in-place"]).code(3).stderr.contains("there first"));
    second.quoin(&["backup", "create", "db", "wednesday"]).ok();
    assert_refuses(&first, &["standby", "create", "db"], "already exists");
    assert_refuses(&first, &["standby", "create", "db", "--in-place"], "not confirmed");
    let created = first.json(&["standby", "create", "db", "--in-place", "--yes"]);
    until_reached(&first, "wednesday");
    assert_eq!(downloaded(&first), 4 + 4);
    let mark = created["volumes"][0]["undo_snapshot"].as_str().unwrap();
    assert_has(&mut open(&first, &format!("db@{mark}")), &stranded);

    write(&mut new, &mut content, 30..32, 6);
    drop(new);
    second.quoin(&["volume", "demote", "db"]).ok();
    first.quoin(&["standby", "promote", "db"]).ok();
    first.quoin(&["volume", "flatten", "db", "--wait"]).ok();
    assert_eq!(downloaded(&first), 4 + 4 + 2);
    assert_has(&mut first.try_nbd("db").unwrap(), &content);
    assert_eq!(manager_metric(&first, "volumes_promoted_elsewhere"), 0.0);

    // The second site follows again, but not from the backups that are older than its own data.
    let follow = ["standby", "create", "db", "--in-place", "--yes"];
    assert_refuses(&second, &follow, "has not backed up db since");
    first.quoin(&["backup", "create", "db", "thursday"]).ok();
    second.quoin(&follow).ok();
    until_reached(&second, "thursday");
    assert_eq!(downloaded(&second), 205);
    until_unpinned(&second, 1);
}

#[test]
fn an_encrypted_standby_keeps_its_own_key_and_is_promoted_without_the_repository() {
    let (mut first, second) = two_sites();
    keys::provide(&first.dir().join("keys"), &["old", "new"]);
    first.quoin(&["volume", "create", "db", "--size", "16MiB", "--encrypt", "old"]).ok();
    let (mut nbd, mut content) = (open(&first, "db"), vec![0; SIZE]);
    write(&mut nbd, &mut content, 0..20, 1);
    first.quoin(&["backup", "create", "db", "monday"]).ok();
    assert_refuses(&second, &["standby", "create", "db"], "no gateway can use key `old`");
    keys::provide(&second.dir().join("keys"), &["old"]);
    second.quoin(&["standby", "create", "db"]).ok();

    first.quoin(&["volume", "rewrap", "db", "--key", "new"]).ok();
    write(&mut nbd, &mut content, 5..8, 2);
    first.quoin(&["backup", "create", "db", "tuesday"]).ok();
    until_reached(&second, "tuesday");
    write(&mut nbd, &mut content.clone(), 0..1, 3);
    first.kill_everything();
    second.control("stop", "mover-1").ok();
    until_status_says(&second, "standby db falls behind: no mover");
    assert_eq!(manager_metric(&second, "standbys_stuck"), 1.0);

    assert!(second.quoin(&["standby", "promote", "db"]).stderr.contains("--force uses backup tuesday"));
    assert_refuses(&second, &["standby", "promote", "db", "--force"], "not confirmed");
    assert_eq!(second.json(&["standby", "promote", "db", "--force", "--yes"])["volumes"][0]["offline"], true);
    assert_has(&mut second.try_nbd("db").unwrap(), &content);
    start_mover(&second);
    until("the notice to be written", PATIENCE, || match second.quoin(&["events"]).answered()?.stdout {
        events if events.contains("the promotion of db in repository local was written") => Ok(()),
        events => Err(events),
    });
    until_unpinned(&second, 0);
}

#[test]
fn a_standby_whose_volume_was_replaced_is_only_promoted_once_it_follows_the_new_one() {
    let (first, second) = two_sites();
    first.quoin(&["volume", "create", "db", "--size", "16MiB"]).ok();
    first.quoin(&["backup", "create", "db", "monday"]).ok();
    second.quoin(&["standby", "create", "db"]).ok();
    until_reached(&second, "monday");
    first.quoin(&["backup", "restore", "db@monday", "--to", "new", "--wait"]).ok();
    first.quoin(&["volume", "rename", "db", "old"]).ok();
    first.quoin(&["volume", "rename", "new", "db"]).ok();
    let mut content = vec![0; SIZE];
    write(&mut open(&first, "db"), &mut content, 0..4, 1);
    first.quoin(&["backup", "create", "db", "tuesday"]).ok();

    assert_refuses(&second, &["standby", "promote", "db", "--force"], "was replaced");
    second.quoin(&["standby", "create", "db", "--in-place", "--yes"]).ok();
    until_reached(&second, "tuesday");
    assert!(second.quoin(&["standby", "create", "--all"]).ok().stdout.contains("no further volume"));
    second.quoin(&["standby", "promote", "db", "--force"]).ok();
    assert_has(&mut second.try_nbd("db").unwrap(), &content);
}

#[test]
fn an_incomplete_backup_takes_its_whole_group_back() {
    const GROUP: [&str; 2] = ["db", "db-log"];
    let (first, second) = two_sites();
    for volume in GROUP {
        first.quoin(&["volume", "create", volume, "--size", "1MiB"]).ok();
    }
    // Only a policy backs up a group. This returns the name and the content of the run that `command` causes.
    let back_up = |number: usize, command: &str| {
        let mut content = vec![0; 1 << 20];
        for volume in GROUP {
            write(&mut open(&first, volume), &mut content, 0..4, number as u64);
        }
        run(&first, command);
        let [name, _] = GROUP.map(|volume| {
            until("the policy's backup", PATIENCE, || {
                let listed = first.try_json(&["backup", "list", volume])?;
                listed["backups"][number - 1]["name"]
                    .as_str()
                    .map(str::to_owned)
                    .ok_or_else(|| listed.to_string())
            })
        });
        (name, content)
    };
    let (whole, content) =
        back_up(1, "policy set rare --every 366d --keep 9 --prefix db --group --repository local");
    second.quoin(&["standby", "create", "--all"]).ok();
    until_reached(&second, &whole);
    until_nth_reached(&second, 1, &whole);
    second.control("stop", "mover-1").ok();
    // A new member makes the whole group due. It has no data, so the last pack is the log's.
    let (torn, _) = back_up(2, "volume create db-new --size 1MiB");
    fs::remove_file(objects(&first, "data").pop().unwrap()).unwrap();
    start_mover(&second);
    until_status_says(&second, &format!("a part of backup db-log@{torn} is lost"));
    until_reached(&second, &torn);

    let ran = second.quoin(&["standby", "promote", "--all", "--force", "--yes"]).ok();
    assert!(ran.stderr.contains(&format!("db-log@{torn} is incomplete")), "{ran:?}");
    for volume in GROUP {
        assert_has(&mut open(&second, volume), &content);
        second.quoin(&["volume", "delete", volume, "--force", "--yes"]).ok();
    }

    // New standbys go back together too, although the new member has only the later instant.
    let created = second.json(&["standby", "create", "--all"]);
    for (index, volume) in GROUP.into_iter().enumerate() {
        assert_eq!(created["volumes"][index]["volume"], volume);
        assert_eq!(created["volumes"][index]["backup"], whole, "{volume}");
    }
}

#[test]
fn a_standby_gets_its_lost_blocks_back_without_a_new_backup() {
    let (first, second) = two_sites();
    second.quoin(&["volume", "delete", "vol1", "--now", "--yes", "--force"]).ok();
    first.quoin(&["volume", "create", "db", "--size", "4MiB"]).ok();
    let mut content = vec![0; 4 << 20];
    write(&mut open(&first, "db"), &mut content, 0..64, 1);
    first.quoin(&["backup", "create", "db", "monday"]).ok();
    second.json(&["standby", "create", "--all"]);
    until_reached(&second, "monday");
    until("the maps of vol1 to be deleted", 2 * PATIENCE, || {
        let disks = (1..=3).map(|node| second.dir().join(format!("data/storage-node-{node}")));
        let maps =
            disks.flat_map(|disk| files::entries(&disk)).filter(|path| path.file_stem().unwrap() == "map");
        let maps = Vec::from_iter(maps);
        if maps.len() == 3 { Ok(()) } else { Err(format!("{maps:?}")) }
    });
    crate::lost_blocks::destroy_map_block(&second, 1);
    second.quoin(&["volume", "verify", "db"]).code(5);
    until("the standby to be whole again", 2 * PATIENCE, || {
        let verified = second.quoin(&["volume", "verify", "db"]);
        if verified.code == Some(0) { Ok(()) } else { Err(verified.stdout + &verified.stderr) }
    });
    until_reached(&second, "monday");
    second.quoin(&["standby", "promote", "db", "--force", "--yes"]).ok();
    assert_has(&mut open(&second, "db"), &content);
}
