//! Checks that clients which want more than a volume's limit get that limit, within 5 % in every second after the
//! burst. Run it with `cargo xtask bench limits`; it takes about two minutes.
//!
//! The client is fio over NBD. Debian's fio does not speak iSCSI, so that client is `iscsi-perf`, which only reads.

use benches::usage::machine;
use benches::{Selection, owned, print_table, write_cache};
use clap::{Parser, value_parser};
use quoin_e2e::iscsi::tool;
use quoin_e2e::{Cluster, Dev, command, program};
use std::time::Duration;

const KIB: u64 = 1024;
const IOPS: u64 = 3000;
const BYTES_PER_SECOND: u64 = 50 * KIB * KIB;
const DEVIATION_MAX: f64 = 0.05;
/// The burst of one second is used up within these.
const SECONDS_SKIPPED: usize = 2;

/// What the client does. Small requests meet one limit, and large ones the other.
struct Line {
    name: &'static str,
    /// One of fio's patterns; `None` for reads over iSCSI.
    pattern: Option<&'static str>,
    bytes: u64,
    outstanding: u32,
}

const LINES: [Line; 7] = [
    Line { name: "nbd read 4k x1", pattern: Some("randread"), bytes: 4 * KIB, outstanding: 1 },
    Line { name: "nbd read 4k x32", pattern: Some("randread"), bytes: 4 * KIB, outstanding: 32 },
    Line { name: "nbd write 4k x32", pattern: Some("randwrite"), bytes: 4 * KIB, outstanding: 32 },
    Line { name: "nbd read 128k x8", pattern: Some("read"), bytes: 128 * KIB, outstanding: 8 },
    Line { name: "nbd write 1m x8", pattern: Some("write"), bytes: KIB * KIB, outstanding: 8 },
    Line { name: "iscsi read 4k x32", pattern: None, bytes: 4 * KIB, outstanding: 32 },
    Line { name: "iscsi read 128k x8", pattern: None, bytes: 128 * KIB, outstanding: 8 },
];

/// Measures how closely a volume keeps to its limits
#[derive(Parser)]
struct Options {
    /// How long each line takes
    #[arg(long, default_value_t = 15, value_parser = value_parser!(u64).range(5..))]
    seconds: u64,
    #[command(flatten)]
    selection: Selection,
}

fn main() -> Result<(), String> {
    let options = Options::parse();
    let wanted: Vec<_> = LINES.iter().filter(|line| options.selection.wants(line.name)).collect();
    if wanted.is_empty() {
        return Err(options.selection.no_match());
    }
    println!("machine: {}", machine());
    let dev = Dev::start_with_defaults(&["--size", "256MiB", "--iscsi", "--iscsi-listen", "127.0.0.1:0"]);
    write_cache::allow(&dev);
    let (iops, bandwidth) = (IOPS.to_string(), BYTES_PER_SECOND.to_string());
    dev.quoin(&["volume", "limit", "vol1", "--iops", &iops, "--bandwidth", &bandwidth]).ok();
    let mut table =
        vec![owned(&["workload", "allowed per second", "slowest second", "fastest", "within 5 %"])];
    for line in wanted {
        let mut rates = match line.pattern {
            Some(pattern) => over_nbd(&dev, line, pattern, options.seconds),
            None => over_iscsi(&dev, line, options.seconds),
        };
        // The last second is incomplete, or includes the requests that were still in flight.
        rates.pop();
        let rates = rates.get(SECONDS_SKIPPED..).filter(|rates| !rates.is_empty());
        let rates = rates.ok_or_else(|| format!("{}: the client reported too few seconds", line.name))?;
        let allowed = IOPS.min(BYTES_PER_SECOND / line.bytes) as f64;
        let extremes = [f64::min, f64::max].map(|pick| rates.iter().copied().fold(rates[0], pick));
        let is_met = extremes.iter().all(|rate| (rate / allowed - 1.0).abs() <= DEVIATION_MAX);
        let [slowest, fastest] = extremes.map(|rate| format!("{rate:.0}"));
        let verdict = if is_met { "yes" } else { "NO" };
        table.push(owned(&[line.name, &allowed.to_string(), &slowest, &fastest, verdict]));
    }
    print_table(&table);
    Ok(())
}

/// The requests that were answered in each second.
fn over_nbd(dev: &Dev, line: &Line, pattern: &str, seconds: u64) -> Vec<f64> {
    let mut fio = program("fio", &["--name=limits", "--ioengine=nbd", "--time_based", "--log_avg_msec=1000"]);
    fio.args([
        format!("--uri={}", dev.uri()),
        format!("--rw={pattern}"),
        format!("--bs={}", line.bytes),
        format!("--iodepth={}", line.outstanding),
        format!("--runtime={seconds}"),
        format!("--write_iops_log={}", dev.beside("fio").display()),
    ]);
    command::run(&mut fio, Duration::from_secs(seconds + 60)).ok();
    let log = std::fs::read_to_string(dev.beside("fio_iops.1.log")).expect("fio's log");
    log.lines().filter_map(|entry| entry.split(',').nth(1)?.trim().parse().ok()).collect()
}

/// The same for iSCSI.
fn over_iscsi(dev: &Dev, line: &Line, seconds: u64) -> Vec<f64> {
    let mut perf = tool("iscsi-perf", &["-r"]);
    perf.args(format!("-t {seconds} -m {} -b {}", line.outstanding, line.bytes / 512).split(' '));
    let said = command::run(perf.arg(dev.disk("vol1").uri()), Duration::from_secs(seconds + 60)).ok().stdout;
    said.split("iops current ").skip(1).filter_map(|rest| rest.split(' ').next()?.parse().ok()).collect()
}
