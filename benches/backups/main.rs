//! Measures backups to SeaweedFS on loopback, each figure beside something simpler from the same run. Run it with
//! `cargo xtask bench backups`; `docs/internals/benchmarks.md` explains the lines.

mod data;
mod latency;
mod processor;
mod restores;
mod site;
mod transfers;

use benches::usage::machine;
use benches::{Selection, owned, print_table, write_cache};
use clap::{Parser, value_parser};
use quoin_e2e::{Cluster, Dev};
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES};
use site::{MOVER, Site, time};
use std::io;

const MIB: u64 = 1 << 20;
/// The volume that all parts use.
const VOLUME: &str = "vol1";
/// How many times larger the second volume is for which the mover's memory is measured.
const LARGER: u64 = 4;

type Part = fn(&Options, &Dev);

/// `transfers` comes first, because later parts change the volume, which then differs from rclone's file.
const PARTS: [(&str, Part); 6] = [
    ("transfers", transfers::measure),
    ("processor", processor::measure),
    ("restores", restores::measure),
    ("increments", increments),
    ("latency", latency::measure),
    ("memory", memory),
];

/// Measures backups to S3
#[derive(Parser)]
struct Options {
    /// The size of the volume, all of which is written
    #[arg(long, default_value_t = 1024, value_parser = value_parser!(u64).range(8..=2048))]
    size_mib: u64,
    /// How often each transfer is made
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..))]
    rounds: u32,
    /// How long the latency is measured without a backup
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u64).range(1..))]
    seconds: u64,
    #[command(flatten)]
    selection: Selection,
}

impl Options {
    const fn bytes(&self) -> u64 {
        self.size_mib * MIB
    }
}

fn main() -> Result<(), String> {
    let options = Options::parse();
    let wanted: Vec<_> = PARTS.iter().filter(|(name, _)| options.selection.wants(name)).collect();
    if wanted.is_empty() {
        return Err(options.selection.no_match());
    }
    println!("machine: {}", machine());
    let dev = Dev::start_with_defaults(&["--size", &format!("{}MiB", options.size_mib)]);
    write_cache::allow(&dev);
    data::fill(&dev, VOLUME, options.bytes(), data::create_file(&dev));
    for (_, measure) in wanted {
        println!();
        measure(&options, &dev);
    }
    Ok(())
}

fn increments(options: &Options, dev: &Dev) {
    let site = Site::start(dev);
    let full = site.back_up(VOLUME);
    let heading = ["backup", "written", "uploaded", "÷ written", "÷ full", "requests", "time ÷ full"];
    let mut table = vec![owned(&heading)];
    let mut push = |name: &str, written_bytes: u64, backup: &site::Backup| {
        table.push(vec![
            name.to_owned(),
            mebibytes(written_bytes),
            mebibytes(backup.uploaded_bytes),
            ratio(backup.uploaded_bytes as f64, written_bytes as f64),
            ratio(backup.uploaded_bytes as f64, full.uploaded_bytes as f64),
            backup.requests.to_string(),
            ratio(backup.time.as_secs_f64(), full.time.as_secs_f64()),
        ]);
    };
    push("full", options.bytes(), &full);
    for piece_bytes in [EXTENT_BYTES, BLOCK_BYTES] {
        let written_bytes = data::change_a_hundredth(dev, options.bytes(), piece_bytes);
        push(
            &format!("after 1 % in pieces of {} KiB", piece_bytes >> 10),
            written_bytes,
            &site.back_up(VOLUME),
        );
    }
    print_table(&table);
}

fn memory(options: &Options, dev: &Dev) {
    let large_bytes = options.bytes() * LARGER;
    // The mover reads only one copy, and more would take too much of the disk.
    dev.quoin(&["volume", "create", "larger", "--size", &large_bytes.to_string(), "--copies", "1"]).ok();
    data::fill(dev, "larger", large_bytes, io::sink());
    let peaks = [(VOLUME, options.bytes()), ("larger", large_bytes)].map(|(volume, bytes)| {
        let site = Site::start(dev);
        let idle = site.peak_memory();
        site.back_up(volume);
        let backup = site.peak_memory();
        dev.control("stop", MOVER).ok();
        site.start_mover();
        let latest = format!("{volume}@latest");
        time(&mut site.in_cluster(&[
            "restore",
            &latest,
            "--to",
            restores::RESTORED,
            "--copies",
            "1",
            "--wait",
        ]));
        restores::delete(dev);
        [bytes, idle, backup, site.peak_memory()]
    });
    let mut table =
        vec![owned(&["volume", "the mover's memory at rest", "peak in a full backup", "in a restore"])];
    table.extend(peaks.map(|line| line.map(mebibytes).to_vec()));
    print_table(&table);
}

fn mebibytes(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / MIB as f64)
}

fn ratio(figure: f64, base: f64) -> String {
    let ratio = figure / base;
    if ratio < 0.1 { format!("{ratio:.3}") } else { format!("{ratio:.2}") }
}
