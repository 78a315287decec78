//! `cargo xtask bench instructions`: what a request costs a gateway and a storage node, counted by Callgrind. Rates vary by
//! several per cent between runs, so they cannot show the cost of a small change.

use benches::clients::{Action, Clients, Limits, Order, Target};
use benches::{owned, print_table};
use clap::Parser;
use quoin_e2e::command::binary;
use quoin_e2e::dev::PATIENCE;
use quoin_e2e::roles::free_address;
use quoin_e2e::{Background, Cluster, Nbd, Roles, program, run, until};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

const VOLUME_BYTES: u64 = 64 << 20;
const REQUESTS: u64 = 4096;
const ROUNDS: usize = 9;
/// With one request in flight, timers would cause much of the work, because everything is so slow.
const WORKLOADS: [(&str, Action, usize); 3] =
    [("reads", Action::Read, 32), ("writes", Action::Write, 32), ("commits", Action::Commit, 32)];

/// Counts the instructions for requests of 4 KiB to a volume with three copies, without those of the kernel
#[derive(Parser)]
struct Options {
    /// Another `quoin` to compare with
    #[arg(long)]
    beside: Option<PathBuf>,
    /// Cargo passes this
    #[arg(long, hide = true)]
    bench: bool,
}

fn main() {
    let programs = std::iter::once(binary()).chain(Options::parse().beside);
    let counts: Vec<_> = programs.map(|quoin| measure(&quoin)).collect();
    let mut table = vec![owned(&["requests", "in flight", "gateway", "three storage nodes", "together"])];
    for (at, (name, _, threads)) in WORKLOADS.into_iter().enumerate() {
        let cell = |part: fn([f64; 2]) -> f64| {
            let (own, other) = (part(counts[0][at]), counts.get(1).map(|other| part(other[at])));
            format!(
                "{own:.0}{}",
                other.map(|other| format!(" ({:+.1} %)", 100.0 * (own / other - 1.0))).unwrap_or_default()
            )
        };
        table.push(vec![
            name.to_owned(),
            threads.to_string(),
            cell(|all| all[0]),
            cell(|all| all[1]),
            cell(|all| all[0] + all[1]),
        ]);
    }
    print_table(&table);
}

/// For each workload, the instructions of the gateway and of the storage nodes for one request, in the median round.
fn measure(quoin: &Path) -> [[f64; 2]; WORKLOADS.len()] {
    let (roles, nbd) = (Roles::setup().for_benchmarks().start_managers(), free_address());
    let start = |role: &str, name: &str, settings: String| {
        let (config, data) = (roles.beside(&format!("{name}.toml")), roles.beside(name));
        // Polling would count the time that requests wait.
        let common = format!(
            "managers = '{}'\nname = '{name}'\nadmin_listen = '{}'\nbusy_poll = '0s'",
            roles.managers,
            free_address()
        );
        fs::write(&config, format!("{common}\ndata_dir = '{}'\n{settings}", data.display())).expect("a file");
        let counts = format!("--callgrind-out-file={}", roles.beside("counts.%p").display());
        // The kernel would tell the program about Valgrind's own vDSO, which is gone. So rustix has to look in /proc.
        let mut command =
            program("strace", &["-Df", "--seccomp-bpf", "--trace=prctl", "--inject=prctl:error=EINVAL"]);
        command.args(["valgrind", "--tool=callgrind", "--fair-sched=yes", "--vgdb-poll=500", &counts]);
        Background::start(command.arg(quoin).args([role, "--config"]).arg(config).env("QUOIN_MACHINE", name))
    };
    let node = |name| {
        start(
            "storage-node",
            name,
            format!("listen = '{}'\ncapacity = '1GiB'\nscrub_rate = '0'", free_address()),
        )
    };
    let processes = [
        start("gateway", "gateway", format!("listen = ['{nbd}']")),
        node("node-1"),
        node("node-2"),
        node("node-3"),
    ];
    until("the volume", PATIENCE, || {
        let ran = roles.quoin(&["volume", "create", "v", "--size", &VOLUME_BYTES.to_string()]);
        Nbd::open(nbd, "v").map_err(|error| format!("{error}, {}", ran.stderr))
    });
    let target = Target::volume(nbd, "v", VOLUME_BYTES);
    let limits = |requests| Limits { warm_up: Duration::ZERO, end: Duration::MAX, requests };
    Clients { action: Action::Write, bytes: 1 << 20, order: Order::Sequential, threads: 1 }
        .run(&target, limits(VOLUME_BYTES >> 20));
    let mut dumps = 0;
    let mut count = || {
        dumps += 1;
        processes
            .each_ref()
            .map(|process| dump(process.pid(), &roles.beside(&format!("counts.{}.{dumps}", process.pid()))))
    };
    WORKLOADS.map(|(name, action, threads)| {
        let clients = Clients { action, bytes: 4096, order: Order::Scattered, threads };
        let mut rounds = [(); ROUNDS].map(|()| {
            clients.run(&target, limits(REQUESTS));
            let [gateway, nodes @ ..] = count();
            [gateway, nodes.iter().sum()].map(|count| count / REQUESTS as f64)
        });
        rounds.sort_by(|a, b| (a[0] + a[1]).total_cmp(&(b[0] + b[1])));
        eprintln!("{}, {name}: {:.0?}", quoin.display(), rounds.map(|round| round[0] + round[1]));
        rounds[ROUNDS / 2]
    })
}

/// The instructions of a process since the last call.
fn dump(pid: u32, file: &Path) -> f64 {
    run(&mut program("vgdb", &["--max-invoke-ms=0", &format!("--pid={pid}"), "dump"]), PATIENCE).ok();
    until("the counts", PATIENCE, || {
        let text = fs::read_to_string(file).map_err(|error| error.to_string())?;
        text.lines()
            .find_map(|line| line.strip_prefix("totals: ")?.parse().ok())
            .ok_or_else(|| "no totals".to_owned())
    })
}
