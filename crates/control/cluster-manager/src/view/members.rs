//! Who is shut out for want of a certificate, and what revoking one more would stop.

use super::View;
use super::needs::{Member, Need};
use crate::live::Presence;
use crate::remark::Remark;
use crate::view::excluded::first_few;
use quoin_api::v1::LossEffect;
use quoin_cluster::{Node, Process, Volume};
use quoin_types::identity::{Principal, Role};
use quoin_types::{GatewayId, NodeId};
use std::collections::BTreeSet;

/// How the advice for a process that is shut out begins.
const WAY_BACK: &str = "to let it back in";

/// Why a process cannot take part, whether it runs or not.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ShutOut {
    Revoked,
    /// The cluster was closed without it, or its CA was replaced.
    NotJoined,
}

impl ShutOut {
    /// In words that follow the process's name.
    pub(crate) fn reason(self) -> &'static str {
        match self {
            Self::Revoked => "was revoked",
            Self::NotJoined => "has no certificate that the managers know of",
        }
    }
}

/// How a process that is shut out gets back in.
pub(crate) fn way_back(role: Role, name: &str) -> Remark {
    let command = format!("quoin token create --role {role} --name {name}");
    Remark::suggest(&format!("{WAY_BACK}, save a token from "), &command, " in its `join` file")
}

impl View<'_> {
    /// How a gateway gets back in. If it stands for a machine, a gateway's token would not restore the machine's rights.
    pub(crate) fn way_back_of_gateway(&self, id: &GatewayId) -> Remark {
        let Some(machine) = self.state.security().machines().get(&id.0) else {
            return way_back(Role::Gateway, &id.0);
        };
        let roles = machine.roles.join(",");
        let manager = if machine.manager > 0 { " --managers 1" } else { "" };
        let command = format!("quoin token create --machine --name {id} --role {roles}{manager}");
        Remark::suggest(&format!("{WAY_BACK}, give a token from "), &command, " to `quoin join` there")
    }

    /// Why a process cannot take part, if that is because of its identity. One that reports may be using plain text in an
    /// open cluster, or a certificate that older managers have not recorded.
    pub(crate) fn shut_out(&self, principal: &Principal, is_silent: bool) -> Option<ShutOut> {
        let security = self.state.security();
        let is_required = security.trust().required;
        if security.is_revoked(principal) {
            return (is_required || is_silent).then_some(ShutOut::Revoked);
        }
        (is_required && is_silent && !security.members().contains_key(principal))
            .then_some(ShutOut::NotJoined)
    }

    /// [`View::shut_out`] for a storage node.
    pub(crate) fn node_shut_out(&self, node: &Node) -> Option<ShutOut> {
        let is_silent = self.live.node_presence(node) == Presence::Unreachable;
        self.shut_out(&Principal::new(Role::StorageNode, &node.name), is_silent)
    }

    /// The storage nodes that are shut out.
    pub fn nodes_shut_out(&self) -> BTreeSet<NodeId> {
        self.state
            .nodes()
            .values()
            .filter(|node| self.node_shut_out(node).is_some())
            .map(|node| node.id)
            .collect()
    }

    /// How many managers have a wrong clock.
    pub fn wrong_clocks(&self) -> usize {
        self.live.wrong_clocks(self.state).len()
    }

    /// What stops working without a member. The words fit both before and after its revocation.
    pub(crate) fn revocation_warnings(&self, principal: &Principal) -> Vec<String> {
        let name = &principal.name;
        match principal.role {
            _ if self.state.security().is_revoked(principal) => Vec::new(),
            Role::StorageNode => {
                self.state.node_named(name).map(|node| self.without_node(node)).unwrap_or_default()
            }
            Role::Gateway => {
                let gateway = GatewayId(name.clone());
                let served =
                    self.state.volumes_attached_to(&gateway).filter(|volume| volume.serving().is_some());
                let names: Vec<String> = served.map(|volume| volume.name.clone()).collect();
                let stop = warning(name, "these volumes stop until another gateway has them", &names);
                let machine = self.state.security().machines().get(name);
                let has_key = machine.is_some_and(|machine| machine.manager > 0).then(|| {
                    format!("machine {name} has the CA's key for its manager, so only replacing the CA shuts it out")
                });
                stop.into_iter().chain(has_key).collect()
            }
            Role::Mover => {
                let online: BTreeSet<&String> =
                    self.live.online_movers().map(|(_, mover)| &mover.name).collect();
                let is_last = online.len() == 1 && online.contains(name);
                Vec::from_iter(
                    is_last.then(|| format!("without {name}, no mover is left for backups and restores")),
                )
            }
            Role::Manager | Role::Controller | Role::Admin | Role::ReadOnly => Vec::new(),
        }
    }

    fn without_node(&self, node: &Node) -> Vec<String> {
        // Those that were revoked a moment ago still look well.
        let shut_out = self.nodes_shut_out();
        let ids: BTreeSet<_> = self.state.needed_on(node.id).map(|(segment, ..)| segment.volume).collect();
        let mut stalled = Vec::new();
        let mut weakened = Vec::new();
        for volume in ids.iter().map(|id| &self.state.volumes()[id]) {
            let names =
                if self.stalls_without(volume, node.id, &shut_out) { &mut stalled } else { &mut weakened };
            names.push(volume.name.clone());
        }
        let stop = warning(&node.name, "these volumes stop, because too few copies are left", &stalled);
        stop.into_iter().chain(warning(&node.name, "these volumes lack a copy", &weakened)).collect()
    }

    fn stalls_without(&self, volume: &Volume, node: NodeId, shut_out: &BTreeSet<NodeId>) -> bool {
        let counts = |member: &Member| {
            member.standing.may_be_current() && member.process.node().is_none_or(|id| !shut_out.contains(&id))
        };
        // C3: a revocation takes no manager along, so they can let one of two copies continue.
        let effect =
            |need: &Need| need.without(|other| *other == Process::Node(node), counts, volume.may_shrink());
        self.needs(volume, |_| true).iter().filter_map(effect).any(|effect| effect != LossEffect::Damaged)
    }
}

fn warning(member: &str, effect: &str, volumes: &[String]) -> Option<String> {
    (!volumes.is_empty()).then(|| format!("without {member}, {effect}: {}", first_few(volumes)))
}
