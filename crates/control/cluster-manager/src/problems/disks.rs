//! What is wrong with the disks of storage nodes.

use super::{Problem, Rank};
use crate::live::NodeReport;
use crate::remark::Remark;
use crate::view::View;
use crate::view::excluded::{first_few, near_limit};
use quoin_api::v1;
use quoin_cluster::{Mode, Node};
use std::collections::BTreeMap;

/// How many copies of a failing disk are looked at to choose the advice.
const COPIES_SAMPLED: usize = 64;

/// A disk that keeps failing. It may still have the only good copy of some block, so the advice is never to replace or
/// remove it: a drain drops no copy before the new one is complete.
pub(super) fn failing(view: &View<'_>, node: &Node) -> Option<Problem> {
    let errors = view.live.disk_record(node).errors.filter(|_| node.disk_record.is_failing)?;
    let name = &node.name;
    let fact = format!("the disk of storage node {name} keeps failing: it has had {errors}; ");
    let clear = |before: &str| {
        let before = format!("{fact}{before}; if you have fixed the cause, ");
        Remark::suggest(&before, &format!("quoin node clear-errors {name}"), " clears its record")
    };
    if view.state.needed_count_on(node.id) == 0 {
        let remark = match node.mode {
            Mode::Open => {
                Remark::suggest(&fact, &format!("quoin node cordon {name}"), " keeps new copies off it")
            }
            Mode::Cordoned | Mode::Draining => clear("it holds no current copies"),
        };
        return Some((Rank::Notable, remark));
    }
    let is_held = view.duties.repair.blocked(node.id).is_some_and(|blocked| !blocked.is_empty());
    let remark = match node.is_drained() {
        true if is_held => clear("some of its copies cannot be moved yet"),
        true => format!("{fact}its copies are being moved to other disks").into(),
        false if has_spare(view, node) => {
            Remark::suggest(&fact, &format!("quoin node drain {name}"), " moves its copies to other disks")
        }
        false => clear("add a disk that can take its copies, and then drain it"),
    };
    Some((Rank::Endangered, remark))
}

/// A disk that is not going to last. It works until then, so the cluster stays healthy, and a trial can go on.
pub(super) fn trial(view: &View<'_>, node: &Node) -> Option<Problem> {
    view.live.node_report(node).filter(|report| report.is_trial)?;
    let name = &node.name;
    let fact = format!(
        "storage node {name} is only for a trial, because a reboot may erase its data; add a real disk, and "
    );
    Some((
        Rank::Notable,
        Remark::suggest(&fact, &format!("quoin node drain {name}"), " moves its copies there"),
    ))
}

/// One line about all disks that overwrites can fill. They work until then, so the cluster stays healthy.
pub(super) fn copying(view: &View<'_>) -> Option<Problem> {
    let named = view.state.nodes().values().filter_map(|node| {
        Some(format!("{} ({})", node.name, view.live.node_report(node)?.copying_filesystem.as_ref()?))
    });
    let named: Vec<String> = named.collect();
    let fact = format!(
        "the files of storage node {} are copy-on-write, so overwrites can fill the filesystem and stop the node",
        first_few(&named)
    );
    let advice = "add a disk on ext4 or XFS, or a new directory on btrfs, and then remove the old one";
    (!named.is_empty()).then(|| (Rank::Notable, Remark::from(advice).as_advice_for(fact)))
}

/// Whether a drain looks promising. If the planner finds no place after all, the drain says why.
fn has_spare(view: &View<'_>, node: &Node) -> bool {
    let nodes = view.state.nodes();
    let is_fit =
        |other: &&Node| other.mode == Mode::Open && other.health.is_online() && !other.disk_record.is_failing;
    view.state.needed_on(node.id).take(COPIES_SAMPLED).all(|(id, segment, _)| {
        let placement = &view.state.volumes()[&id.volume].settings.placement;
        let staying = || segment.voters().filter(|copy| copy.node != node.id);
        nodes.values().filter(is_fit).filter(|other| placement.allows(other)).any(|other| {
            // A disk beside the failing one brings the copies no closer together than they are.
            let is_beside = other.machine() == node.machine();
            staying().all(|copy| {
                copy.node != other.id && (is_beside || !view.state.stop_together(copy.node, other.id))
            })
        })
    })
}

/// Damage that is not repaired yet. It is rarely seen here, because a repair takes moments if a good copy is in reach.
pub(super) fn damage(node: &v1::Node) -> Option<String> {
    let (extents, are) = match node.damaged_extents {
        0 => return None,
        1 => ("1 extent".to_owned(), "is"),
        more => (format!("{more} extents"), "are"),
    };
    let name = &node.name;
    Some(format!(
        "storage node {name}: {extents} of its disk {are} damaged and not repaired yet; its log names them"
    ))
}

/// Others use the filesystem, too, and have left no room for the rest of the node's capacity.
pub(super) fn full_filesystem(node: &v1::Node) -> Option<String> {
    let is_online = node.health() == v1::NodeHealth::Online;
    (node.filesystem_full && is_online).then(|| {
        format!(
            "storage node {}: the filesystem of its disk is full; free some space, or writes to new places will fail",
            node.name
        )
    })
}

