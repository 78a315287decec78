//! Why the copies of a volume are where they are: what made the managers place them, and which rules they meet now.

use super::{table, words};
use quoin_api::v1::{Node, Relocation, Replica, ReplicaReason, ReplicaState, Segment, Volume};
use quoin_api::zones;
use std::collections::BTreeMap;

/// Labels as they are written on the command line.
pub(crate) fn labels(labels: &BTreeMap<String, String>) -> String {
    let pairs: Vec<String> = labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    if pairs.is_empty() { "none".to_owned() } else { pairs.join(",") }
}

/// The volume's placement constraints, as fields of `volume show`.
pub(crate) fn constraints(volume: &Volume, nodes: &[Node]) -> Vec<(&'static str, String)> {
    let mut placement = volume.placement.clone().unwrap_or_default();
    let fields = [
        placement.on.remove(quoin_api::pools::LABEL).map(|pool| ("pool", pool)),
        placement.on.remove(zones::KEY).map(|zones| ("zones", zones)),
        (!placement.on.is_empty()).then(|| ("only on", labels(&placement.on))),
        volume.relocation.as_ref().map(|left| ("moving", moving(left))),
        placement.local.then(|| ("local copy", local(volume, nodes))),
    ];
    fields.into_iter().flatten().collect()
}

/// How far a volume is on the way to its new placement.
pub(crate) fn moving(left: &Relocation) -> String {
    let copies = words::count(left.copies as usize, "copy is", "copies are");
    if left.obstacle.is_empty() {
        format!("{copies} left")
    } else {
        format!("{copies} left; {}", left.obstacle)
    }
}

fn local(volume: &Volume, nodes: &[Node]) -> String {
    let Some(machine) = used_on(volume) else {
        return "will be placed when a client connects".to_owned();
    };
    let here: Vec<u64> = nodes.iter().filter(|node| node.machine == machine).map(|node| node.id).collect();
    if here.is_empty() {
        return "none, because the gateway's machine has no storage node".to_owned();
    }
    let is_local = |segment: &&Segment| {
        segment.change.is_none() && staying(segment).any(|copy| here.contains(&copy.node))
    };
    match (volume.segments.iter().filter(is_local).count(), volume.segments.len()) {
        (local, all) if local == all => "yes".to_owned(),
        (local, all) => {
            format!("{local} of {all} segments; the rest will follow when storage nodes there have room")
        }
    }
}

fn used_on(volume: &Volume) -> Option<&str> {
    volume
        .attachment
        .as_ref()
        .filter(|attachment| attachment.clients > 0)
        .map(|attachment| attachment.machine.as_str())
}

/// The copies that a segment has when its change is done.
fn staying(segment: &Segment) -> impl Iterator<Item = &Replica> {
    let leaves =
        |copy: &Replica| segment.change.as_ref().is_some_and(|change| change.remove.contains(&copy.id));
    segment.replicas.iter().filter(move |copy| copy.state() != ReplicaState::Dropping && !leaves(copy))
}

/// A table with one row for each node and explanation.
pub(crate) fn explain(volume: &Volume, nodes: &[Node]) -> String {
    let nodes: BTreeMap<u64, &Node> = nodes.iter().map(|node| (node.id, node)).collect();
    let mut rows: BTreeMap<(u64, String), usize> = BTreeMap::new();
    for segment in &volume.segments {
        let placed: Vec<(&Replica, &Node)> =
            staying(segment).filter_map(|copy| Some((copy, *nodes.get(&copy.node)?))).collect();
        for (copy, node) in &placed {
            let others: Vec<&Node> =
                placed.iter().map(|(_, other)| *other).filter(|other| other.id != node.id).collect();
            *rows.entry((node.id, why(volume, copy, node, &others))).or_default() += 1;
        }
    }
    let rows = rows
        .into_iter()
        .map(|((node, why), segments)| vec![nodes[&node].name.clone(), segments.to_string(), why]);
    table::table(&["NODE", "SEGMENTS", "WHY"], rows.collect(), 2, "it has no copies")
}

fn why(volume: &Volume, copy: &Replica, node: &Node, others: &[&Node]) -> String {
    let origin = match copy.reason() {
        ReplicaReason::Unspecified => "placed by an older version",
        ReplicaReason::Created => "chosen by free space when the segment was created",
        ReplicaReason::Requested => "moved or added by an operator",
        ReplicaReason::Repair => "replaces a copy that was lost or had failed",
        ReplicaReason::Drain => "moved here from a drained node",
        ReplicaReason::Balance => "moved here from a fuller node",
        ReplicaReason::Local => "moved here to be near the clients",
        ReplicaReason::Found => "found here when the managers were rebuilt",
        ReplicaReason::Outdated | ReplicaReason::GivenUp => {
            "outdated, and kept until it has caught up or is replaced"
        }
        ReplicaReason::Salvaged => "the best copy left when the volume was salvaged",
        ReplicaReason::Degraded => "chosen while other storage nodes were away",
        ReplicaReason::Spread => "moved here to be apart from the other copies",
        ReplicaReason::Relocation => "moved here when the volume's placement was changed",
    };
    let mut parts = vec![origin.to_owned(), apart(node, others)];
    parts.extend((!node.serves(volume.pool())).then(|| format!("still in pool {}", node.pool())));
    let lacks = if volume.relocation.is_some() { "lacks" } else { "no longer has" };
    let wanted = volume.placement.iter().flat_map(|placement| &placement.on);
    for (key, value) in wanted.filter(|(key, _)| *key != quoin_api::pools::LABEL) {
        if key == zones::KEY {
            parts.extend(
                (!zones::contain(value, &node.zone)).then(|| "outside the volume's zones".to_owned()),
            );
            continue;
        }
        let has = if node.labels.get(key) == Some(value) { "has" } else { lacks };
        parts.push(format!("{has} {key}={value}"));
    }
    if !node.machine.is_empty() && used_on(volume) == Some(&node.machine) {
        parts.push("on the gateway's machine".to_owned());
    }
    parts.join("; ")
}

fn apart(node: &Node, others: &[&Node]) -> String {
    if let Some(other) = others.iter().find(|other| !node.machine.is_empty() && other.machine == node.machine)
    {
        return format!("shares its machine with {}", other.name);
    }
    match others.iter().filter(|other| other.zone == node.zone).count() {
        0 => format!("the only copy in zone {}", node.zone),
        more => format!(
            "the only copy on its machine, with {} in zone {}",
            words::count(more, "other", "others"),
            node.zone
        ),
    }
}
