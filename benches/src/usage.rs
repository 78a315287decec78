//! Reads from `/proc` what processes have used, and what else the machine does.

use quoin_e2e::clock::{now, until};
use quoin_e2e::dev::PATIENCE;
use quoin_e2e::processes;
use std::fs;
use std::path::Path;
use std::time::Duration;

/// The unit of times in `/proc`, which is the same on every Linux.
const TICKS_PER_SECOND: f64 = 100.0;

/// What some processes have used since they started.
pub struct Usage;

impl Usage {
    /// All processes of a cluster.
    pub fn pids(dir: &Path) -> Vec<u32> {
        processes::of_dir(dir)
    }

    /// User and system time, including that of ended threads. Exact to about 10 ms for each process.
    pub fn cpu_seconds(pids: &[u32]) -> f64 {
        pids.iter().map(|pid| ticks(&read(&format!("/proc/{pid}/stat")))).sum::<f64>() / TICKS_PER_SECOND
    }
}

/// Reads a file in `/proc`. That of a process that has just ended counts as empty.
fn read(path: &str) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

/// The sum of the fields 14 and 15. They are counted from the end of the process's name, which may contain anything.
fn ticks(stat: &str) -> f64 {
    let fields = stat.rsplit_once(')').map(|(_, rest)| rest.split_whitespace());
    fields.into_iter().flatten().skip(11).take(2).filter_map(|field| field.parse::<f64>().ok()).sum()
}

/// The seconds that each processor has spent since the boot: user, nice, system, idle, I/O wait, hard and soft
/// interrupts, and stolen.
fn processor_seconds() -> Vec<[f64; 8]> {
    let seconds = |line: &str| {
        let mut ticks = line.split_whitespace().skip(1).filter_map(|field| field.parse::<f64>().ok());
        [(); 8].map(|()| ticks.next().unwrap_or(0.0) / TICKS_PER_SECOND)
    };
    read("/proc/stat").lines().skip(1).take_while(|line| line.starts_with("cpu")).map(seconds).collect()
}

/// The processor time that the whole machine has used, including interrupts and what the hypervisor took.
pub fn machine_seconds() -> f64 {
    let busy = |[user, nice, system, _, _, hard, soft, stolen]: [f64; 8]| {
        user + nice + system + hard + soft + stolen
    };
    processor_seconds().into_iter().map(busy).sum()
}

/// What the hypervisor has taken from each processor.
pub fn stolen_seconds() -> Vec<f64> {
    processor_seconds().into_iter().map(|[.., stolen]| stolen).collect()
}

/// The load average of the last minute.
pub fn load_average() -> String {
    read("/proc/loadavg").split(' ').next().unwrap_or("unknown").to_owned()
}

/// A description of the machine.
pub fn machine() -> String {
    let cpuinfo = read("/proc/cpuinfo");
    let model = cpuinfo.lines().find_map(|line| line.strip_prefix("model name")).unwrap_or(": unknown");
    let cores = cpuinfo.lines().filter(|line| line.starts_with("processor")).count();
    let kernel = read("/proc/sys/kernel/osrelease");
    let congestion = read("/proc/sys/net/ipv4/tcp_congestion_control");
    format!(
        "{cores} × {}, Linux {}, TCP {} by default",
        model.trim_start_matches([' ', '\t', ':']),
        kernel.trim(),
        congestion.trim()
    )
}

/// Waits until the cluster in this directory has finished what earlier writes left to do.
pub fn come_to_rest(dir: &Path) {
    let cluster = Usage::pids(dir);
    let mut before = (now(), Usage::cpu_seconds(&cluster));
    until("the cluster to come to rest", PATIENCE, || {
        let elapsed = before.0.elapsed();
        if elapsed < Duration::from_millis(500) {
            return Err("a moment more".into());
        }
        let cpu = Usage::cpu_seconds(&cluster);
        let share = (cpu - before.1) / elapsed.as_secs_f64();
        before = (now(), cpu);
        if share < 0.1 { Ok(()) } else { Err(format!("it uses {share:.2} of a core")) }
    });
}

/// How much these processes have had fetched from disks, if the kernel keeps count.
pub fn bytes_fetched(pids: &[u32]) -> Option<f64> {
    disk_count(pids, "read_bytes: ")
}

/// The same for what they have written.
pub fn bytes_stored(pids: &[u32]) -> Option<f64> {
    disk_count(pids, "write_bytes: ")
}

fn disk_count(pids: &[u32], label: &str) -> Option<f64> {
    let count = |pid: &u32| {
        let counts = fs::read_to_string(format!("/proc/{pid}/io")).ok()?;
        counts.lines().find_map(|line| line.strip_prefix(label))?.parse::<f64>().ok()
    };
    pids.iter().map(count).sum()
}
