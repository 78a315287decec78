//! Whether a machine may stop: what would be left without a majority or an undamaged copy, and why.
//!
//! A copy counts only if it is known to be in sync and its machine is not in maintenance. Changes go on between the
//! answer and the stop, so the voters that a segment is about to have need a majority, too. Later copies go to a machine
//! in maintenance only if they have no other place.

use crate::findings::Fault;
use crate::live::Presence;
use crate::machines::Machines;
use crate::problems::Triage;
use crate::view::harm::Harm;
use crate::view::{View, excluded::first_few};
use quoin_api::v1;
use quoin_cluster::majority::{Tally, halves};
use quoin_cluster::{Node, Process, Replica, Segment, Volume, VolumeStage};
use quoin_types::{GatewayId, NodeId, VolumeId, mark};
use std::collections::{BTreeMap, BTreeSet};

/// Why a copy cannot be relied on.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Lack {
    Maintenance,
    Absent,
    Unreached,
    Unusable,
    CatchingUp,
    Unchecked,
}

impl Lack {
    fn describe(self, node: &str) -> String {
        match self {
            Lack::Maintenance => format!("{node} is in maintenance"),
            Lack::Absent => format!("{node} does not report"),
            Lack::Unreached => format!("not every gateway is known to reach {node}"),
            Lack::Unusable => format!("a copy on {node} cannot be used"),
            Lack::CatchingUp => format!("{node} is catching up"),
            Lack::Unchecked => format!("no gateway has confirmed that {node} is in sync"),
        }
    }
}

/// The storage nodes of one machine that is to stop.
pub(crate) struct Stopping<'a> {
    view: View<'a>,
    machines: Machines,
    nodes: &'a BTreeSet<NodeId>,
    /// The nodes of other machines that may stop at any moment.
    in_maintenance: BTreeSet<NodeId>,
    /// H3: the nodes that the gateways of other machines may not be able to reach.
    unreached: BTreeSet<NodeId>,
    /// Whether the machine is down already, so that the question is only about its next stop.
    is_down: bool,
}

impl<'a> Stopping<'a> {
    pub(crate) fn new(view: View<'a>, nodes: &'a BTreeSet<NodeId>) -> Self {
        let others = view.state.nodes().keys().copied().filter(|id| !nodes.contains(id));
        let in_maintenance =
            others.filter(|id| view.live.is_in_maintenance(view.state, &Process::Node(*id))).collect();
        let is_down = nodes.iter().all(|node| view.presence(*node) == Presence::Unreachable);
        let machines = Machines::from_reports(view.state, view.live);
        let is_unreached = |node: &&Node| {
            let mut cut_off = view.duties.links.cuts().get(&node.id).into_iter().flat_map(BTreeMap::keys);
            cut_off.any(|gateway| !is_beside(&machines, gateway, nodes))
                || view.duties.probes.is_unreached(view.live, node)
        };
        let unreached = view.state.nodes().values().filter(is_unreached).map(|node| node.id).collect();
        Self { view, machines, nodes, in_maintenance, unreached, is_down }
    }

