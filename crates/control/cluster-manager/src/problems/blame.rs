//! Which processes account for the trouble of a volume.

use crate::live::Presence;
use crate::view::View;
use crate::view::standing::Standing;
use quoin_cluster::planner::away::is_expected;
use quoin_cluster::{Process, Reason, Segment, Volume};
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
    pub(crate) fn of(view: &View<'_>, volume: &Volume) -> Self {
        // A new copy that is being filled is the cure, and not the trouble.
        let members = volume.segments.iter().flat_map(Segment::members);
        let copies = members.filter(|(copy, role)| role.votes() || copy.is_outdated());
        let standings = BTreeSet::from_iter(copies.map(|(copy, _)| (copy.node, view.standing(volume, copy))));
        let nodes_with = |is_so: &dyn Fn(NodeId, Standing) -> bool| {
            let nodes = standings.iter().filter(|(node, standing)| is_so(*node, *standing));
            Vec::from_iter(BTreeSet::from_iter(nodes.map(|(node, _)| Process::Node(*node))))
        };
        let mut lost = nodes_with(&|_, standing| standing.is_gone());
        let faulty = nodes_with(&|node, _| view.fault_of(&view.state.nodes()[&node]).is_some());
        lost.extend_from_slice(&faulty);
        if volume.attachment.is_none() {
            lost.extend(cut_off_nodes(view, volume).into_iter().map(Process::Node));
        }
        if lost.is_empty() {
            lost.extend(expected_nodes(view, volume).into_iter().map(Process::Node));
        }
        let behind = nodes_with(&|_, standing| standing == Standing::Behind);
        Self { lost, behind, faulty, gateway: absent_gateway(view, volume) }
    }

    pub(crate) fn all(&self) -> Vec<Process> {
        self.lost.iter().chain(&self.behind).chain(&self.gateway).cloned().collect()
    }

    /// Why the volume is not available. If it has its majority, a missing copy is not the reason.
    pub(crate) fn for_stall(&self, lacks_majority: bool) -> Vec<Process> {
        let lost = self.lost.iter().filter(|_| lacks_majority);
        lost.chain(&self.faulty).chain(&self.gateway).cloned().collect()
    }
}

fn absent_gateway(view: &View<'_>, volume: &Volume) -> Option<Process> {
    let gateway = &volume.attachment.as_ref()?.gateway;
    (view.live.gateway_presence(gateway) == Presence::Unreachable).then(|| Process::Gateway(gateway.clone()))
}

/// The nodes of a volume that some gateways cannot reach, although they have no fault.
pub(super) fn cut_off_nodes(view: &View<'_>, volume: &Volume) -> BTreeSet<NodeId> {
    let nodes = view.state.outline(volume).nodes.iter().filter(|id| view.has_cut_link(**id));
    nodes.copied().filter(|id| !view.has_failed(&view.state.nodes()[id])).collect()
}

/// C9: the nodes that a volume waits for, because it was made or has grown without them.
pub(super) fn expected_nodes(view: &View<'_>, volume: &Volume) -> Vec<NodeId> {
    let is_degraded = |segment: &Segment| segment.voters().any(|voter| voter.reason == Reason::Degraded);
    if !view.state.outline(volume).is_weak || !volume.shrunk_segments().any(|(_, it)| is_degraded(it)) {
        return Vec::new();
    }
    let failed = view.state.nodes().values().filter(|node| view.has_failed(node));
    let suitable =
        failed.filter(|node| is_expected(view.state, node) && volume.settings.placement.allows(node));
    suitable.map(|node| node.id).collect()
}

/// The nodes of a volume that are absent or do not work. This does not examine its segments.
pub(super) fn failed_nodes(view: &View<'_>, volume: &Volume) -> Vec<Process> {
    let nodes = view.state.outline(volume).nodes.iter().filter_map(|id| view.state.nodes().get(id));
    let failed = nodes.filter(|node| view.has_failed(node));
    failed.map(|node| Process::Node(node.id)).collect()
}

/// What accounts for volumes that are only counted. Nothing does if one of them must have another problem, which
/// would otherwise be hidden.
pub(super) fn of_unexamined(view: &View<'_>, volumes: &[&Volume]) -> Vec<Process> {
    let failed =
        view.state.nodes().values().filter(|node| view.has_failed(node) || view.has_cut_link(node.id));
    let failed: BTreeSet<NodeId> = failed.map(|node| node.id).collect();
    let first = |volume: &&Volume| {
        let node = view.state.outline(volume).nodes.iter().find(|node| failed.contains(*node));
        let node = node.copied().or_else(|| expected_nodes(view, volume).pop());
        node.map(Process::Node).or_else(|| absent_gateway(view, volume))
    };
    let blamed: Option<BTreeSet<Process>> = volumes.iter().map(first).collect();
    blamed.into_iter().flatten().collect()
}
