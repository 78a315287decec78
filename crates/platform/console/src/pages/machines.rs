//! The machines with their disks, the other processes, and the screen of one storage node.

use super::{FEW_ROWS, ROWS_MAX, Visit, activity, count, overview, performance, roughly, to};
use crate::source::Question;
use crate::view::{Cell, Page, Part, Prose, Section, Table};
use quoin_api::v1::{
    ClusterStatus, DiskFigures, DiskWork, Gateway, Manager, Measurements, MoverStatus, Node, NodeHealth,
    NodeMode, Stage,
};
use quoin_diagnosis::states::{self, Mood};
use quoin_diagnosis::words::{bandwidth, latency_if_known, percent, rate, volume_name};
use quoin_types::units::size::Size;
use std::collections::BTreeSet;
use std::time::Duration;

pub(super) async fn show(visit: &Visit<'_>, status: &ClusterStatus) -> Page {
    let mut sections =
        vec![nodes(visit, status).await, managers(&status.managers), gateways(visit, &status.gateways)];
    sections.extend(movers(visit, &status.movers));
    Page { sections, ..Page::new("Machines", "Machines") }
}

fn state(node: &Node) -> Cell {
    let (mood, word) = states::node_health(node.health());
    let (mood, text) = match node.health() {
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

fn used(node: &Node) -> Cell {
    if node.capacity_bytes == 0 {
        return Cell::faint("unknown");
    }
    let cell = Cell::new(format!("{} of {}", Size(node.used_bytes), Size(node.capacity_bytes)));
    let note = if node.health() == NodeHealth::Unreachable { "when it last reported" } else { "" };
    cell.meter(Some(percent(node.used_bytes, node.capacity_bytes))).note(note)
}

fn figures<'a>(all: Option<&'a Measurements>, node: &Node) -> Option<(&'a DiskFigures, &'a DiskWork)> {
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
        .filter(|node| node.health() != NodeHealth::Online)
        .map(|node| node.machine.as_str())
        .collect();
    let finds = visit.finds();
    let mut all: Vec<&Node> =
        status.nodes.iter().filter(|node| finds(&[&node.name, &node.machine, &node.zone])).collect();
    all.sort_by_key(|node| {
        (!troubled.contains(node.machine.as_str()), &node.zone, &node.machine, &node.name)
    });
    let (shown, pager) = visit.paged("machines", "page", &all, ROWS_MAX);
    // Nobody waits for those that are known to be silent.
    let asked =
        shown.iter().filter(|node| node.health() != NodeHealth::Unreachable).map(|node| node.id).collect();
    let measured = visit.source.measure(Question::Disks(asked)).await;
    let is_one_zone = status.nodes.iter().all(|node| node.zone == status.nodes[0].zone);
    let row = |node: &&Node| {
        let work = figures(measured.fresh(), node).map(|(_, work)| work);
        let zone = if is_one_zone { String::new() } else { format!("zone {}", node.zone) };
        vec![
            visit.node_cell(node.id),
            Cell::new(&node.machine).note(zone),
            state(node),
            used(node),
            Cell::new(node.replicas),
            Cell::known(work.map(|work| bandwidth(work.read_bytes, work.length_ms))),
            Cell::known(work.map(|work| bandwidth(work.write_bytes, work.length_ms))),
            Cell::known(work.map(|work| latency_if_known(work.waits(Stage::Sync).mean_us()))),
        ]
    };
    let titles = ["Storage node", "Machine", "State", "Used", "#Copies", "#Read", "#Written", "#Sync time"];
    let search = (status.nodes.len() > FEW_ROWS).then(|| visit.search("machines", "Name, machine or zone"));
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
            .or("No manager is known.")],
    )
    .half()
}

fn version(reported: &str) -> Cell {
    Cell::known((!reported.is_empty()).then(|| states::version(reported)))
}

