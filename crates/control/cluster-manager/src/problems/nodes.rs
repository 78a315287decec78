//! What is wrong with storage nodes, and what happens to their copies.

use super::{Finding, Problem, Rank, Subject, disks, in_words};
use crate::live::NodeReport;
use crate::remark::Remark;
use crate::view::{View, pools};
use quoin_api::v1;
use quoin_cluster::planner::repair::{Obstacle, Outlook};
use quoin_cluster::{Node, State};

pub(super) fn find(view: &View<'_>) -> Vec<Finding> {
    let of = |node: &Node| {
        let id = node.id;
        let message = view.node(node);
        let is_absent = message.health() == v1::NodeHealth::Unreachable;
        let has = if is_absent { Subject::has_while_absent } else { Subject::has };
        of_node(view, node, &message).into_iter().map(move |problem| has(Subject::Node(id), problem))
    };
    view.state.nodes().values().flat_map(of).collect()
}

fn of_node(view: &View<'_>, node: &Node, message: &v1::Node) -> Vec<Problem> {
    let mut found = Vec::new();
    match message.health() {
        v1::NodeHealth::Unreachable => {
            let (rank, outlook) = match view.repair_outlook(node) {
                Some(Outlook::Empty) if let Some(volume) = view.kept_for_blocks_on(node).next() => (
                    Rank::Endangered,
                    format!("; {}", crate::view::drain::may_have_lost_blocks(volume)).into(),
                ),
                _ if view.is_long_gone(node) => outlook_of_lost_disk(view, node),
                planned => outlook(view.state, node, planned),
            };
            let (name, address, detail) = (&node.name, &node.data_address, &message.detail);
            let expected = view.maintenance(node).map_or(String::new(), |left| {
                format!("; its announced maintenance ends in {}", in_words(left))
            });
            let absence = format!("storage node {name} ({address}) {detail}{expected}");
            found.push((rank, outlook.prefixed(&absence)));
        }
        v1::NodeHealth::Faulty => {
            let (rank, outlook) = outlook_of_faulty(view, node);
            found.push((rank, outlook.prefixed(&format!("storage node {} {}", node.name, message.detail))));
        }
        v1::NodeHealth::Refused if let Some(why) = view.node_shut_out(node) => {
            found.push(super::identity::of_node(view, node, why));
        }
        v1::NodeHealth::Refused => {
            let why = view.live.refusal_of(node).cloned().unwrap_or_default();
            found.push((Rank::Endangered, why.prefixed(&format!("storage node {} is refused: ", node.name))));
        }
        // `links` has one line for all of these.
        v1::NodeHealth::Online if view.has_cut_link(node.id) => {}
        v1::NodeHealth::Online if !message.detail.is_empty() => {
            found.push((Rank::Endangered, format!("storage node {}: {}", node.name, message.detail).into()));
        }
        v1::NodeHealth::Online if view.live.is_node_new(node) => {
            let text = format!("storage node {} has just come online: its copies may be behind", node.name);
            found.push((Rank::Endangered, text.into()));
        }
        v1::NodeHealth::Online if view.duties.links.is_unreached(view.live, node) => {
            let text = format!("storage node {}: no gateway has reached it yet", node.name);
            found.push((Rank::Endangered, text.into()));
        }
        v1::NodeHealth::Online | v1::NodeHealth::Unspecified => {}
    }
    found.extend(disks::failing(view, node));
    found.extend(disks::trial(view, node));
    found.extend(disks::damage(message).map(|text| (Rank::Endangered, text.into())));
    if !message.filesystem_full && view.live.node_report(node).is_some_and(NodeReport::is_full) {
        found.push((
            Rank::Endangered,
            format!("storage node {} is full: writes to new places wait or fail", node.name).into(),
        ));
    }
    found.extend(disks::full_filesystem(message).map(|text| (Rank::Endangered, text.into())));
    let is_paused =
        view.duties.repair.blocked(node.id).is_some_and(|all| all.contains_key(&Obstacle::Paused));
    found.extend(closed(message, is_paused).map(|remark| (Rank::Notable, remark)));
    found
}

/// A node that gets no new copies, so that nobody forgets it.
fn closed(node: &v1::Node, is_paused: bool) -> Option<Remark> {
    let name = &node.name;
    let Some(drain) = &node.drain else {
        let is_cordoned = node.mode() == v1::NodeMode::Cordoned;
        return is_cordoned.then(|| {
            Remark::suggest(
                &format!("storage node {name} is cordoned and gets no new copies; "),
                &format!("quoin node uncordon {name}"),
                " undoes that",
            )
        });
    };
    let left = match drain.copies {
        1 => "1 copy is left".to_owned(),
        more => format!("{more} copies are left"),
    };
    Some(match (drain.copies, drain.detail.as_str()) {
        (0, _) if node.health() == v1::NodeHealth::Online => {
            format!("storage node {name} is drained: it can be removed, or get a new disk").into()
        }
        (0, _) => return None,
        (_, "") => format!("storage node {name} is being drained, {left}").into(),
        (_, held) => {
            let command = if is_paused { "quoin events" } else { "" }.to_owned();
            Remark { command, ..format!("storage node {name} is being drained, {left}; {held}").into() }
        }
    })
}

