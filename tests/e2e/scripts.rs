//! What scripts and newcomers rely on: commands that can be repeated, the space that is left, and the README.

use crate::PATIENCE;
use quoin_e2e::manual::{example, shell};
use quoin_e2e::{Cluster, Dev, Ran, until};
use std::fs;
use std::os::unix::fs::symlink;

fn quoin(dev: &Dev, line: &str) -> Ran {
    dev.quoin(&line.split(' ').collect::<Vec<_>>())
}

#[test]
fn a_repeated_command_succeeds_only_if_the_thing_is_as_asked_and_says_what_it_has_changed() {
    let dev = Dev::start(&["--size", "1MiB"]);
    let key = format!("key generate --to {}", dev.beside("main.key").display());
    let again = |line: &str| quoin(&dev, &format!("{line} --if-not-exists --output json"));
    for line in [
        "volume create db --size 1GiB --label team=web --iops 500",
        "snapshot create db@monday",
        "snapshot create db@tuesday vol1@tuesday",
        "volume create trial --from db@monday",
        "volume create now --from db --flatten",
        &key,
    ] {
        assert_eq!([(); 2].map(|()| again(line).ok().json()["changed"].clone()), [true, false], "{line}");
        quoin(&dev, line).code(1);
    }
    fs::write(dev.beside("main.key"), "precious").unwrap();
    for (line, why) in [
        ("volume create db --size 2GiB", "its size is 1 GiB"),
        ("volume create db --size 1GiB --encrypt main", "not encrypted"),
        ("volume create trial --from db@tuesday", "not created from that source"),
        ("snapshot create db@monday vol1@monday", "not together with the others"),
        (&key, "not a key file"),
    ] {
        let said = again(line).code(1).stderr;
        assert!(said.contains(why), "{line}: {said}");
    }
    assert_eq!(fs::read(dev.beside("main.key")).unwrap(), b"precious");
}

#[test]
fn df_and_the_lists_show_the_room_the_bin_the_last_backup_and_the_claim() {
    let dev = Dev::start(&["--size", "64MiB"]);
    quoin(&dev, "volume create pvc-1 --size 1GiB --label namespace=shop --label claim=orders").ok();
    for (volume, bytes) in [("pvc-1", 8 << 20), ("vol1", 1 << 20)] {
        let mut nbd = dev.try_nbd(volume).unwrap();
        nbd.write_fua(0, &vec![7; bytes]).unwrap();
        nbd.disconnect().unwrap();
    }
    quoin(&dev, "backup create pvc-1 monday").ok();
    let list = quoin(&dev, "volume list").ok().stdout;
    let row = |name: &str| list.lines().find(|line| line.contains(name)).unwrap();
    assert!(row("pvc-1").ends_with("Z  shop/orders") && row("vol1").contains("never"), "{list}");

    quoin(&dev, "volume rename pvc-1 orders").ok();
    for name in ["pvc-1", "pvc-1@monday", "orders", "orders@monday"] {
        let listed = dev.json(&["backup", "list", name]);
        assert_eq!(listed["backups"][0]["claim"], "shop/orders", "{name}");
    }
    assert_eq!(dev.json(&["backup", "list", "orders@tuesday"])["backups"], serde_json::json!([]));

    quoin(&dev, "volume delete vol1 --yes").ok();
    let space = until("the space to be reported", PATIENCE, || {
        let space = dev.try_json(&["df"])?;
        let is_complete =
            space["bin"]["used_bytes"] == 3 << 20 && space["volumes"][0]["used_bytes"] == 24 << 20;
        if is_complete { Ok(space) } else { Err(space.to_string()) }
    });
    let least =
        space["disks"].as_array().unwrap().iter().map(|disk| disk["free_bytes"].as_u64().unwrap()).min();
    assert!(
        space["pools"][0]["room_bytes"].as_u64().unwrap().abs_diff(least.unwrap()) < 256 << 20,
        "{space}"
    );
    assert!(quoin(&dev, "df").ok().stdout.contains("The bin has 1 volume, with 3 MiB."));
}

#[test]
fn the_readme_can_be_tried_word_for_word_even_if_the_node_is_slow_to_catch_up() {
    // The example writes 1 GiB, so this takes longer than a drill waits for a cluster that makes no progress.
    let dev = Dev::start_with_defaults(&["--set=storage-node.resync_rate=24MiB"]);
    symlink(dev.dir(), dev.beside("quoin-dev")).unwrap();
    fs::create_dir_all(dev.beside("target/release")).unwrap();
    symlink(std::path::absolute(dev.program()).unwrap(), dev.beside("target/release/quoin")).unwrap();
    let script = example("README.md", "dev kill").replace("127.0.0.1:10809", &dev.nbd_address().to_string());
    fs::write(dev.beside("try.sh"), script).unwrap();
    // The drill asks before it causes faults, so it needs a terminal.
    let on_terminal = "echo y | script --quiet --return --command 'sh -e try.sh' /dev/null";
    let said = shell(&dev.beside(""), on_terminal, 8 * PATIENCE).ok().stdout;
    assert!(said.contains("have caught up") && said.contains("passed"), "{said}");
}
