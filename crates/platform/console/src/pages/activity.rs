//! What the cluster is doing, and what has happened.

use super::{FEW_ROWS, ROWS_MAX, Visit, backups, count, roughly, volumes, when};
use crate::cache::Known;
use crate::view::{Bar, Cell, Form, FormKind, Link, Page, Part, Prose, Section, Table};
use quoin_api::v1::{ClusterStatus, Event, NodeDrain};
use quoin_diagnosis::copies::Progress;
use quoin_diagnosis::states::Mood;
use quoin_diagnosis::words::capitalised;
use quoin_types::units::size::Size;

/// The kinds of events in which a volume gets its name.
const NAMING: [&str; 2] = ["volume_created", "volume_renamed"];

pub(super) async fn show(visit: &Visit<'_>, status: &ClusterStatus) -> Page {
    let (events, jobs) = tokio::join!(visit.source.events(), visit.source.jobs());
    let mut parts = repairs(status).unwrap_or_default();
    parts.extend(repaired_volumes(visit, status).await);
    let drains = status
        .nodes
        .iter()
        .filter_map(|node| Some(vec![visit.node_cell(node.id), drain(node.drain.as_ref()?)]));
    parts.extend(Table::new(&["Draining", "State"], drains.take(FEW_ROWS)).part());
    parts.extend(
        visit.last(&jobs, "The list of backup jobs").and_then(|jobs| backups::unfinished(jobs, None)),
    );
    if parts.is_empty() {
        parts.push(Part::empty("Nothing is being repaired, moved or backed up."));
    }
    let mut sections = vec![Section::new("In progress", parts)];
    let parts = visit
        .last(&events, "The list of events")
        .map_or_else(|| vec![Part::unknown()], |events| searchable(visit, events));
    sections.push(Section::new("Events", parts));
    sections.extend(visit.is_admin.then(support_bundle));
    Page { sections, ..Page::new("Activity", "Activity") }
}

/// How far repairs are, if there are any.
pub(super) fn repairs(status: &ClusterStatus) -> Option<Vec<Part>> {
    let repairs = status.repairs.as_ref().filter(|repairs| repairs.copies > 0 || repairs.lost_copies > 0)?;
    let mut parts = Vec::new();
    if repairs.copies > 0 {
        let (done_bytes, total_bytes) = (repairs.done_bytes.min(repairs.total_bytes), repairs.total_bytes);
        let left = match (Progress { done_bytes, total_bytes, bytes_per_second: repairs.bytes_per_second })
            .left()
        {
            Some(left) => {
                format!("At {}/s, that takes about {} more.", Size(repairs.bytes_per_second), roughly(left))
            }
            None => "It is not known yet how long that takes.".to_owned(),
        };
        parts.push(Part::text(format!(
            "{} being brought up to date. {left}",
            count(repairs.copies, "copy is", "copies are")
        )));
        let shares = [("used", "copied", done_bytes), ("free", "to go", total_bytes - done_bytes)];
        let shares = shares.map(|(colour, what, bytes)| (colour, format!("{} {what}", Size(bytes)), bytes));
        parts.extend((total_bytes > 0).then(|| Part::Bar(Bar::new(shares.into()))));
    }
    if repairs.lost_copies > 0 {
        let waiting = count(
            repairs.lost_copies,
            "copy on a lost storage node waits",
            "copies on lost storage nodes wait",
        );
        parts.push(Part::Text(Prose::new(Mood::Watch, format!("{waiting} to be replaced."))));
    }
    Some(parts)
}

async fn repaired_volumes(visit: &Visit<'_>, status: &ClusterStatus) -> Option<Part> {
    let ids: Vec<u64> = status.repairs.as_ref()?.volumes.iter().copied().take(FEW_ROWS).collect();
    if ids.is_empty() {
        return None;
    }
    let known = visit.source.summaries(ids).await;
    let rows = visit
        .last(&known, "The state of these volumes")?
        .iter()
        .map(|volume| vec![volumes::name(volume), volumes::state(volume), volumes::copies(volume)]);
    Table::new(&["Volume", "State", "#Copies"], rows).part()
}

pub(super) fn drain(drain: &NodeDrain) -> Cell {
    match drain.copies {
        0 => Cell::state((Mood::Good, "no copies are left")),
        copies => Cell::state((
            if drain.held > 0 { Mood::Watch } else { Mood::Plain },
            format!("{} left", count(copies.into(), "copy", "copies")),
        ))
        .note(&drain.detail),
    }
}

/// The events about a volume with its snapshots, or about a storage node, the newest first.
pub(super) fn about(visit: &Visit<'_>, known: &Known<Vec<Event>>, name: &str) -> Section {
    let is_own = |event: &&Event| event.subject.split('@').next() == Some(name);
    // Events have names but no ids. Those from before a volume got its name are about another one.
    let gives_name = |event: &Event| event.subject == name && NAMING.contains(&event.kind.as_str());
    let own = |all: &Vec<Event>| {
        let since = all.iter().rposition(gives_name).unwrap_or(0);
        events(all[since..].iter().rev().filter(is_own).take(FEW_ROWS))
    };
    Section::new("Events", [visit.last(known, "The list of events").map_or_else(Part::unknown, own)])
}

pub(super) fn events<'a>(shown: impl Iterator<Item = &'a Event>) -> Part {
    let text = |event: &Event| {
        let begins_with_name = !event.subject.is_empty() && event.text.starts_with(&event.subject);
        if begins_with_name { event.text.clone() } else { capitalised(&event.text) }
    };
    let by =
        |event: &Event| if event.actor.is_empty() { String::new() } else { format!("by {}", event.actor) };
    let rows = shown.map(|event| vec![Cell::new(text(event)).note(by(event)), when(event.unix_ms)]);
    Table::new(&["Event", "#When"], rows).or("There are no such events.")
}

fn searchable(visit: &Visit<'_>, all: &[Event]) -> Vec<Part> {
    let finds = visit.finds();
    let found: Vec<&Event> = all
        .iter()
        .rev()
        .filter(|event| finds(&[&event.text, &event.subject, &event.kind, &event.actor]))
        .collect();
    let (shown, pager) = visit.paged("activity", "page", &found, ROWS_MAX / 2);
    [visit.search("activity", "Any word of an event"), events(shown.iter().copied())]
        .into_iter()
        .chain(pager)
        .collect()
}

fn support_bundle() -> Section {
    let submit = Link::new("Download a support bundle", "support-bundle");
    let form =
        Form { kind: FormKind::Change, hidden: Vec::new(), inputs: Vec::new(), submit, others: Vec::new() };
    let contents = "A support bundle has the status, events, versions, metrics and recent logs of the cluster. It contains names \
                    and addresses, but no secrets and no data of any volume. `quoin support-bundle` makes the same file.";
    Section::new("Asking for help", [Part::text(contents), Part::Form(form)])
}
