//! What a database asks of its disk. The same threads run it on a volume and on a plain file.

use crate::site::VOLUME;
use benches::{milliseconds, percentile};
use memmap2::MmapMut;
use quoin_e2e::Nbd;
use quoin_e2e::clock::now;
use quoin_e2e::pattern::mix;
use rustix::fs::OFlags;
use std::fs::File;
use std::net::SocketAddr;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const PAGE: u64 = 8 << 10;
const MIB: u64 = 1 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    /// A write, without a flush.
    Write,
    /// A write, and then a flush.
    Commit,
    Read,
}

/// Threads that do the same, each with one request in flight.
#[derive(Clone, Copy)]
struct Clients {
    action: Action,
    bytes: u64,
    is_random: bool,
    threads: usize,
}

/// One line of the table.
pub(crate) struct Workload {
    pub(crate) name: &'static str,
    measured: Clients,
    background: Option<Clients>,
}

const LOG: Clients = Clients { action: Action::Commit, bytes: PAGE, is_random: false, threads: 1 };
const LOOKUP: Clients = Clients { action: Action::Read, is_random: true, ..LOG };
const SCAN: Clients = Clients { action: Action::Read, bytes: MIB, is_random: false, threads: 4 };

pub(crate) const BULK_LOAD: Workload =
    Workload::alone("bulk load", Clients { action: Action::Write, ..SCAN });

pub(crate) const WORKLOADS: [Workload; 6] = [
    Workload::alone("commits, one at a time", LOG),
    Workload::alone("commits, 16 at once", Clients { is_random: true, threads: 16, ..LOG }),
    Workload {
        name: "commits beside 4 random writers",
        measured: LOG,
        background: Some(Clients { action: Action::Write, is_random: true, threads: 4, ..LOG }),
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
        let (mut latencies, took) = std::thread::scope(|scope| {
            if let Some(background) = self.background {
                scope.spawn(move || background.run(target, limits));
            }
            self.measured.run(target, limits)
        });
        latencies.sort_unstable();
        let per_second = latencies.len() as f64 / took.as_secs_f64();
        let rate = match bytes {
            MIB => format!("{:.0} MB/s", per_second * MIB as f64 / 1e6),
            _ => format!("{per_second:.0}/s"),
        };
        let [median, tail] = [0.5, 0.999].map(|share| milliseconds(percentile(&latencies, share)));
        format!("{rate} ({} / {tail})", median.trim_end_matches(" ms"))
    }
}

/// Which requests count, and when to stop.
#[derive(Clone, Copy)]
struct Limits {
    warm_up: Duration,
    end: Duration,
    requests: u64,
}

impl Clients {
    /// Returns the latencies after the warm-up, and how long that took until everything was durable.
    fn run(self, target: &Target, limits: Limits) -> (Vec<Duration>, Duration) {
        let mut handles: Vec<Handle> = (0..self.threads).map(|_| target.open()).collect();
        let (next, begun) = (AtomicU64::new(0), now());
        let run = |handle: &mut Handle| {
            // Direct I/O needs aligned memory.
            let mut buffer = MmapMut::map_anon(self.bytes as usize).expect("memory");
            buffer.fill(0xa5);
            let mut latencies = Vec::new();
            loop {
                let (number, sent) = (next.fetch_add(1, Ordering::Relaxed), begun.elapsed());
                if number >= limits.requests || sent >= limits.end {
                    return latencies;
                }
                handle.perform(self.action, self.offset(number, target.bytes), &mut buffer);
                if sent >= limits.warm_up {
                    latencies.push(begun.elapsed() - sent);
                }
            }
        };
        let latencies = std::thread::scope(|scope| {
            let threads: Vec<_> = handles.iter_mut().map(|handle| scope.spawn(|| run(handle))).collect();
            threads.into_iter().flat_map(|thread| thread.join().expect("a client")).collect()
        });
        if self.action == Action::Write {
            handles[0].flush();
        }
        (latencies, begun.elapsed() - limits.warm_up)
    }

    fn offset(self, number: u64, size: u64) -> u64 {
        /// Stepping by a prime visits every place once, in scattered order.
        const STEP: u128 = 2_654_435_761;
        let places = size / self.bytes;
        let place = match (self.is_random, self.action) {
            (false, _) => number % places,
            (true, Action::Read) => (u128::from(number) * STEP % u128::from(places)) as u64,
            (true, _) => mix(number) % places,
        };
        place * self.bytes
    }
}

/// A volume or a plain file.
pub(crate) struct Target {
    open: Box<dyn Fn() -> Handle + Sync>,
    bytes: u64,
}

impl Target {
    pub(crate) fn volume(gateway: SocketAddr, bytes: u64) -> Self {
        let open = move || Handle::Volume(Nbd::open(gateway, VOLUME).expect("the volume"));
        Self { open: Box::new(open), bytes }
    }

    pub(crate) fn file(path: PathBuf, bytes: u64) -> Self {
        let mut options = File::options();
        options.read(true).write(true).custom_flags(OFlags::DIRECT.bits() as i32);
        let open = move || Handle::File(options.open(&path).expect("a file for direct I/O"));
        Self { open: Box::new(open), bytes }
    }

    fn open(&self) -> Handle {
        (self.open)()
    }
}

enum Handle {
    Volume(Nbd),
    File(File),
}

impl Handle {
    fn perform(&mut self, action: Action, offset: u64, buffer: &mut [u8]) {
        match (&mut *self, action) {
            (Self::Volume(nbd), Action::Read) => drop(nbd.read(offset, buffer.len() as u32).expect("a read")),
            (Self::File(file), Action::Read) => file.read_exact_at(buffer, offset).expect("a read"),
            (Self::Volume(nbd), _) => nbd.write(offset, buffer).expect("a write"),
            (Self::File(file), _) => file.write_all_at(buffer, offset).expect("a write"),
        }
        if action == Action::Commit {
            self.flush();
        }
    }

    fn flush(&mut self) {
        match self {
            Self::Volume(nbd) => nbd.flush().expect("a flush"),
            Self::File(file) => file.sync_data().expect("a sync"),
        }
    }
}
