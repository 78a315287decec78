//! H1: whether a machine may stop, and if not, why.
//!
//! This relies only on what is known to work, and is not in maintenance. Copies that are placed later go to a machine in
//! maintenance only if they have no other place.

use crate::live::Presence;
use crate::machines::{self, Machines};
use crate::problems::Triage;
use crate::view::needs::{Kind, Member, Need};
use crate::view::standing::{Basis, Doubt, Standing};
use crate::view::{View, excluded::first_few};
use quoin_api::v1::LossEffect;
use quoin_cluster::majority::Tally;
use quoin_cluster::{Node, Process, Volume, VolumeStage};
use quoin_types::{NodeId, VolumeId, mark};
use std::collections::{BTreeMap, BTreeSet};

/// Why a copy or a mover cannot be relied on.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Lack {
    Maintenance,
    Absent,
    Unreached,
    Unusable,
    CannotServe,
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
            Lack::CannotServe => format!("{node} cannot serve the backup"),
            Lack::CatchingUp => format!("{node} is catching up"),
            Lack::Unchecked => format!("no gateway has confirmed that {node} is in sync"),
        }
    }
}

/// One machine that is to stop.
pub(crate) struct Stopping<'a> {
    view: View<'a>,
    machines: Machines,
    own: BTreeSet<Process>,
    /// Its storage nodes.
    nodes: BTreeSet<NodeId>,
    /// The nodes of other machines that may stop at any moment.
    in_maintenance: BTreeSet<NodeId>,
    /// H3: the nodes that the gateways of other machines may not be able to reach.
    unreached: BTreeSet<NodeId>,
}

