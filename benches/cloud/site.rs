//! A cluster on cloud disks, with another such disk for plain files. It runs clients, and counts what the disks do.

use crate::report::{Outcome, Run};
use benches::clients::{Action, Clients, Limits, Order, Target};
use benches::cloud_disk::{CloudDisk, Speed, Traffic};
use benches::page_cache;
use quoin_e2e::clock::{now, think};
use quoin_e2e::dev::PATIENCE;
use quoin_e2e::roles::free_address;
use quoin_e2e::{Cluster, Nbd, Roles, until};
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::time::Duration;
use tempfile::TempDir;

pub(crate) const MIB: u64 = 1 << 20;
pub(crate) const GIB: u64 = 1 << 30;
/// Has room for a volume of 4 GiB, as much for its snapshot, the journal and the node's reserve.
const DISK_BYTES: u64 = 16 * GIB;
const PLAIN: &str = "plain";

/// The fields are dropped in this order, so that nothing is removed while it is in use.
pub(crate) struct Site {
    roles: Roles,
    disks: Vec<CloudDisk>,
    dir: TempDir,
    gateway: SocketAddr,
    /// The nodes' data files and the plain files.
    files: Vec<PathBuf>,
    pub(crate) speed: Speed,
    span: Duration,
}

impl Site {
    /// Writes will be measured for `span`.
    pub(crate) fn start(nodes: u32, speed: Speed, span: Duration) -> Self {
        let dir = tempfile::Builder::new().prefix("quoin-bench-").tempdir().expect("a temporary directory");
        let mount = |name: &str| {
            fs::create_dir(dir.path().join(name)).expect("a directory");
            CloudDisk::mount(&dir.path().join(name), DISK_BYTES, speed)
        };
        let mut roles = Roles::setup().for_benchmarks().start_managers();
        let (mut disks, mut files) = (vec![mount(PLAIN)], Vec::new());
        fs::create_dir_all(roles.beside("data")).expect("a directory");
        for node in (1..=nodes).map(|n| format!("node-{n}")) {
            disks.push(mount(&node));
            files.push(dir.path().join(&node).join("data"));
            symlink(dir.path().join(&node), roles.beside("data").join(&node)).expect("a link");
            let config = format!("name = '{node}'\nlisten = '{}'\nscrub_rate = '0'", free_address());
            roles.start_process("storage-node", &node, &config);
        }
        let gateway = roles.start_gateway("gateway");
        // A new disk defers no map entries until the managers have raised its format.
        until("the disk's format to be raised", PATIENCE, || {
            let format = roles.metric("node-1", "quoin_storage_node_disk_format")?;
            (format >= 3.0).then_some(()).ok_or(format.to_string())
        });
        Self { roles, disks, dir, gateway, files, speed, span }
    }

    pub(crate) fn quoin(&self, arguments: &[&str]) {
        self.roles.quoin(arguments).ok();
    }

    /// The diagnosis of the last seconds.
    pub(crate) fn why_slow(&self, volume: &str) -> serde_json::Value {
        self.roles.json(&["volume", "why-slow", volume, "--last", "4s"])
    }

    pub(crate) fn open(&self, volume: &str) -> Nbd {
        Nbd::open(self.gateway, volume).expect("the volume")
    }

    pub(crate) fn empty_volume(&self, name: &'static str, bytes: u64, copies: u32) -> Target {
        self.quoin(&[
            "volume",
            "create",
            name,
            "--size",
            &bytes.to_string(),
            "--copies",
            &copies.to_string(),
        ]);
        // Attaches the volume, so that the managers hear of its copies.
        self.open(name);
        Target::volume(self.gateway, name, bytes)
    }

    /// A volume with one copy, full of data.
    pub(crate) fn volume(&self, name: &'static str, bytes: u64) -> Target {
        filled(self.empty_volume(name, bytes, 1))
    }

