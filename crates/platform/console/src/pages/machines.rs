//! The machines with their disks and their other processes.

use super::{FEW_ROWS, ROWS_MAX, Visit, roughly};
use crate::source::Question;
use crate::view::{Cell, Page, Part, Section, Table};
use quoin_api::v1::{
    ClusterStatus, DiskFigures, DiskWork, Gateway, Machine, Manager, Measurements, MoverStatus, Node,
    NodeHealth, NodeMode, Stage,
};
use quoin_diagnosis::states::{self, Mood};
use quoin_diagnosis::words::{bandwidth, latency_if_known, list, percent};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

pub(super) async fn show(visit: &Visit<'_>, status: &ClusterStatus) -> Page {
    let nodes = nodes(visit, status).await;
    let mut sections = Vec::from_iter(machines(visit, &status.machines));
    sections.extend([
        nodes,
        managers(visit.current_managers().unwrap_or_default()),
        gateways(visit, &status.gateways),
    ]);
    sections.extend(movers(visit, &status.movers));
    Page { sections, ..Page::new("Machines", "Machines") }
}

fn machines(visit: &Visit<'_>, all: &[Machine]) -> Option<Section> {
    let finds = visit.finds();
    let mut found: Vec<&Machine> = all.iter().filter(|machine| finds(&[&machine.name])).collect();
    found.sort_by_key(|machine| Reverse(states::machine_state(machine.state()).0));
    let (shown, pager) = visit.paged("machines", "machines", &found, FEW_ROWS);
    let names = |names: &[String]| if names.is_empty() { Cell::new("-") } else { Cell::new(list(names)) };
    let row = |machine: &&Machine| {
        let mut others: Vec<String> =
            machine.managers.iter().map(|number| format!("manager {number}")).collect();
        let title = |role: &str, name: &str| {
            if name == machine.name { role.to_owned() } else { format!("{role} {name}") }
        };
        others.extend(machine.gateways.iter().map(|name| title("gateway", name)));
        others.extend(machine.movers.iter().map(|name| title("mover", name)));
        vec![
            Cell::new(&machine.name),
            Cell::state(states::machine_state(machine.state())),
            names(&machine.nodes),
            names(&others),
        ]
    };
    let table =
        Table::new(&["Machine", "State", "Storage nodes", "Other roles"], shown.iter().map(row)).part()?;
    Some(Section::new("", [table].into_iter().chain(pager)))
}

pub(super) fn state(node: &Node) -> Cell {
    let (mood, word) = states::node_health(node.health());
    let (mood, text) = match node.health() {
        NodeHealth::Online if states::has_failing_disk(node) => {
            (Mood::Bad, "online, disk failing".to_owned())
        }
        NodeHealth::Online if !node.detail.is_empty() => (Mood::Watch, format!("online, {}", node.detail)),
        NodeHealth::Online if node.damaged_extents > 0 => (Mood::Watch, "online, with damage".to_owned()),
        NodeHealth::Online if node.filesystem_full => (Mood::Watch, "online, filesystem full".to_owned()),
        NodeHealth::Online if node.disk_is_slow => (Mood::Watch, "online, slow".to_owned()),
        NodeHealth::Online | NodeHealth::Unspecified => (mood, word.to_owned()),
        NodeHealth::Unreachable => {
            (mood, format!("{word} for {}", roughly(Duration::from_millis(node.last_heartbeat_age_ms))))
        }
        NodeHealth::Refused | NodeHealth::Faulty => (mood, format!("{word}: {}", node.detail)),
    };
    let mode = matches!(node.mode(), NodeMode::Cordoned | NodeMode::Draining)
        .then(|| states::node_mode(node.mode()).to_owned());
    let maintenance = (node.maintenance_ms > 0)
        .then(|| format!("in maintenance for {}", roughly(Duration::from_millis(node.maintenance_ms))));
    Cell::state((mood, text)).note(mode.into_iter().chain(maintenance).collect::<Vec<_>>().join(", "))
}

pub(super) fn used(node: &Node) -> Cell {
    if node.capacity_bytes == 0 {
        return Cell::faint("unknown");
    }
    let cell = Cell::new(states::node_space(node));
    if node.reported_used_bytes().is_none() {
        return cell;
    }
    let note = match node.health() {
        NodeHealth::Unreachable => "when it last reported",
        _ if node.unbacked_bytes > 0 => "limited by its filesystem",
        _ => "",
    };
    cell.meter(Some(percent(node.used_bytes, node.usable_bytes()))).note(note)
}

pub(super) fn figures<'a>(
    all: Option<&'a Measurements>,
    node: &Node,
) -> Option<(&'a DiskFigures, &'a DiskWork)> {
    let disk = all?.disks.iter().find(|disk| disk.node == node.id)?;
    Some((disk, disk.recent.as_ref()?))
}

