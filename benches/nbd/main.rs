//! `cargo xtask bench nbd`: fio measures a dev cluster with three copies, nbdkit's file plugin and qemu-nbd in turns.
//! In mode `write-through`, it also measures a raw file with `O_DSYNC`. `docs/internals/benchmarks.md` explains the
//! lines.

mod costs;
mod counts;
mod encryption;
mod fio;
mod idle;
mod servers;
mod snapshots;
mod table;
mod threads;
mod versions;
mod workload;

use benches::usage::{self, come_to_rest, load_average};
use benches::{Selection, write_cache};
use clap::{Parser, value_parser};
use quoin_e2e::{Cluster, Dev};
use servers::{Against, Server};
use std::path::PathBuf;
use table::Table;
use workload::{Mode, WORKLOADS, Workload};

/// The size of every volume and file. All of it is written before anything is measured.
const SIZE: &str = "1GiB";

type Part = fn(&Options, &Dev);

/// `snapshots` comes last, because it changes the volume that the others use.
const PARTS: [(&str, Part); 5] = [
    ("idle", |_, dev| idle::measure(dev)),
    ("threads", threads::measure),
    ("encryption", encryption::measure),
    ("tls", encryption::measure_tls),
    ("snapshots", snapshots::measure),
];

/// Compares a volume with a local file behind other NBD servers. Needs about 13 GiB in TMPDIR
#[derive(Parser)]
struct Options {
    /// How long one turn takes
    #[arg(long, default_value_t = 2, value_parser = value_parser!(u32).range(1..))]
    seconds: u32,
    /// How many turns each server gets
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..))]
    rounds: u32,
    /// Compare with a cluster of this `quoin`, such as the last release, instead of with other servers
    #[arg(long, value_name = "PROGRAM")]
    beside: Option<PathBuf>,
    /// A setting for the clusters of `--only costs`, such as gateway.busy_poll=0s
    #[arg(long, value_name = "ROLE.SETTING=VALUE")]
    set: Vec<costs::Setting>,
    #[command(flatten)]
    selection: Selection,
}

fn main() -> Result<(), String> {
    let options = Options::parse();
    let wanted: Vec<(Mode, &Workload)> = [Mode::Flush, Mode::WriteThrough]
        .into_iter()
        .flat_map(|mode| WORKLOADS.iter().map(move |workload| (mode, workload)))
        .filter(|(mode, workload)| options.selection.wants(&workload.line(*mode)))
        .collect();
    let costs: Vec<costs::Line> = costs::Line::all()
        .into_iter()
        .filter(|line| options.selection.wants(&format!("costs {}", line.title)))
        .collect();
    let parts: Vec<Part> =
        PARTS.into_iter().filter(|(name, _)| options.selection.wants(name)).map(|(_, part)| part).collect();
    let needs_data = !wanted.is_empty() || !parts.is_empty();
    if costs.is_empty() && !needs_data {
        return Err(options.selection.no_match());
    }
    let load = load_average();
    let dev = Dev::start_with_defaults(&["--size", SIZE]);
    println!("machine: {}", usage::machine());
    if !costs.is_empty() {
        costs::measure(&options, &dev, &costs);
    }
    let against =
        (!wanted.is_empty() && options.beside.is_none()).then(|| Against::start(&dev.beside("others")));
    if needs_data {
        prepare(&dev, against.as_ref());
    }
    if let Some(program) = options.beside.as_ref().filter(|_| !wanted.is_empty()) {
        let other = dev.start_beside(program.clone(), &["--size", SIZE]);
        prepare(&other, None);
        versions::measure(&options, [&other, &dev], &wanted);
    }
    if let Some(against) = &against {
        let mut table = Table::default();
        for (mode, workload) in wanted {
            measure(&options, &dev, against, mode, workload, &mut table);
        }
        table.print();
    }
    for part in parts {
        part(&options, &dev);
    }
    println!("load average {load} before, {} after", load_average());
    Ok(())
}

/// Adds the second volume, and writes every byte once, so that no line measures first allocations. Then it waits until
/// the cluster is idle.
fn prepare(dev: &Dev, against: Option<&Against>) {
    write_cache::allow(dev);
    let mode = Mode::WriteThrough;
    dev.quoin(&["volume", "create", mode.volume(), "--size", SIZE, "--durability", mode.name()]).ok();
    let quoin = [Mode::Flush, Mode::WriteThrough].map(|mode| Server::quoin(dev, mode));
    let others = against.into_iter().flat_map(Against::all);
    for server in quoin.iter().chain(others) {
        fio::prefill(server);
        server.write_back();
    }
    come_to_rest(&dev.dir());
}

/// Measures one line of the suite on every server, in turns.
fn measure(
    options: &Options,
    dev: &Dev,
    against: &Against,
    mode: Mode,
    workload: &'static Workload,
    table: &mut Table,
) {
    let quoin = Server::quoin(dev, mode);
    let mut servers = vec![&quoin];
    servers.extend(against.beside(mode, workload));
    let measured = servers.iter().map(|server| server.name).zip(in_turns(options, &servers, workload));
    table.add(mode, workload, measured.collect());
}

/// Measures a workload on each server. They take turns, because the machine's speed changes.
fn in_turns(options: &Options, servers: &[&Server], workload: &Workload) -> Vec<fio::Measured> {
    let mut turns: Vec<Vec<fio::Turn>> = servers.iter().map(|_| Vec::new()).collect();
    for _ in 0..options.rounds {
        for (server, turns) in servers.iter().zip(&mut turns) {
            let _cached = (workload.section() != "write").then(|| server.warm());
            turns.push(fio::run(server, workload, options.seconds));
            server.write_back();
        }
    }
    turns.into_iter().map(fio::Measured::of).collect()
}