    /// A plain file, full of data.
    pub(crate) fn file(&mut self, name: &str, bytes: u64) -> Target {
        let file = fs::File::create(self.path_of(name)).expect("a file");
        rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, bytes).expect("room for a file");
        self.files.push(self.path_of(name));
        filled(Target::file(self.path_of(name), bytes))
    }

    pub(crate) fn path_of(&self, file: &str) -> PathBuf {
        self.dir.path().join(PLAIN).join(file)
    }

    /// Runs groups of clients at the same time, beginning with cold caches.
    pub(crate) fn run<const N: usize>(&self, groups: [(&'static str, Clients, &Target); N]) -> Run<N> {
        let only_reads = groups.iter().all(|(_, clients, _)| clients.action == Action::Read);
        // An empty journal absorbs the first writes faster than the disk can sustain them.
        let (warm_up, span) =
            if only_reads { (Duration::ZERO, self.span / 2) } else { (self.span / 3, self.span) };
        self.with_limits(|| {
            std::thread::scope(|scope| {
                let threads = groups.map(|(name, clients, target)| {
                    // Nothing is read twice, so nothing comes from a cache.
                    let requests =
                        if clients.action == Action::Read { target.bytes / clients.bytes } else { u64::MAX };
                    let limits = Limits { warm_up, end: warm_up + span, requests };
                    scope.spawn(move || {
                        let (latencies, took) = clients.run(target, limits);
                        let requests = latencies.len() as u64;
                        (name, Outcome { requests, request_bytes: clients.bytes, took, latencies })
                    })
                });
                think(warm_up);
                let before = self.traffic();
                let outcomes = threads.map(|thread| thread.join().expect("a group of clients"));
                Run { outcomes, traffic: self.traffic().since(before) }
            })
        })
    }

    /// Adds a second copy to a volume of this size. Each MiB counts as a request. The beginning and the end are left
    /// out, because they wait for heartbeats.
    pub(crate) fn rebuild(&self, volume: &str, bytes: u64) -> Run<1> {
        self.with_limits(|| {
            let before = self.traffic();
            self.quoin(&["volume", "set-copies", volume, "2", "--no-wait"]);
            let [(begun, first), (ended, last)] = [bytes / 10, bytes / 10 * 9].map(|bytes| {
                until("the new copy to grow", 10 * PATIENCE, || {
                    let traffic = self.traffic().since(before);
                    let written = traffic.bytes_written;
                    if written >= bytes { Ok((now(), traffic)) } else { Err(format!("{written} bytes")) }
                })
            });
            let traffic = last.since(first);
            let requests = traffic.bytes_read / MIB;
            let outcome =
                Outcome { requests, request_bytes: MIB, took: ended - begun, latencies: Vec::new() };
            Run { outcomes: [("a new copy", outcome)], traffic }
        })
    }

    fn traffic(&self) -> Traffic {
        Traffic::of(&self.disks)
    }

    fn with_limits<T>(&self, measure: impl FnOnce() -> T) -> T {
        self.cool_down();
        self.disks.iter().for_each(|disk| disk.limit(true));
        let measured = measure();
        self.disks.iter().for_each(|disk| disk.limit(false));
        measured
    }

    /// Lets the storage nodes finish earlier writes, and removes all data from the page cache.
    fn cool_down(&self) {
        self.roles.until_healthy();
        page_cache::write_back(&self.files);
        until("the disks to come to rest", PATIENCE, || {
            let before = self.traffic();
            think(Duration::from_millis(300));
            let writes = self.traffic().since(before).writes;
            if writes < 10 { Ok(()) } else { Err(format!("{writes} writes")) }
        });
        page_cache::evict(&self.files);
    }
}

/// Writes everything once, from the beginning to the end.
pub(crate) fn filled(target: Target) -> Target {
    filled_by(Clients { action: Action::Write, bytes: MIB, order: Order::Sequential, threads: 4 }, target)
}

pub(crate) fn filled_by(clients: Clients, target: Target) -> Target {
    let requests = target.bytes / clients.bytes;
    clients.run(&target, Limits { warm_up: Duration::ZERO, end: Duration::MAX, requests });
    target
}
