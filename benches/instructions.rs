//! `cargo xtask bench instructions`: what a request costs a gateway and a storage node, counted by Callgrind. Rates vary by
//! several per cent between runs, so they cannot show the cost of a small change.

use benches::clients::{Action, Clients, LOAD, Limits, Order, Target};
use benches::{owned, page_cache, print_table, write_cache};
use clap::Parser;
use quoin_e2e::command::binary;
use quoin_e2e::dev::PATIENCE;
use quoin_e2e::roles::free_address;
use quoin_e2e::{Background, Cluster, Nbd, Roles, program, run, until};
use std::fs;
use std::path::{Path, PathBuf};

const VOLUME_BYTES: u64 = 64 << 20;
/// A count is marked if it is so many times its bound.
const TOLERANCE: f64 = 1.1;
/// Callgrind counts `rep movsb` and `rep stosb` once for each byte, so glibc must copy and clear memory without them.
const TUNABLES: &str =
    "glibc.cpu.x86_rep_movsb_threshold=1000000000:glibc.cpu.x86_rep_stosb_threshold=1000000000";
const READS: Clients = Clients { action: Action::Read, bytes: 4096, order: Order::Scattered, threads: 32 };
const LOG: Clients = Clients { action: Action::Commit, bytes: 8192, order: Order::Sequential, threads: 1 };
/// Each has the requests of a round, and the bound for the instructions of one.
const WORKLOADS: [(&str, Clients, u64, Option<f64>); 4] = [
    ("cached reads of 4 KiB", READS, 4096, Some(33_000.0)),
    ("commits of 8 KiB", LOG, 512, Some(235_000.0)),
    ("writes of 4 KiB", Clients { action: Action::Write, ..READS }, 4096, Some(70_000.0)),
    ("commits of 4 KiB", Clients { action: Action::Commit, ..READS }, 4096, None),
];

/// Counts the instructions for requests to a volume with three copies, without those of the kernel
#[derive(Parser)]
struct Options {
    /// Another `quoin` to compare with
    #[arg(long)]
    beside: Option<PathBuf>,
    /// How often each line is counted. The first round includes the work before it
    #[arg(long, default_value_t = 9, value_parser = clap::value_parser!(u32).range(3..))]
    rounds: u32,
    /// Cargo passes this
    #[arg(long, hide = true)]
    bench: bool,
}

fn main() {
    let options = Options::parse();
    let programs = std::iter::once(binary()).chain(options.beside);
    let counts: Vec<_> = programs.map(|quoin| measure(&quoin, options.rounds)).collect();
    let mut table =
        vec![owned(&["requests", "in flight", "gateway", "three storage nodes", "together", "bound", ""])];
    for (at, (name, clients, _, bound)) in WORKLOADS.into_iter().enumerate() {
        let cell = |part: fn([f64; 2]) -> f64| {
            let (own, other) = (part(counts[0][at]), counts.get(1).map(|other| part(other[at])));
            format!(
                "{own:.0}{}",
                other.map(|other| format!(" ({:+.1} %)", 100.0 * (own / other - 1.0))).unwrap_or_default()
            )
        };
        let is_missed = bound.is_some_and(|bound| counts[0][at].iter().sum::<f64>() > TOLERANCE * bound);
        table.push(vec![
            name.to_owned(),
            clients.threads.to_string(),
            cell(|all| all[0]),
            cell(|all| all[1]),
            cell(|all| all[0] + all[1]),
            bound.map(|bound| bound.to_string()).unwrap_or_default(),
            if is_missed { "missed" } else { "" }.to_owned(),
        ]);
    }
    print_table(&table);
}

/// For each workload, the instructions of the gateway and of the storage nodes for one request, in the median round.
fn measure(quoin: &Path, rounds: u32) -> [[f64; 2]; WORKLOADS.len()] {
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
        command.env("GLIBC_TUNABLES", TUNABLES);
        Background::start(command.arg(quoin).args([role, "--config"]).arg(config).env("QUOIN_MACHINE", name))
    };
    let node = |name| {
        start(
            "storage-node",
            name,
            format!("listen = '{}'\ncapacity = '1GiB'\nscrub_rate = '0'", free_address()),
        )
    };
    let cache = write_cache::setting(&roles, std::process::Command::new(quoin));
    let processes = [
        start("gateway", "gateway", format!("listen = ['{nbd}']\n{cache}")),
        node("node-1"),
        node("node-2"),
        node("node-3"),
    ];
    until("the volume", PATIENCE, || {
        let ran = roles.quoin(&["volume", "create", "v", "--size", &VOLUME_BYTES.to_string()]);
        Nbd::open(nbd, "v").map_err(|error| format!("{error}, {}", ran.stderr))
    });
    let target = Target::volume(nbd, "v", VOLUME_BYTES).filled_by(Clients { threads: 1, ..LOAD });
    let data = [1, 2, 3].map(|n| roles.beside(&format!("node-{n}/data")));
    let mut dumps = 0;
    let mut count = || {
        dumps += 1;
        processes
            .each_ref()
            .map(|process| dump(process.pid(), &roles.beside(&format!("counts.{}.{dumps}", process.pid()))))
    };
    WORKLOADS.map(|(name, clients, requests, _)| {
        let _cached = (clients.action == Action::Read).then(|| page_cache::warm(&data));
        let mut rounds = Vec::from_iter((0..rounds).map(|_| {
            clients.run(&target, Limits::requests(requests));
            let [gateway, nodes @ ..] = count();
            [gateway, nodes.iter().sum()].map(|count| count / requests as f64)
        }));
        rounds.sort_by(|a, b| (a[0] + a[1]).total_cmp(&(b[0] + b[1])));
        eprintln!(
            "{}, {name}: {:.0?}",
            quoin.display(),
            Vec::from_iter(rounds.iter().map(|round| round[0] + round[1]))
        );
        rounds[rounds.len() / 2]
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
