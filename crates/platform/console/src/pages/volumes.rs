//! The list of volumes. The index decides which are shown, and those are fetched afresh.

use super::{ROWS_MAX, Visit, condition, performance, to, when};
use crate::http::link;
use crate::source::{Index, Question, Sort};
use crate::view::{Cell, Link, Page, Part, Section, Style, Table};
use quoin_api::v1::{ClusterStatus, Condition, Measurements, VolumeSummary};
use quoin_types::units::size::Size;

/// So many fit on the first screen of a phone.
const GLANCE_ROWS: usize = 4;
const BY_LOAD: &str = "load";
const SORTS: [(&str, &str, Sort); 6] = [
    ("", "Problems first", Sort::Condition),
    ("name", "By name", Sort::Name),
    ("size", "By size", Sort::Size),
    ("used", "By space used", Sort::Used),
    (BY_LOAD, "By load", Sort::Name),
    ("backup", "By last backup", Sort::LastBackup),
];

pub(super) async fn show(visit: &Visit<'_>, status: &ClusterStatus) -> Page {
    let index = visit.source.index(status).await;
    let section = match visit.last(&index, "The list of volumes") {
        None => Section::new("", [Part::unknown()]),
        Some(index) if index.volumes.is_empty() => {
            Section::new("", [Part::empty("There are no volumes yet.")])
        }
        Some(index) => list(visit, status, index).await,
    };
    let create = visit.action("Create a volume", "create", &[]).map(|link| link.styled(Style::Primary));
    Page { sections: vec![section], actions: create.into_iter().collect(), ..Page::new("Volumes", "Volumes") }
}

async fn list(visit: &Visit<'_>, status: &ClusterStatus, index: &Index) -> Section {
    let chosen = SORTS.into_iter().find(|sort| sort.0 == visit.params.text("sort")).unwrap_or(SORTS[0]);
    let finds = visit.finds();
    let is_found = |volume: &&VolumeSummary| {
        let labels = volume.labels.iter().flat_map(|(key, value)| [key, "=", value, " "]);
        // Putting the texts together takes time, so that is left out when nothing is searched for.
        finds(&[])
            || finds(&[
                &volume.name,
                &title(volume),
                &volume.namespace,
                &volume.gateway,
                &String::from_iter(labels),
            ])
    };
    let mut found: Vec<u64> = index.sorted(chosen.2).filter(is_found).map(|volume| volume.id).collect();
    if chosen.0 == BY_LOAD {
        let busiest = visit.source.measure(Question::Busiest).await;
        let busiest = visit.last(&busiest, "The load of the volumes").map_or(&[][..], |all| &all.volumes);
        found.sort_by_cached_key(|id| busiest.iter().position(|one| one.volume == *id).unwrap_or(usize::MAX));
    }
    let (ids, pager) = visit.paged("volumes", "page", &found, ROWS_MAX);
    let mut parts = vec![visit.search("volumes", "Name, claim, label or gateway")];
    parts.push(if ids.is_empty() {
        Part::empty("No volume matches.")
    } else {
        table(visit, status, ids).await
    });
    parts.extend(pager);
    let sorts = SORTS.map(|(key, text, _)| {
        Link::new(text, visit.params.link("volumes", &["q"], ("sort", key))).current_if(key == chosen.0)
    });
    Section::new("All volumes", parts)
        .note("Used space counts all copies and snapshots. Rates cover the last ten seconds.")
        .links(sorts)
}

/// `ids` must not be empty.
async fn table(visit: &Visit<'_>, status: &ClusterStatus, ids: &[u64]) -> Part {
    let (summaries, measured) = tokio::join!(
        visit.source.summaries(ids.to_vec()),
        visit.source.measure(Question::Volumes(ids.to_vec()))
    );
    let Some(summaries) = visit.last(&summaries, "The state of these volumes") else {
        return Part::unknown();
    };
    let pool = pool_title(status);
    let rows = ids
        .iter()
        .filter_map(|id| summaries.iter().find(|volume| volume.id == *id))
        .map(|volume| row(volume, measured.fresh(), !pool.is_empty()));
    let titles = [
        "Volume",
        "State",
        "#Copies",
        "#Size",
        "#Used",
        pool,
        "Last backup",
        "Gateway",
        "#Requests/s",
        "#Latency",
    ];
    Table::new(&titles, rows).or("No volume matches.")
}

