//! Copies are lost for good: what is left is kept, and a volume continues from it when its operator says so.

use crate::PATIENCE;
use quoin_e2e::processes::Signal;
use quoin_e2e::{Cluster, Dev, until};
use serde_json::{Value, json};

const MIB: u64 = 1 << 20;

fn block(value: u8) -> Vec<u8> {
    vec![value; 65_536]
}

/// Waits until `quoin status` says something.
fn until_said(dev: &Dev, words: &str) {
    until(words, PATIENCE, || {
        let problems = dev.status()["problems"].to_string();
        if problems.contains(words) { Ok(()) } else { Err(problems) }
    });
}

/// Waits until so many copies of a volume vote and are in sync, and there are no others.
fn until_in_sync(dev: &Dev, name: &str, copies: usize) {
    until("all copies to be in sync", PATIENCE, || {
        let volume = dev.json(&["volume", "show", name]);
        let replicas = volume["segments"][0]["replicas"].as_array().expect("replicas");
        let is_good = |replica: &Value| replica["role"] == "voter" && replica["health"] == "in_sync";
        if replicas.len() == copies && replicas.iter().all(is_good) {
            Ok(())
        } else {
            Err(volume.to_string())
        }
    });
}

/// The numbers of the nodes with copies of a volume.
fn holders(dev: &Dev, name: &str) -> Vec<u32> {
    let number = |replica: &Value| {
        let node = dev.json(&["node", "show", &replica["node"].to_string()]);
        node["name"].as_str().expect("a name").trim_start_matches("node-").parse().expect("node-<n>")
    };
    dev.json(&["volume", "show", name])["segments"][0]["replicas"]
        .as_array()
        .expect("replicas")
        .iter()
        .map(number)
        .collect()
}

#[test]
fn an_outdated_copy_catches_up_by_its_changes_and_outlives_the_other_one() {
    let dev = Dev::start(&["--size", "64MiB"]);
    dev.quoin(&["volume", "create", "pair", "--size", "64MiB", "--replicas", "2", "--min-replicas", "1"])
        .ok();
    let [first, second] = holders(&dev, "pair")[..] else { panic!("not two copies") };
    let (one, other) = (format!("storage-node-{first}"), format!("storage-node-{second}"));
    let mut nbd = dev.try_nbd("pair").unwrap();
    nbd.write_fua(0, &vec![1; 16 * MIB as usize]).unwrap();

    // A reboot. The write waits until the managers let the other copy continue alone.
    dev.control("stop", &one).ok();
    nbd.write_fua(0, &block(2)).unwrap();
    dev.control("start", &one).ok();
    until_in_sync(&dev, "pair", 2);
    assert_eq!(holders(&dev, "pair"), [first, second]);
    let pulled = dev.node_metric(first, "resync_pulled_bytes_total").unwrap();
    assert!(pulled < MIB as f64, "{pulled} bytes were copied");

    // During the next reboot, the other node is lost, and so is what the gateway has in memory.
    dev.control("stop", &one).ok();
    nbd.write_fua(MIB, &block(3)).unwrap();
    dev.kill(&other);
    dev.kill("gateway-1");
    dev.control("start", &one).ok();
    until_said(&dev, "`quoin volume salvage pair`");
    let refused = dev.quoin(&["node", "remove", &format!("node-{second}"), "--yes"]).code(1);
    assert!(
        refused.stderr.contains("volume salvage pair") && !refused.stderr.contains("delete"),
        "{refused:?}"
    );
    let salvaged = dev.json(&["volume", "salvage", "pair", "--yes"]);
    assert_eq!((&salvaged["lossy"], &salvaged["segments"][0]["loss"]), (&json!(true), &json!("outdated")));
    let mut nbd = until("the gateway", PATIENCE, || dev.try_nbd("pair").map_err(|error| error.to_string()));
    assert_eq!((nbd.read(0, 65_536).unwrap(), nbd.read(MIB, 65_536).unwrap()), (block(2), block(1)));
    until("a second copy on the third node", PATIENCE, || {
        let volume = dev.json(&["volume", "show", "pair"]);
        let replicas = volume["segments"][0]["replicas"].as_array().expect("replicas");
        let voters = replicas.iter().filter(|replica| replica["role"] == "voter").count();
        if voters == 2 { Ok(()) } else { Err(volume.to_string()) }
    });
}

#[test]
fn copies_that_return_after_a_salvage_take_its_history_although_theirs_is_longer() {
    let dev = Dev::start(&["--size", "64MiB"]);
    let mut nbd = dev.nbd();
    nbd.write_fua(0, &block(1)).unwrap();
    dev.quoin(&["snapshot", "create", "vol1", "early"]).ok();
    assert!(dev.quoin(&["volume", "salvage", "vol1", "--yes"]).code(1).stderr.contains("needs no salvage"));
    until_in_sync(&dev, "vol1", 3);
    dev.control("stop", "storage-node-3").ok();
    (0..8).for_each(|index| nbd.write_fua(index * MIB, &block(2)).unwrap());
    dev.quoin(&["snapshot", "create", "vol1", "late"]).ok();

    // The gateway knows what node 3 lacks, but hangs. It may still have clients, so the volume cannot be deleted.
    dev.signal("gateway-1", Signal::STOP);
    (1..=2).for_each(|number| dev.kill(&format!("storage-node-{number}")));
    dev.control("start", "storage-node-3").ok();
    until_said(&dev, "gateway gateway-1 no longer reports");
    until_said(&dev, "`quoin volume salvage vol1`");
    assert!(
        dev.quoin(&["volume", "delete", "vol1", "--yes"]).code(1).stderr.contains("may still serve clients")
    );
    assert!(dev.quoin(&["volume", "salvage", "vol1"]).code(1).stderr.contains("--yes"));
    let plan = dev.json(&["volume", "salvage", "vol1", "--dry-run"]);
    assert_eq!((&plan["salvaged"], &plan["lost_snapshots"]), (&json!(false), &json!(["late"])));
    println!("{}", dev.quoin(&["volume", "salvage", "vol1", "--yes"]).ok().stdout);
    assert!(dev.json(&["volume", "show", "vol1"])["salvaged"].is_string());
    dev.kill("gateway-1");
    (1..=2).for_each(|number| drop(dev.control("start", &format!("storage-node-{number}")).ok()));

    let mut nbd = until("the gateway", PATIENCE, || dev.try_nbd("vol1").map_err(|error| error.to_string()));
    nbd.write_fua(MIB, &block(3)).unwrap();
    until_in_sync(&dev, "vol1", 3);
    dev.kill("storage-node-3");
    let read: Vec<_> = (0..3).map(|index| nbd.read(index * MIB, 65_536).unwrap()).collect();
    assert!(read == [block(1), block(3), block(0)]);
}
