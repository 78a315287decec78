//! `cargo xtask bench faults`: how long clients wait when something fails.
//!
//! Two clients have one request in flight each, on random blocks of 4 KiB. Three of ten requests are reads, and every
//! write is durable before its answer. Each fault gets a cluster of its own, and comes and goes several times.

mod scenarios;

use benches::usage::machine;
use benches::{Selection, milliseconds, owned, percentile, print_table};
use clap::{Parser, value_parser};
use quoin_e2e::clock::{now_ns, think};
use quoin_e2e::dev::PATIENCE;
use quoin_e2e::load::{Plan, Work};
use quoin_e2e::{Cluster, Load};
use scenarios::{SCENARIOS, Scenario};
use std::time::Duration;

const PLAN: Plan = Plan { clients: 2, blocks: 16384, reads_of_ten: 3, ..Plan::PLAIN };
/// So many answers show that the clients are being served.
const REQUESTS: u64 = 100;

/// Measures how long clients wait when something fails. Takes about five minutes
#[derive(Parser)]
struct Options {
    /// How long each fault lasts
    #[arg(long, default_value_t = 2, value_parser = value_parser!(u64).range(1..=30))]
    seconds: u64,
    /// How often each fault occurs
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..))]
    rounds: u32,
    #[command(flatten)]
    selection: Selection,
}

/// From one moment to another, in nanoseconds.
type Span = (u64, u64);

fn main() -> Result<(), String> {
    let options = Options::parse();
    let wanted: Vec<_> = SCENARIOS.iter().filter(|scenario| options.selection.wants(scenario.name)).collect();
    if wanted.is_empty() {
        return Err(options.selection.no_match());
    }
    println!("machine: {}", machine());
    let mut table = vec![owned(&["fault", "99 % of requests", "longest request", "longest during recovery"])];
    for scenario in wanted {
        let line = measure(scenario, &options);
        eprintln!("{}", line.join("  "));
        table.push(line);
    }
    println!();
    print_table(&table);
    Ok(())
}

fn measure(scenario: &Scenario, options: &Options) -> Vec<String> {
    let mut rig = (scenario.start)();
    let load = Load::start(rig.address, rig.export, PLAN);
    load.until_more(REQUESTS * 10, PATIENCE);
    rig.roles.until_healthy();
    let (mut faults, mut recoveries) = (Vec::new(), Vec::new());
    for round in 0..options.rounds {
        (scenario.prepare)(&mut rig, round);
        let begun = now_ns();
        (scenario.begin)(&mut rig, round);
        think(Duration::from_secs(options.seconds).saturating_sub(Duration::from_nanos(now_ns() - begun)));
        load.until_more(REQUESTS, PATIENCE);
        let ended = now_ns();
        (scenario.end)(&mut rig, round);
        rig.roles.until_ready();
        rig.roles.until_healthy();
        load.until_more(REQUESTS, PATIENCE);
        faults.push((begun, ended));
        recoveries.push((ended, now_ns()));
    }
    let work = load.stop();
    assert_eq!(work.errors, [""; 0], "no client may see an error");
    let (during, after) = (latencies(&work, &faults), latencies(&work, &recoveries));
    let figures = [percentile(&during, 0.99), percentile(&during, 1.0), percentile(&after, 1.0)];
    [scenario.name.to_owned()].into_iter().chain(figures.map(milliseconds)).collect()
}

/// The sorted latencies of all requests that were in flight during one of the spans.
fn latencies(work: &Work, spans: &[Span]) -> Vec<Duration> {
    let answered = work.operations.iter().filter_map(|one| Some((one.start_ns, one.end_ns?)));
    let within = answered.filter(|(start, end)| spans.iter().any(|(from, to)| start <= to && end >= from));
    let mut latencies: Vec<Duration> = within.map(|(start, end)| Duration::from_nanos(end - start)).collect();
    latencies.sort_unstable();
    latencies
}