/// Only a cluster with pools has a column for them. A table leaves out a column with an empty title.
pub(super) fn pool_title(status: &ClusterStatus) -> &'static str {
    if status.pools.iter().any(|pool| pool.name != quoin_api::pools::DEFAULT) { "Pool" } else { "" }
}

fn row(volume: &VolumeSummary, measured: Option<&Measurements>, has_pools: bool) -> Vec<Cell> {
    let mut row = vec![
        name(volume),
        state(volume),
        copies(volume),
        Cell::new(Size(volume.size_bytes)),
        Cell::known(volume.used_bytes.map(Size)),
    ];
    row.extend(has_pools.then(|| Cell::new(&volume.pool)));
    row.push(last_backup(volume));
    if volume.gateway.is_empty() {
        row.extend([Cell::faint("no clients"), Cell::new("-"), Cell::new("-")]);
    } else {
        row.push(Cell::new(&volume.gateway));
        row.extend(performance::rate_and_latency(
            measured.and_then(|all| all.volumes.iter().find(|figures| figures.volume == volume.id)),
        ));
    }
    row
}

fn last_backup(volume: &VolumeSummary) -> Cell {
    match volume.backed_up_unix_ms {
        0 => Cell::faint("never"),
        unix_ms => when(unix_ms).note(""),
    }
}

/// The first few volumes, for the overview.
pub(super) fn glance(visit: &Visit<'_>, index: Option<&Index>) -> Section {
    let Some(index) = index else { return Section::new("Volumes", [Part::unknown()]) };
    let row = |volume: &VolumeSummary| {
        vec![name(volume).note(""), state(volume), Cell::new(Size(volume.size_bytes))]
    };
    let table =
        Table::new(&["Volume", "State", "#Size"], index.sorted(Sort::Condition).take(GLANCE_ROWS).map(row));
    if table.rows.is_empty() {
        let create = visit.action("Create a volume", "create", &[]).map(|link| link.styled(Style::Primary));
        let hint = "A volume is a disk whose copies are on different machines. On Kubernetes, each claim creates one.";
        return Section::new("Your first volume", []).note(hint).links(create);
    }
    let all = Link::new(format!("Show all {}", index.volumes.len()), "volumes");
    Section::new("Volumes", [Part::Compact(table)]).links((index.volumes.len() > GLANCE_ROWS).then_some(all))
}

/// People know a claim by its own name.
pub(super) fn title(volume: &VolumeSummary) -> String {
    match (volume.namespace.as_str(), volume.claim.as_str()) {
        (_, "") => volume.name.clone(),
        ("", claim) => claim.to_owned(),
        (namespace, claim) => format!("{namespace}/{claim}"),
    }
}

pub(super) fn name(volume: &VolumeSummary) -> Cell {
    Cell::new(title(volume)).to(to("volume", volume.id)).note(if volume.claim.is_empty() {
        ""
    } else {
        &volume.name
    })
}

/// A volume of which only the name is known.
pub(super) fn named(name: &str) -> Cell {
    Cell::new(name).to(link("volumes", &[("q", name)]))
}

pub(super) fn state(volume: &VolumeSummary) -> Cell {
    Cell::state(condition(volume.condition())).note(if volume.retained {
        "deleted, but kept for its snapshots"
    } else if volume.importing {
        "importing"
    } else {
        ""
    })
}

pub(super) fn copies(volume: &VolumeSummary) -> Cell {
    Cell::known(
        (volume.condition() != Condition::Unknown)
            .then(|| format!("{} of {}", volume.good_copies, volume.copies)),
    )
}
