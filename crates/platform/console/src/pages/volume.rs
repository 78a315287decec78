//! One volume: its copies, performance, snapshots, backups and events.

use super::{
    FEW_ROWS, Visit, activity, backups, condition, connect, performance, problems, schedules, volumes, when,
};
use crate::view::{Cell, Link, Page, Part, Prose, Section, Style, Table};
use quoin_api::v1::{ClusterStatus, Condition, Durability, Snapshot, SnapshotState, Volume, VolumeSummary};
use quoin_diagnosis::copies::Group;
use quoin_diagnosis::states::{self, Mood};
use quoin_diagnosis::words::percent;
use quoin_types::units::size::Size;
use std::cmp::Reverse;

/// `None` if there is no such volume.
pub(super) async fn show(visit: &Visit<'_>, status: &ClusterStatus) -> Option<Page> {
    let (source, id) = (visit.source, visit.params.number("id"));
    let (known, summaries, events) =
        tokio::join!(source.volume(&status.cluster_id, id), source.summaries(vec![id]), source.events());
    if known.is_gone || summaries.fresh().is_some_and(Vec::is_empty) {
        return None;
    }
    let (volume, summaries) =
        (visit.last(&known, "The state of this volume"), visit.last(&summaries, "The safety of this volume"));
    let (Some(volume), Some(summary)) = (volume, summaries.and_then(|all| all.first())) else {
        return Some(Page {
            sections: vec![Section::new("", [Part::unknown()])],
            ..Page::new("Volumes", format!("Volume {id}"))
        });
    };
    let (performance, backups, policies) = tokio::join!(
        performance::of_volume(visit, volume),
        backups::of_volume(visit, status, volume),
        source.policies()
    );
    let policies = policies.fresh().map(|all| schedules::of_volume(volume, all));
    let mut sections = Vec::from_iter(problems::of_volume(status, volume));
    sections.extend([copies(visit, volume, summary), facts(visit, volume, policies)]);
    sections.extend(performance);
    sections.push(connect::section(volume, summary, &status.gateways));
    sections.extend([snapshots(visit, volume), backups]);
    sections.push(activity::about(visit, &events, &volume.name));
    let actions = [
        action(visit, volume, "Grow", "grow", &[]),
        action(visit, volume, "Clone", "clone", &[("source", &volume.name)]),
        volume.bin.and_then(|_| visit.action("Undelete", "undelete", &[("volume", &volume.name)])),
        action(visit, volume, "Delete", "delete", &[]).map(|link| link.styled(Style::Dangerous)),
    ];
    let actions = actions.into_iter().flatten().collect();
    Some(Page {
        lead: Some(verdict(summary)),
        actions,
        sections,
        ..Page::new("Volumes", volumes::title(summary))
    })
}

/// The link to an action on a volume. One that was deleted only has snapshots left.
pub(super) fn action(
    visit: &Visit<'_>,
    volume: &Volume,
    text: &str,
    action: &str,
    more: &[(&str, &str)],
) -> Option<Link> {
    let id = volume.id.to_string();
    let link = visit.action(text, action, &[&[("id", id.as_str()), ("volume", &volume.name)], more].concat());
    link.filter(|_| {
        !volume.retained || more.iter().any(|(key, _)| *key == "snapshot") && action != "roll-back"
    })
}

fn verdict(volume: &VolumeSummary) -> Prose {
    let text = match volume.condition() {
        Condition::Stalled => "This volume cannot be used now. Its clients have to wait.",
        Condition::AtRisk => "This volume works, but it would stop if a further machine failed.",
        Condition::Unknown | Condition::Unspecified => {
            "It is not known whether enough of this volume's copies are good."
        }
        Condition::Degraded => "A copy is missing, behind or damaged, but any one machine can still fail.",
        _ if volume.importing => "This volume is being imported. Clients can open it after the final pass.",
        Condition::Creating => "This volume is being created.",
        Condition::Unprotected => {
            "This volume's data has too few copies to survive the failure of a machine."
        }
        Condition::Safe => "This volume is safe: any one machine can fail without affecting its clients.",
    };
    Prose::new(condition(volume.condition()).0, text)
}

fn copies(visit: &Visit<'_>, volume: &Volume, summary: &VolumeSummary) -> Section {
    let mut groups = Group::all_of(volume);
    groups.sort_by_cached_key(|group| (Reverse(group.describe(true).0), visit.node_cell(group.node).text));
    let (shown, pager) = visit.paged("volume", "copies", &groups, FEW_ROWS);
    let row = |group: &Group| {
        let (mood, state) = group.describe(volume.attachment.is_some());
        let machine = visit
            .node(group.node)
            .and_then(|node| Some(visit.machine(&node.machine)).filter(|name| *name != node.name));
        let reasons: Vec<String> =
            group.reasons.iter().map(|reason| states::replica_reason(*reason).replace('_', " ")).collect();
        vec![
            visit.node_cell(group.node).note(machine.unwrap_or_default()),
            Cell::state((mood, state)).meter(group.progress.percent().filter(|_| mood != Mood::Good)),
            Cell::new(reasons.join(", ")).note(group.part.unwrap_or_default()),
            Cell::new(group.replicas),
        ]
    };
    let titles =
        ["Storage node", "State", "Reason", if volume.segments.len() > 1 { "#Segments" } else { "" }];
    let table = Table::new(&titles, shown.iter().map(row)).or("It has no copies yet.");
    let note = Some(volumes::copies(summary))
        .filter(|cell| !cell.is_faint)
        .map(|cell| format!("{} are up to date.", cell.text));
    let change =
        action(visit, volume, "Change copies", "copies", &[("copies", &volume.replicas.to_string())]);
    Section::new("Copies", [table].into_iter().chain(pager))
        .note(note.unwrap_or_default())
        .links(change)
        .half()
}