fn gateways(visit: &Visit<'_>, all: &[Gateway]) -> Section {
    let mut all: Vec<&Gateway> = all.iter().collect();
    all.sort_by_key(|gateway| gateway.online || gateway.stopped);
    let (shown, pager) = visit.paged("machines", "gateways", &all, FEW_ROWS);
    let row = |gateway: &&Gateway| {
        let (mood, state) = states::gateway_state(gateway);
        let clients = Cell::known((mood == Mood::Good).then_some(gateway.clients));
        vec![
            Cell::new(&gateway.id).note(if gateway.machine == gateway.id { "" } else { &gateway.machine }),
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

/// `None` if there is no such storage node.
pub(super) async fn show_node(visit: &Visit<'_>, status: &ClusterStatus) -> Option<Page> {
    let node = visit.node(visit.params.number("id"))?;
    let (measured, events) =
        tokio::join!(visit.source.measure(Question::Disks(vec![node.id])), visit.source.events());
    let disk = figures(measured.fresh(), node);
    let mut sections = Vec::from_iter(overview::findings(
        status.findings.iter().filter(|finding| finding.node == node.id),
        false,
    ));
    sections.push(Section::new("Details", [facts(node, disk.map(|(disk, _)| disk))]).half());
    let parts = match measured.fresh().zip(disk) {
        Some((all, (_, work))) => load(all, work),
        None => vec![performance::not_measured()],
    };
    sections.push(
        Section::new("Load", parts)
            .note("In the last ten seconds, without reads from the page cache.")
            .half(),
    );
    sections.push(activity::about(visit, &events, &node.name));
    let (id, is_open) = (node.id.to_string(), matches!(node.mode(), NodeMode::Open | NodeMode::Unspecified));
    let actions = [
        Some(if is_open { ("Cordon", "cordon") } else { ("Uncordon", "uncordon") }),
        (node.mode() != NodeMode::Draining).then_some(("Drain", "drain")),
        Some(if node.maintenance_ms == 0 {
            ("Announce maintenance", "maintenance")
        } else {
            ("End maintenance", "end-maintenance")
        }),
    ];
    let actions = actions
        .into_iter()
        .flatten()
        .filter_map(|(text, action)| visit.action(text, action, &[("id", &id), ("node", &node.name)]));
    let lead = Some(Prose::new(Mood::Plain, format!("A storage node on the machine {}.", node.machine)));
    Some(Page { lead, actions: actions.collect(), sections, ..Page::new("Machines", &node.name) })
}

fn facts(node: &Node, disk: Option<&DiskFigures>) -> Part {
    let scrub = disk.map(|disk| match disk.scrub_age_ms {
        Some(ms) => format!("{} ago", roughly(Duration::from_millis(ms))),
        None => "none since it was started".to_owned(),
    });
    let damage = (node.health() != NodeHealth::Unreachable).then(|| match node.damaged_extents {
        0 => "none found".to_owned(),
        extents => format!("{} not repaired yet", count(extents, "extent is", "extents are")),
    });
    let mut facts = vec![("State", state(node)), ("Used", used(node)), ("Copies", Cell::new(node.replicas))];
    facts.extend(node.drain.as_ref().map(|drain| ("Drain", activity::drain(drain))));
    facts.extend([("Last full scrub", Cell::known(scrub)), ("Damage", Cell::known(damage))]);
    facts.extend([
        ("Zone", Cell::new(&node.zone)),
        ("Address", Cell::new(&node.data_address)),
        ("Version", version(&node.version)),
    ]);
    Part::Facts(facts)
}

fn load(all: &Measurements, work: &DiskWork) -> Vec<Part> {
    let flow = |requests, bytes| {
        Cell::new(bandwidth(bytes, work.length_ms))
            .note(format!("{} requests/s", rate(requests, work.length_ms)))
    };
    let sync = Cell::new(latency_if_known(work.waits(Stage::Sync).mean_us()));
    let totals = vec![
        ("Read", flow(work.reads, work.read_bytes)),
        ("Written", flow(work.writes, work.write_bytes)),
        ("Sync time", sync),
    ];
    let rows = work.users.iter().take(FEW_ROWS).map(|user| {
        let name = Cell::new(volume_name(all, user.volume)).to(to("volume", user.volume));
        vec![name, flow(user.reads, user.read_bytes), flow(user.writes, user.write_bytes)]
    });
    vec![
        Part::Figures(totals),
        Table::new(&["Busiest volumes", "#Read", "#Written"], rows).or("No volume has used this disk."),
    ]
}
