//! `cargo xtask bench scale`: what a large cluster costs its managers.
//!
//! `quoin-scale NODES` measures a cluster with a gateway and 100 volumes of 1 TiB for each storage node.
//! `quoin-scale NODES DIR` only writes its first manager's directory, which `quoin cluster-manager` can open.

use prost::Message as _;
use quoin_api::v1;
use quoin_cluster::commands::SetNodeMode;
use quoin_cluster::{Command, Mode};
use quoin_cluster_manager::member::Request;
use quoin_cluster_manager::{forecast, lists};
use quoin_disk::{MemDir, OsDir};
use quoin_fleet::{Fleet, Layout, Meter};
use quoin_os::clock;
use quoin_types::{GatewayId, NodeId};
use std::path::Path;
use std::process::{self, ExitCode};
use std::time::Duration;
use std::{env, fs};

/// The allocator of the `quoin` binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);

fn main() -> ExitCode {
    let Some(nodes @ 12..=2000) = env::args().nth(1).and_then(|nodes| nodes.parse::<u64>().ok()) else {
        eprintln!("usage: quoin-scale NODES [DIR], with 12 to 2000 nodes");
        return ExitCode::from(2);
    };
    // The disks are 70 % full, and a copy is filled at 50 MiB/s.
    let layout = Layout {
        nodes,
        zones: 3,
        gateways: nodes,
        volumes: 100 * nodes,
        attached: 100 * nodes,
        segments: 64,
        capacity_bytes: 16 << 40,
        copy_bytes: 600 << 20,
        copy_time: 12 * SECOND,
        replace_after: 10 * SECOND,
        checks_watches: false,
    };
    match env::args_os().nth(2) {
        Some(path) => layout.write(&*directory(path.as_ref())),
        None => {
            let nodes = (nodes / 10).max(12);
            check_idle_volumes(Layout { nodes, gateways: nodes, attached: 0, segments: 1, ..layout });
            measure(layout);
        }
    }
    ExitCode::SUCCESS
}

fn directory(path: &Path) -> Box<OsDir> {
    Box::new(fs::create_dir_all(path).and_then(|()| OsDir::open(path)).expect("a directory"))
}

fn measure(layout: Layout) {
    println!(
        "\n{} storage nodes and gateways, {} volumes, {} segments",
        layout.nodes,
        layout.volumes,
        layout.volumes * layout.segments
    );
    let root = tempfile::tempdir().expect("a temporary directory");
    let path = |name: &str| root.path().join(name);
    // In another process, so that its memory does not count.
    let mut write = process::Command::new(env::current_exe().expect("its own path"));
    assert!(write.arg(layout.nodes.to_string()).arg(path("1")).status().is_ok_and(|status| status.success()));

    let (mut fleet, took) = timed(|| Fleet::open(layout, directory(&path("1"))));
    row(
        "start of a manager",
        &format!("{took:.1?}, at most {} of memory", size(1024 * own("status", "VmHWM:"))),
    );
    until_healthy(&mut fleet);
    fleet.add_manager(directory(&path("2")));
    let ((), took) = timed(|| {
        fleet.managers.meter = Meter::default();
        fleet.add_manager(directory(&path("3")));
    });
    let Meter { snapshot_bytes, longest, .. } = fleet.managers.meter;
    row(
        "a new manager catches up",
        &format!("{took:.1?}, {}; the leader's longest tick takes {longest:.0?}", size(snapshot_bytes)),
    );
    phase(&mut fleet, "at rest", |fleet| fleet.run(10 * SECOND));
    answers(&mut fleet);
    lose_a_node(&mut fleet);
    grow(&mut fleet);
    lose_a_zone(&mut fleet);
}

/// The worst case: no copy was released before all machines lost power.
fn check_idle_volumes(layout: Layout) {
    println!("\n{} storage nodes and gateways, {} small detached volumes", layout.nodes, layout.volumes);
    let directory = MemDir::new();
    layout.write(&directory);
    let mut fleet = Fleet::open(layout, Box::new(directory));
    until_healthy(&mut fleet);
    phase(&mut fleet, "at rest", |fleet| fleet.run(10 * SECOND));
    let begun = fleet.managers.now();
    fleet.nodes.iter_mut().for_each(|node| node.doubt_copies(&fleet.managers.leader().state()));
    phase(&mut fleet, "all copies are being checked", |fleet| fleet.run(10 * SECOND));
    fleet.until(HOUR, |fleet| fleet.state().volumes().values().all(|volume| volume.epoch.0 > 0));
    until_healthy(&mut fleet);
    row("  all of it", &format!("{:.0?} of virtual time", fleet.managers.now().since(begun)));
}

fn until_healthy(fleet: &mut Fleet) {
    fleet.until(HOUR, |fleet| fleet.status(true).healthy);
}

