//! Storage nodes, gateways and newcomers that were refused recently, so that `quoin status` can say why.

use super::Live;
use crate::remark::Remark;
use quoin_cluster::{ClusterTime, Node, State};
use quoin_types::identity::{Principal, Role};
use quoin_types::{GatewayId, InstanceId, NodeId};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long the refusal of an unknown node or gateway is shown.
const REFUSAL_SHOWN: Duration = Duration::from_secs(600);
/// How long a revoked gateway counts as running after it has tried to report.
const REVOKED_SHOWN: Duration = Duration::from_secs(60);
/// Anybody may ask for any name, so the list is kept short.
const REFUSALS_MAX: usize = 1024;

/// Refused processes by name, or by name and address.
pub(super) type Refusals = BTreeMap<String, RefusedProcess>;

#[derive(Clone, Debug)]
pub(super) struct RefusedProcess {
    at: ClusterTime,
    why: Remark,
    /// The node that had the name then. Removing that node ends the conflict.
    holder: Option<NodeId>,
    /// The process of a gateway that is too old.
    too_old: Option<InstanceId>,
}

impl Live {
    pub(crate) fn node_refused(&mut self, name: &str, holder: Option<NodeId>, why: impl Into<Remark>) {
        let refused = RefusedProcess { at: self.now(), why: why.into(), holder, too_old: None };
        insert(&mut self.refused_nodes, name, refused);
    }

    pub(crate) fn node_accepted(&mut self, name: &str) {
        self.refused_nodes.remove(name);
    }

    pub(crate) fn gateway_refused(&mut self, who: &str, why: String) {
        let refused = RefusedProcess { at: self.now(), why: why.into(), holder: None, too_old: None };
        insert(&mut self.refused_gateways, who, refused);
    }

    pub(crate) fn gateway_too_old(&mut self, name: &str, process: InstanceId, why: String) {
        let refused =
            RefusedProcess { at: self.now(), why: why.into(), holder: None, too_old: Some(process) };
        insert(&mut self.refused_gateways, name, refused);
    }

    pub(crate) fn gateway_accepted(&mut self, name: &str) {
        self.refused_gateways.remove(name);
    }

    /// Why the heartbeats of a gateway's process are refused, if it is too old.
    pub(crate) fn why_too_old(&self, name: &str, process: InstanceId) -> Option<&Remark> {
        self.refused_gateways.get(name).filter(|refused| refused.too_old == Some(process)).map(|it| &it.why)
    }

    pub(crate) fn join_refused(&mut self, who: &str, why: Remark) {
        let refused = RefusedProcess { at: self.now(), why, holder: None, too_old: None };
        insert(&mut self.refused_joins, who, refused);
    }

    pub(crate) fn join_accepted(&mut self, who: &str) {
        self.refused_joins.remove(who);
    }

    /// Those who recently could not join, each with the reason.
    pub(crate) fn refused_joins(&self) -> impl Iterator<Item = (&str, &Remark)> {
        let recent = self
            .refused_joins
            .iter()
            .filter(move |(_, refused)| self.now().since(refused.at) <= REFUSAL_SHOWN);
        recent.map(|(who, refused)| (who.as_str(), &refused.why))
    }

    /// Notes a gateway that is revoked. The former certificate of one that has joined again does not count.
    pub(crate) fn heartbeat_denied(&mut self, caller: &Principal, state: &State) {
        if caller.role == Role::Gateway && state.security().is_revoked(caller) {
            self.revoked_gateways.insert(GatewayId(caller.name.clone()), self.now());
        }
    }

    /// The gateways that have recently tried to report while they were revoked.
    pub(crate) fn revoked_gateways(&self) -> impl Iterator<Item = &GatewayId> {
        self.revoked_gateways.keys()
    }

    pub(super) fn tidy_revoked_gateways(&mut self, state: &State) {
        let now = self.now();
        self.revoked_gateways.retain(|id, at| {
            now.since(*at) <= REVOKED_SHOWN && state.security().is_revoked(&Principal::new(Role::Gateway, id))
        });
    }

    /// Why a node's registration was refused, unless the node has reported since.
    pub(crate) fn refusal_of(&self, node: &Node) -> Option<&Remark> {
        let refused = self.refused_nodes.get(&node.name)?;
        (!self.has_reported_since(node, refused.at)).then_some(&refused.why)
    }

    /// Recently refused storage nodes whose names are unknown, and refused gateways, each with the reason.
    pub(crate) fn refused_strangers(&self, state: &State) -> Vec<(String, Remark)> {
        let nodes = self.refused_nodes.iter().filter(|(name, refused)| {
            state.node_named(name).is_none()
                && refused.holder.is_none_or(|id| state.nodes().contains_key(&id))
        });
        let nodes = nodes.map(|(name, refused)| (format!("storage node {name}"), refused));
        let gateways =
            self.refused_gateways.iter().map(|(name, refused)| (format!("gateway {name}"), refused));
        let recent =
            nodes.chain(gateways).filter(|(_, refused)| self.now().since(refused.at) <= REFUSAL_SHOWN);
        recent.map(|(who, refused)| (who, refused.why.clone())).collect()
    }
}

fn insert(refusals: &mut Refusals, name: &str, refused: RefusedProcess) {
    if refusals.len() >= REFUSALS_MAX {
        refusals.retain(|_, known| refused.at.since(known.at) <= REFUSAL_SHOWN);
    }
    if refusals.len() < REFUSALS_MAX || refusals.contains_key(name) {
        refusals.insert(name.to_owned(), refused);
    }
}
