//! Each name and address belongs to one process at a time.
//!
//! A process may ask for one that another process had. It gets it at once if the other has certainly ended, and is
//! refused if the other reports after that: then both are alive. Until one of these is known, it has to wait, for three
//! heartbeats at most. The leader remembers who has a name. The state shows who had it before, if that process could
//! lose something.

use super::{Live, Liveness, Presence};
use quoin_cluster::{ClusterTime, Node, State};
use quoin_types::{DiskId, GatewayId, InstanceId};
use std::time::Duration;

/// How long a process that asked is remembered.
const REMEMBERED: Duration = Duration::from_secs(60);
/// Anybody may ask for any name, so the list is kept short.
const NEWCOMERS_MAX: usize = 1024;

/// Whether a process may have the name and address that it asks for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Claim {
    Free,
    /// Another process had it a moment ago, and may be alive.
    NotKnownYet,
    /// Another process is alive and has it. The text says what is taken, and by whom.
    Taken(String),
}

/// A process that asked for a name that it did not have.
#[derive(Debug)]
pub(super) struct Newcomer {
    /// When it first asked, and when it last did.
    since: ClusterTime,
    last: ClusterTime,
    /// When it was allowed to have the name, if the state does not show that yet.
    allowed: Option<ClusterTime>,
    name: String,
    address: String,
    disk: Option<DiskId>,
}

/// A storage node that asks to be registered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeClaimant<'a> {
    pub(crate) name: &'a str,
    pub(crate) address: &'a str,
    /// `None` while it is not formatted.
    pub(crate) disk: Option<DiskId>,
    pub(crate) instance: InstanceId,
}

/// A gateway that reports or attaches.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GatewayClaimant<'a> {
    pub(crate) name: &'a GatewayId,
    pub(crate) instance: InstanceId,
    /// Processes that have certainly ended.
    pub(crate) gone: &'a [InstanceId],
}

impl Live {
    /// Whether a storage node may have its name and address. For one that comes with its own disk, see
    /// [`Live::is_still_running`].
    pub(crate) fn claim_of_node(&mut self, state: &State, claimant: NodeClaimant<'_>) -> Claim {
        let since = self.first_claim(claimant.instance, claimant.name);
        if let Some(newcomer) = self.newcomers.get_mut(&claimant.instance) {
            claimant.address.clone_into(&mut newcomer.address);
            newcomer.disk = claimant.disk;
        }
        let mut claim = Claim::Free;
        for node in state.nodes().values() {
            let same_name = node.name == claimant.name;
            let words = if same_name && Some(node.disk) != claimant.disk {
                format!("the name `{}` is in use by the storage node at {}", node.name, node.data_address)
            } else if !same_name && !claimant.address.is_empty() && node.data_address == claimant.address {
                format!("the address {} is in use by storage node `{}`", node.data_address, node.name)
            } else {
                continue;
            };
            match self.is_alive(node, since) {
                Some(true) => return Claim::Taken(words),
                Some(false) => {}
                None => claim = Claim::NotKnownYet,
            }
        }
        let is_rival = |other: &Newcomer| {
            let allowed = other.allowed.is_some_and(|at| self.now().since(at) <= self.interval);
            let same_address = !claimant.address.is_empty() && other.address == claimant.address;
            allowed && other.disk != claimant.disk && (other.name == claimant.name || same_address)
        };
        if self.newcomers.values().any(is_rival) { Claim::NotKnownYet } else { claim }
    }

    /// Whether a node's present process has reported since another one first asked for its place; `None` while it
    /// still may.
    pub(crate) fn is_still_running(&mut self, node: &Node, other: InstanceId) -> Option<bool> {
        let since = self.first_claim(other, &node.name);
        self.is_alive(node, since)
    }

    /// The node is about to be registered. Until the state shows that, no other one gets the name.
    pub(crate) fn allow_node(&mut self, instance: InstanceId) {
        let now = self.now();
        if let Some(newcomer) = self.newcomers.get_mut(&instance) {
            newcomer.allowed = Some(now);
        }
    }

    /// Remembers a claim, and returns when its process first made one.
    fn first_claim(&mut self, instance: InstanceId, name: &str) -> ClusterTime {
        let now = self.now();
        self.newcomers.retain(|_, known| now.since(known.last) < REMEMBERED);
        if self.newcomers.len() >= NEWCOMERS_MAX && !self.newcomers.contains_key(&instance) {
            return now;
        }
        let (name, address) = (name.to_owned(), String::new());
        let new = Newcomer { since: now, last: now, allowed: None, name, address, disk: None };
        let known = self.newcomers.entry(instance).or_insert(new);
        known.last = now;
        known.since
    }

    /// Whether a node has proved to be alive since then; `None` while it still may.
    fn is_alive(&self, node: &Node, since: ClusterTime) -> Option<bool> {
        let is_leaving = self.node_report(node).is_some_and(|report| report.leaving);
        if self.has_reported_since(node, since) && !is_leaving {
            return Some(true);
        }
        (!node.health.is_online() || matches!(self.liveness(node), Liveness::Gone(_))).then_some(false)
    }

    /// Whether a gateway may have its name.
    pub(crate) fn claim_of_gateway(&mut self, state: &State, claimant: GatewayClaimant<'_>) -> Claim {
        let is_other =
            |instance: InstanceId| instance != claimant.instance && !claimant.gone.contains(&instance);
        let volumes_of = |instance: InstanceId| {
            let attached =
                state.volumes_attached_to(claimant.name).filter_map(|volume| volume.attachment.as_ref());
            attached.filter(|attachment| attachment.instance == instance).count()
        };
        let Some(holder) = self.gateways.get(claimant.name) else {
            // This leader is new, and another process has volumes under that name.
            let mut attached = state.volumes_attached_to(claimant.name).filter_map(|v| v.attachment.as_ref());
            let is_held = self.is_recent(self.since) && attached.any(|at| is_other(at.instance));
            return if is_held { Claim::NotKnownYet } else { Claim::Free };
        };
        let has_it = !is_other(holder.instance) || self.gateway_presence(claimant.name) != Presence::Online;
        // A process that was out of reach and still has volumes goes before one that has taken its name since.
        if has_it || (volumes_of(claimant.instance) > 0 && volumes_of(holder.instance) == 0) {
            return Claim::Free;
        }
        let (reported_at, host, served) = (holder.at, holder.host.clone(), holder.nbd_address.clone());
        if reported_at <= self.first_claim(claimant.instance, &claimant.name.0) {
            return Claim::NotKnownYet;
        }
        let name = &claimant.name.0;
        Claim::Taken(format!("the name `{name}` is in use by another gateway, on host `{host}` ({served})"))
    }
}
