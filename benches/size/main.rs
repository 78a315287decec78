//! Takes a volume through its life at two sizes, to show that nothing grows faster than the data and that all space
//! returns. Run it with `cargo xtask bench size`; `docs/internals/benchmarks.md` explains the lines.

mod data;
mod site;

use benches::usage::machine;
use benches::{grouped, owned, print_table};
use clap::{Parser, value_parser};
use data::Data;
use quoin_e2e::{Cluster, Dev};
use site::{Cost, Site, command, disk_bytes, until_shrunk, until_unused};
use std::fs;

const MIB: u64 = 1 << 20;
const VOLUME: &str = "vol1";
const RESTORED: &str = "restored";
/// How many times larger the second volume is.
const LARGER: u64 = 10;
/// The most that the cluster takes for each byte of the volume: three copies, up to five more for their snapshots, and a backup.
const PEAK_PER_BYTE: u64 = 9;
/// What three empty nodes may have gained: each keeps up to 384 MiB of free slots for the next writes.
const REMAINDER_BYTES: u64 = 3 * 400 * MIB;

/// Measures a start, a rebuild, a verify, a backup, a restore and a deletion at two sizes
#[derive(Parser)]
struct Options {
    /// The size of the larger volume [default: so that the cluster takes two thirds of the free space]
    #[arg(long, value_parser = value_parser!(u64).range(LARGER..))]
    size_mib: Option<u64>,
    /// `cargo bench` passes this.
    #[arg(long = "bench", hide = true)]
    _bench: bool,
}

fn main() {
    let options = Options::parse();
    let filesystem = rustix::fs::statvfs(std::env::temp_dir()).expect("a temporary directory");
    let free_bytes = filesystem.f_bavail * filesystem.f_frsize;
    let small_mib = options.size_mib.unwrap_or(free_bytes * 2 / 3 / PEAK_PER_BYTE / MIB) / LARGER;
    println!("machine: {}; {} MiB are free", machine(), grouped((free_bytes / MIB) as f64));
    let sizes = [small_mib, small_mib * LARGER];
    let [small, large] = sizes.map(life);
    let [small_name, large_name] = sizes.map(|mib| format!("{} MiB", grouped(mib as f64)));
    let heading = ["", &small_name, &large_name, "ratio", "of processor time", "disk space", "most memory"];
    let mut table = vec![owned(&heading)];
    table.extend(small.iter().zip(&large).map(|(small, large)| line(small, large)));
    print_table(&table);
}

fn line(small: &Cost, large: &Cost) -> Vec<String> {
    let both = |bytes: fn(&Cost) -> u64| {
        let [small, large] = [small, large].map(|cost| grouped((bytes(cost) / MIB) as f64));
        format!("{small}, {large} MiB")
    };
    vec![
        small.name.to_owned(),
        format!("{:.1} s", small.seconds),
        format!("{:.1} s", large.seconds),
        format!("{:.1}", large.seconds / small.seconds),
        format!("{:.1}", large.processor_seconds / small.processor_seconds),
        both(|cost| cost.disk_bytes),
        both(|cost| cost.memory_bytes),
    ]
}

fn life(size_mib: u64) -> Vec<Cost> {
    let dev = Dev::start_with_defaults(&["--secure", "--nodes=4", &format!("--size={size_mib}MiB")]);
    let [disks, repository] = ["data", "backups/data"].map(|name| dev.dir().join(name));
    let mut site = Site { dev, costs: Vec::new() };
    let mut empty_disks = disk_bytes(&disks);
    let lost = node_with_a_copy(&site.dev);
    empty_disks -= disk_bytes(&disks.join(format!("storage-{lost}")));

    let mut data = site.step_with_backlog("writing", |dev| Data::write(dev, VOLUME, size_mib * MIB));
    data.overwrite_some(&site.dev, VOLUME);
    site.dev.kill_everything();
    site.step("a start after a crash", start);
    site.dev.interrupt().ok();
    site.step("a start after a stop", start);
    site.dev.control("kill", &format!("storage-{lost}")).ok();
    site.dev.until_unreachable(&lost);
    fs::remove_dir_all(disks.join(format!("storage-{lost}"))).expect("a node's directory");
    site.step_with_backlog("rebuilding a copy", |dev| command(dev, &["node", "remove", &lost, "--yes"]));
    site.step("a verify", |dev| command(dev, &["volume", "verify", VOLUME]));
    site.step("a backup", |dev| command(dev, &["backup", "create", VOLUME, "whole"]));
    let delete = |dev: &Dev, volume| {
        command(dev, &["volume", "delete", volume, "--now"]);
        until_unused(dev);
        until_shrunk(&disks, empty_disks + REMAINDER_BYTES);
    };
    site.step("deleting the volume", |dev| delete(dev, VOLUME));
    let backup = format!("{VOLUME}@whole");
    site.step_with_backlog("a restore", |dev| {
        command(dev, &["backup", "restore", &backup, "--to", RESTORED, "--wait"])
    });
    site.step("reading it all", |dev| data.check(dev, RESTORED));
    site.step("deleting the rest", |dev| {
        delete(dev, RESTORED);
        command(dev, &["backup", "delete", &backup]);
        until_shrunk(&repository, 0);
    });
    site.costs
}

/// Lasts until the volume has been read from, and all its copies are in sync.
fn start(dev: &mut Dev) {
    dev.start_again(&[]);
    dev.nbd().read(0, 4096).expect("a read");
    dev.until_healthy();
}

fn node_with_a_copy(dev: &Dev) -> String {
    let status = dev.status();
    let id = &status["volumes"][0]["segments"][0]["replicas"][0]["node"];
    let node = status["nodes"].as_array().expect("nodes").iter().find(|node| node["id"] == *id);
    node.and_then(|node| node["name"].as_str()).expect("a node").to_owned()
}
