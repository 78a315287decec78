//! Compares a replicated volume with a local file. Fio's NBD engine measures in turns a dev cluster with three
//! replicas, nbdkit's file plugin and qemu-nbd; in mode `write-through`, fio also measures a raw file with `O_DSYNC`.
//! Run it with `cargo bench -p benches --bench nbd` or `cargo xtask bench nbd`.
//!
//! The options after `--` are `--seconds N` for one run, `--rounds N`, and `--only WORD,WORD` for the lines whose names
//! contain one of these words (also `counts` and `idle`). `TMPDIR` names the directory to measure in, which needs about
//! 10 GiB.
//!
//! Dirty pages are written to the disk before the next run begins. `docs/benchmarks.md` explains the lines and why some
//! miss their targets.

mod counts;
mod fio;
mod servers;
mod table;
mod workload;

use benches::Options;
use benches::usage::{self, come_to_rest, load_average};
use quoin_e2e::Dev;
use servers::{Against, Server};
use table::Table;
use workload::{Mode, WORKLOADS, Workload};

/// The size of every volume and file. All of it is written before anything is measured.
const SIZE: &str = "1GiB";

fn main() -> Result<(), String> {
    let options = Options::parse(2, 3)?;
    let wanted: Vec<(Mode, &Workload)> = [Mode::Flush, Mode::WriteThrough]
        .into_iter()
        .flat_map(|mode| WORKLOADS.iter().map(move |workload| (mode, workload)))
        .filter(|(mode, workload)| options.wants(&workload.line(*mode)))
        .collect();
    let (counts, idle) = (options.wants("counts"), options.wants("idle"));
    if wanted.is_empty() && !counts && !idle {
        return Err(format!("--only {}: no line has such a name", options.only.join(",")));
    }
    let load = load_average();
    let dev = Dev::start(&["--size", SIZE]);
    println!("machine: {}", usage::machine());
    dev.quoin(&[
        "volume",
        "create",
        Mode::WriteThrough.volume(),
        "--size",
        SIZE,
        "--durability",
        "write-through",
    ])
    .ok();
    let against = (!wanted.is_empty()).then(|| Against::start(&dev.beside("others")));
    prefill(&dev, against.as_ref());
    if let Some(against) = &against {
        let mut table = Table::default();
        for (mode, workload) in wanted {
            measure(&options, &dev, against, mode, workload, &mut table);
        }
        table.print();
    }
    if counts {
        counts::by_role(&dev, options.seconds);
    }
    if idle {
        come_to_rest(&dev);
        counts::idle(&dev);
    }
    println!("load average {load} before, {} after", load_average());
    Ok(())
}

/// Writes every byte once, so that no line measures first allocations, and waits until the cluster is idle.
fn prefill(dev: &Dev, against: Option<&Against>) {
    let quoin = [Mode::Flush, Mode::WriteThrough].map(|mode| Server::quoin(dev, mode));
    let others = against.into_iter().flat_map(Against::all);
    for server in quoin.iter().chain(others) {
        fio::prefill(server);
        server.write_back();
    }
    come_to_rest(dev);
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
    let mut turns: Vec<Vec<fio::Turn>> = servers.iter().map(|_| Vec::new()).collect();
    for _ in 0..options.rounds {
        for (server, turns) in servers.iter().zip(&mut turns) {
            if workload.pattern.contains("read") || workload.pattern == "randrw" {
                server.warm();
            }
            turns.push(fio::run(server, workload, options.seconds));
            server.write_back();
        }
    }
    let measured = servers.iter().zip(turns).map(|(server, turns)| (server.name, fio::Measured::of(turns)));
    table.add(mode, workload, measured.collect());
}
