//! The first screen: what needs attention, what is being repaired, load, space, and the slowest volumes.

use super::{Visit, activity, performance, problems, space, usage};
use crate::source::Question;
use crate::view::{Cell, Link, Page, Part, Section, Style};
use quoin_api::v1::{ClusterStatus, ManagerRole, NodeHealth};
use quoin_diagnosis::states::{self, Mood};

pub(super) async fn show(visit: &Visit<'_>, status: &ClusterStatus) -> Page {
    let source = visit.source;
    let (slowest, room, events, over_time) = tokio::join!(
        source.measure(Question::Slowest),
        source.space(),
        source.events(),
        usage::of_all(visit)
    );
    let mut sections = Vec::from_iter(problems::of_cluster(status));
    sections.extend(problems::notes(status));
    sections.push(Section::new("", [figures(status)]));
    sections.extend(
        activity::repairs(status)
            .map(|repairs| Section::new("Repairs", repairs).links([Link::new("Details", "activity")])),
    );
    if status.verdict.as_ref().is_some_and(|verdict| verdict.volumes == 0) {
        let create = visit.action("Create a volume", "create", &[]).map(|link| link.styled(Style::Primary));
        let hint = "A volume is a disk whose copies are on different machines. On Kubernetes, each claim creates one.";
        sections.push(Section::new("Your first volume", []).note(hint).links(create));
    }
    sections.push(over_time);
    let promised =
        visit.last(&room, "The promised space").map(|(quotas, _)| Part::text(space::promised(quotas)));
    sections.push(
        Section::new("Disk space", [space::bar(status)].into_iter().chain(promised))
            .note("All copies are counted.")
            .links([Link::new("Details", "space")]),
    );
    sections.push(
        Section::new("Slowest volumes", performance::slowest_volumes(slowest.fresh()))
            .note("In the last ten seconds.")
            .half(),
    );
    let events = visit
        .last(&events, "The list of events")
        .map_or_else(Part::unknown, |events| activity::events(events.iter().rev().take(5)));
    sections
        .push(Section::new("Latest events", [events]).links([Link::new("All events", "activity")]).half());
    Page { sections, ..Page::new("Overview", "Overview") }
}

fn figures(status: &ClusterStatus) -> Part {
    let share = |good: usize, all: usize, state: &str| {
        let mood = if all == 0 {
            Mood::Plain
        } else if good == all {
            Mood::Good
        } else {
            Mood::Watch
        };
        Cell::state((mood, format!("{good} of {all}"))).note(state).to("machines")
    };
    let verdict = status.verdict.as_ref();
    let unprotected = verdict
        .filter(|verdict| verdict.unprotected > 0)
        .map(|verdict| format!("{} without redundancy", verdict.unprotected));
    let volumes = Cell::known(verdict.map(|verdict| verdict.volumes))
        .note(unprotected.unwrap_or_default())
        .to("volumes");
    let online = || status.nodes.iter().filter(|node| node.health() == NodeHealth::Online);
    let well = online().filter(|node| node.detail.is_empty() && !states::has_failing_disk(node)).count();
    let of_nodes = if well == online().count() { "online" } else { "without problems" };
    // Machines also list a gateway that was stopped while it had clients.
    let expected: usize = status.machines.iter().map(|machine| machine.gateways.len()).sum();
    let running = || status.gateways.iter().filter(|gateway| !gateway.stopped);
    let gateways = running().filter(|gateway| states::gateway_state(gateway).0 == Mood::Good).count();
    let members = || status.managers.iter().filter(|manager| manager.role() != ManagerRole::Waiting);
    Part::Figures(vec![
        ("Volumes", volumes),
        ("Storage nodes", share(well, status.nodes.len(), of_nodes)),
        ("Gateways", share(gateways, running().count().max(expected), "online")),
        (
            "Managers",
            share(members().filter(|manager| manager.reachable).count(), members().count(), "reachable"),
        ),
    ])
}
