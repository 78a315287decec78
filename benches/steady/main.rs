//! `cargo xtask bench steady`: whether clients are answered evenly for minutes on end. A volume with three copies is
//! compared with nbdkit on one local file, and with the least that three copies can cost: direct writes to three files.
//! `docs/internals/benchmarks.md` explains the columns.

mod client;
mod figures;
mod files;
mod others;
mod picture;
mod stolen;
mod workload;

use benches::{Selection, print_table, write_cache};
use clap::{Parser, value_parser};
use figures::Figures;
use others::Others;
use picture::Chart;
use quoin_e2e::clock::now;
use quoin_e2e::{Cluster, Dev, Nbd};
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use stolen::Stolen;
use workload::{Client, Order, VOLUMES, WORKLOADS, Workload};

/// The size of each volume and file.
const BYTES: u64 = 1 << 30;
const HEADING: [&str; 11] = [
    "workload",
    "server",
    "rate",
    "ratio",
    "median ms",
    "99.9 %",
    "99.99 %",
    "worst",
    "100 ms without an answer",
    "stolen",
    "missed",
];

/// When an answer came, counted from the start of the run, and its latency.
#[derive(Clone, Copy, Debug)]
struct Answered {
    at_us: u32,
    took_us: u32,
}

impl Answered {
    fn new(begun: Instant, sent: Instant) -> Self {
        let us = |time: Duration| u32::try_from(time.as_micros()).unwrap_or(u32::MAX);
        Self { at_us: us(begun.elapsed()), took_us: us(sent.elapsed()) }
    }
}

/// Measures sustained writes. Needs 100 minutes, and 18 GiB in TMPDIR
#[derive(Parser)]
struct Options {
    /// How long each workload runs
    #[arg(long, default_value_t = 300, value_parser = value_parser!(u32).range(1..))]
    seconds: u32,
    /// How long it runs on nbdkit and on the files [default: as long as on Quoin]
    #[arg(long, value_name = "SECONDS", value_parser = value_parser!(u32).range(1..))]
    others_seconds: Option<u32>,
    /// Draw the rates over time into this SVG file
    #[arg(long, value_name = "FILE")]
    picture: Option<PathBuf>,
    #[command(flatten)]
    selection: Selection,
}

fn main() -> Result<(), String> {
    let options = Options::parse();
    let span = Duration::from_secs(options.seconds.into());
    let wanted: Vec<&Workload> =
        WORKLOADS.iter().filter(|workload| options.selection.wants(workload.name)).collect();
    if wanted.is_empty() {
        return Err(options.selection.no_match());
    }
    let dev = Dev::start_with_defaults(&["--size", "1GiB"]);
    write_cache::allow(&dev);
    for volume in 2..=VOLUMES {
        dev.quoin(&["volume", "create", &format!("vol{volume}"), "--size", "1GiB"]).ok();
    }
    let quoin =
        |volume: usize| Nbd::open(dev.nbd_address(), &format!("vol{}", volume + 1)).expect("a volume");
    (0..VOLUMES).map(quoin).for_each(fill);
    let others = Others::start(&dev.beside("others"))?;
    let others_span = options.others_seconds.map_or(span, |seconds| Duration::from_secs(seconds.into()));

    let (mut lines, mut charts) = (vec![HEADING.map(str::to_owned).to_vec()], Vec::new());
    for workload in wanted {
        let nodes_waited = waits(&dev);
        let mut measured = vec![("quoin ×3", measure(workload, span, quoin))];
        let nodes_waited = waits(&dev) - nodes_waited;
        measured.extend(others.measure(workload, others_span));
        add_lines(workload, &measured, &mut lines);
        println!("storage nodes had to wait for room in their journals {nodes_waited} times");
        let over_time = |(name, mut figures): (_, Vec<Figures>)| (name, figures.swap_remove(0).over_time);
        charts.push(Chart { title: workload.name, lines: measured.into_iter().map(over_time).collect() });
    }
    println!();
    print_table(&lines);
    if let Some(path) = &options.picture {
        fs::write(path, picture::draw(&charts, options.seconds))
            .map_err(|error| format!("{}: {error}", path.display()))?;
    }
    Ok(())
}

/// Writes all of a volume, so that nothing measures first allocations.
fn fill(nbd: Nbd) {
    let client =
        Client { volume: 0, bytes: 1 << 20, outstanding: 4, reads_of_ten: 0, order: Order::Sequential };
    client::fill(nbd, client);
}

/// How often storage nodes had to wait for room in their journals.
fn waits(dev: &Dev) -> f64 {
    (1..=3).map(|node| dev.node_metric(node, "journal_full_total").expect("a metric")).sum()
}

/// Runs all clients of a workload at once, and returns the figures of each.
fn measure(workload: &Workload, span: Duration, open: impl Fn(usize) -> Nbd) -> Vec<Figures> {
    rustix::fs::sync();
    let connections: Vec<(Nbd, Client)> =
        workload.clients.iter().map(|client| (open(client.volume), *client)).collect();
    let begun = now();
    let (answers, stolen) = Stolen::during(|| {
        std::thread::scope(|scope| {
            let run = |(nbd, client)| scope.spawn(move || client::run(nbd, client, (begun, span)));
            let threads: Vec<_> = connections.into_iter().map(run).collect();
            threads.into_iter().map(|thread| thread.join().expect("a client")).collect::<Vec<_>>()
        })
    });
    answers.iter().map(|answered| Figures::of(answered, span, stolen)).collect()
}

/// Adds a line for each server and client.
fn add_lines(workload: &Workload, measured: &[(&'static str, Vec<Figures>)], lines: &mut Vec<Vec<String>>) {
    for (name, figures) in measured {
        for (number, figures_of_client) in figures.iter().enumerate() {
            let client = if figures.len() > 1 { format!(", client {}", number + 1) } else { String::new() };
            let mut cells = figures_of_client.cells();
            let ratio =
                measured.get(1).map(|(_, beside)| figures_of_client.per_second / beside[number].per_second);
            cells.insert(1, ratio.map(|ratio| format!("{ratio:.2}")).unwrap_or_default());
            let missed =
                if *name == "quoin ×3" { figures_of_client.missed().join(", ") } else { String::new() };
            let head = [format!("{}{client}", workload.name), (*name).to_owned()];
            let line: Vec<String> = head.into_iter().chain(cells).chain([missed]).collect();
            println!("{}", line.join("  "));
            lines.push(line);
        }
    }
}
