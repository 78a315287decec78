//! How a gateway spreads two busy volumes over its threads, and what that costs.

use crate::counts::Threads;
use crate::servers::{GATEWAY, Server};
use crate::workload::{Mode, Workload};
use crate::{Options, SIZE, fio};
use benches::usage::come_to_rest;
use benches::{owned, print_table};
use quoin_e2e::clock::{now, until};
use quoin_e2e::processes::ThreadUsage;
use quoin_e2e::{Cluster, Dev};
use std::thread;
use std::time::Duration;

const SECOND_VOLUME: &str = "second";
/// Each with the number of busy volumes.
const LINES: [(&str, usize); 5] = [
    ("randwrite 4k x32", 2),
    ("randread 4k x32", 2),
    ("write 1m x8", 2),
    ("read 1m x8", 2),
    ("randwrite 4k x32", 1),
];
/// With two busy volumes: the largest share of one thread, and the most that a request may cost, compared with one
/// thread.
const SHARE_MAX: f64 = 0.6;
const COST_MAX: f64 = 1.15;
const IDLE_TIME: Duration = Duration::from_secs(3);

/// The sums of all turns of one line.
#[derive(Clone, Copy, Default)]
struct Sums {
    ios: f64,
    per_second: f64,
    cpu_ns: f64,
    busiest_ns: f64,
}

/// The volume of mode `flush` must be full of data.
pub(crate) fn measure(options: &Options, dev: &Dev) {
    dev.quoin(&["volume", "create", SECOND_VOLUME, "--size", SIZE]).ok();
    fio::prefill(&Server::export(dev, SECOND_VOLUME));
    let (mut sums, mut idle) = ([[Sums::default(); 2]; LINES.len()], [[0.0; 2]; 2]);
    for round in 0..options.rounds {
        for (column, threads) in ["1", "2"].into_iter().enumerate() {
            dev.restart_with(GATEWAY, "threads_max", Some(threads));
            let names = [Mode::Flush.volume(), SECOND_VOLUME];
            for (row, name) in names.iter().enumerate() {
                until("the gateway", Duration::from_secs(60), || {
                    dev.try_nbd(name).and_then(|mut nbd| nbd.read(0, 4096)).map_err(|error| error.to_string())
                });
                if round == 0 {
                    idle[row][column] = idle_turns_per_second(dev);
                }
            }
            let servers = names.map(|name| Server::export(dev, name));
            for ((name, volumes), sums) in LINES.into_iter().zip(&mut sums) {
                turn(options, dev, &servers[..volumes], Workload::named(name), &mut sums[column]);
            }
        }
    }
    print(options, &sums);
    for (volumes, [one, two]) in (1..).zip(idle) {
        println!(
            "idle, attached volumes {volumes}: {one:.1} wake-ups a second with one thread, {two:.1} with two"
        );
    }
    dev.restart_with(GATEWAY, "threads_max", None);
    dev.quoin(&["volume", "delete", SECOND_VOLUME, "--now", "--force"]).ok();
    come_to_rest(&dev.dir());
}

/// What each of the gateway's threads uses during some work.
fn used<T>(dev: &Dev, work: impl FnOnce() -> T) -> (T, Vec<ThreadUsage>) {
    let threads = Threads::watch(dev.pid_of(GATEWAY));
    let result = work();
    (result, threads.used())
}

fn turn(options: &Options, dev: &Dev, servers: &[Server], workload: &Workload, sums: &mut Sums) {
    let _cached = (workload.section() == "read").then(|| servers[0].warm());
    let (turns, threads) = used(dev, || {
        thread::scope(|scope| {
            let start = |server| scope.spawn(move || fio::run(server, workload, options.seconds));
            let running: Vec<_> = servers.iter().map(start).collect();
            running.into_iter().map(|fio| fio.join().expect("fio succeeds")).collect::<Vec<_>>()
        })
    });
    servers[0].write_back();
    sums.ios += turns.iter().map(|turn| turn.ios).sum::<f64>();
    sums.per_second += turns.iter().map(|turn| turn.per_second).sum::<f64>();
    sums.cpu_ns += threads.iter().map(|thread| thread.cpu_ns).sum::<u64>() as f64;
    sums.busiest_ns += threads.iter().map(|thread| thread.cpu_ns).max().unwrap_or(0) as f64;
}

fn idle_turns_per_second(dev: &Dev) -> f64 {
    let rest = || {
        let begun = now();
        until("the gateway to have rested", IDLE_TIME * 20, || {
            if begun.elapsed() >= IDLE_TIME { Ok(begun.elapsed()) } else { Err("not long enough".into()) }
        })
    };
    // Leases are renewed more often for a while after a request.
    rest();
    let (took, threads) = used(dev, rest);
    threads.iter().map(|thread| thread.turns).sum::<u64>() as f64 / took.as_secs_f64()
}

fn print(options: &Options, sums: &[[Sums; 2]]) {
    let mut table = vec![owned(&[
        "workload",
        "volumes",
        "I/O per s, one thread",
        "two",
        "gateway's CPU µs per I/O, one thread",
        "two",
        &format!("ratio ≤ {COST_MAX}"),
        &format!("busiest thread ≤ {:.0} %", SHARE_MAX * 100.0),
        "",
    ])];
    for ((name, volumes), both) in LINES.into_iter().zip(sums) {
        let rates = both.map(|sums| format!("{:.0}", sums.per_second / f64::from(options.rounds)));
        let costs_us = both.map(|sums| sums.cpu_ns / sums.ios / 1e3);
        let (ratio, share) = (costs_us[1] / costs_us[0], both[1].busiest_ns / both[1].cpu_ns);
        let passes = ratio <= COST_MAX && (volumes == 1 || share <= SHARE_MAX);
        let mut line = vec![name.to_owned(), volumes.to_string()];
        line.extend(rates.into_iter().chain(costs_us.map(|cost| format!("{cost:.1}"))));
        line.extend([format!("{ratio:.2}"), format!("{:.0} %", share * 100.0)]);
        line.push(if passes { "pass" } else { "MISS" }.to_owned());
        table.push(line);
    }
    println!();
    print_table(&table);
}