/// Like [`outlook`], for a node that runs but is of no use.
fn outlook_of_faulty(view: &View<'_>, node: &Node) -> Problem {
    let (rank, outlook) = outlook_of_lost_disk(view, node);
    if let Some(volume) = view.kept_for_blocks_on(node).next() {
        return (rank, format!("; {}", crate::view::drain::may_have_lost_blocks(volume)).into());
    }
    if rank != Rank::Notable {
        return (rank, outlook);
    }
    // Such copies have no vote, but their volumes lack a copy until they have caught up.
    let mut outdated = view.state.outdated_on(node.id);
    if outdated.any(|(volume, segment, _)| segment.copies() < volume.settings.replicas as usize) {
        quoin_types::mark!("status.faulty_node_has_outdated_copies");
        return (Rank::Endangered, "; its copies are outdated".into());
    }
    (rank, "; no volume needs it".into())
}

/// Like [`outlook`], for a node whose disk may be lost. H5: a new disk is offered only if the old one is a likely cause,
/// and all volumes can do without it.
fn outlook_of_lost_disk(view: &View<'_>, node: &Node) -> Problem {
    let planned = view.repair_outlook(node);
    let (rank, remark) = outlook(view.state, node, planned);
    if planned != Some(Outlook::NoRoom)
        || view.may_keep_disk(node)
        || !crate::view::drain::is_dispensable(view, node)
    {
        return (rank, remark);
    }
    let command = format!("quoin disk replace {}", node.name);
    (rank, remark.then(Remark::suggest("; if its disk is lost, ", &command, " refills a new one")))
}

/// What happens to an absent node's copies, in words that follow the reason of its absence. A lost node that nobody
/// needs is no danger.
pub(super) fn outlook(state: &State, node: &Node, outlook: Option<Outlook>) -> Problem {
    let name = &node.name;
    let remark: Remark = match outlook {
        None => return (Rank::Endangered, Remark::default()),
        Some(Outlook::Empty) => {
            return (
                Rank::Notable,
                Remark::suggest(
                    "; no volume needs it: ",
                    &format!("quoin node remove {name}"),
                    " removes it",
                ),
            );
        }
        Some(Outlook::Waits(left)) => {
            format!("its copies will be rebuilt elsewhere in {}", in_words(left)).into()
        }
        Some(Outlook::Rebuilding) => "its copies are being rebuilt elsewhere".into(),
        Some(Outlook::Paused) => Remark::suggest(
            "some new copies did not work, and will be tried again later; ",
            "quoin events",
            " says why",
        ),
        Some(Outlook::NoGateway) => "no gateway is online to rebuild its copies".into(),
        Some(Outlook::NoMajority) => {
            "some of its copies cannot be rebuilt, because too few other copies work".into()
        }
        Some(Outlook::NoRoom) => {
            // Its volumes may be on their way to another pool.
            let volume = state.needed_on(node.id).next().map(|(id, ..)| &state.volumes()[&id.volume]);
            let pool = volume.map_or(node.pool(), |volume| volume.settings.placement.pool());
            format!("no other machine{} can take its copies", pools::within(state, pool)).into()
        }
    };
    (Rank::Endangered, remark.prefixed("; "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn only_a_lost_node_that_nobody_needs_is_no_danger() {
        let node = Node { name: "node-2".into(), ..Node::default() };
        let told = |told| outlook(&State::default(), &node, Some(told));
        let (rank, Remark { text, command, .. }) = told(Outlook::Empty);
        assert_eq!(command, "quoin node remove node-2");
        assert!(rank == Rank::Notable && text.contains("`quoin node remove node-2`"), "{text}");
        for (told_of, words) in [
            (Outlook::Waits(Duration::from_secs(599)), "in 10 minutes"),
            (Outlook::Waits(Duration::from_secs(59)), "in 59 s"),
            (Outlook::Rebuilding, "are being rebuilt"),
            (Outlook::NoRoom, "no other machine can take"),
        ] {
            let (rank, Remark { text, .. }) = told(told_of);
            assert!(rank == Rank::Endangered && text.contains(words), "{text}");
        }
        assert_eq!(outlook(&State::default(), &node, None), (Rank::Endangered, Remark::default()));
    }

    #[test]
    fn closed_nodes_are_mentioned() {
        let node = |mode: v1::NodeMode, drain| v1::Node {
            name: "node-2".into(),
            health: v1::NodeHealth::Online.into(),
            mode: mode.into(),
            drain,
            ..v1::Node::default()
        };
        let drained = |copies, detail: &str| {
            let drain = v1::NodeDrain { copies, detail: detail.into(), ..Default::default() };
            closed(&node(v1::NodeMode::Draining, Some(drain)), false).unwrap().text
        };
        assert_eq!(closed(&node(v1::NodeMode::Open, None), false), None);
        assert!(
            closed(&node(v1::NodeMode::Cordoned, None), false)
                .unwrap()
                .text
                .contains("`quoin node uncordon node-2`")
        );
        assert!(drained(0, "").contains("can be removed"));
        assert!(drained(3, "").ends_with("3 copies are left"));
        assert!(drained(3, "1 copy: why").ends_with("3 copies are left; 1 copy: why"));
    }
}
