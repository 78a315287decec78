//! Which storage nodes cannot take a copy of a volume, and why, in words.

use crate::live::{NodeReport, Presence};
use crate::refused::Refused;
use crate::view::{View, pools};
use quoin_api::v1::ReplicaLimit;
use quoin_cluster::{Mode, Node, Placement, Refusal};
use quoin_types::limits::SEGMENTS_MAX;
use std::collections::BTreeSet;

/// How many nodes are named.
const NAMED_MAX: usize = 8;

/// A refusal as its caller gets it. If there are too few nodes, it also says which ones were left out, and why.
pub(crate) fn explain(view: &View<'_>, refusal: Refusal, placement: &Placement) -> Refused {
    let lacks_nodes = matches!(
        refusal,
        Refusal::TooFewNodes { .. } | Refusal::TooFewOtherNodes { .. } | Refusal::NoOtherMachine(_)
    );
    let is_beyond_limits = refusal == Refusal::TooManyCopies;
    let mut refused = Refused::from(refusal);
    if lacks_nodes && let Err(unknown) = check_pool(view, placement) {
        return Refused { code: refused.code, ..unknown };
    }
    if lacks_nodes || is_beyond_limits {
        if lacks_nodes {
            refused.message += &pools::within(view.state, placement.pool());
        }
        refused.message += &listed(view, placement, |node| {
            let near_limit = || near_limit(view, node, SEGMENTS_MAX).filter(|_| is_beyond_limits);
            why(view, node, placement).or_else(near_limit)
        });
        if view.state.has_pools() {
            refused.hint += &format!("; or {}", pools::choice(view.state));
        }
        if placement.zones().is_some() {
            refused.hint += &format!("; or {}", choice_of_zones(view, placement));
        }
        if placement.labels().any(|(key, _)| key != quoin_api::pools::LABEL) {
            refused.hint += "; `quoin node label` sets labels";
        }
    }
    refused
}

/// A hint for a volume whose zones cannot take it. They may be those of a backup from another site.
pub(crate) fn choice_of_zones(view: &View<'_>, placement: &Placement) -> String {
    let nodes = view.state.nodes().values().filter(|node| !placement.excludes_pool_of(node));
    let known: BTreeSet<String> = nodes.map(|node| node.zone.clone()).collect();
    format!(
        "choose other zones than {} (the storage nodes are in {}) with `--zones` or the class's `zones`; \
         `backup restore VOLUME`, `standby create` and `volume set` also take `--anywhere`",
        placement.zones().unwrap_or_default(),
        first_few(&Vec::from_iter(known))
    )
}

/// Refuses a pool that has no storage nodes, if others have.
pub(crate) fn check_pool(view: &View<'_>, placement: &Placement) -> Result<(), Refused> {
    let known = view.state.pools();
    if known.is_empty() || known.contains(placement.pool()) {
        return Ok(());
    }
    let message = format!("no storage node is in pool {}", placement.pool());
    Err(Refused::precondition("pool_unknown", message, &pools::choice(view.state)))
}

/// The rule that keeps new copies off a node, in words that follow its name.
pub(crate) fn why(view: &View<'_>, node: &Node, placement: &Placement) -> Option<String> {
    if placement.excludes_zone_of(node) {
        return Some(format!("is in the excluded zone {}", node.zone));
    }
    if let Some(label) = placement.lacking(node) {
        return Some(format!("lacks the label {label}"));
    }
    let state = match (node.mode, view.live.node_presence(node)) {
        (Mode::Cordoned, _) => "cordoned",
        (Mode::Draining, _) => "drained",
        _ if view.live.refusal_of(node).is_some() => "refused",
        (_, Presence::Unreachable) => "unreachable",
        _ if view.fault_of(node).is_some() => "faulty",
        (_, Presence::Unknown | Presence::Online) => return near_limit(view, node, 1),
    };
    Some(format!("is {state}"))
}

/// A node's limit on replicas, if it cannot hold this many more.
pub(crate) fn near_limit(view: &View<'_>, node: &Node, more: u64) -> Option<String> {
    let ReplicaLimit { max, cause, .. } = view.live.node_report(node)?.replica_limit.as_ref()?;
    let has = view.state.replica_count_on(node.id) as u64;
    (has + more > u64::from(*max)).then(|| format!("can hold {max} copies with {cause} and has {has}"))
}

/// Like [`why`], for a copy that is only moved, which needs more room.
pub(crate) fn why_not_moved(view: &View<'_>, node: &Node, placement: &Placement) -> Option<String> {
    let is_nearly_full = |report: &&NodeReport| report.has_no_room() || report.space().is_nearly_full();
    why(view, node, placement)
        .or_else(|| view.live.node_report(node).filter(is_nearly_full).map(|_| "is full".to_owned()))
}

/// ` (node-2 is cordoned, node-3 lacks the label ssd=true)`, or nothing if no node has a reason. Nodes with the right
/// labels come first, because they are the likelier way out. Those in other pools are left out.
pub(crate) fn listed(
    view: &View<'_>,
    placement: &Placement,
    why: impl Fn(&Node) -> Option<String>,
) -> String {
    let mut nodes: Vec<&Node> =
        view.state.nodes().values().filter(|node| !placement.excludes_pool_of(node)).collect();
    nodes.sort_by_key(|node| !placement.allows(node));
    let reasons: Vec<String> =
        nodes.into_iter().filter_map(|node| Some(format!("{} {}", node.name, why(node)?))).collect();
    if reasons.is_empty() { String::new() } else { format!(" ({})", first_few(&reasons)) }
}

/// The first items of a list, and how many more there are.
pub(crate) fn first_few(items: &[String]) -> String {
    match items.split_at(items.len().min(NAMED_MAX)) {
        (named, []) => named.join(", "),
        (named, more) => format!("{} and {} more", named.join(", "), more.len()),
    }
}