fn facts(visit: &Visit<'_>, volume: &Volume, policies: Option<Cell>) -> Section {
    let used = volume.space.as_ref().map_or_else(
        || Cell::faint("unknown"),
        |space| {
            let all = volume.size_bytes.saturating_mul(volume.replicas.into());
            let kept = (space.snapshot_bytes > 0)
                .then(|| format!("Only snapshots keep {} of that.", Size(space.snapshot_bytes)));
            Cell::new(format!("{} in all copies", Size(space.used_bytes)))
                .meter(Some(percent(space.used_bytes, all)))
                .note(kept.unwrap_or_default())
        },
    );
    let clients = match (volume.silent_gateway(), volume.serving_gateway().zip(volume.attachment.as_ref())) {
        (Some(gateway), _) => {
            Cell::state((Mood::Watch, format!("unknown, because {gateway} does not report")))
        }
        (None, Some((gateway, attachment))) => Cell::new(format!("{} through {gateway}", attachment.clients)),
        (None, None) => Cell::new("none"),
    };
    let durability = if volume.durability() == Durability::WriteThrough {
        "when it is answered"
    } else {
        "after the next flush"
    };
    let mut facts = vec![
        ("Name", Cell::new(&volume.name)),
        ("Size", Cell::new(Size(volume.size_bytes))),
        ("Used", used),
        ("Clients", clients),
    ];
    facts.extend(states::activity(volume).map(|activity| {
        ("State", Cell::new(activity).note(volume.fill.as_ref().map(states::progress).unwrap_or_default()))
    }));
    facts.extend((!volume.source_name.is_empty()).then(|| ("Cloned from", Cell::new(&volume.source_name))));
    facts.extend(volume.shared.then(|| ("Shared by", Cell::new(states::publications(volume)))));
    facts.extend(policies.map(|names| ("Policies", names)));
    let moving = if volume.relocation.is_some() { "its copies are still moving" } else { "" };
    facts.push(("Pool", Cell::new(volume.pool()).note(moving)));
    facts.push(("Limits", Cell::new(volume.io_limits())));
    facts.push(("A write is durable", Cell::new(durability)));
    facts.extend(volume.key().map(|_| ("Encrypted", Cell::new("yes"))));
    let mut labels: Vec<String> = volume.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    labels.sort();
    facts.extend((!labels.is_empty()).then(|| ("Labels", Cell::new(labels.join(", ")))));
    let limits = volume.limits.unwrap_or_default();
    let now = [limits.iops.to_string(), limits.bytes_per_second.to_string()];
    let change =
        action(visit, volume, "Change limits", "limit", &[("iops", &now[0]), ("bandwidth", &now[1])]);
    Section::new("Details", [Part::Facts(facts)]).links(change).half()
}

fn snapshots(visit: &Visit<'_>, volume: &Volume) -> Section {
    let all: Vec<&Snapshot> = volume.snapshots.iter().rev().filter(|snapshot| !snapshot.hidden).collect();
    let (shown, pager) = visit.paged("volume", "snapshots", &all, FEW_ROWS);
    let row = |snapshot: &&Snapshot| {
        let is_ready = snapshot.state() == SnapshotState::Ready && !snapshot.incomplete;
        let mood = if is_ready {
            Mood::Good
        } else if snapshot.incomplete {
            Mood::Bad
        } else {
            Mood::Watch
        };
        let (id, source) = (snapshot.id.to_string(), format!("{}@{}", volume.name, snapshot.name));
        let this = |text, name, more: Option<(&str, &str)>| {
            let subject = [("snapshot", snapshot.name.as_str()), ("snapshot_id", &id)];
            action(visit, volume, text, name, &[&subject, more.as_slice()].concat())
        };
        let caution = snapshot.group.is_some_and(|group| group.members > 1).then_some(("caution", "group"));
        let actions = [
            this("Clone", "clone", Some(("source", &source))).filter(|_| is_ready),
            this("Roll back", "roll-back", caution).filter(|_| is_ready),
            this("Delete", "delete-snapshot", None).map(|link| link.styled(Style::Dangerous)),
        ];
        let policy = if snapshot.policy.is_empty() {
            String::new()
        } else {
            format!("by the policy {}", snapshot.policy)
        };
        let holds = if snapshot.holds.is_empty() {
            String::new()
        } else {
            format!("held by {}", snapshot.holds.join(", "))
        };
        vec![
            Cell::new(&snapshot.name).note(policy),
            Cell::state((mood, states::snapshot_state(snapshot))).note(holds),
            when(snapshot.created_unix_ms),
            Cell::known(volume.space_of(snapshot).map(|space| Size(space.freed_bytes))),
            Cell::actions(actions.into_iter().flatten()),
        ]
    };
    let titles = [
        "Snapshot",
        "State",
        "Taken",
        "#Deleting frees, in all copies",
        if visit.is_admin { "#Actions" } else { "" },
    ];
    let table = Table::new(&titles, shown.iter().map(row)).or("This volume has no snapshots.");
    Section::new("Snapshots", [table].into_iter().chain(pager)).links(action(
        visit,
        volume,
        "Take a snapshot",
        "snapshot",
        &[],
    ))
}