/// One line about all disks that cannot keep up with what is written to them.
pub(super) fn slow(view: &View<'_>) -> Option<Problem> {
    let online = view.state.nodes().values().filter(|node| node.health.is_online());
    let slow = online.filter(|node| view.live.node_report(node).is_some_and(|report| report.disk_is_slow));
    let slow: Vec<String> = slow.map(|node| node.name.clone()).collect();
    if slow.is_empty() {
        return None;
    }
    let text = format!(
        "storage node {}: the disk cannot keep up with what is written, so writes are slowed down",
        first_few(&slow)
    );
    Some((Rank::Notable, text.into()))
}

/// One line about all disks that are nearly full and one about those that are filling up, before anybody has to wait for space.
pub(super) fn filling(view: &View<'_>) -> impl Iterator<Item = Problem> {
    let levels = [
        (true, "disks are nearly full, and only repairs move copies there"),
        (false, "disks are filling up"),
    ];
    levels.into_iter().filter_map(|(is_nearly_full, what)| {
        let named = view.state.nodes().values().filter_map(|node| {
            let report =
                view.live.node_report(node).filter(|it| it.space().is_nearly_full() == is_nearly_full)?;
            Some(format!("{} ({} %)", node.name, used_percent(report)?))
        });
        let named: Vec<String> = named.collect();
        let text = format!("{what}: {}; add storage nodes, or delete what is not needed", first_few(&named));
        (!named.is_empty()).then_some((Rank::Notable, text.into()))
    })
}

/// The nodes of a machine that have been promised the same space. The disk of one is perhaps not mounted.
pub(super) fn sharing(view: &View<'_>) -> Vec<Problem> {
    let mut filesystems = BTreeMap::<_, Vec<String>>::new();
    for node in view.state.nodes().values().filter(|node| node.health.is_online()) {
        let report = view.live.node_report(node).filter(|report| report.unbacked_bytes > 0);
        if let Some(filesystem) = report.and_then(|report| report.filesystem.as_ref()) {
            filesystems.entry((node.machine(), &filesystem.id)).or_default().push(node.name.clone());
        }
    }
    let problem = |names: &Vec<String>| {
        let text = format!(
            "storage nodes {} share a filesystem that is smaller than their capacities; check that their disks are \
             mounted, or lower `capacity`",
            first_few(names)
        );
        (Rank::Notable, text.into())
    };
    filesystems.values().filter(|names| names.len() > 1).map(problem).collect()
}

/// One line about all nodes that cannot hold another copy, however much space they have.
pub(super) fn at_limit(view: &View<'_>) -> Option<Problem> {
    let nodes = view.state.nodes().values();
    let named: Vec<String> =
        nodes.filter_map(|node| Some(format!("{} {}", node.name, near_limit(view, node, 1)?))).collect();
    let text = format!(
        "storage nodes take no more copies: {}; raise that limit and restart them, add storage nodes, or delete volumes",
        first_few(&named)
    );
    (!named.is_empty()).then_some((Rank::Notable, text.into()))
}

/// How full a disk is, if that is worth mentioning. A full one is a problem of its own.
fn used_percent(report: &NodeReport) -> Option<u64> {
    (report.space().is_filling() && !report.has_no_room()).then(|| report.space().used_percent())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disks_are_mentioned_from_80_percent_on() {
        let used = |used_bytes| {
            let report = NodeReport {
                used_bytes,
                capacity_bytes: 1 << 40,
                reserve_bytes: 1 << 20,
                ..NodeReport::default()
            };
            used_percent(&report)
        };
        let percent = (1 << 40) / 100;
        assert_eq!([0, 79, 81, 99].map(|share| used(share * percent)), [None, None, Some(81), Some(99)]);
        assert_eq!(used(1 << 40), None, "full");
        assert_eq!(used_percent(&NodeReport::default()), None);
    }

    #[test]
    fn a_full_filesystem_is_reported_if_its_node_is_online() {
        let node = |filesystem_full, health: v1::NodeHealth| {
            let health = health.into();
            v1::Node { name: "node-2".into(), filesystem_full, health, ..v1::Node::default() }
        };
        let text = full_filesystem(&node(true, v1::NodeHealth::Online)).unwrap();
        assert!(text.starts_with("storage node node-2: the filesystem of its disk is full"), "{text}");
        assert_eq!(full_filesystem(&node(false, v1::NodeHealth::Online)), None);
        assert_eq!(full_filesystem(&node(true, v1::NodeHealth::Unreachable)), None);
    }

    #[test]
    fn damage_is_reported_until_it_is_repaired() {
        let node =
            |damaged_extents| v1::Node { name: "node-2".into(), damaged_extents, ..v1::Node::default() };
        assert_eq!(damage(&node(0)), None);
        assert_eq!(
            damage(&node(1)).as_deref(),
            Some(
                "storage node node-2: 1 extent of its disk is damaged and not repaired yet; its log names them"
            )
        );
        assert!(damage(&node(5)).is_some_and(|text| text.contains("5 extents of its disk are damaged")));
    }
}
