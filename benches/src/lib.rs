//! What the benchmarks share. Their figures depend on the machine, and are meant for comparing versions on the same
//! one.

mod options;
pub mod page_cache;
mod served;
pub mod usage;

pub use options::Options;
pub use served::{Served, owned};

use quoin_e2e::clock::now;
use std::hint::black_box;
use std::time::Duration;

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

/// Prints lines with aligned columns. The first line is the heading.
pub fn print_table(lines: &[Vec<String>]) {
    let columns = lines.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| {
        lines.iter().filter_map(|line| line.get(column)).map(|text| text.chars().count()).max()
    };
    let widths: Vec<usize> = (0..columns).map(|column| width(column).unwrap_or(0)).collect();
    for line in lines {
        let cells: Vec<String> =
            line.iter().zip(&widths).map(|(text, width)| format!("{text:<width$}")).collect();
        println!("{}", cells.join("  ").trim_end());
    }
}