    /// Which of the volumes that `counts` accepts need this machine, and why, in words.
    pub(crate) fn harms_volumes(&self, counts: impl Fn(&Volume) -> bool) -> Option<String> {
        let state = self.view.state;
        let triage = Triage::new(&self.view);
        let ids: BTreeSet<VolumeId> =
            self.nodes.iter().flat_map(|node| state.volumes_on(*node)).map(|(id, _)| id).collect();
        let mut stalled = Vec::new();
        let mut exposed = Vec::new();
        let mut lacks = BTreeSet::<(Lack, NodeId)>::new();
        let keeps_managers = self.keeps_all_managers();
        let mut needs_manager = false;
        let volumes = ids.iter().map(|id| &state.volumes()[id]);
        let volumes = volumes
            .filter(|volume| state.outline(volume).stage == VolumeStage::Ready && state.is_wanted(volume));
        for volume in volumes.filter(|volume| counts(volume) && !self.has_spare(&triage, volume)) {
            let message = self.view.volume_with(volume, volume.served_segments());
            let can_continue_alone =
                self.view.can_continue_alone(volume) || (volume.may_shrink() && keeps_managers);
            let mut is_exposed = false;
            let segments = volume.served_segments().iter().zip(&message.segments);
            let coming = segments.map(|(stored, segment)| self.coming_voters(volume, stored, segment));
            for half in message.segments.iter().flat_map(halves).chain(coming) {
                let stops = |node: NodeId| self.nodes.contains(&node);
                let is_reliable = |copy: &v1::Replica| self.lack(volume, copy).is_none();
                let harm = Harm::of(&half, can_continue_alone, triage.damaged_on(volume), is_reliable, stops);
                is_exposed |= harm.exposes_damage;
                if harm.stalls
                    && let Some(found) = self.lacks_elsewhere(volume, &half)
                {
                    if half.iter().any(|copy| copy.role() == v1::ReplicaRole::Learner) {
                        mark!("status.copy_without_a_vote_would_be_needed");
                    }
                    stalled.push(volume.name.clone());
                    needs_manager |= volume.may_shrink() && half.len() == 2 && !can_continue_alone;
                    lacks.extend(found);
                    break;
                }
            }
            exposed.extend(is_exposed.then(|| volume.name.clone()));
        }
        if stalled.is_empty() {
            let text = "these volumes would have only damaged copies left, so reads could fail";
            return (!exposed.is_empty()).then(|| format!("{text}: {}", first_few(&exposed)));
        }
        let mut reasons: Vec<String> =
            lacks.iter().map(|(lack, node)| lack.describe(&self.view.node_name(*node))).collect();
        if needs_manager {
            reasons.push(
                "one copy cannot continue alone while a manager's machine is in maintenance".to_owned(),
            );
        }
        let why = if reasons.is_empty() {
            "the other machines have too few copies".to_owned()
        } else {
            first_few(&reasons)
        };
        let names = first_few(&stalled);
        Some(format!("these volumes would lose their majority, so their clients would wait: {names} ({why})"))
    }

