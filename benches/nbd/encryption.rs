//! What encryption costs: an encrypted volume and a plain one of the same cluster, in turns.

use crate::servers::Server;
use crate::workload::{Mode, WORKLOADS, Workload};
use crate::{Options, SIZE, fio};
use benches::usage::come_to_rest;
use benches::{owned, print_table};
use quoin_e2e::{Dev, keys};

const VOLUME: &str = "encrypted";
/// The least share of the plain volume's rate.
const TARGET: f64 = 0.9;

/// The volume of mode `flush` must be full of data.
pub(crate) fn measure(options: &Options, dev: &Dev) {
    keys::provide(&dev.dir().join("keys"), &["bench"]);
    dev.quoin(&["volume", "create", VOLUME, "--size", SIZE, "--encrypt", "bench"]).ok();
    fio::prefill(&Server::export(dev, VOLUME));
    let servers = [Mode::Flush.volume(), VOLUME].map(|export| Server::export(dev, export));
    servers[1].write_back();
    come_to_rest(&dev.dir());
    let target = format!("≥ {TARGET:.2}");
    let mut table = vec![owned(&[
        "workload",
        "plain",
        "encrypted",
        "ratio",
        &target,
        "CPU µs per I/O, plain",
        "encrypted",
    ])];
    table.extend(WORKLOADS.iter().map(|workload| compare(options, &servers, workload)));
    println!();
    print_table(&table);
    dev.quoin(&["volume", "delete", VOLUME, "--yes", "--force"]).ok();
    come_to_rest(&dev.dir());
}

fn compare(options: &Options, servers: &[Server; 2], workload: &Workload) -> Vec<String> {
    let mut turns = [const { Vec::new() }; 2];
    for round in 0..options.rounds as usize {
        // Both share the disks, so each is first as often as the other.
        for index in [round % 2, 1 - round % 2] {
            if workload.section() != "write" {
                servers[index].warm();
            }
            turns[index].push(fio::run(&servers[index], workload, options.seconds));
            servers[index].write_back();
        }
    }
    let [plain, encrypted] = turns.map(fio::Measured::of);
    let ratio = encrypted.per_second / plain.per_second;
    let rates = [&plain, &encrypted].map(|one| crate::table::rate(workload, one));
    let cpu = [&plain, &encrypted].map(|one| format!("{:.1}", one.cpu_us.0));
    let verdict = [format!("{ratio:.2}"), if ratio >= TARGET { "pass" } else { "MISS" }.to_owned()];
    [workload.name.to_owned()].into_iter().chain(rates).chain(verdict).chain(cpu).collect()
}
