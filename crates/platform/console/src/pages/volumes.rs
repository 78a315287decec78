//! The list of volumes. The index decides which are shown, and those are fetched afresh.

use super::{ROWS_MAX, Visit, condition, performance, to};
use crate::cache::Known;
use crate::http::link;
use crate::source::{Index, Question, Sort};
use crate::view::{Cell, Link, Page, Part, Section, Style, Table};
use quoin_api::v1::{ClusterStatus, Condition, Measurements, VolumeSummary};
use quoin_types::units::size::Size;
use std::collections::BTreeMap;

const SORTS: [(&str, &str, Sort); 4] = [
    ("", "Problems first", Sort::Condition),
    ("name", "By name", Sort::Name),
    ("size", "By size", Sort::Size),
    ("used", "By space used", Sort::Used),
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
    let found = index
        .sorted(chosen.2)
        .filter(|volume| finds(&[&volume.name, &volume.claim, &volume.namespace, &volume.gateway]));
    let found: Vec<u64> = found.map(|volume| volume.id).collect();
    let (ids, pager) = visit.paged("volumes", "page", &found, ROWS_MAX);
    let mut parts = vec![visit.search("volumes", "Name, claim, namespace or gateway")];
    parts.push(if ids.is_empty() {
        Part::empty("No volume matches.")
    } else {
        table(visit, status, ids).await
    });
    parts.extend(pager);
    let sorts = SORTS.map(|(key, text, sort)| {
        Link::new(text, visit.params.link("volumes", &["q"], ("sort", key))).current_if(sort == chosen.2)
    });
    Section::new("All volumes", parts)
        .note("Used space counts all copies and snapshots. Rates cover the last ten seconds.")
        .links(sorts)
}

/// `ids` must not be empty.
async fn table(visit: &Visit<'_>, status: &ClusterStatus, ids: &[u64]) -> Part {
    let (summaries, measured, pools) = tokio::join!(
        visit.source.summaries(ids.to_vec()),
        visit.source.measure(Question::Volumes(ids.to_vec())),
        PoolColumn::of(visit, status, ids)
    );
    let Some(summaries) = visit.last(&summaries, "The state of these volumes") else {
        return Part::unknown();
    };
    let rows = ids
        .iter()
        .filter_map(|id| summaries.iter().find(|volume| volume.id == *id))
        .map(|volume| row(volume, measured.fresh(), &pools));
    let titles =
        ["Volume", "State", "#Copies", "#Size", "#Used", pools.title(), "Gateway", "#Requests/s", "#Latency"];
    Table::new(&titles, rows).or("No volume matches.")
}

pub(super) fn has_pools(status: &ClusterStatus) -> bool {
    status.pools.iter().any(|pool| pool.name != quoin_api::pools::DEFAULT)
}

/// The column with the volumes' pools, which only a cluster with pools has.
pub(super) struct PoolColumn(Option<Known<BTreeMap<u64, String>>>);

impl PoolColumn {
    pub(super) async fn of(visit: &Visit<'_>, status: &ClusterStatus, ids: &[u64]) -> Self {
        Self(if has_pools(status) {
            Some(visit.source.pools(ids.iter().copied().collect()).await)
        } else {
            None
        })
    }

    /// A table leaves out a column with an empty title.
    pub(super) fn title(&self) -> &'static str {
        if self.0.is_some() { "Pool" } else { "" }
    }

    pub(super) fn cell(&self, volume: &VolumeSummary) -> Option<Cell> {
        self.0.as_ref().map(|known| Cell::known(known.fresh().and_then(|pools| pools.get(&volume.id))))
    }
}

fn row(volume: &VolumeSummary, measured: Option<&Measurements>, pools: &PoolColumn) -> Vec<Cell> {
    let mut row = vec![
        name(volume),
        state(volume),
        copies(volume),
        Cell::new(Size(volume.size_bytes)),
        Cell::known(volume.used_bytes.map(Size)),
    ];
    row.extend(pools.cell(volume));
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
