//! Whether a machine may stop: what would be left without a majority or an undamaged copy, and why.
//!
//! A copy counts only if it is known to be in sync and its machine is not in maintenance. So whoever asks before each
//! reboot never stops a volume.

use crate::excluded::first_few;
use crate::live::Presence;
use crate::problems::Triage;
use crate::view::View;
use quoin_api::v1;
use quoin_cluster::Volume;
use quoin_cluster::machine::host_of;
use quoin_cluster::majority::{Tally, halves};
use quoin_types::{NodeId, VolumeId};
use std::collections::BTreeSet;

/// Why a copy cannot be relied on.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Lack {
    Maintenance,
    Absent,
    Unusable,
    CatchingUp,
    Unchecked,
}

impl Lack {
    fn describe(self, node: &str) -> String {
        match self {
            Lack::Maintenance => format!("{node} is in maintenance"),
            Lack::Absent => format!("{node} does not report"),
            Lack::Unusable => format!("a copy on {node} cannot be used"),
            Lack::CatchingUp => format!("{node} is catching up"),
            Lack::Unchecked => format!("no gateway has confirmed that {node} is in sync"),
        }
    }
}

/// The storage nodes of one machine that is to stop.
pub(crate) struct Stopping<'a> {
    view: View<'a>,
    nodes: &'a BTreeSet<NodeId>,
    /// The nodes of other machines that may stop at any moment.
    in_maintenance: BTreeSet<NodeId>,
    /// Whether the machine is down already, so that the question is only about its next stop.
    is_down: bool,
}

impl<'a> Stopping<'a> {
    pub(crate) fn new(view: View<'a>, nodes: &'a BTreeSet<NodeId>) -> Self {
        let all = view.state.nodes().values();
        let in_maintenance = all.filter(|node| view.maintenance(node).is_some()).map(|node| node.id);
        let in_maintenance = in_maintenance
            .chain(view.live.proposed_for_maintenance())
            .filter(|id| !nodes.contains(id))
            .collect();
        let is_down = nodes.iter().all(|node| view.presence(*node) == Presence::Unreachable);
        Self { view, nodes, in_maintenance, is_down }
    }

    /// Which volumes need this machine, and why, in words.
    pub(crate) fn harms_volumes(&self) -> Option<String> {
        let (state, triage) = (self.view.state, Triage::new(&self.view));
        let here = self.nodes.iter().flat_map(|node| state.needed_on(*node));
        let ids: BTreeSet<VolumeId> = here.map(|(id, ..)| id.volume).collect();
        let volumes: Vec<&Volume> = ids.iter().map(|id| &state.volumes()[id]).collect();
        self.stalls_volumes(&triage, &volumes).or_else(|| self.exposes_damage(&triage, &volumes))
    }

    fn exposes_damage(&self, triage: &Triage<'_>, volumes: &[&Volume]) -> Option<String> {
        let exposed =
            volumes.iter().filter(|volume| self.has_last_undamaged_copy(volume, triage.damaged_on(volume)));
        let names: Vec<String> = exposed.map(|volume| volume.name.clone()).collect();
        (!names.is_empty()).then(|| {
            format!(
                "these volumes would have only damaged copies left, so reads could fail: {}",
                first_few(&names)
            )
        })
    }

    /// Damage in all copies is no obstacle: it may be beyond repair, and then no machine could ever stop.
    fn has_last_undamaged_copy(&self, volume: &Volume, damaged: &[NodeId]) -> bool {
        if damaged.is_empty() {
            return false;
        }
        let message = self.view.volume_with(volume, volume.served_segments());
        message.segments.iter().flat_map(halves).any(|half| {
            let usable = half.iter().filter(|copy| self.lack(volume, copy).is_none());
            let undamaged = usable.map(|copy| NodeId(copy.node)).filter(|node| !damaged.contains(node));
            let undamaged: BTreeSet<NodeId> = undamaged.collect();
            !undamaged.is_empty() && undamaged.is_subset(self.nodes)
        })
    }

