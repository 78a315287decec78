//! `cargo xtask bench database`: what a database gets from a volume with three copies, beside a plain file. Both are
//! measured on this machine's disk and on a model of a cloud disk. `docs/internals/benchmarks.md` explains the method.

mod site;
mod workload;

use benches::cloud_disk::{Restart, Speed};
use benches::usage::machine;
use benches::{Selection, owned, print_table};
use clap::{Parser, value_parser};
use site::Site;
use std::time::Duration;
use workload::{BULK_LOAD, WORKLOADS};

/// Measures commits, cold reads and a bulk load. Takes about six minutes, and 10 GiB in TMPDIR
///
/// The cloud disk needs root, FUSE and loop devices.
#[derive(Parser)]
struct Options {
    /// How long commits are measured. Their warm-up takes a third of that, and so do reads
    #[arg(long, default_value_t = 15, value_parser = value_parser!(u64).range(1..))]
    seconds: u64,
    /// The size of the volume and of the plain file
    #[arg(long, default_value_t = 2048, value_parser = value_parser!(u64).range(64..))]
    size_mib: u64,
    /// The disks to measure on
    #[arg(long, value_delimiter = ',', default_value = "fast,cloud")]
    disks: Vec<DiskKind>,
    #[command(flatten)]
    speed: Speed,
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    restart: Restart,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum DiskKind {
    /// The disk that holds TMPDIR, shared by all three storage nodes
    Fast,
    /// A model of a cloud disk for each storage node
    Cloud,
}

fn main() -> Result<(), String> {
    let options = Options::parse();
    if let Some(served) = options.restart.serve(options.speed) {
        return served;
    }
    if options.disks.contains(&DiskKind::Cloud) {
        options
            .restart
            .with_own_mounts()
            .map_err(|why| format!("{why}; `--disks fast` measures without it"))?;
    }
    if !WORKLOADS.iter().chain([&BULK_LOAD]).any(|workload| options.selection.wants(workload.name)) {
        return Err(options.selection.no_match());
    }
    println!("machine: {}", machine());
    let wanted: Vec<_> = WORKLOADS.iter().filter(|workload| options.selection.wants(workload.name)).collect();
    let mut table = vec![owned(&[""]), owned(&[BULK_LOAD.name])];
    table.extend(wanted.iter().map(|workload| owned(&[workload.name])));
    for kind in &options.disks {
        let (name, site) = match kind {
            DiskKind::Fast => ("fast disk", Site::on_own_disk(options.size_mib << 20)),
            DiskKind::Cloud => ("cloud disk", Site::on_cloud_disks(options.size_mib << 20, options.speed)),
        };
        table[0].extend([format!("{name}: Quoin"), "plain file".to_owned()]);
        // The bulk load always runs, because it writes the data for the others.
        for (workload, line) in [&BULK_LOAD].into_iter().chain(wanted.iter().copied()).zip(&mut table[1..]) {
            let cells = site.targets().map(|target| {
                site.cool_down();
                workload.measure(&target, Duration::from_secs(options.seconds))
            });
            eprintln!("{name}, {}: {}", workload.name, cells.join(" against "));
            line.extend(cells);
        }
    }
    println!("\nrate (median / 99.9th percentile of latency)\n");
    print_table(&table);
    Ok(())
}
