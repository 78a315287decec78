//! Each name and address belongs to one process at a time.
//!
//! A process may ask for one that another process had. It gets it at once if the other has certainly ended, and is
//! refused if the other reports after that: then both are alive. Until one of these is known, it has to wait, for three
//! heartbeats at most. The leader remembers who has a name. The state shows who had it before, if that process could
//! lose something.

use super::{Live, Presence};
use quoin_cluster::{Node, State};
use quoin_types::{DiskId, GatewayId, InstanceId, Moment};
use std::collections::BTreeMap;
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
    since: Moment,
    last: Moment,
    /// When it was allowed to have the name, if the state does not show that yet.
    allowed: Option<Moment>,
    name: String,
    address: String,
    disk: Option<DiskId>,
}

impl Newcomer {
    pub(super) fn ignore_pause(&mut self, pause: Duration) {
        self.since = self.since + pause;
        self.last = self.last + pause;
        self.allowed = self.allowed.map(|at| at + pause);
    }
}

/// All of these, by process.
pub(super) type Newcomers = BTreeMap<InstanceId, Newcomer>;

/// A storage node that asks to be registered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeAsker<'a> {
    pub(crate) name: &'a str,
    pub(crate) address: &'a str,
    /// `None` while it is not formatted.
    pub(crate) disk: Option<DiskId>,
    pub(crate) instance: InstanceId,
}

/// A gateway that reports or attaches.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GatewayAsker<'a> {
    pub(crate) name: &'a GatewayId,
    pub(crate) instance: InstanceId,
    /// Empty if the gateway's version does not report it. Such a gateway always gets its name.
    pub(crate) machine: &'a str,
    /// Processes that have certainly ended.
    pub(crate) gone: &'a [InstanceId],
}

impl Live {
    /// Whether a storage node may have its name and address. With its own disk, a node always gets its name back.
    pub(crate) fn claim_of_node(&mut self, state: &State, asker: NodeAsker<'_>, now: Moment) -> Claim {
        let since = self.asks(asker.instance, asker.name, now);
        if let Some(newcomer) = self.newcomers.get_mut(&asker.instance) {
            asker.address.clone_into(&mut newcomer.address);
            newcomer.disk = asker.disk;
        }
        let mut claim = Claim::Free;
        for node in state.nodes().values() {
            let same_name = node.name == asker.name;
            let words = if same_name && Some(node.disk) != asker.disk {
                format!("the name `{}` is in use by the storage node at {}", node.name, node.data_address)
            } else if !same_name && !asker.address.is_empty() && node.data_address == asker.address {
                format!("the address {} is in use by storage node `{}`", node.data_address, node.name)
            } else {
                continue;
            };
            match self.speaks_since(node, since, now) {
                Some(true) => return Claim::Taken(words),
                Some(false) => {}
                None => claim = Claim::NotKnownYet,
            }
        }
        let is_rival = |other: &Newcomer| {
            let allowed = other.allowed.is_some_and(|at| now.since(at) <= self.interval);
            let same_address = !asker.address.is_empty() && other.address == asker.address;
            allowed && other.disk != asker.disk && (other.name == asker.name || same_address)
        };
        if self.newcomers.values().any(is_rival) { Claim::NotKnownYet } else { claim }
    }

    /// The node is about to be registered. Until the state shows that, no other one gets the name.
    pub(crate) fn allow_node(&mut self, instance: InstanceId, now: Moment) {
        if let Some(newcomer) = self.newcomers.get_mut(&instance) {
            newcomer.allowed = Some(now);
        }
    }

    /// When this process first asked.
    fn asks(&mut self, instance: InstanceId, name: &str, now: Moment) -> Moment {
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

    /// Whether a node has reported since then; `None` while it still may.
    fn speaks_since(&self, node: &Node, since: Moment, now: Moment) -> Option<bool> {
        let heard = self.heard_of(node);
        let spoke = heard.filter(|heard| heard.report.as_ref().is_some_and(|report| !report.leaving));
        match heard {
            _ if spoke.is_some_and(|heard| heard.at > since) => Some(true),
            _ if !node.health.is_online() => Some(false),
            Some(heard) if now.since(heard.at) > self.patience() => Some(false),
            Some(heard) if heard.report.as_ref().is_some_and(|report| report.leaving) => Some(false),
            _ => None,
        }
    }

    /// Whether a gateway may have its name.
    pub(crate) fn claim_of_gateway(&mut self, state: &State, asker: GatewayAsker<'_>, now: Moment) -> Claim {
        let is_other = |instance: InstanceId| instance != asker.instance && !asker.gone.contains(&instance);
        let volumes_of = |instance: InstanceId| {
            let attached =
                state.volumes_attached_to(asker.name).filter_map(|volume| volume.attachment.as_ref());
            attached.filter(|attachment| attachment.instance == instance).count()
        };
        if asker.machine.is_empty() {
            return Claim::Free;
        }
        let Some(holder) = self.gateways.get(asker.name) else {
            // This leader is new, and another process has volumes under that name.
            let mut attached = state.volumes_attached_to(asker.name).filter_map(|v| v.attachment.as_ref());
            let is_held =
                now.since(self.since) <= self.patience() && attached.any(|at| is_other(at.instance));
            return if is_held { Claim::NotKnownYet } else { Claim::Free };
        };
        // An older version does not say when it ends.
        let has_ended = holder.machine.is_empty() || !is_other(holder.instance);
        let has_it = has_ended || self.gateway_presence(asker.name, now) != Presence::Online;
        // A process that was out of reach and still has volumes goes before one that has taken its name since.
        if has_it || (volumes_of(asker.instance) > 0 && volumes_of(holder.instance) == 0) {
            return Claim::Free;
        }
        let (heard, host, served) = (holder.at, holder.host.clone(), holder.nbd_address.clone());
        if heard <= self.asks(asker.instance, &asker.name.0, now) {
            return Claim::NotKnownYet;
        }
        let name = &asker.name.0;
        Claim::Taken(format!("the name `{name}` is in use by another gateway, on host `{host}` ({served})"))
    }
}