fn answers(fleet: &mut Fleet) {
    let (leader, now) = (fleet.managers.leader(), fleet.managers.now());
    let answer = |what, make: &dyn Fn() -> Vec<u8>| {
        let (bytes, took) = timed(make);
        row(what, &format!("{took:.1?}, {}", size(bytes.len())));
    };
    let (page, disk) = (
        v1::ListVolumesRequest { page_size: u32::MAX, ..Default::default() },
        fleet.state().nodes()[&NodeId(1)].disk,
    );
    answer("a page of volumes", &|| {
        leader.view(now, |view| lists::volumes(&view, &page)).expect("a page").encode_to_vec()
    });
    answer("a gateway's whole view", &|| {
        leader.gateway_view(&GatewayId("gateway-1".to_owned())).encode_to_vec()
    });
    answer("a storage node's whole list", &|| leader.node_view(NodeId(1), disk).encode_to_vec());
    for names in ["machine-1", "zone-1", "zone-1,zone-2"] {
        let list: Vec<String> = names.split(',').map(str::to_owned).collect();
        let (found, took) = timed(|| leader.view(now, |view| forecast::without(&view, &list, &[])));
        let v1::LossForecast { not_examined, rebuilt_copies, unplanned_copies, .. } =
            found.expect("known names");
        let copies = rebuilt_copies + unplanned_copies;
        row(
            &format!("status --without {names}"),
            &format!(
                "{took:.1?}; {not_examined} volumes left out, {rebuilt_copies} of {copies} copies placed"
            ),
        );
    }
    fleet.managers.meter = Meter::default();
    fleet.ask(&fleet.gateways[1].attach("volume-1")).expect("a volume");
    fleet.run(SECOND);
    row(
        "a volume goes to another gateway",
        &format!("{} to all watchers", size(fleet.managers.meter.watch_bytes)),
    );
}

fn lose_a_node(fleet: &mut Fleet) {
    let (copies, written) = (fleet.state().needed_count_on(NodeId(1)), own("io", "wchar:"));
    fleet.nodes[0].kill();
    let begun = fleet.managers.now() + fleet.layout.replace_after;
    phase(fleet, "a node is being rebuilt", |fleet| {
        fleet.until(HOUR, |fleet| fleet.state().needed_count_on(NodeId(1)) < copies / 2);
    });
    fleet.until(HOUR, |fleet| fleet.state().needed_count_on(NodeId(1)) == 0);
    let (took, written) = (fleet.managers.now().since(begun), size((own("io", "wchar:") - written) / 3));
    row(
        "  all of it",
        &format!("{copies} copies in {took:.0?} of virtual time; each manager writes {written}"),
    );
    until_healthy(fleet);
}

fn grow(fleet: &mut Fleet) {
    (0..fleet.layout.nodes.div_ceil(50)).for_each(|_| fleet.add_node());
    fleet.until(HOUR, |fleet| fleet.state().changing_volumes().next().is_some());
    phase(fleet, "2 % more nodes are being filled", |fleet| fleet.run(30 * SECOND));
}

fn lose_a_zone(fleet: &mut Fleet) {
    let zone: Vec<NodeId> = fleet.nodes.iter().skip(1).step_by(3).filter_map(|node| node.id()).collect();
    fleet.nodes.iter_mut().skip(1).step_by(3).for_each(|node| node.kill());
    phase(fleet, "a zone is silent", |fleet| fleet.run(20 * SECOND));
    for node in zone {
        fleet
            .ask(&Request::Propose(Command::SetNodeMode(SetNodeMode { node, mode: Mode::Draining })))
            .expect("a node");
    }
    phase(fleet, "it is given up and being rebuilt", |fleet| fleet.run(30 * SECOND));
}

/// Prints what each second of virtual time costs, and what the status costs at the end.
fn phase(fleet: &mut Fleet, what: &str, run: impl FnOnce(&mut Fleet)) {
    fleet.managers.meter = Meter::default();
    let (begun, copies) = (fleet.managers.now(), fleet.state().counters().replica);
    run(fleet);
    let (meter, time) = (fleet.managers.meter, fleet.managers.now().since(begun));
    let share = |busy: Duration| format!("{:.1} % of a core", 100.0 * busy.div_duration_f64(time));
    let rate = |bytes: usize| size(bytes / time.as_secs() as usize);
    row(what, &format!("the leader takes {}, its longest tick {:.0?}", share(meter.busy), meter.longest));
    row(
        "  heartbeats, watches",
        &format!(
            "{}/s, {}/s for {}",
            rate(meter.heartbeat_bytes),
            rate(meter.watch_bytes),
            share(meter.watch_time)
        ),
    );
    if let copies @ 1.. = (fleet.state().counters().replica - copies) as usize {
        row(
            "  new copies",
            &format!("{copies}, and {} to watchers for each", size(meter.watch_bytes / copies)),
        );
    }
    let slowest = (0..5).map(|_| timed(|| fleet.status(true).encode_to_vec()).1).max().unwrap_or_default();
    row(
        "  status",
        &format!("{slowest:.0?} at most, {} lines of problems", fleet.status(true).problems.len()),
    );
}

fn timed<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let begun = clock::now();
    (work(), clock::now().since(begun))
}

/// A figure about this process from the kernel.
fn own(file: &str, key: &str) -> usize {
    let text = fs::read_to_string(format!("/proc/self/{file}")).expect("Linux");
    text.lines()
        .find_map(|line| line.strip_prefix(key)?.split_whitespace().next()?.parse().ok())
        .expect("a known figure")
}

fn size(bytes: usize) -> String {
    match bytes {
        0..1_000_000 => format!("{} kB", bytes / 1000),
        _ => format!("{:.1} MB", bytes as f64 / 1e6),
    }
}

fn row(what: &str, figures: &str) {
    println!("{what:<34} {figures}");
}
