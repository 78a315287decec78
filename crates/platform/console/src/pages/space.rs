//! Where the space goes.

use super::{FEW_ROWS, Visit, count, usage, volumes};
use crate::http::link;
use crate::source::{Index, Namespace, Sort};
use crate::view::{Bar, Cell, Link, Page, Part, Prose, Section, Table};
use quoin_api::v1::{ClusterSpace, ClusterStatus, Pool, Quota, Quotas, VolumeSummary};
use quoin_diagnosis::space::{full_in, is_full_soon, overcommitment};
use quoin_diagnosis::states::Mood;
use quoin_diagnosis::words::percent;
use quoin_types::units::size::Size;

/// The overview names no more pools.
const GLANCE_POOLS: usize = 4;

pub(super) async fn show(visit: &Visit<'_>, status: &ClusterStatus) -> Page {
    let (quotas, index, over_time) =
        tokio::join!(visit.source.space(), visit.source.index(status), usage::of_space(visit));
    let (quotas, index) =
        (visit.last(&quotas, "The promised space"), visit.last(&index, "The list of volumes"));
    let mut parts = vec![bar(status)];
    for pool in &status.pools {
        parts.extend([room(pool, status), Part::text(promised(pool, quotas))]);
    }
    let note = "All copies are counted. Reserved space is what storage nodes need for their own work, or what others \
                have taken from a full filesystem.";
    let mut sections = vec![Section::new("Disk space", parts).note(note)];
    sections.extend(pools(&status.pools).into_iter().chain([over_time]));
    let largest = index.map_or_else(Part::unknown, |index| largest(status, index));
    let all = Link::new("All volumes", link("volumes", &[("sort", "used")]));
    sections.push(
        Section::new("Largest volumes", [largest])
            .note("Used space counts all copies and snapshots.")
            .links([all]),
    );
    sections.extend(index.and_then(|index| namespaces(visit, &index.namespaces)));
    sections.extend(quotas.and_then(|quotas| quotas_section(visit, &quotas.quotas)));
    Page { sections, ..Page::new("Space", "Space") }
}

/// What the disks hold. What is promised to volumes takes nothing from the free space until it is written.
fn bar(status: &ClusterStatus) -> Part {
    let space = ClusterSpace::of(&status.nodes);
    if space == ClusterSpace::default() {
        return Part::empty("No storage node has reported its disk yet.");
    }
    let shown =
        space.parts().into_iter().filter(|(name, bytes)| *bytes > 0 || matches!(*name, "used" | "free"));
    let labelled = shown.map(|(name, bytes)| {
        let what = if name == "offline" { "on disks that are not online" } else { name };
        (name, format!("{} {what}", Size(bytes)), bytes)
    });
    Part::Bar(Bar::new(labelled.collect()))
}

fn pools(all: &[Pool]) -> Option<Section> {
    let row = |pool: &Pool| {
        let share = percent(pool.used_bytes, pool.used_bytes.saturating_add(pool.free_bytes));
        vec![
            Cell::new(&pool.name),
            Cell::new(Size(pool.used_bytes)).meter(Some(share)),
            Cell::new(Size(pool.free_bytes)),
            Cell::new(Size(pool.provisioned_bytes)),
            Cell::new(pool.nodes),
            Cell::new(pool.machines),
        ]
    };
    let table =
        Table::new(&["Pool", "Used", "#Free", "#Promised", "#Disks", "#Machines"], all.iter().map(row));
    let table = table.part().filter(|_| all.len() > 1)?;
    Some(Section::new("Pools", [table]).note("A volume can only use the disks of its own pool."))
}

/// How much more fits, for the overview.
pub(super) fn glance(status: &ClusterStatus) -> Section {
    let parts = status.pools.iter().take(GLANCE_POOLS).map(|pool| room(pool, status)).chain([bar(status)]);
    Section::new("Room", parts).links([Link::new("Details", "space")])
}

fn room(pool: &Pool, status: &ClusterStatus) -> Part {
    let subject = if volumes::pool_title(status).is_empty() {
        "Volumes".to_owned()
    } else {
        format!("Pool {}", pool.name)
    };
    let Some(bytes) = pool.room_bytes else {
        return Part::text(format!("{subject}: it is not known now how much more fits."));
    };
    let copies = count(pool.copies.into(), "copy", "copies");
    let full = full_in(pool)
        .filter(|_| bytes > 0)
        .map(|time| format!(" That lasts for {time}."))
        .unwrap_or_default();
    let mood = if bytes == 0 || is_full_soon(pool) { Mood::Watch } else { Mood::Plain };
    Part::Text(Prose::new(mood, format!("{subject} can hold {} more, with {copies}.{full}", Size(bytes))))
}

fn promised(pool: &Pool, quotas: Option<&Quotas>) -> String {
    let limit = quotas.and_then(|quotas| quotas.overcommit_percent);
    let limit = limit.map(|percent| format!(" At most {percent} % of the disks' capacity may be promised."));
    format!("{}{}", overcommitment(pool), limit.unwrap_or_default())
}

fn largest(status: &ClusterStatus, index: &Index) -> Part {
    let shown = Vec::from_iter(index.sorted(Sort::Used).take(FEW_ROWS));
    let most = shown.first().and_then(|volume| volume.used_bytes).unwrap_or(0);
    let row = |volume: &VolumeSummary| {
        vec![
            volumes::name(volume),
            Cell::known(volume.used_bytes.map(Size))
                .meter(volume.used_bytes.map(|bytes| percent(bytes, most))),
            Cell::known(volume.used_bytes.map(|_| Size(volume.snapshot_bytes))),
            Cell::new(Size(volume.size_bytes)),
            Cell::new(volume.copies),
            Cell::new(&volume.pool),
        ]
    };
    let titles = ["Volume", "Used", "#Only for snapshots", "#Size", "#Copies", volumes::pool_title(status)];
    Table::new(&titles, shown.into_iter().map(row)).or("There are no volumes yet.")
}

fn namespaces(visit: &Visit<'_>, all: &[Namespace]) -> Option<Section> {
    let (shown, pager) = visit.paged("space", "namespaces", all, FEW_ROWS);
    let row = |namespace: &Namespace| {
        let used =
            format!("{}{}", if namespace.is_partial { "at least " } else { "" }, Size(namespace.used_bytes));
        let name =
            Cell::new(&namespace.name).to(link("volumes", &[("q", &namespace.name), ("sort", "used")]));
        vec![name, Cell::new(namespace.volumes), Cell::new(Size(namespace.size_bytes)), Cell::new(used)]
    };
    let table = Table::new(&["Namespace", "#Volumes", "#Size", "#Used"], shown.iter().map(row)).part()?;
    Some(
        Section::new("Namespaces", [table].into_iter().chain(pager))
            .note("Used space counts all copies, and sizes count one."),
    )
}

fn quotas_section(visit: &Visit<'_>, all: &[Quota]) -> Option<Section> {
    let (shown, pager) = visit.paged("space", "quotas", all, FEW_ROWS);
    let row = |quota: &Quota| {
        let used =
            Cell::new(Size(quota.used_bytes)).meter(Some(percent(quota.used_bytes, quota.limit_bytes)));
        vec![
            Cell::new(if quota.prefix.is_empty() { "anything" } else { &quota.prefix }),
            used,
            Cell::new(Size(quota.limit_bytes)),
        ]
    };
    let table =
        Table::new(&["Names that begin with", "Their sizes", "#Limit"], shown.iter().map(row)).part()?;
    Some(Section::new("Quotas", [table].into_iter().chain(pager)).note("One copy of each volume is counted."))
}
