//! The workloads whose costs are measured, and their clients.

use crate::fio;
use crate::servers::{Server, bytes};
use crate::workload::{COLD_READ, COLD_READS, COLD_SCAN, MANY_COLD_READS, Mode, Workload};
use benches::clients::{Action, Clients, Limits, Order, Target};
use benches::usage::come_to_rest;
use benches::{BLOCK, rate};
use quoin_e2e::clock::now;
use quoin_e2e::{Cluster, Dev, Nbd};
use quoin_types::limits::SEGMENT_BYTES_DEFAULT;
use std::time::Duration;

#[derive(Clone, Copy)]
pub(crate) struct Line {
    pub(crate) title: &'static str,
    work: Work,
}

#[derive(Clone, Copy)]
enum Work {
    /// All requests share one connection.
    Fio(&'static Workload),
    /// The same on a volume with one copy, so that one disk gets them all.
    OneDisk(&'static Workload),
    /// Each client has its own.
    Commits(Clients),
    /// On a volume of this size, after each segment was written and flushed.
    Flushes { volume_bytes: u64 },
}

impl Line {
    /// Reads come first, because storage nodes keep recent small writes in their own memory. The large volume comes
    /// last, so that no other line pays for its segments.
    pub(crate) fn all() -> [Self; 10] {
        let by_fio = |workload: &'static Workload| Self { title: workload.title, work: Work::Fio(workload) };
        let commits =
            |order, threads| Work::Commits(Clients { action: Action::Commit, bytes: 8192, order, threads });
        [
            by_fio(&COLD_READ),
            by_fio(&COLD_READS),
            Self { title: MANY_COLD_READS.title, work: Work::OneDisk(&MANY_COLD_READS) },
            by_fio(&COLD_SCAN),
            Self { title: "commits, one at a time", work: commits(Order::Sequential, 1) },
            Self { title: "commits, 16 at once", work: commits(Order::Random, 16) },
            by_fio(Workload::named("randwrite 4k x32")),
            by_fio(Workload::named("write 1m x8")),
            Self {
                title: "flushes with nothing to do, 1 GiB",
                work: Work::Flushes { volume_bytes: 1 << 30 },
            },
            Self {
                title: "flushes with nothing to do, 16 TiB",
                work: Work::Flushes { volume_bytes: 16 << 40 },
            },
        ]
    }

    /// The size of its requests, if they are cold reads.
    pub(super) fn cold_bytes(self) -> Option<f64> {
        match self.work {
            Work::Fio(workload) | Work::OneDisk(workload) if workload.is_cold => {
                Some(f64::from(workload.block_bytes))
            }
            _ => None,
        }
    }

    pub(super) fn rate(self, per_second: f64) -> String {
        match self.work {
            Work::Fio(workload) | Work::OneDisk(workload) => rate(per_second, workload.block_bytes.into()),
            _ => rate(per_second, 0),
        }
    }
}

/// What one turn has achieved. A commit counts as one request.
pub(super) struct Done {
    pub(super) requests: f64,
    pub(super) per_second: f64,
}

impl Done {
    fn within(requests: usize, took: Duration) -> Self {
        Self { requests: requests as f64, per_second: requests as f64 / took.as_secs_f64() }
    }
}

/// Runs one line on one cluster.
pub(super) struct Client<'a> {
    dev: &'a Dev,
    line: Line,
    server: Server,
    /// Stays open between turns, so that the gateway remembers which segments were written.
    nbd: Nbd,
}

impl<'a> Client<'a> {
    pub(super) fn new(dev: &'a Dev, line: Line) -> Self {
        let nbd = match line.work {
            Work::Flushes { volume_bytes } => written_volume(dev, volume_bytes),
            _ => dev.nbd(),
        };
        let server = match line.work {
            Work::OneDisk(_) => single_copy(dev),
            _ => Server::quoin(dev, Mode::Flush),
        };
        Self { dev, line, server, nbd }
    }

    /// Includes the work that writes leave behind, so that it counts for them and disturbs no other turn.
    pub(super) fn turn(&mut self, seconds: u32) -> Done {
        let span = Duration::from_secs(seconds.into());
        match self.line.work {
            Work::Fio(workload) | Work::OneDisk(workload) => {
                if workload.is_cold {
                    self.server.cool();
                }
                let turn = fio::run(&self.server, workload, seconds);
                if workload.section() == "write" {
                    self.settle();
                }
                Done { requests: turn.ios, per_second: turn.per_second }
            }
            Work::Commits(clients) => {
                let target = Target::volume(self.dev.nbd_address(), Mode::Flush.volume(), bytes());
                let limits = Limits { warm_up: Duration::ZERO, end: span, requests: u64::MAX };
                let (latencies, took) = clients.run(&target, limits);
                self.settle();
                Done::within(latencies.len(), took)
            }
            Work::Flushes { .. } => {
                let begun = now();
                let mut flushes = 0;
                // No disk takes part, so a short turn is enough.
                while begun.elapsed() < span / 4 {
                    self.nbd.flush().expect("a flush");
                    flushes += 1;
                }
                Done::within(flushes, begun.elapsed())
            }
        }
    }

    fn settle(&self) {
        come_to_rest(&self.dev.dir());
        self.server.write_back();
    }
}

fn single_copy(dev: &Dev) -> Server {
    dev.quoin(&["volume", "create", "single", "--size", &bytes().to_string(), "--copies", "1"]).ok();
    let server = Server::export(dev, "single");
    fio::prefill(&server);
    come_to_rest(&dev.dir());
    server
}

fn written_volume(dev: &Dev, volume_bytes: u64) -> Nbd {
    let name = format!("flushed-{volume_bytes}");
    dev.quoin(&["volume", "create", &name, "--size", &volume_bytes.to_string()]).ok();
    let mut nbd = dev.try_nbd(&name).expect("the volume");
    for offset in (0..volume_bytes).step_by(SEGMENT_BYTES_DEFAULT as usize) {
        nbd.write(offset, &[1; BLOCK]).expect("a write");
    }
    nbd.flush().expect("a flush");
    nbd
}
