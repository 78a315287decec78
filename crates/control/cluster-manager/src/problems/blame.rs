//! Which processes account for the trouble of a volume.

use crate::live::Presence;
use crate::view::View;
use quoin_api::v1::{self, ReplicaHealth, ReplicaRole};
use quoin_cluster::planner::away::is_expected;
use quoin_cluster::{Node, Process, Reason, Segment, Volume};
use quoin_diagnosis::states::is_outdated;
use quoin_types::NodeId;
use std::collections::BTreeSet;

/// What a volume lacks.
pub(crate) struct Blame {
    /// The storage nodes on which copies are missing or have failed.
    pub(crate) lost: Vec<Process>,
    /// Those on which copies are catching up.
    pub(crate) behind: Vec<Process>,
    /// Those that report but do not work. Their copies may look well for moments.
    faulty: Vec<Process>,
    /// Its gateway, if that is absent.
    pub(crate) gateway: Option<Process>,
}

impl Blame {
    pub(crate) fn of(view: &View<'_>, volume: &Volume, message: &v1::Volume) -> Self {
        // A new copy that is being filled is the cure, and not the trouble.
        let counts = |copy: &v1::Replica| {
            !matches!(copy.role(), ReplicaRole::Learner | ReplicaRole::Unspecified) || is_outdated(copy)
        };
        let nodes_with = |healths: &[ReplicaHealth]| -> Vec<Process> {
            let copies = message.segments.iter().flat_map(|segment| &segment.replicas);
            let nodes: BTreeSet<u64> = copies
                .filter(|copy| counts(copy) && healths.contains(&copy.health()))
                .map(|copy| copy.node)
                .collect();
            nodes.into_iter().map(NodeId).map(Process::Node).collect()
        };
        let mut lost = nodes_with(&[ReplicaHealth::Missing, ReplicaHealth::Failed]);
        let mut faulty = nodes_with(&[
            ReplicaHealth::Missing,
            ReplicaHealth::CatchingUp,
            ReplicaHealth::Unknown,
            ReplicaHealth::InSync,
        ]);
        faulty.retain(|process| matches!(process, Process::Node(id) if view.fault_of(&view.state.nodes()[id]).is_some()));
        lost.extend_from_slice(&faulty);
        if volume.attachment.is_none() {
            lost.extend(cut_off_nodes(view, volume).into_iter().map(Process::Node));
        }
        if lost.is_empty() {
            lost.extend(expected_nodes(view, volume).into_iter().map(Process::Node));
        }
        Self {
            lost,
            faulty,
            behind: nodes_with(&[ReplicaHealth::CatchingUp]),
            gateway: absent_gateway(view, volume),
        }
    }

    pub(crate) fn all(&self) -> Vec<Process> {
        self.lost.iter().chain(&self.behind).chain(&self.gateway).cloned().collect()
    }

    /// Why the volume is not available. If it has its majority, a missing copy is not the reason.
    pub(crate) fn for_stall(&self, lacks_majority: bool) -> Vec<Process> {
        self.lost
            .iter()
            .filter(|_| lacks_majority)
            .chain(&self.faulty)
            .chain(&self.gateway)
            .cloned()
            .collect()
    }
}

fn absent_gateway(view: &View<'_>, volume: &Volume) -> Option<Process> {
    let gateway = &volume.attachment.as_ref()?.gateway;
    (view.live.gateway_presence(gateway) == Presence::Unreachable).then(|| Process::Gateway(gateway.clone()))
}

fn has_failed(view: &View<'_>, node: &Node) -> bool {
    !node.health.is_online() || view.fault_of(node).is_some()
}

/// The nodes of a volume that some gateways cannot reach, although they have no fault.
pub(super) fn cut_off_nodes(view: &View<'_>, volume: &Volume) -> BTreeSet<NodeId> {
    let nodes = view.state.outline(volume).nodes.iter().filter(|id| view.has_cut_link(**id));
    nodes.copied().filter(|id| !has_failed(view, &view.state.nodes()[id])).collect()
}

/// C9: the nodes that a volume waits for, because it was made or has grown without them.
pub(super) fn expected_nodes(view: &View<'_>, volume: &Volume) -> Vec<NodeId> {
    let is_degraded = |segment: &Segment| segment.voters().any(|voter| voter.reason == Reason::Degraded);
    if !view.state.outline(volume).is_weak || !volume.shrunk_segments().any(|(_, it)| is_degraded(it)) {
        return Vec::new();
    }
    let failed = view.state.nodes().values().filter(|node| has_failed(view, node));
    let suitable =
        failed.filter(|node| is_expected(view.state, node) && volume.settings.placement.allows(node));
    suitable.map(|node| node.id).collect()
}

/// The nodes of a volume that are absent or do not work. This does not examine its segments.
pub(super) fn failed_nodes(view: &View<'_>, volume: &Volume) -> Vec<Process> {
    let nodes = view.state.outline(volume).nodes.iter().filter_map(|id| view.state.nodes().get(id));
    let failed = nodes.filter(|node| has_failed(view, node));
    failed.map(|node| Process::Node(node.id)).collect()
}

/// What accounts for volumes that are only counted. Nothing does if one of them must have another problem, which
/// would otherwise be hidden.
pub(super) fn of_unexamined(view: &View<'_>, volumes: &[&Volume]) -> Vec<Process> {
    let failed =
        view.state.nodes().values().filter(|node| has_failed(view, node) || view.has_cut_link(node.id));
    let failed: BTreeSet<NodeId> = failed.map(|node| node.id).collect();
    let first = |volume: &&Volume| {
        let node = view.state.outline(volume).nodes.iter().find(|node| failed.contains(*node));
        let node = node.copied().or_else(|| expected_nodes(view, volume).pop());
        node.map(Process::Node).or_else(|| absent_gateway(view, volume))
    };
    let blamed: Option<BTreeSet<Process>> = volumes.iter().map(first).collect();
    blamed.into_iter().flatten().collect()
}
