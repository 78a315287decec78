//! Copies that are unusable although their storage nodes report.

use super::nodes::outlook;
use super::{Finding, Rank, Subject, in_words};
use crate::findings::troubles::Trouble;
use crate::remark::Remark;
use crate::view::View;
use quoin_cluster::planner::repair::Outlook;
use quoin_cluster::{Node, Process};
use quoin_types::{NodeId, VolumeId};
use std::collections::BTreeMap;

/// One line for each node with such copies, or with copies of a disk that it has replaced. Nodes with a fault of their
/// own have their line already.
pub(super) fn find(view: &View<'_>) -> Vec<Finding> {
    let mut worst: BTreeMap<NodeId, (usize, &Trouble)> = BTreeMap::new();
    let is_in_bin = |trouble: &&Trouble| {
        view.state.living(trouble.segment.volume).is_ok_and(|volume| view.state.is_expendable(volume))
    };
    for trouble in view.duties.troubles.notable(*view).filter(|trouble| !is_in_bin(trouble)) {
        let (count, known) = worst.entry(trouble.node).or_insert((0, trouble));
        *count += 1;
        if (!trouble.is_new, trouble.idle) > (!known.is_new, known.idle) {
            *known = trouble;
        }
    }
    let nodes = view.state.nodes().values().filter(|node| !view.has_failed(node));
    let of_node = nodes.filter_map(|node| {
        let (rank, remark) = match (worst.get(&node.id), view.duties.repair.outlook_while_working(node.id)) {
            (Some((count, trouble)), _) => (Rank::Endangered, troubled(view, node, *count, trouble)),
            (None, Some(Outlook::Rebuilding)) => (Rank::Endangered, "the copies that it lost are being rebuilt".into()),
            (None, blocked @ Some(_)) => (Rank::Endangered, outlook(view.state, node, blocked).1.prefixed("it has lost copies")),
            (None, None) => {
                let setback = view.duties.setbacks.on(node.id)?;
                let text = format!(
                    "a copy of {} did not work there ({}), so no copies are moved there to balance disks; restarting it clears that",
                    volume(view, setback.volume),
                    setback.cause
                );
                (Rank::Notable, text.into())
            }
        };
        let finding = Subject::Node(node.id).has((rank, remark.prefixed(&format!("storage node {}: ", node.name))));
        Some(finding.because_of(view.has_cut_link(node.id).then_some(Process::Node(node.id)).as_slice()))
    });
    of_node.collect()
}

fn troubled(view: &View<'_>, node: &Node, count: usize, trouble: &Trouble) -> Remark {
    let (volume, time) = (volume(view, trouble.segment.volume), in_words(trouble.idle));
    let left = trouble.limit.saturating_sub(trouble.idle);
    let (what, next) = match (!trouble.is_new, trouble.is_overdue()) {
        (true, true) => ("copy", outlook(view.state, node, view.repair_outlook(node)).1),
        (true, false) => (
            "copy",
            format!("; it will be replaced in {} if another disk can take it", in_words(left)).into(),
        ),
        (false, _) => ("new copy", format!("; it will be cancelled in {}", in_words(left)).into()),
    };
    let others = if count > 1 { format!(", like {} more of its copies", count - 1) } else { String::new() };
    next.prefixed(&format!("its {what} of {volume} has been unusable for {time}{others} ({})", trouble.cause))
}

fn volume(view: &View<'_>, id: VolumeId) -> String {
    view.state
        .volumes()
        .get(&id)
        .map_or_else(|| "a deleted volume".to_owned(), |volume| format!("volume {}", volume.name))
}
