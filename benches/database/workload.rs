//! What a database asks of its disk. The same threads run it on a volume and on a plain file.

use benches::clients::{Action, Clients, Limits, Order, Target};
use benches::{milliseconds, percentile};
use std::time::Duration;

const PAGE: u64 = 8 << 10;
const MIB: u64 = 1 << 20;

/// One line of the table.
pub(crate) struct Workload {
    pub(crate) name: &'static str,
    measured: Clients,
    background: Option<Clients>,
}

const LOG: Clients = Clients { action: Action::Commit, bytes: PAGE, order: Order::Sequential, threads: 1 };
const LOOKUP: Clients = Clients { action: Action::Read, order: Order::Scattered, ..LOG };
const SCAN: Clients = Clients { action: Action::Read, bytes: MIB, order: Order::Sequential, threads: 4 };

pub(crate) const BULK_LOAD: Workload =
    Workload::alone("bulk load", Clients { action: Action::Write, ..SCAN });

pub(crate) const WORKLOADS: [Workload; 6] = [
    Workload::alone("commits, one at a time", LOG),
    Workload::alone("commits, 16 at once", Clients { order: Order::Random, threads: 16, ..LOG }),
    Workload {
        name: "commits beside 4 random writers",
        measured: LOG,
        background: Some(Clients { action: Action::Write, order: Order::Random, threads: 4, ..LOG }),
    },
    Workload::alone("cold reads, one at a time", LOOKUP),
    Workload::alone("cold reads, 16 at once", Clients { threads: 16, ..LOOKUP }),
    Workload::alone("cold scan", SCAN),
];

impl Workload {
    const fn alone(name: &'static str, measured: Clients) -> Self {
        Self { name, measured, background: None }
    }

    /// Runs the workload, and returns its cell of the table. Commits are measured for `span`.
    pub(crate) fn measure(&self, target: &Target, span: Duration) -> String {
        let Clients { action, bytes, .. } = self.measured;
        let once = target.bytes / bytes;
        let limits = match action {
            // An empty journal absorbs the first writes faster than the disk can sustain them.
            Action::Commit => Limits { warm_up: span / 3, end: span + span / 3, requests: u64::MAX },
            // Nothing is read twice, so nothing comes from a cache.
            Action::Read => Limits { warm_up: Duration::ZERO, end: span / 3, requests: once },
            Action::Write => Limits { warm_up: Duration::ZERO, end: Duration::MAX, requests: once },
        };
        let (latencies, took) = std::thread::scope(|scope| {
            if let Some(background) = self.background {
                scope.spawn(move || background.run(target, limits));
            }
            self.measured.run(target, limits)
        });
        let per_second = latencies.len() as f64 / took.as_secs_f64();
        let rate = benches::rate(per_second, bytes);
        let [median, tail] = [0.5, 0.999].map(|share| milliseconds(percentile(&latencies, share)));
        format!("{rate} ({} / {tail})", median.trim_end_matches(" ms"))
    }
}
