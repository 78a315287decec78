//! What encryption costs: that of a volume, and TLS between the roles. Each runs in turns with the plain case.

use crate::servers::{Server, fill_over_tcp};
use crate::workload::{Mode, WORKLOADS, Workload};
use crate::{Options, SIZE, fio};
use benches::usage::come_to_rest;
use benches::{owned, percent, print_table, rate};
use quoin_e2e::command::binary;
use quoin_e2e::{Cluster, Dev, keys};

const VOLUME: &str = "encrypted";

/// The volume of mode `flush` must be full of data.
pub(crate) fn measure(options: &Options, dev: &Dev) {
    keys::provide(&dev.dir().join("keys"), &["bench"]);
    dev.quoin(&["volume", "create", VOLUME, "--size", SIZE, "--encrypt", "bench"]).ok();
    fio::prefill(&Server::export(dev, VOLUME));
    let servers = [Mode::Flush.volume(), VOLUME].map(|export| Server::export(dev, export));
    servers[1].write_back();
    come_to_rest(&dev.dir());
    print(options, &servers, ["plain", "encrypted"]);
    dev.quoin(&["volume", "delete", VOLUME, "--now", "--force"]).ok();
    come_to_rest(&dev.dir());
}

/// Compares an open cluster with a secure one. Their roles use TCP, as on separate machines.
pub(crate) fn measure_tls(options: &Options, dev: &Dev) {
    let clusters = [&[][..], &["--secure"]].map(|more| {
        let cluster = dev.start_beside(binary(), &[&["--size", SIZE], more].concat());
        fill_over_tcp(&cluster);
        cluster
    });
    let servers = clusters.each_ref().map(|cluster| Server::quoin(cluster, Mode::Flush));
    print(options, &servers, ["open", "secure"]);
}

fn print(options: &Options, servers: &[Server; 2], names: [&str; 2]) {
    let mut table = vec![owned(&["", names[0], names[1], ""])];
    table.extend(WORKLOADS.iter().map(|workload| compare(options, servers, workload)));
    println!();
    print_table(&table);
}

fn compare(options: &Options, servers: &[Server; 2], workload: &Workload) -> Vec<String> {
    let mut turns = [const { Vec::new() }; 2];
    for round in 0..options.rounds as usize {
        // Both share the disks, so each is first as often as the other.
        for index in [round % 2, 1 - round % 2] {
            let _cached = (workload.section() != "write").then(|| servers[index].warm());
            turns[index].push(fio::run(&servers[index], workload, options.seconds));
            servers[index].write_back();
        }
    }
    let [plain, encrypted] = turns.map(fio::Measured::of);
    let ratio = encrypted.per_second / plain.per_second;
    let rates = [&plain, &encrypted].map(|one| rate(one.per_second, workload.block_bytes.into()));
    eprintln!(
        "{}: {:.1} µs of processor time, {:.1} with encryption",
        workload.title, plain.cpu_us.0, encrypted.cpu_us.0
    );
    [workload.title.to_owned()].into_iter().chain(rates).chain([percent(ratio)]).collect()
}
