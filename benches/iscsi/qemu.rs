//! The workloads, and QEMU's tools as their client. Debian's fio does not speak iSCSI.

use crate::SIZE_BYTES;
use crate::servers::Server;
use benches::usage::Usage;
use quoin_e2e::command;
use quoin_e2e::iscsi::{run_tool, tool};
use std::time::Duration;

const KIB_4: u64 = 4096;
const MIB: u64 = 1 << 20;
const PATIENCE: Duration = Duration::from_secs(600);
/// How many requests are timed one by one.
const SAMPLES: usize = 5000;

/// A line of the suite.
pub(crate) struct Workload {
    pub(crate) name: &'static str,
    pub(crate) writes: bool,
    bytes: u64,
    pub(crate) outstanding: u32,
}

const FILL: Workload = Workload { name: "write 1m x8", writes: true, bytes: MIB, outstanding: 8 };

pub(crate) const WORKLOADS: [Workload; 6] = [
    Workload { name: "read 4k x1", writes: false, bytes: KIB_4, outstanding: 1 },
    Workload { name: "read 4k x32", writes: false, bytes: KIB_4, outstanding: 32 },
    Workload { name: "read 1m x8", writes: false, ..FILL },
    Workload { name: "write 4k x1", writes: true, bytes: KIB_4, outstanding: 1 },
    Workload { name: "write 4k x32", writes: true, bytes: KIB_4, outstanding: 32 },
    FILL,
];

impl Workload {
    /// The distance between two requests. QEMU has no random offsets, but a long step of an odd number of blocks
    /// scatters small requests over all blocks.
    pub(crate) fn step_bytes(&self) -> u64 {
        if self.bytes == MIB { MIB } else { 100_129 * self.bytes }
    }

    pub(crate) fn rate(&self, per_second: f64) -> String {
        match self.bytes {
            MIB => format!("{:.0} MB/s", per_second * MIB as f64 / 1e6),
            _ => format!("{per_second:.0}/s"),
        }
    }
}

/// The figures of one run.
#[derive(Clone, Copy)]
pub(crate) struct Turn {
    pub(crate) per_second: f64,
    /// For each request.
    pub(crate) servers_cpu_us: f64,
}

pub(crate) fn version() -> String {
    run_tool("qemu-img", &["--version"]).ok().stdout.lines().next().unwrap_or_default().to_owned()
}

pub(crate) fn prefill(server: &Server) {
    run(server, &FILL, SIZE_BYTES / FILL.bytes);
}

/// The requests per second in a short run.
pub(crate) fn estimate(server: &Server, workload: &Workload) -> f64 {
    run(server, workload, if workload.bytes == MIB { 128 } else { 2000 }).per_second
}

/// Runs so many requests. The time does not include the login.
pub(crate) fn run(server: &Server, workload: &Workload, requests: u64) -> Turn {
    let (depth, bytes, step) = (workload.outstanding, workload.bytes, workload.step_bytes());
    let mut bench = tool("qemu-img", &["bench", "-f", "raw", "-t", "none", "--pattern=165"]);
    bench.args(format!("-c {requests} -d {depth} -s {bytes} -S {step}").split(' '));
    bench.args(workload.writes.then_some("-w")).arg(&server.uri);
    let before = Usage::cpu_seconds(&server.pids);
    let said = command::run(&mut bench, PATIENCE).ok().stdout;
    let cpu_seconds = Usage::cpu_seconds(&server.pids) - before;
    server.write_back();
    let seconds =
        said.lines().find_map(|line| line.strip_prefix("Run completed in ")?.strip_suffix(" seconds."));
    let seconds: f64 =
        seconds.and_then(|text| text.parse().ok()).unwrap_or_else(|| panic!("no time in: {said}"));
    Turn { per_second: requests as f64 / seconds, servers_cpu_us: cpu_seconds * 1e6 / requests as f64 }
}

/// The 50th, 99th and 99.9th percentile, from a run of their own. Only `qemu-io` times single requests, and it cannot
/// keep several outstanding.
pub(crate) fn latencies_us(server: &Server, workload: &Workload) -> Option<[f64; 3]> {
    if workload.outstanding > 1 {
        return None;
    }
    let verb = if workload.writes { "write" } else { "read" };
    let mut io = tool("qemu-io", &["-f", "raw", "-t", "none"]);
    for offset in (0..SAMPLES as u64).map(|n| n * workload.step_bytes() % SIZE_BYTES) {
        io.arg("-c").arg(format!("{verb} -C {offset} {}", workload.bytes));
    }
    let said = command::run(io.arg(&server.uri), PATIENCE).ok().stdout;
    server.write_back();
    // The last field, requests per second, is more exact than the time.
    let rates = said.lines().filter_map(|line| line.rsplit(',').next()?.parse::<f64>().ok());
    let mut times_us: Vec<_> = rates.map(|per_second| 1e6 / per_second).collect();
    assert_eq!(times_us.len(), SAMPLES, "{said}");
    times_us.sort_by(f64::total_cmp);
    Some([500, 990, 999].map(|per_mille| times_us[SAMPLES * per_mille / 1000]))
}
