//! A cluster whose steps are measured, each with a cold cache.

use benches::page_cache;
use benches::usage::{Usage, bytes_stored};
use quoin_e2e::clock::now;
use quoin_e2e::{Cluster, Dev, files, processes, run, until};
use serde_json::Value;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long one step may take.
const STEP_MAX: Duration = Duration::from_secs(3600);

/// A storage node makes a checkpoint 15 s after the last one, if anything is left.
const PAUSE_MAX: Duration = Duration::from_secs(20);
/// An idle cluster still stores a few blocks now and then.
const IDLE_BYTES_MAX: f64 = 65_536.0;

/// What a step has cost.
pub(crate) struct Cost {
    pub(crate) name: &'static str,
    pub(crate) seconds: f64,
    /// Of all processes of the cluster.
    pub(crate) processor_seconds: f64,
    /// What the cluster's files take afterwards, including the repository.
    pub(crate) disk_bytes: u64,
    /// The most that any of its processes has had since it started.
    pub(crate) memory_bytes: u64,
}

pub(crate) struct Site {
    pub(crate) dev: Dev,
    pub(crate) costs: Vec<Cost>,
}

impl Site {
    pub(crate) fn step<T>(&mut self, name: &'static str, work: impl FnOnce(&mut Dev) -> T) -> T {
        self.measure(name, work, |_| Duration::ZERO)
    }

    /// A step that leaves the storage nodes with data to write back, or with snapshots to fold. That counts, too.
    pub(crate) fn step_with_backlog<T>(&mut self, name: &'static str, work: impl FnOnce(&mut Dev) -> T) -> T {
        self.measure(name, work, time_for_backlog)
    }

    fn measure<T>(
        &mut self,
        name: &'static str,
        work: impl FnOnce(&mut Dev) -> T,
        rest: fn(&Path) -> Duration,
    ) -> T {
        let dir = self.dev.dir();
        page_cache::evict(&files_below(&dir.join("data")));
        let (before, begun) = (processor_seconds(&dir), now());
        let result = work(&mut self.dev);
        let seconds = (begun.elapsed() + rest(&dir)).as_secs_f64();
        let after = processor_seconds(&dir);
        let cost = Cost {
            name,
            seconds,
            processor_seconds: after.iter().map(|(pid, used)| used - before.get(pid).unwrap_or(&0.0)).sum(),
            disk_bytes: disk_bytes(&dir),
            memory_bytes: after.keys().map(|pid| processes::memory(*pid).1).max().unwrap_or(0),
        };
        eprintln!("{name}: {seconds:.1} s, {} MiB on the disk", cost.disk_bytes >> 20);
        self.costs.push(cost);
        result
    }
}

/// Waits until the cluster has stopped writing, and returns for how long it wrote. Its pauses do not count, because it waits
/// for timers in them, whatever the size.
fn time_for_backlog(dir: &Path) -> Duration {
    let pids = Usage::pids(dir);
    let stored = || bytes_stored(&pids).expect("the kernel counts what processes write");
    let (mut looked_at, mut bytes) = (now(), stored());
    let (mut busy_at, mut busy) = (looked_at, Duration::ZERO);
    until("the cluster to stop writing", STEP_MAX, || {
        let (then, before) = (looked_at, bytes);
        (looked_at, bytes) = (now(), stored());
        if bytes - before > IDLE_BYTES_MAX {
            busy += looked_at - then;
            busy_at = looked_at;
        }
        if looked_at - busy_at > PAUSE_MAX { Ok(busy) } else { Err("it may write more".to_owned()) }
    })
}

fn processor_seconds(dir: &Path) -> BTreeMap<u32, f64> {
    Usage::pids(dir).into_iter().map(|pid| (pid, Usage::cpu_seconds(&[pid]))).collect()
}

fn files_below(dir: &Path) -> Vec<PathBuf> {
    let (dirs, mut found): (Vec<_>, Vec<_>) = files::entries(dir).partition(|path| path.is_dir());
    found.retain(|path| path.is_file());
    found.extend(dirs.iter().flat_map(|dir| files_below(dir)));
    found
}

/// What the files in a directory take, without their holes.
pub(crate) fn disk_bytes(dir: &Path) -> u64 {
    files_below(dir).iter().filter_map(|path| path.metadata().ok()).map(|file| file.blocks() * 512).sum()
}

/// Runs a command that may take long, and returns its output.
#[track_caller]
pub(crate) fn command(dev: &Dev, arguments: &[&str]) -> Value {
    run(dev.command(arguments).arg("--output=json"), STEP_MAX).ok().json()
}

/// Waits until a directory takes no more than this.
#[track_caller]
pub(crate) fn until_shrunk(dir: &Path, bytes_max: u64) {
    until("the space to return", STEP_MAX, || match disk_bytes(dir) {
        bytes if bytes <= bytes_max => Ok(()),
        bytes => Err(format!("{} takes {bytes} bytes instead of {bytes_max}", dir.display())),
    });
}

/// Waits until no storage node counts any space as used.
#[track_caller]
pub(crate) fn until_unused(dev: &Dev) {
    until("the nodes to be empty", STEP_MAX, || {
        let nodes = dev.status()["nodes"].take();
        let is_empty = nodes.as_array().expect("nodes").iter().all(|node| node["used_bytes"] == 0);
        if is_empty { Ok(()) } else { Err(nodes.to_string()) }
    });
}
