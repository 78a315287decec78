//! Where the space goes.

use super::{FEW_ROWS, Visit, sentence, usage, volumes};
use crate::http::link;
use crate::source::{Index, Namespace, Sort};
use crate::view::{Bar, Cell, Link, Page, Part, Section, Table};
use quoin_api::v1::{Capacity, ClusterSpace, ClusterStatus, Pool, Quota, Quotas, VolumeSummary};
use quoin_diagnosis::words::percent;
use quoin_types::units::size::Size;

pub(super) async fn show(visit: &Visit<'_>, status: &ClusterStatus) -> Page {
    let (room, index, over_time) =
        tokio::join!(visit.source.space(), visit.source.index(status), usage::of_space(visit));
    let (room, index) = (visit.last(&room, "The promised space"), visit.last(&index, "The list of volumes"));
    let mut parts = vec![bar(status)];
    if let Some((quotas, capacity)) = room {
        // That capacity is the default pool's.
        parts.extend((!volumes::has_pools(status)).then(|| Part::text(largest_volume(capacity))));
        parts.push(Part::text(promised(quotas)));
    }
    let note = "All copies are counted. Reserved space is what storage nodes need for their own work, or what others \
                have taken from a full filesystem.";
    let mut sections = vec![Section::new("Disk space", parts).note(note)];
    sections.extend(pools(&status.pools).into_iter().chain([over_time]));
    let largest = match index {
        Some(index) => largest(visit, status, index).await,
        None => Part::unknown(),
    };
    let all = Link::new("All volumes", link("volumes", &[("sort", "used")]));
    sections.push(
        Section::new("Largest volumes", [largest])
            .note("Used space counts all copies and snapshots.")
            .links([all]),
    );
    sections.extend(index.and_then(|index| namespaces(visit, &index.namespaces)));
    sections.extend(room.and_then(|(quotas, _)| quotas_section(visit, &quotas.quotas)));
    Page { sections, ..Page::new("Space", "Space") }
}

/// What the disks hold. What is promised to volumes takes nothing from the free space until it is written.
pub(super) fn bar(status: &ClusterStatus) -> Part {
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

fn largest_volume(capacity: &Capacity) -> String {
    match capacity.bytes {
        0 => sentence(&format!("There is no room for a new volume: {}", capacity.limit)),
        bytes => {
            format!(
                "A new volume with the default number of copies could hold {}, if no other volume grows.",
                Size(bytes)
            )
        }
    }
}

pub(super) fn promised(quotas: &Quotas) -> String {
    let (promised, capacity) = (Size(quotas.provisioned_bytes), Size(quotas.capacity_bytes));
    let limit = quotas
        .overcommit_percent
        .map(|percent| format!(" At most {percent} % of that may be promised."))
        .unwrap_or_default();
    format!(
        "Volumes take space only as they are written. If all were full, their copies would take {promised}. \
         The disks hold {capacity}.{limit}"
    )
}

async fn largest(visit: &Visit<'_>, status: &ClusterStatus, index: &Index) -> Part {
    let shown = Vec::from_iter(index.sorted(Sort::Used).take(FEW_ROWS));
    let ids = Vec::from_iter(shown.iter().map(|volume| volume.id));
    let pools = volumes::PoolColumn::of(visit, status, &ids).await;
    let most = shown.first().and_then(|volume| volume.used_bytes).unwrap_or(0);
    let row = |volume: &VolumeSummary| {
        let mut row = vec![
            volumes::name(volume),
            Cell::known(volume.used_bytes.map(Size))
                .meter(volume.used_bytes.map(|bytes| percent(bytes, most))),
            Cell::known(volume.used_bytes.map(|_| Size(volume.snapshot_bytes))),
            Cell::new(Size(volume.size_bytes)),
            Cell::new(volume.copies),
        ];
        row.extend(pools.cell(volume));
        row
    };
    let titles = ["Volume", "Used", "#Only for snapshots", "#Size", "#Copies", pools.title()];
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
