//! The first screen: how much fits and which volumes there are, then what needs attention, and the load.

use super::{Visit, activity, performance, problems, space, usage, volumes};
use crate::source::Question;
use crate::view::{Cell, Link, Page, Part, Section};
use quoin_api::v1::{ClusterStatus, ManagerRole, NodeHealth};
use quoin_diagnosis::states::{self, Mood};

pub(super) async fn show(visit: &Visit<'_>, status: &ClusterStatus) -> Page {
    let source = visit.source;
    let (slowest, index, events, over_time) = tokio::join!(
        source.measure(Question::Slowest),
        source.index(status),
        source.events(),
        usage::of_all(visit)
    );
    let volumes = volumes::glance(visit, visit.last(&index, "The list of volumes"));
    let mut sections = vec![space::glance(status).half(), volumes.half()];
    sections.extend(problems::of_cluster(status));
    sections.push(Section::new("", [figures(visit, status)]));
    sections.extend(
        activity::repairs(status)
            .map(|repairs| Section::new("Repairs", repairs).links([Link::new("Details", "activity")])),
    );
    sections.extend(problems::notes(status));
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
    sections.push(over_time);
    Page { sections, ..Page::new("Overview", "Overview") }
}

fn figures(visit: &Visit<'_>, status: &ClusterStatus) -> Part {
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
    let managers = visit.current_managers().map_or_else(
        || Cell::faint("unknown"),
        |all| {
            let members = || all.iter().filter(|manager| manager.role() != ManagerRole::Waiting);
            share(members().filter(|manager| manager.reachable).count(), members().count(), "reachable")
        },
    );
    // Only a leader hears from the others.
    let if_current =
        |cell: Cell| if visit.current_status().is_some() { cell } else { Cell::faint("unknown") };
    Part::Figures(vec![
        ("Volumes", volumes),
        ("Storage nodes", if_current(share(well, status.nodes.len(), of_nodes))),
        ("Gateways", if_current(share(gateways, running().count().max(expected), "online"))),
        ("Managers", managers),
    ])
}
