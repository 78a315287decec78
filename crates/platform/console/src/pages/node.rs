//! One storage node: its state, its load and its copies.

use super::machines::{figures, state, used, version};
use super::{FEW_ROWS, Visit, activity, performance, problems, roughly, to, volumes};
use crate::source::Question;
use crate::view::{Cell, Link, Page, Part, Prose, Section, Table};
use quoin_api::v1::{
    ClusterStatus, DiskFigures, DiskWork, Measurements, Node, NodeMode, Stage, Volume, VolumeSummary,
};
use quoin_diagnosis::copies::Group;
use quoin_diagnosis::states::{Mood, node_damage};
use quoin_diagnosis::words::{bandwidth, latency_if_known, rate, volume_name};
use quoin_types::units::size::Size;
use std::time::Duration;

/// `None` if there is no such storage node.
pub(super) async fn show(visit: &Visit<'_>, status: &ClusterStatus) -> Option<Page> {
    let node = visit.node(visit.params.number("id"))?;
    let (measured, events, copies) = tokio::join!(
        visit.source.measure(Question::Disks(vec![node.id])),
        visit.source.events(),
        copies(visit, node.id)
    );
    let disk = figures(measured.fresh(), node);
    let mut sections = Vec::from_iter(problems::of_node(status, node.id));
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
    sections.push(copies);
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
    let lead = Some(Prose::new(
        Mood::Plain,
        format!("A storage node on the machine {}.", visit.machine(&node.machine)),
    ));
    Some(Page { lead, actions: actions.collect(), sections, ..Page::new("Machines", &node.name) })
}

fn facts(node: &Node, disk: Option<&DiskFigures>) -> Part {
    let scrub = disk.map(|disk| match disk.scrub_age_ms {
        Some(ms) => format!("{} ago", roughly(Duration::from_millis(ms))),
        None => "none since it was started".to_owned(),
    });
    let damage = match node_damage(node) {
        (Mood::Plain, text) => Cell::new(text),
        state => Cell::state(state),
    };
    let mut facts = vec![("State", state(node)), ("Used", used(node)), ("Copies", Cell::new(node.replicas))];
    facts.extend(node.drain.as_ref().map(|drain| ("Drain", activity::drain(drain))));
    facts.extend([("Last full scrub", Cell::known(scrub)), ("Damage", damage)]);
    facts.extend([
        ("Zone", Cell::new(&node.zone)),
        ("Pool", Cell::new(node.pool())),
        ("Device", Cell::known(Some(&node.device).filter(|device| !device.is_empty()))),
        ("Serial number", Cell::known(Some(&node.serial).filter(|serial| !serial.is_empty()))),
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

async fn copies(visit: &Visit<'_>, node: u64) -> Section {
    let after = visit.params.number("after");
    let known = visit.source.volumes_on(node, after).await;
    let Some(page) = visit.last(&known, "The list of copies") else {
        return Section::new("Copies", [Part::unknown()]);
    };
    let ids: Vec<u64> = page.volumes.iter().map(|volume| volume.id).collect();
    let summaries = if ids.is_empty() { None } else { Some(visit.source.summaries(ids).await) };
    let summaries = summaries.as_ref().and_then(|known| known.fresh()).map_or(&[][..], Vec::as_slice);
    let rows = page.volumes.iter().flat_map(|volume| {
        let summary = summaries.iter().find(|summary| summary.id == volume.id);
        let here = Group::all_of(volume).into_iter().filter(move |group| group.node == node);
        here.map(move |group| copy(volume, summary, &group))
    });
    let titles = ["Volume", "Its copy here", "The whole volume", "#Size", "#Segments here"];
    let empty = if after == 0 { "It has no copies." } else { "It has no further copies." };
    let step = |text: &str, after: u64| {
        Link::new(text, visit.params.link("node", &["id"], ("after", &after.to_string())))
    };
    let links = [(after > 0).then(|| step("First", 0)), (page.next > 0).then(|| step("Next", page.next))];
    let table = Table::new(&titles, rows).or(empty);
    Section::new("Copies", [table]).links(links.into_iter().flatten())
}

/// A volume that is being deleted has no summary.
fn copy(volume: &Volume, summary: Option<&VolumeSummary>, group: &Group) -> Vec<Cell> {
    vec![
        summary.map_or_else(|| Cell::new(&volume.name), volumes::name),
        Cell::state(group.describe(volume.attachment.is_some())).note(group.part.unwrap_or_default()),
        summary.map_or_else(|| Cell::new("-"), volumes::state),
        Cell::new(Size(volume.size_bytes)),
        Cell::new(format!("{} of {}", group.replicas, volume.segments.len())),
    ]
}
