//! How much processor time a restore costs its mover, and how that is spread over the threads.

use crate::restores::{self, RESTORED};
use crate::site::{MOVER, Site, time};
use crate::{Options, VOLUME};
use benches::usage::come_to_rest;
use benches::{owned, print_table};
use quoin_e2e::Dev;
use quoin_e2e::processes::{ThreadUsage, thread_usage};

const COST_MS_MAX: f64 = 2.0;
const SHARE_MAX: f64 = 0.6;

pub(crate) fn measure(options: &Options, dev: &Dev) {
    let site = Site::start(dev);
    site.back_up(VOLUME);
    let mut table = vec![owned(&[
        "restore",
        "rate",
        &format!("mover's CPU ms per MiB ≤ {COST_MS_MAX}"),
        &format!("busiest thread ≤ {:.0} %", SHARE_MAX * 100.0),
        "",
    ])];
    table.extend((1..=options.rounds).map(|round| line(options, dev, &site, round)));
    print_table(&table);
}

fn line(options: &Options, dev: &Dev, site: &Site<'_>, round: u32) -> Vec<String> {
    let pid = dev.pid(MOVER).expect("a mover");
    let backup = format!("{VOLUME}@latest");
    come_to_rest(&dev.dir());
    let before = thread_usage(pid);
    let took = time(&mut site.in_cluster(&["restore", &backup, "--to", RESTORED, "--copies", "1", "--wait"]));
    let since = |(id, after): (u32, ThreadUsage)| after.cpu_ns - before.get(&id).map_or(0, |one| one.cpu_ns);
    let threads_ns = Vec::from_iter(thread_usage(pid).into_iter().map(since));
    restores::delete(dev);

    let all_ns = threads_ns.iter().sum::<u64>() as f64;
    let cost_ms = all_ns / 1e6 / options.size_mib as f64;
    let share = threads_ns.into_iter().max().unwrap_or(0) as f64 / all_ns;
    vec![
        format!("round {round}"),
        format!("{:.0} MiB/s", options.size_mib as f64 / took.as_secs_f64()),
        format!("{cost_ms:.2}"),
        format!("{:.0} %", share * 100.0),
        if cost_ms <= COST_MS_MAX && share <= SHARE_MAX { "pass" } else { "MISS" }.to_owned(),
    ]
}
