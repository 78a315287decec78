//! What snapshots and clones cost their readers, beside the volume that they were made from.

use crate::servers::{Server, bytes};
use crate::workload::{Mode, Workload};
use crate::{Options, in_turns};
use benches::usage::come_to_rest;
use benches::{BLOCK, grouped, milliseconds, owned, percent, percentile, print_table};
use quoin_e2e::clock::now;
use quoin_e2e::{Cluster, Dev};
use quoin_types::random::Random;
use std::time::Duration;

const SNAPSHOTS: u32 = 1000;
/// Without writes, a snapshot would keep nothing, and reads of the oldest would never have to look at the others.
const WRITES_PER_SNAPSHOT: u32 = 8;
const READS: [&str; 3] = ["randread 4k x1", "randread 4k x32", "read 1m x8"];

/// The volume of mode `flush` must be full of data.
pub(crate) fn measure(options: &Options, dev: &Dev) {
    let volume = Mode::Flush.volume();
    let oldest = format!("{volume}@0");
    take_snapshots(dev, volume);
    dev.quoin(&["volume", "create", "clone", "--from", &oldest]).ok();
    come_to_rest(&dev.dir());
    let servers = [volume, &oldest, "clone"].map(|export| Server::export(dev, export));
    let mut table = vec![owned(&["", "the volume", "its oldest snapshot", "the clone"])];
    table.extend(READS.map(|name| compare(options, &servers.each_ref(), Workload::named(name))));
    println!();
    print_table(&table);
    create_large_volumes(dev);
}

fn compare(options: &Options, servers: &[&Server], workload: &Workload) -> Vec<String> {
    let measured = in_turns(options, servers, workload);
    let cells = measured.iter().enumerate().map(|(index, one)| {
        let tail = milliseconds(Duration::from_secs_f64(one.latencies_us[1] / 1e6));
        let cell = format!("{}/s ({tail})", grouped(one.per_second));
        if index == 0 {
            cell
        } else {
            format!("{cell}, {}", percent(one.per_second / measured[0].per_second))
        }
    });
    [workload.title.to_owned()].into_iter().chain(cells).collect()
}

fn take_snapshots(dev: &Dev, volume: &str) {
    let (mut nbd, mut random) = (dev.nbd(), Random::split(0, 0));
    for number in 0..SNAPSHOTS {
        dev.quoin(&["snapshot", "create", volume, &number.to_string()]).ok();
        for _ in 0..WRITES_PER_SNAPSHOT {
            let offset = random.below(bytes() / BLOCK as u64) * BLOCK as u64;
            nbd.write(offset, &[1; BLOCK]).expect("a write");
        }
    }
}

fn create_large_volumes(dev: &Dev) {
    const ROUNDS: u32 = 5;
    dev.quoin(&["volume", "create", "large", "--size", "1TiB"]).ok();
    dev.quoin(&["snapshot", "create", "large", "source"]).ok();
    let kinds = [["--size", "1TiB"], ["--from", "large@source"]];
    let mut times = [const { Vec::new() }; 2];
    for round in 0..ROUNDS {
        for (kind, [flag, value]) in kinds.into_iter().enumerate() {
            let name = format!("large-{kind}-{round}");
            let begun = now();
            dev.quoin(&["volume", "create", &name, flag, value]).ok();
            dev.try_nbd(&name).and_then(|mut nbd| nbd.read(0, BLOCK as u32)).expect("a first read");
            times[kind].push(begun.elapsed());
        }
    }
    let [empty, clone] = times.map(|mut times: Vec<Duration>| {
        times.sort_unstable();
        milliseconds(percentile(&times, 0.5))
    });
    println!("\nfrom `volume create` to the first read, 1 TiB: an empty volume {empty}, a clone {clone}");
}
