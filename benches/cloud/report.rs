//! The two tables of results: the ratios that have targets, and the runs that they come from.

use benches::cloud_disk::Traffic;
use benches::{milliseconds, owned, percentile, print_table};
use std::time::Duration;

/// What one group of clients got.
pub(crate) struct Outcome {
    pub(crate) requests: u64,
    pub(crate) request_bytes: u64,
    pub(crate) took: Duration,
    /// Sorted. A rebuild has none.
    pub(crate) latencies: Vec<Duration>,
}

impl Outcome {
    pub(crate) fn per_second(&self) -> f64 {
        self.requests as f64 / self.took.as_secs_f64()
    }

    pub(crate) fn bytes_per_second(&self) -> f64 {
        self.per_second() * self.request_bytes as f64
    }

    fn cells(&self) -> [String; 3] {
        let latency = [0.5, 0.99, 0.999].map(|share| milliseconds(percentile(&self.latencies, share)));
        let latency = if self.latencies.is_empty() { String::new() } else { latency.join(" / ") };
        [format!("{:.0}", self.per_second()), format!("{:.1}", self.bytes_per_second() / 1e6), latency]
    }
}

/// Groups of clients that worked at the same time, and what the disks did for all of them.
pub(crate) struct Run<const N: usize> {
    pub(crate) outcomes: [(&'static str, Outcome); N],
    pub(crate) traffic: Traffic,
}

pub(crate) struct Report {
    workload: &'static str,
    ratios: Vec<Vec<String>>,
    runs: Vec<Vec<String>>,
}

impl Report {
    pub(crate) fn new() -> Self {
        let ratios = vec![owned(&["workload", "", "ratio", "target", ""])];
        let runs = vec![owned(&[
            "workload",
            "clients",
            "requests/s",
            "MB/s",
            "p50 / p99 / p99.9",
            "device reads for each",
            "device writes for each",
        ])];
        Self { workload: "", ratios, runs }
    }

    pub(crate) fn begin(&mut self, workload: &'static str) {
        self.workload = workload;
    }

    /// Adds a line for each group of clients, and returns their outcomes.
    pub(crate) fn add<const N: usize>(&mut self, run: Run<N>) -> [Outcome; N] {
        let requests = run.outcomes.iter().map(|(_, outcome)| outcome.requests).sum::<u64>() as f64;
        let each = |count: u64, bytes: u64| {
            format!("{:.2} ({:.1} KiB)", count as f64 / requests, bytes as f64 / 1024.0 / requests)
        };
        let Traffic { reads, bytes_read, writes, bytes_written } = run.traffic;
        let mut traffic = vec![each(reads, bytes_read), each(writes, bytes_written)];
        run.outcomes.map(|(clients, outcome)| {
            let mut line = owned(&[self.workload, clients]);
            line.extend(outcome.cells());
            line.append(&mut traffic);
            eprintln!("{}", line.join(", "));
            self.runs.push(line);
            outcome
        })
    }

    pub(crate) fn ratio(&mut self, what: &str, ratio: f64, target: f64) {
        let verdict = if ratio >= target { "" } else { "missed" };
        self.ratios.push(owned(&[self.workload, what, &format!("{ratio:.2}"), &target.to_string(), verdict]));
    }

    pub(crate) fn print(&self) {
        for table in [&self.ratios, &self.runs] {
            println!();
            print_table(table);
        }
    }
}