    /// The voters of a segment when its change is done, and the outdated copies on machines that may stop have their
    /// votes back (rule D1). Other outdated copies are left out, because they may catch up later than these.
    fn coming_voters<'m>(
        &self,
        volume: &Volume,
        stored: &Segment,
        segment: &'m v1::Segment,
    ) -> Vec<&'m v1::Replica> {
        let shown = |copy: &Replica| segment.replicas.iter().find(|shown| shown.id == copy.id.0);
        let may_stop =
            |copy: &&Replica| self.nodes.contains(&copy.node) || self.in_maintenance.contains(&copy.node);
        let returning = stored.outdated().filter(may_stop).filter_map(shown);
        let returning = returning.filter(|copy| copy.health() != v1::ReplicaHealth::Failed);
        let lacking = (volume.settings.replicas as usize).saturating_sub(stored.next_voters().count());
        stored.next_voters().filter_map(shown).chain(returning.take(lacking)).collect()
    }

    /// Whether no manager is about to stop. One or two managers have a majority only then.
    fn keeps_all_managers(&self) -> bool {
        let stops = |address: &str| {
            self.machines.may_stop_with(address, self.nodes) || self.is_in_maintenance(address)
        };
        !self.view.state.managers().values().any(|manager| stops(&manager.address))
    }

    /// Whether the manager with this address may stop at any moment.
    fn is_in_maintenance(&self, address: &str) -> bool {
        self.machines.may_stop_with(address, &self.in_maintenance)
            || self.view.live.is_in_maintenance(self.view.state, &Process::Manager(address.to_owned()))
    }

    /// Whether a volume can clearly lose any machine. Most can, so their segments need not be examined.
    fn has_spare(&self, triage: &Triage<'_>, volume: &Volume) -> bool {
        let is_unreliable =
            |node: &NodeId| self.in_maintenance.contains(node) || self.unreached.contains(node);
        volume.settings.replicas >= 3
            && !volume.is_changing()
            && !self.view.state.outline(volume).nodes.iter().any(is_unreliable)
            && triage.is_well(volume)
    }

    /// What the copies on other machines lack. `None` if refusing would not help: this machine has none of the copies,
    /// or it is down already and the others are well.
    fn lacks_elsewhere(&self, volume: &Volume, half: &[&v1::Replica]) -> Option<Vec<(Lack, NodeId)>> {
        let others: Vec<_> = half.iter().filter(|copy| !self.nodes.contains(&NodeId(copy.node))).collect();
        let lacks = others.iter().filter_map(|copy| Some((self.lack(volume, copy)?, NodeId(copy.node))));
        let lacks: Vec<_> = lacks.collect();
        (others.len() < half.len() && !(self.is_down && lacks.is_empty())).then_some(lacks)
    }

    /// Whether a node has a fault that would stop a gateway that reaches it.
    fn fails(&self, node: NodeId) -> bool {
        let fault = self.view.fault_of(&self.view.state.nodes()[&node]);
        fault.is_some_and(|fault| !matches!(fault, Fault::Unreachable { .. }))
    }

    fn lack(&self, volume: &Volume, copy: &v1::Replica) -> Option<Lack> {
        let node = NodeId(copy.node);
        let keeps_gateway =
            || volume.serving().is_some_and(|at| !is_beside(&self.machines, &at.gateway, self.nodes));
        match copy.health() {
            _ if self.in_maintenance.contains(&node) => Some(Lack::Maintenance),
            // It gets its vote only when it is in sync.
            _ if copy.role() == v1::ReplicaRole::Learner => None,
            _ if self.view.presence(node) != Presence::Online => Some(Lack::Absent),
            // The gateway may learn of a fault later than the managers, or only with the next crash.
            v1::ReplicaHealth::InSync if self.fails(node) => {
                mark!("status.copy_in_sync_on_a_faulty_node");
                Some(Lack::Unusable)
            }
            v1::ReplicaHealth::InSync if keeps_gateway() => None,
            v1::ReplicaHealth::Missing | v1::ReplicaHealth::Failed => Some(Lack::Unusable),
            v1::ReplicaHealth::CatchingUp => Some(Lack::CatchingUp),
            _ if self.unreached.contains(&node) => Some(Lack::Unreached),
            v1::ReplicaHealth::InSync => None,
            // While the machine is down, its own gateway reports nothing, and no detachment is clean.
            _ if self.is_down => None,
            _ => (volume.attachment.is_some() || volume.dirty || self.view.is_doubted_by(volume, node))
                .then_some(Lack::Unchecked),
        }
    }

    /// Why the managers would have no majority, in words. `voters` are their member ids, each with whether it answers.
    /// If all other managers are well and still too few, the machine may stop, because clients do not wait for managers.
    /// `own` has the addresses of the machine's managers if it has no storage nodes.
    pub(crate) fn stalls_managers(&self, own: &BTreeSet<String>, voters: &[(u64, bool)]) -> Option<String> {
        let state = self.view.state;
        let managers = voters.iter().filter_map(|(id, answers)| Some((state.managers().get(id)?, *answers)));
        let stops = |address: &str| own.contains(address) || self.machines.may_stop_with(address, self.nodes);
        let others: Vec<_> = managers.filter(|(manager, _)| !stops(&manager.address)).collect();
        let lacks = others.iter().filter_map(|(manager, answers)| match answers {
            _ if self.is_in_maintenance(&manager.address) => {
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

/// Whether a gateway shares a machine with one of the nodes.
fn is_beside(machines: &Machines, gateway: &GatewayId, nodes: &BTreeSet<NodeId>) -> bool {
    let machine = machines.of(&Process::Gateway(gateway.clone()));
    machine.is_some_and(|machine| machine.nodes().any(|node| nodes.contains(&node)))
}
