//! How far storage nodes are drained, and why some copies cannot leave them, in words.

use crate::view::{View, excluded};
use quoin_api::v1;
use quoin_cluster::planner::repair::{Fate, Obstacle, Rehearsal};
use quoin_cluster::{Node, Placement, Replica, Segment, Volume};
use quoin_types::{NodeId, SegmentId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const IN_OUTAGE: &str = "no copies are moved while so many machines are silent";

/// How many copies are left on a node that is drained, and why they cannot leave.
pub(crate) fn progress(view: &View<'_>, node: &Node) -> v1::NodeDrain {
    let last_resorts: Vec<&Volume> = view.state.last_resorts_on(node).collect();
    let kept: Vec<&Volume> = view.kept_for_blocks_on(node).collect();
    let outdated = last_resorts.len().max(kept.len());
    let copies = view.state.needed_count_on(node.id) + outdated;
    let blocked = view.duties.repair.blocked(node.id).into_iter().flatten();
    let (mut blocked_copies, mut reasons) = (0, Vec::new());
    // The leader discards the bin's volumes if they are all that is left.
    let mut volumes = view.state.volumes_on(node.id).map(|(id, _)| &view.state.volumes()[&id]);
    let has_others =
        volumes.any(|one| view.state.is_wanted(one) && view.state.outline(one).nodes.contains(&node.id));
    for (obstacle, (count, volume)) in blocked.filter(|_| has_others) {
        blocked_copies += count;
        reasons.push(reason(view, node, *obstacle, *count, *volume));
    }
    blocked_copies += outdated;
    reasons.extend(
        last_resorts
            .first()
            .map(|volume| format!("its outdated copy may be all that is left of volume {}", volume.name)),
    );
    reasons.extend(kept.first().map(|volume| may_have_lost_blocks(volume)));
    if node.health.is_online() && view.duties.repair.outage().is_some() {
        reasons.push(IN_OUTAGE.to_owned());
    }
    v1::NodeDrain {
        copies: u32::try_from(copies).unwrap_or(u32::MAX),
        // The last plan may be older than the state.
        held: u32::try_from(blocked_copies.min(copies)).unwrap_or(u32::MAX),
        detail: if copies == 0 { String::new() } else { reasons.join("; ") },
        planned: Some(view.duties.repair.has_planned_drain(node.id)),
        ..Default::default()
    }
}

/// Why a drain would leave one of a node's copies without a place. This looks for the places of all of them.
pub(crate) fn rehearse(view: &View<'_>, node: &Node) -> Option<String> {
    let View { state, live, duties } = *view;
    let gone = BTreeSet::from([node.id]);
    let mut candidates = view.candidates();
    candidates.online.retain(|candidate| candidate.node != node.id);
    let (volume, fate) = duties.repair.with_situation(*view, &candidates, |situation| {
        let mut rehearsal = Rehearsal::new(state, situation, &gone);
        if !view.has_failed(node) {
            rehearsal.only_move();
        }
        let volumes = state.volumes_on(node.id).map(|(id, _)| &state.volumes()[&id]);
        volumes.filter(|volume| state.is_wanted(volume)).find_map(|volume| {
            let mut means = BTreeMap::new();
            let mean = |on| *means.entry(on).or_insert_with(|| live.mean_copy_bytes(state, volume.id, on));
            let mut fates = rehearsal.rebuild(volume, mean).into_iter().map(|(fate, _)| fate);
            Some((volume, fates.find(|fate| matches!(fate, Fate::NoMachine | Fate::NoRoom))?))
        })
    })?;
    let placement = &volume.settings.placement;
    let lacks = if fate == Fate::NoRoom { "has room for" } else { "can take" };
    Some(format!(
        "no other disk of the pool {} {lacks} that of volume {}{}",
        placement.pool(),
        volume.name,
        closed(view, Some(node.id), placement)
    ))
}

/// Why a node's outdated copy of a volume is kept.
pub(crate) fn may_have_lost_blocks(volume: &Volume) -> String {
    format!("its outdated copy may have blocks that volume {} has lost", volume.name)
}

/// Why the node must not get an empty disk now. This looks at each of its copies, which is too slow for lists of nodes.
pub(crate) fn why_not_refillable(view: &View<'_>, node: &Node) -> Option<String> {
    if view.state.last_resorts_on(node).next().is_some() {
        return Some("it cannot be rebuilt on a new disk".to_owned());
    }
    // Of an absent node, only the operator knows whether its disk can still be read.
    if node.health.is_online()
        && let Some(volume) = needing_its_blocks(view, node)
    {
        return Some(format!("it may have blocks that the other copies of volume {} lack", volume.name));
    }
    let is_good = |volume: &Volume, replica: &Replica| {
        // A machine in maintenance may stop at any moment.
        let other = &view.state.nodes()[&replica.node];
        view.maintenance(other).is_none()
            && view.fault_of(other).is_none()
            && view.live.attachment_report(volume).is_none_or(|report| report.in_sync(replica))
    };
    view.state.check_refill(node, is_good).err().map(|refusal| refusal.to_string())
}

/// Whether all of a node's copies could be made again from others, if need be after one of two has continued alone.
pub(crate) fn is_dispensable(view: &View<'_>, node: &Node) -> bool {
    let has_others = |(id, segment, _): (SegmentId, &Segment, &Replica)| {
        let volume = &view.state.volumes()[&id.volume];
        let is_left = |copy: &Replica| copy.node != node.id && !view.standing_at_rest(volume, copy).is_gone();
        let could_go_alone = |copy: &Replica| is_left(copy) && view.could_go_alone(volume, segment, copy);
        segment.is_majority(is_left)
            || view.state.is_expendable(volume)
            || (volume.may_shrink() && segment.voters().any(could_go_alone))
    };
    view.state.last_resorts_on(node).next().is_none()
        && view.state.needed_on(node.id).all(has_others)
        && needing_its_blocks(view, node).is_none()
}

/// D1: a volume whose other copies lack blocks that a node may have.
fn needing_its_blocks<'a>(view: &View<'a>, node: &Node) -> Option<&'a Volume> {
    view.state.needed_on(node.id).find_map(|(id, segment, copy)| {
        let volume = &view.state.volumes()[&id.volume];
        let others = segment.voters().filter(|other| other.node != node.id);
        let is_needed = view.may_have_the_only_blocks(volume, others, std::iter::once(copy));
        (is_needed && view.state.is_wanted(volume)).then_some(volume)
    })
}

