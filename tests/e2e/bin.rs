//! Deleted volumes in the bin, with real data.

use crate::PATIENCE;
use quoin_e2e::{Cluster, Dev, Ran, until};
use serde_json::json;
use std::ops::Range;

const MIB: usize = 1 << 20;

fn run(dev: &Dev, line: &str) -> Ran {
    dev.quoin(&Vec::from_iter(line.split(' ')))
}

fn names(dev: &Dev) -> Result<Vec<String>, String> {
    let all = dev.try_json(&["volume", "list", "--all"])?;
    Ok(all["volumes"]
        .as_array()
        .unwrap()
        .iter()
        .map(|one| one["name"].as_str().unwrap().to_owned())
        .collect())
}

fn until_left(dev: &Dev, expected: &[&str]) {
    until("the volumes that are left", PATIENCE, || {
        let names = names(dev)?;
        if names == expected { Ok(()) } else { Err(format!("{names:?}")) }
    });
}

#[test]
fn a_volume_that_a_script_has_deleted_comes_back_with_its_data_and_snapshots() {
    let mut dev = Dev::start(&["--size", "64MiB"]);
    let mut client = dev.nbd();
    client.write(0, &vec![1; MIB]).unwrap();
    run(&dev, "snapshot create vol1 monday").ok();
    client.write_fua(0, &vec![2; 2 * MIB]).unwrap();
    drop(client);
    assert!(run(&dev, "volume delete vol1").ok().stdout.contains("`quoin volume undelete vol1~1`"));
    assert!(dev.try_nbd("vol1").is_err() && dev.try_nbd("vol1~1").is_err());
    assert_eq!(dev.json(&["volume", "list"])["volumes"], json!([]));
    assert!(run(&dev, "volume list --all").ok().stdout.contains("in the bin"));
    assert!(run(&dev, "volume delete vol1~1 --yes").code(1).stderr.contains("--now"));

    dev.kill_everything();
    dev.start_again(&[]);
    run(&dev, "volume undelete vol1~1 orders").ok();
    assert!(dev.try_nbd("orders").unwrap().read(0, 2 << 20).unwrap() == vec![2; 2 * MIB]);
    assert!(dev.try_nbd("orders@monday").unwrap().read(0, 1 << 20).unwrap() == vec![1; MIB]);

    let deleted = dev.json(&["volume", "delete", "orders", "--keep-snapshots", "--now", "--force"]);
    assert_eq!(deleted, json!({ "deleted": "orders", "in_bin_as": null, "retained_as": "orders~1" }));
    run(&dev, "volume undelete orders").code(3);
    assert!(run(&dev, "volume delete orders~1").code(1).stderr.contains("This deletion is final"));
    run(&dev, "volume delete orders~1 --yes").ok();
    run(&dev, "volume show orders~1").code(3);
}

#[test]
fn the_bin_gives_way_to_writes_and_is_emptied_after_its_time() {
    let dev = Dev::start(&["--size", "1GiB", "--set", "storage-node.capacity=512MiB"]);
    let fill = |volume: &str, mibs: Range<u64>| {
        let mut client = dev.try_nbd(volume).unwrap();
        mibs.for_each(|at| client.write(at << 20, &vec![7; MIB]).unwrap());
        client.flush().unwrap();
    };
    run(&dev, "volume create old --size 1GiB").ok();
    fill("old", 0..300);
    run(&dev, "volume delete old").ok();
    assert_eq!(names(&dev).unwrap(), ["old~2", "vol1"]);
    // This passes 80 %. The rest of so small a disk would be full before the next heartbeats.
    fill("vol1", 0..130);
    until_left(&dev, &["vol1"]);
    fill("vol1", 130..300);
    assert!(run(&dev, "events").ok().stdout.contains("old~2 has left the bin early, because the disk of"));

    dev.restart_with("cluster-manager-1", "keep_in_bin", Some("\"2s\""));
    assert_eq!(dev.json(&["volume", "delete", "vol1", "--force"])["in_bin_as"], "vol1~1");
    until_left(&dev, &[]);
}
