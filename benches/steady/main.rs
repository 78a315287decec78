//! Whether clients are answered evenly for minutes on end: a volume with three replicas, beside nbdkit on one local file, and beside
//! what three copies cost at the least, written directly to three files. `cargo bench -p benches --bench steady`, or
//! `cargo xtask bench steady`.
//!
//! Options after `--`: `--seconds N` for one turn, `--only WORD,WORD`, `--picture FILE` for the rates over time, as SVG. `TMPDIR` names
//! the directory to measure in; it takes some 18 GiB.

mod client;
mod figures;
mod files;
mod picture;
mod workload;

use benches::{Options, Served, print_table};
use figures::Figures;
use files::Files;
use picture::Chart;
use quoin_e2e::clock::now;
use quoin_e2e::{Dev, Nbd};
use std::fs;
use std::time::{Duration, Instant};
use workload::{Client, Order, VOLUMES, WORKLOADS, Workload};

/// Of each volume and file.
const BYTES: u64 = 1 << 30;
const HEADING: [&str; 10] = [
    "workload",
    "server",
    "rate",
    "ratio",
    "median ms",
    "99.9 %",
    "99.99 %",
    "worst",
    "100 ms without an answer",
    "missed",
];

/// When an answer came, since the beginning, and after how long.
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

fn main() -> Result<(), String> {
    let options = Options::parse(300, 1)?;
    let span = Duration::from_secs(options.seconds.into());
    let wanted: Vec<&Workload> = WORKLOADS.iter().filter(|workload| options.wants(workload.name)).collect();
    if wanted.is_empty() {
        return Err(format!("--only {}: no line has such a name", options.only.join(",")));
    }
    let dev = Dev::start(&["--size", "1GiB"]);
    for volume in 2..=VOLUMES {
        dev.quoin(&["volume", "create", &format!("vol{volume}"), "--size", "1GiB"]).ok();
    }
    let dir = dev.beside("others");
    fs::create_dir(&dir).map_err(|error| format!("{}: {error}", dir.display()))?;
    let others: Vec<Served> = (0..VOLUMES)
        .map(|number| {
            let path = dir.join(format!("volume-{number}"));
            fs::File::create(&path).and_then(|file| file.set_len(BYTES)).expect("a file");
            Served::nbdkit(&path)
        })
        .collect();
    let files = Files::create(&dir);
    let quoin =
        |volume: usize| Nbd::open(dev.nbd_address(), &format!("vol{}", volume + 1)).expect("a volume");
    let nbdkit = |volume: usize| Nbd::open(others[volume].address, "").expect("an export");
    (0..VOLUMES).for_each(|volume| [quoin(volume), nbdkit(volume)].into_iter().for_each(fill));

    let (mut lines, mut charts) = (vec![HEADING.map(str::to_owned).to_vec()], Vec::new());
    for workload in wanted {
        let nodes_waited = waits(&dev);
        let ours = measure(workload, span, quoin);
        let nodes_waited = waits(&dev) - nodes_waited;
        let theirs = measure(workload, span, nbdkit);
        let mut measured = vec![("quoin ×3", ours), ("nbdkit", theirs)];
        if let [client @ Client { reads_of_ten: 0, .. }] = workload.clients {
            rustix::fs::sync();
            let answered = files.run(*client, (now(), span));
            measured.push(("three files", vec![Figures::of(&answered, span)]));
        }
        tell(workload, &measured, &mut lines);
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
    let client = Client { volume: 0, bytes: 1 << 20, outstanding: 4, reads_of_ten: 0, order: Order::InTurn };
    client::fill(nbd, client);
}

/// How often storage nodes had to wait for room in their journals.
fn waits(dev: &Dev) -> f64 {
    (1..=3).map(|node| dev.node_metric(node, "journal_full_total").expect("a metric")).sum()
}

/// All clients of a workload at once; the figures of each.
fn measure(workload: &Workload, span: Duration, open: impl Fn(usize) -> Nbd) -> Vec<Figures> {
    rustix::fs::sync();
    let connections: Vec<(Nbd, Client)> =
        workload.clients.iter().map(|client| (open(client.volume), *client)).collect();
    let begun = now();
    std::thread::scope(|scope| {
        let run = |(nbd, client)| scope.spawn(move || client::run(nbd, client, (begun, span)));
        let threads: Vec<_> = connections.into_iter().map(run).collect();
        let answers = threads.into_iter().map(|thread| thread.join().expect("a client"));
        answers.map(|answered| Figures::of(&answered, span)).collect()
    })
}

/// A line for each server and client; those of clients that are alike tell the same.
fn tell(workload: &Workload, measured: &[(&'static str, Vec<Figures>)], lines: &mut Vec<Vec<String>>) {
    for (name, figures) in measured {
        for (number, figures_of_client) in figures.iter().enumerate() {
            let client = if figures.len() > 1 { format!(", client {}", number + 1) } else { String::new() };
            let mut cells = figures_of_client.cells();
            let beside = &measured[1].1[number];
            cells.insert(1, format!("{:.2}", figures_of_client.per_second / beside.per_second));
            let missed =
                if *name == "quoin ×3" { figures_of_client.missed().join(", ") } else { String::new() };
            let head = [format!("{}{client}", workload.name), (*name).to_owned()];
            let line: Vec<String> = head.into_iter().chain(cells).chain([missed]).collect();
            println!("{}", line.join("  "));
            lines.push(line);
        }
    }
}