fn reason(view: &View<'_>, node: &Node, obstacle: Obstacle, count: usize, volume: VolumeId) -> String {
    let volume = view.state.volumes().get(&volume);
    let placement = volume.map(|volume| volume.settings.placement.clone()).unwrap_or_default();
    let volume = volume.map_or("", |volume| volume.name.as_str());
    let (copies, them) = match count {
        1 => (format!("1 copy (of volume {volume})"), "it"),
        more => (format!("{more} copies (of volume {volume}, for example)"), "them"),
    };
    format!("{copies}: {}", in_words(view, obstacle, &placement, Some(node.id), them))
}

/// Why copies cannot move, from a `drained` node or from any.
pub(super) fn in_words(
    view: &View<'_>,
    obstacle: Obstacle,
    placement: &Placement,
    drained: Option<NodeId>,
    them: &str,
) -> String {
    match obstacle {
        Obstacle::NoRoom => {
            let pool = super::pools::within(view.state, placement.pool());
            format!("no other machine{pool} can take {them}{}", closed(view, drained, placement))
        }
        Obstacle::Paused => {
            "a new copy did not work, and will be tried again later; see `quoin events`".to_owned()
        }
        Obstacle::NoGateway => format!("no gateway is online to copy {them}"),
        Obstacle::OnlyCopy => "there is no other copy to make a new one from".to_owned(),
        Obstacle::OthersMissing => {
            "another copy of the same data is missing, and must be rebuilt first".to_owned()
        }
    }
}

/// The other nodes that could take copies if something were different.
fn closed(view: &View<'_>, drained: Option<NodeId>, placement: &Placement) -> String {
    excluded::listed(view, placement, |node| {
        excluded::why_not_moved(view, node, placement).filter(|_| Some(node.id) != drained)
    })
}