async fn nodes(visit: &Visit<'_>, status: &ClusterStatus) -> Section {
    if status.nodes.is_empty() {
        return Section::new(
            "Storage nodes",
            [Part::empty("No storage node has joined yet. Start `quoin storage-node` for each disk.")],
        );
    }
    let troubled: BTreeSet<&str> = status
        .nodes
        .iter()
        .filter(|node| node.health() != NodeHealth::Online || states::has_failing_disk(node))
        .map(|node| node.machine.as_str())
        .collect();
    let finds = visit.finds();
    let mut all: Vec<&Node> = status
        .nodes
        .iter()
        .filter(|node| finds(&[&node.name, visit.machine(&node.machine), &node.zone]))
        .collect();
    all.sort_by_key(|node| {
        (!troubled.contains(node.machine.as_str()), &node.zone, visit.machine(&node.machine), &node.name)
    });
    let (shown, pager) = visit.paged("machines", "page", &all, ROWS_MAX);
    // Nobody waits for those that are known to be silent.
    let asked =
        shown.iter().filter(|node| node.health() != NodeHealth::Unreachable).map(|node| node.id).collect();
    let measured = visit.source.measure(Question::Disks(asked)).await;
    let is_one_zone = status.nodes.iter().all(|node| node.zone == status.nodes[0].zone);
    let row = |node: &&Node| {
        let work = figures(measured.fresh(), node).map(|(_, work)| work);
        let pool = if status.pools.len() > 1 { format!("pool {}", node.pool()) } else { String::new() };
        let zone = if is_one_zone { String::new() } else { format!("zone {}", node.zone) };
        vec![
            visit.node_cell(node.id).note(pool),
            Cell::new(visit.machine(&node.machine)).note(zone),
            state(node),
            used(node),
            Cell::new(node.replicas),
            Cell::known(work.map(|work| bandwidth(work.read_bytes, work.length_ms))),
            Cell::known(work.map(|work| bandwidth(work.write_bytes, work.length_ms))),
            Cell::known(work.map(|work| latency_if_known(work.waits(Stage::Sync).mean_us()))),
        ]
    };
    let titles = ["Storage node", "Machine", "State", "Used", "#Copies", "#Read", "#Written", "#Sync time"];
    let is_searched = status.nodes.len() > FEW_ROWS || !visit.params.text("q").is_empty();
    let search = is_searched.then(|| visit.search("machines", "Name, machine or zone"));
    let parts = search
        .into_iter()
        .chain([Table::new(&titles, shown.iter().map(row)).or("No storage node matches.")])
        .chain(pager);
    Section::new("Storage nodes", parts)
        .note("One for each disk, by zone and machine. Machines with problems come first.")
}

fn managers(all: &[Manager]) -> Section {
    let row = |manager: &Manager| {
        vec![
            Cell::new(format!("manager {}", manager.id)).note(&manager.address),
            Cell::state(states::manager_state(manager)).note(&manager.detail),
            version(&manager.version),
        ]
    };
    Section::new(
        "Managers",
        [Table::new(&["Manager", "State", "#Version"], all.iter().take(ROWS_MAX).map(row))
            .or("No manager answers.")],
    )
    .half()
}

pub(super) fn version(reported: &str) -> Cell {
    Cell::known((!reported.is_empty()).then(|| states::version(reported)))
}

fn gateways(visit: &Visit<'_>, all: &[Gateway]) -> Section {
    let mut all: Vec<&Gateway> = all.iter().collect();
    all.sort_by_key(|gateway| gateway.online || gateway.stopped);
    let (shown, pager) = visit.paged("machines", "gateways", &all, FEW_ROWS);
    let row = |gateway: &&Gateway| {
        let (mood, state) = states::gateway_state(gateway);
        let machine = visit.machine(&gateway.machine);
        let clients = Cell::known((mood == Mood::Good).then_some(gateway.clients));
        vec![
            Cell::new(&gateway.id).note(if machine == gateway.id { "" } else { machine }),
            Cell::state((mood, state)),
            clients,
            version(&gateway.version),
        ]
    };
    let table = Table::new(&["Gateway", "State", "#Clients", "#Version"], shown.iter().map(row))
        .or("No gateway is running.");
    Section::new("Gateways", [table].into_iter().chain(pager)).half()
}

fn movers(visit: &Visit<'_>, all: &[MoverStatus]) -> Option<Section> {
    let (shown, pager) = visit.paged("machines", "movers", all, FEW_ROWS);
    let row = |mover: &MoverStatus| {
        let repositories = mover.repositories.iter().map(|one| match states::repository_state(one) {
            (Mood::Good, _) => one.name.clone(),
            (_, state) => format!("{} ({state})", one.name),
        });
        let jobs = Cell::new(format!("{} of {}", mover.jobs, mover.jobs_max));
        vec![
            Cell::new(&mover.name),
            Cell::state(states::mover_state(mover)),
            Cell::new(repositories.collect::<Vec<_>>().join(", ")),
            jobs,
        ]
    };
    let table = Table::new(&["Mover", "State", "Repositories", "#Jobs"], shown.iter().map(row)).part()?;
    Some(Section::new("Movers", [table].into_iter().chain(pager)))
}
