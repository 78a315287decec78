//! What encryption costs: that of a volume, and TLS between the roles. Each runs in turns with the plain case.

use crate::servers::Server;
use crate::workload::{Mode, WORKLOADS, Workload};
use crate::{Options, SIZE, fio};
use benches::usage::come_to_rest;
use benches::{owned, print_table};
use quoin_e2e::command::binary;
use quoin_e2e::{Cluster, Dev, keys};

const VOLUME: &str = "encrypted";
/// The least share of the plain volume's rate.
const TARGET: f64 = 0.9;
const LARGE_TLS_TARGET: f64 = 0.8;

/// The volume of mode `flush` must be full of data.
pub(crate) fn measure(options: &Options, dev: &Dev) {
    keys::provide(&dev.dir().join("keys"), &["bench"]);
    dev.quoin(&["volume", "create", VOLUME, "--size", SIZE, "--encrypt", "bench"]).ok();
    fio::prefill(&Server::export(dev, VOLUME));
    let servers = [Mode::Flush.volume(), VOLUME].map(|export| Server::export(dev, export));
    servers[1].write_back();
    come_to_rest(&dev.dir());
    print(options, &servers, "encrypted", |_| TARGET);
    dev.quoin(&["volume", "delete", VOLUME, "--yes", "--force"]).ok();
    come_to_rest(&dev.dir());
}

/// Compares an open cluster with a secure one. Their roles use TCP, as on separate machines.
pub(crate) fn measure_tls(options: &Options, dev: &Dev) {
    let clusters = [&[][..], &["--secure"]].map(|more| {
        let cluster = dev.start_beside(binary(), &[&["--size", SIZE], more].concat());
        for process in ["storage-node-1", "storage-node-2", "storage-node-3", "gateway-1"] {
            cluster.restart_with(process, "local_sockets", None);
        }
        // The health of its copies is only known once a client has attached the volume again.
        fio::prefill(&Server::quoin(&cluster, Mode::Flush));
        cluster.until_healthy();
        come_to_rest(&cluster.dir());
        cluster
    });
    let servers = clusters.each_ref().map(|cluster| Server::quoin(cluster, Mode::Flush));
    print(
        options,
        &servers,
        "TLS",
        |workload| if workload.name.contains("1m") { LARGE_TLS_TARGET } else { TARGET },
    );
}

fn print(options: &Options, servers: &[Server; 2], other: &str, target: fn(&Workload) -> f64) {
    let mut table =
        vec![owned(&["workload", "plain", other, "ratio", "target", "CPU µs per I/O, plain", other])];
    table.extend(WORKLOADS.iter().map(|workload| compare(options, servers, workload, target(workload))));
    println!();
    print_table(&table);
}

fn compare(options: &Options, servers: &[Server; 2], workload: &Workload, target: f64) -> Vec<String> {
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
    let verdict =
        [format!("{ratio:.2}"), format!("≥ {target:.2}: {}", if ratio >= target { "pass" } else { "MISS" })];
    [workload.name.to_owned()].into_iter().chain(rates).chain(verdict).chain(cpu).collect()
}