impl<'a> Stopping<'a> {
    /// The machine of these processes.
    pub(crate) fn new<'p>(view: View<'a>, processes: impl IntoIterator<Item = &'p Process>) -> Self {
        let machines = Machines::from_reports(view.state, view.live);
        let own = processes.into_iter().filter_map(|process| machines.of(process));
        let own: BTreeSet<Process> = own.flat_map(|machine| machine.processes.iter().cloned()).collect();
        let (nodes, mut in_maintenance): (BTreeSet<NodeId>, _) =
            view.state.nodes().keys().partition(|id| own.contains(&Process::Node(**id)));
        in_maintenance.retain(|id| view.live.is_in_maintenance(view.state, &Process::Node(*id)));
        let is_unreached = |node: &&Node| {
            let mut cut_off = view.duties.links.cuts().get(&node.id).into_iter().flat_map(BTreeMap::keys);
            cut_off.any(|gateway| !own.contains(&Process::Gateway(gateway.clone())))
                || view.duties.links.is_unreached(view.live, node)
        };
        let unreached = view.state.nodes().values().filter(is_unreached).map(|node| node.id).collect();
        Self { view, machines, own, nodes, in_maintenance, unreached }
    }

    /// Which of the volumes that `counts` accepts need this machine, and why, in words.
    pub(crate) fn harms_volumes(&self, counts: impl Fn(&Volume) -> bool) -> Option<String> {
        let state = self.view.state;
        let triage = Triage::new(&self.view);
        let here: BTreeSet<VolumeId> =
            self.nodes.iter().flat_map(|node| state.volumes_on(*node)).map(|(id, _)| id).collect();
        let is_concerned = |volume: &&Volume| {
            (here.contains(&volume.id) || volume.source.is_some())
                && state.outline(volume).stage == VolumeStage::Ready
                && state.is_wanted(volume)
                && counts(volume)
        };
        let keeps_managers = self.keeps_all_managers();
        let mut harmed = BTreeMap::<LossEffect, (Vec<String>, BTreeSet<(Lack, Process)>)>::new();
        let mut needs_manager = false;
        for volume in state.volumes().values().filter(is_concerned) {
            let may_go_alone =
                self.view.can_continue_alone(volume) || (volume.may_shrink() && keeps_managers);
            let needs = self.view.needs(volume, |it| here.contains(&it.id) && !self.has_spare(&triage, it));
            let harms = needs.iter().filter_map(|need| Some((self.harm(volume, need, may_go_alone)?, need)));
            if let Some(((effect, lacks), need)) = harms.min_by_key(|((effect, _), _)| *effect) {
                if need.kind == Kind::ComingVoters {
                    mark!("status.copy_without_a_vote_would_be_needed");
                }
                needs_manager |= volume.may_shrink() && need.members.len() == 2 && !may_go_alone;
                let (names, all_lacks) = harmed.entry(effect).or_default();
                names.push(volume.name.clone());
                all_lacks.extend(lacks);
            }
        }
        let (effect, (names, lacks)) = harmed.pop_first()?;
        let name = |process: &Process| match process {
            Process::Node(id) => self.view.node_name(*id),
            other => machines::title(state, other),
        };
        let mut reasons: Vec<String> =
            lacks.iter().map(|(lack, process)| lack.describe(&name(process))).collect();
        let names = first_few(&names);
        let (what, otherwise) = match effect {
            LossEffect::Damaged => {
                return Some(format!(
                    "these volumes would have only damaged copies left, so reads could fail: {names}"
                ));
            }
            LossEffect::NoSource => (
                "are not filled yet, and would lose their source",
                "no other machine has a mover or a copy for it",
            ),
            _ => {
                let alone = "one copy cannot continue alone while a manager's machine is in maintenance";
                reasons.extend(needs_manager.then(|| alone.to_owned()));
                ("would lose their majority", "the other machines have too few copies")
            }
        };
        let why = if reasons.is_empty() { otherwise.to_owned() } else { first_few(&reasons) };
        Some(format!("these volumes {what}, so their clients would wait: {names} ({why})"))
    }

    /// What the stop would do, and what the other machines lack. `None` also if refusing would not help, because nothing
    /// here is needed, or the volume waits for this machine already and all its other copies are well.
    fn harm(
        &self,
        volume: &Volume,
        need: &Need,
        may_go_alone: bool,
    ) -> Option<(LossEffect, Vec<(Lack, Process)>)> {
        let (own, others): (Vec<&Member>, Vec<_>) =
            need.members.iter().partition(|it| self.own.contains(&it.process));
        let keeps_gateway =
            volume.serving().is_some_and(|at| !self.own.contains(&Process::Gateway(at.gateway.clone())));
        // Only a gateway can tell a machine that is down from one that just the leader cannot hear.
        let is_out = |member: &&Member| match member.standing {
            Standing::Current(Basis::Unheard) => false,
            Standing::Unknown(_) => !keeps_gateway,
            _ => true,
        };
        let is_down = !self.nodes.is_empty()
            && self.nodes.iter().all(|node| self.view.presence(*node) == Presence::Unreachable)
            && own.iter().all(|member| member.process.node().is_some() && is_out(member));
        let lack = |member: &Member| self.lack(member, keeps_gateway, is_down);
        let effect = need.without(|it| self.own.contains(it), |it| lack(it).is_none(), may_go_alone)?;
        let lacks = Vec::from_iter(others.iter().filter_map(|it| Some((lack(it)?, it.process.clone()))));
        let is_complete =
            need.kind == Kind::Source || need.members.len() >= volume.settings.replicas as usize;
        match effect {
            LossEffect::Damaged => Some((effect, lacks)),
            _ if own.is_empty() || (is_down && lacks.is_empty() && is_complete) => None,
            LossEffect::NoSource => Some((effect, lacks)),
            _ => Some((LossEffect::NoMajority, lacks)),
        }
    }

    fn lack(&self, member: &Member, keeps_gateway: bool, is_down: bool) -> Option<Lack> {
        let Process::Node(node) = member.process else {
            let beside =
                self.machines.of(&member.process).map(|it| it.processes.as_slice()).unwrap_or_default();
            if beside.iter().any(|it| self.view.live.is_in_maintenance(self.view.state, it)) {
                return Some(Lack::Maintenance);
            }
            return member.standing.is_gone().then_some(Lack::CannotServe);
        };
        match member.standing {
            _ if self.in_maintenance.contains(&node) => Some(Lack::Maintenance),
            Standing::Current(Basis::Awaited) => None,
            _ if self.view.presence(node) != Presence::Online => Some(Lack::Absent),
            Standing::Gone(_) | Standing::Unknown(Doubt::FaultyNode) => Some(Lack::Unusable),
            Standing::Behind => Some(Lack::CatchingUp),
            Standing::Current(Basis::InSync) if keeps_gateway => None,
            _ if self.unreached.contains(&node) => Some(Lack::Unreached),
            Standing::Current(_) | Standing::Unknown(Doubt::CutOff) => None,
            // While the machine is down, its own gateway reports nothing, and no detachment is clean.
            Standing::Unknown(_) => (!is_down).then_some(Lack::Unchecked),
        }
    }

    /// Whether no manager is about to stop. One or two managers have a majority only then.
    fn keeps_all_managers(&self) -> bool {
        let stops = |address: &str| self.stops_manager(address) || self.is_in_maintenance(address);
        !self.view.state.managers().values().any(|manager| stops(&manager.address))
    }

    fn stops_manager(&self, address: &str) -> bool {
        self.own.contains(&Process::Manager(address.to_owned()))
            || self.machines.may_stop_with(address, &self.nodes)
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

    /// Why the managers would have no majority, in words. `voters` are their member ids, each with whether it answers.
    /// If all other managers are well and still too few, the machine may stop, because clients do not wait for managers.
    pub(crate) fn stalls_managers(&self, voters: &[(u64, bool)]) -> Option<String> {
        let state = self.view.state;
        let managers = voters.iter().filter_map(|(id, answers)| Some((state.managers().get(id)?, *answers)));
        let others: Vec<_> = managers.filter(|(manager, _)| !self.stops_manager(&manager.address)).collect();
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
