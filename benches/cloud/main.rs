//! `cargo xtask bench cloud`: neighbours, cold data, snapshots and rebuilds on a model of a cloud disk. Every target
//! is a ratio within one run. `docs/internals/benchmarks.md` explains the method.

mod report;
mod site;
mod workloads;

use benches::Selection;
use benches::cloud_disk::{Restart, Speed};
use benches::usage::machine;
use clap::{Parser, value_parser};
use report::Report;
use site::Site;
use std::time::Duration;
use workloads::WORKLOADS;

/// Measures on cloud disks. Takes about six minutes, and needs root, FUSE and loop devices
///
/// The workloads are commits, scan, snapshot, lookups, copies, pieces, random, thin, newcomer, depths, bulk,
/// rebuild and diagnoses.
#[derive(Parser)]
struct Options {
    /// How long writes are measured. Their warm-up takes a third of that, and reads take half
    #[arg(long, default_value_t = 9, value_parser = value_parser!(u64).range(1..))]
    seconds: u64,
    #[command(flatten)]
    speed: Speed,
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    restart: Restart,
}

fn main() -> Result<(), String> {
    let options = Options::parse();
    if let Some(served) = options.restart.serve(options.speed) {
        return served;
    }
    let wanted: Vec<_> = WORKLOADS.iter().filter(|workload| options.selection.wants(workload.name)).collect();
    if wanted.is_empty() {
        return Err(options.selection.no_match());
    }
    options.restart.with_own_mounts()?;
    println!("machine: {}", machine());
    let mut report = Report::new();
    for workload in wanted {
        report.begin(workload.name);
        let mut site = Site::start(workload.nodes, options.speed, Duration::from_secs(options.seconds));
        (workload.measure)(&mut site, &mut report);
    }
    report.print();
    Ok(())
}
