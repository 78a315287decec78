//! What the benchmarks share. Their figures depend on the machine, and are meant for comparing versions on the same
//! one.

pub mod clients;
pub mod cloud_disk;
pub mod link;
mod options;
pub mod page_cache;
pub mod pipeline;
pub mod rack;
mod served;
pub mod turns;
pub mod usage;
pub mod write_cache;

pub use options::Selection;
pub use served::{Served, owned};

use quoin_e2e::Ran;
use quoin_e2e::clock::now;
use rustix::net::sockopt;
use serde_json::Value;
use std::hint::black_box;
use std::net::TcpStream;
use std::time::Duration;
use tempfile::TempDir;

/// The unit of checksums and of atomic writes.
pub const BLOCK: usize = 4096;

/// How long a benchmark is repeated.
const RUN: Duration = Duration::from_millis(700);

/// Repeats a function and returns the average time of one run.
pub fn time_of<T>(mut run: impl FnMut() -> T) -> Duration {
    let begun = now();
    let mut runs = 0u32;
    while begun.elapsed() < RUN {
        for _ in 0..16 {
            black_box(run());
        }
        runs += 16;
    }
    begun.elapsed() / runs
}

/// A new directory in `TMPDIR`. With `E2E_KEEP`, it is not removed.
pub fn temporary_dir() -> TempDir {
    let is_kept = std::env::var_os("E2E_KEEP").is_some();
    tempfile::Builder::new()
        .prefix("quoin-bench-")
        .disable_cleanup(is_kept)
        .tempdir()
        .expect("a temporary directory")
}

/// Lets a connection within this machine send at once.
fn without_pacing(stream: &TcpStream) {
    stream.set_nodelay(true).expect("an open socket");
    let _ =
        sockopt::set_tcp_congestion(stream, "cubic").or_else(|_| sockopt::set_tcp_congestion(stream, "reno"));
}

/// The list of jobs in fio's JSON report.
pub fn fio_jobs(ran: Ran) -> Value {
    let mut ran = ran.ok();
    // Fio prints its remarks before the report.
    ran.stdout.drain(..ran.stdout.find('{').unwrap_or(0));
    ran.json()["jobs"].take()
}

/// The middle one of some values, or the mean of the middle two.
pub fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[(values.len() - 1) / 2].midpoint(values[values.len() / 2])
}

/// Prints a Markdown table with aligned columns. The first line is the heading.
pub fn print_table(lines: &[Vec<String>]) {
    let columns = lines.iter().map(Vec::len).max().unwrap_or(0);
    let width =
        |column| lines.iter().filter_map(|line| Some(line.get::<usize>(column)?.chars().count())).max();
    let widths: Vec<usize> = (0..columns).map(|column| width(column).unwrap_or(0).max(1)).collect();
    let rule: Vec<String> = widths.iter().map(|width| "-".repeat(*width)).collect();
    for line in lines.iter().take(1).chain([&rule]).chain(lines.iter().skip(1)) {
        let texts = line.iter().map(String::as_str).chain(std::iter::repeat(""));
        let cells: Vec<String> = texts.zip(&widths).map(|(text, width)| format!("{text:<width$}")).collect();
        println!("| {} |", cells.join(" | "));
    }
}

/// The latency that this share of requests did not exceed, from 0 to 1. The latencies must be sorted.
pub fn percentile(sorted: &[Duration], share: f64) -> Duration {
    sorted.get((sorted.len().saturating_sub(1) as f64 * share) as usize).copied().unwrap_or_default()
}

/// A whole number, with commas between its thousands.
pub fn grouped(number: f64) -> String {
    match number.round() as u64 {
        small @ 0..1000 => small.to_string(),
        large => format!("{},{:03}", grouped((large / 1000) as f64), large % 1000),
    }
}

/// A share, where 1 is the whole.
pub fn percent(share: f64) -> String {
    format!("{} %", grouped(100.0 * share))
}

/// Requests a second, or the bandwidth if they are large.
pub fn rate(per_second: f64, request_bytes: u64) -> String {
    if request_bytes > 65_536 {
        format!("{} MB/s", grouped(per_second * request_bytes as f64 / 1e6))
    } else {
        format!("{}/s", grouped(per_second))
    }
}

/// A time in milliseconds, with no more digits than a measurement deserves.
pub fn milliseconds(time: Duration) -> String {
    let ms = time.as_secs_f64() * 1e3;
    let decimals = usize::from(ms < 1.0) + usize::from(ms < 10.0);
    if decimals == 0 { format!("{} ms", grouped(ms)) } else { format!("{ms:.decimals$} ms") }
}
