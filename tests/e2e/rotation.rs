//! A copy is filled while clients write, snapshots are taken and the oldest is deleted.

use crate::PATIENCE;
use quoin_e2e::load::{Load, Plan};
use quoin_e2e::{Cluster, Dev, until};
use std::fs;

const MIB: u64 = 1 << 20;
/// The clients' part of the volume, 2 MiB at its beginning, and the part that only the first copy has to bring.
const PLAN: Plan = Plan { clients: 2, blocks: 512, reads_of_ten: 3, flush_every: 50, ..Plan::PLAIN };
const COLD: std::ops::Range<u64> = 8 * MIB..32 * MIB;

#[test]
fn a_copy_finishes_although_no_snapshot_lives_long_enough_to_be_copied() {
    let dev = Dev::start(&["--size", "64MiB"]);
    let mut nbd = dev.nbd();
    COLD.step_by(MIB as usize).for_each(|offset| nbd.write(offset, &vec![7; MIB as usize]).unwrap());
    dev.quoin(&["volume", "set-copies", "vol1", "2"]).ok();
    let replicas =
        || dev.json(&["volume", "show", "vol1"])["segments"][0]["replicas"].as_array().cloned().unwrap();
    let holders: Vec<_> = replicas().into_iter().filter(|replica| replica["role"] == "voter").collect();
    let nodes = dev.status()["nodes"].as_array().cloned().unwrap();
    let spare =
        nodes.iter().find(|node| holders.iter().all(|replica| replica["node"] != node["id"])).unwrap();
    let process = format!("storage-{}", spare["name"].as_str().unwrap());
    let config = dev.dir().join(format!("config/{process}.toml"));
    fs::write(&config, format!("resync_rate = '2MiB'\n{}", fs::read_to_string(&config).unwrap())).unwrap();
    dev.control("stop", &process).ok();
    dev.control("start", &process).ok();
    dev.until_healthy();

    let load = Load::start(dev.nbd_address(), "vol1", PLAN);
    dev.quoin(&["snapshot", "create", "vol1", "s0"]).ok();
    dev.quoin(&["volume", "set-copies", "vol1", "3", "--no-wait"]).ok();
    let mut taken = 0;
    until("the third copy", 2 * PATIENCE, || {
        taken += 1;
        dev.quoin(&["snapshot", "create", "vol1", &format!("s{taken}")]).ok();
        dev.quoin(&["snapshot", "delete", "vol1", &format!("s{}", taken - 1)]).ok();
        let replicas = replicas();
        let voters = replicas.iter().filter(|replica| replica["role"] == "voter").count();
        if voters == 3 { Ok(()) } else { Err(format!("{replicas:?}")) }
    });
    println!("{taken} snapshots were taken meanwhile");
    assert!(taken > 2, "the copy must take longer than a snapshot lives");
    let work = load.stop();
    assert_eq!(work.errors, [""; 0]);
    work.verify(&mut nbd);
}