    fn stalls_volumes(&self, triage: &Triage<'_>, volumes: &[&Volume]) -> Option<String> {
        let state = self.view.state;
        let has_spare = |volume: &Volume| {
            let touches_maintenance =
                state.outline(volume).nodes.iter().any(|node| self.in_maintenance.contains(node));
            volume.settings.replicas >= 3
                && !volume.is_changing()
                && !touches_maintenance
                && triage.is_well(volume)
        };
        let (mut names, mut lacks) = (Vec::new(), BTreeSet::new());
        for volume in volumes.iter().filter(|volume| !has_spare(volume)) {
            if let Some(found) = self.stalls(volume) {
                names.push(volume.name.clone());
                lacks.extend(found);
            }
        }
        let reasons: Vec<String> =
            lacks.iter().map(|(lack, node)| lack.describe(&self.view.node_name(*node))).collect();
        let why = if reasons.is_empty() {
            "the other machines have too few copies".to_owned()
        } else {
            first_few(&reasons)
        };
        let names = Some(first_few(&names)).filter(|_| !names.is_empty())?;
        Some(format!("these volumes would lose their majority, so their clients would wait: {names} ({why})"))
    }

    /// What the other machines lack, if the volume would have no majority.
    fn stalls(&self, volume: &Volume) -> Option<Vec<(Lack, NodeId)>> {
        let message = self.view.volume_with(volume, volume.served_segments());
        message.segments.iter().flat_map(halves).find_map(|half| {
            let others: Vec<_> =
                half.iter().filter(|copy| !self.nodes.contains(&NodeId(copy.node))).collect();
            let lacks = others.iter().filter_map(|copy| Some((self.lack(volume, copy)?, NodeId(copy.node))));
            let lacks: Vec<_> = lacks.collect();
            let is_affected = others.len() < half.len() && !(self.is_down && lacks.is_empty());
            let left = Tally { good: others.len() - lacks.len(), voters: half.len() };
            let can_shrink = volume.may_shrink() && left == Tally { good: 1, voters: 2 };
            (is_affected && !left.has_majority() && !can_shrink).then_some(lacks)
        })
    }

    fn lack(&self, volume: &Volume, copy: &v1::Replica) -> Option<Lack> {
        let node = NodeId(copy.node);
        match copy.health() {
            _ if self.in_maintenance.contains(&node) => Some(Lack::Maintenance),
            _ if self.view.presence(node) != Presence::Online => Some(Lack::Absent),
            v1::ReplicaHealth::InSync => None,
            v1::ReplicaHealth::Missing | v1::ReplicaHealth::Failed => Some(Lack::Unusable),
            v1::ReplicaHealth::CatchingUp => Some(Lack::CatchingUp),
            // While the machine is down, its own gateway reports nothing, and no detachment is clean.
            _ if self.is_down => None,
            _ => (volume.attachment.is_some() || volume.dirty).then_some(Lack::Unchecked),
        }
    }

    /// Why the managers would have no majority, in words. `voters` are their member ids, each with whether it answers.
    /// Managers that have no majority without this machine anyway are no obstacle, because clients do not wait for them.
    pub(crate) fn stalls_managers(&self, voters: &[(u64, bool)]) -> Option<String> {
        let state = self.view.state;
        let is_on = |nodes: &BTreeSet<NodeId>, address: &str| {
            let mut nodes = nodes.iter().filter_map(|id| state.nodes().get(id));
            nodes.any(|node| [host_of(&node.data_address), node.machine()].contains(&host_of(address)))
        };
        let managers = voters.iter().filter_map(|(id, answers)| Some((state.managers().get(id)?, *answers)));
        let others: Vec<_> = managers.filter(|(manager, _)| !is_on(self.nodes, &manager.address)).collect();
        let lacks = others.iter().filter_map(|(manager, answers)| match answers {
            _ if is_on(&self.in_maintenance, &manager.address) => {
                Some(format!("manager {} is in maintenance", manager.number))
            }
            false => Some(format!("manager {} does not answer", manager.number)),
            true => None,
        });
        let lacks: Vec<String> = lacks.collect();
        let has_majority = Tally { good: others.len() - lacks.len(), voters: voters.len() }.has_majority();
        (others.len() < voters.len() && !lacks.is_empty() && !has_majority)
            .then(|| format!("the cluster managers would have no majority ({})", first_few(&lacks)))
    }
}
