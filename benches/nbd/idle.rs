//! What a cluster costs while there are no requests. The volume stays attached.

use crate::counts::Threads;
use crate::servers::{GATEWAY, NODES};
use benches::usage::{Usage, come_to_rest};
use quoin_e2e::clock::{now, think};
use quoin_e2e::{Cluster, Dev};
use std::time::Duration;

const MANAGERS: [&str; 3] = ["cluster-manager-1", "cluster-manager-2", "cluster-manager-3"];
const REST: Duration = Duration::from_secs(10);

pub(crate) fn measure(dev: &Dev) {
    come_to_rest(&dev.dir());
    let groups = [
        ("all processes", Usage::pids(&dev.dir())),
        ("the gateway", vec![dev.pid_of(GATEWAY)]),
        ("3 storage nodes", NODES.map(|name| dev.pid_of(name)).to_vec()),
        ("3 cluster managers", MANAGERS.map(|name| dev.pid_of(name)).to_vec()),
    ];
    let groups = groups.map(|(name, pids)| (name, pids.into_iter().map(Threads::watch).collect::<Vec<_>>()));
    let begun = now();
    think(REST);
    println!();
    for (name, processes) in groups {
        let cpu_ns: u64 = processes.iter().flat_map(Threads::used).map(|thread| thread.cpu_ns).sum();
        let percent = 100.0 * cpu_ns as f64 / begun.elapsed().as_nanos() as f64;
        println!("idle, {name}: {percent:.2} % of one core");
    }
}
