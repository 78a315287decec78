//! How a cluster begins: once, with all of its managers.
//!
//! The manager with the lowest number founds it, and only when every configured peer has answered that its directory is
//! empty, too, that it has the same peers, and that it finds this very process under the founder's number. Silence
//! never counts as an empty directory, so a lost directory does not lead to a second cluster beside the existing one.

use super::{Found, Peers, TICKS_BETWEEN};
use crate::identity::Identity;
use quoin_cluster::Manager;
use quoin_types::Moment;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

/// For how many heartbeats a manager listens for storage nodes of an existing cluster before it founds one.
const HEARTBEATS_LISTENED: u32 = 2;
/// For how many heartbeats a storage node that belongs to a cluster is remembered.
const HEARTBEATS_KEPT: u32 = 10;

/// What a manager that is not a member waits for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Obstacle {
    /// It has just started.
    Searching,
    /// A peer does not answer.
    Silent { number: u64, address: String },
    /// A peer is too old, as this text says.
    TooOld(String),
    /// A cluster exists and has not taken this manager in. Another peer may have to answer first.
    Cluster { number: u64, silent: Option<u64> },
    /// A peer is not a member, but its directory is not empty.
    FormerMember { number: u64 },
    /// A manager with another number than the configured one answers.
    OtherNumber { address: String, number: u64, found: u64 },
    /// A peer's configuration names other peers.
    OtherPeers { number: u64 },
    /// A peer finds another process under this manager's number, or none yet.
    NotFound { number: u64 },
    /// A peer with a lower number will found the cluster.
    Founder { number: u64 },
    /// Two managers have copies of one directory.
    Copies,
    /// Storage nodes already belong to a cluster.
    StorageNodes,
    /// Its configuration says that the cluster exists.
    JoinOnly,
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Obstacle::Searching => write!(f, "it has just started, and is looking for the other managers"),
            Obstacle::Silent { number, address } => {
                write!(f, "manager {number} does not answer at {address}: start it")
            }
            Obstacle::TooOld(why) => f.write_str(why),
            Obstacle::Cluster { number, silent: None } => write!(
                f,
                "manager {number} belongs to a cluster, which readmits this one once it has a leader; if this is a new manager, \
                 add it with `quoin manager add`"
            ),
            Obstacle::Cluster { number, silent: Some(silent) } => write!(
                f,
                "its data directory is empty, and manager {number} belongs to a cluster, which readmits this one once it has a leader: \
                 manager {silent} does not answer, so start it"
            ),
            Obstacle::FormerMember { number } => write!(
                f,
                "the data directory of manager {number} is out of date: bring back another manager of its cluster"
            ),
            Obstacle::OtherNumber { address, number, found } => write!(
                f,
                "manager {found} answers at {address}, where manager {number} should: correct `id` or `peers`"
            ),
            Obstacle::OtherPeers { number } => {
                write!(f, "manager {number} has other `peers` in its configuration: they must be the same")
            }
            Obstacle::NotFound { number } => {
                write!(f, "manager {number} does not find this one under its number: check its `peers`")
            }
            Obstacle::Founder { number } => write!(f, "manager {number} is about to found the cluster"),
            Obstacle::JoinOnly => write!(
                f,
                "it has `join_only`, and waits for the leader of its cluster to admit it: start the other managers"
            ),
            Obstacle::Copies => write!(
                f,
                "two managers have copies of one data directory, perhaps from one image: empty them, and start again"
            ),
            Obstacle::StorageNodes => write!(
                f,
                "running storage nodes belong to a cluster: bring back the data directory of one of its managers"
            ),
        }
    }
}

impl Peers {
    /// A storage node that belongs to a cluster was heard from.
    pub(crate) fn cluster_heard(&mut self, now: Moment) {
        self.cluster_heard = Some(now);
    }

    /// The members to found a cluster with, or what this manager still waits for.
    pub(crate) fn founding(
        &self,
        identity: &Identity,
        heartbeat: Duration,
        now: Moment,
    ) -> Result<BTreeMap<u64, Manager>, Obstacle> {
        // At first, the other managers have often not found each other yet.
        let is_young = now.since(self.opened) < heartbeat * HEARTBEATS_LISTENED;
        let members = self.members(identity, now);
        if is_young { Err(Obstacle::Searching) } else { self.may_found(heartbeat, now).and(members) }
    }

    fn may_found(&self, heartbeat: Duration, now: Moment) -> Result<(), Obstacle> {
        let is_member = |address: &str| self.manager_at(address).is_some_and(|who| who.member.is_some());
        if let Some((number, _)) = self.peers.iter().find(|(_, address)| is_member(address)) {
            let is_silent = |(number, address): &(&u64, &String)| {
                **number != self.number && self.manager_at(address).is_none()
            };
            let silent = self.peers.iter().find(is_silent).map(|(number, _)| *number);
            return Err(Obstacle::Cluster { number: *number, silent });
        }
        if self.cluster_heard.is_some_and(|at| now.since(at) <= heartbeat * HEARTBEATS_KEPT) {
            return Err(Obstacle::StorageNodes);
        }
        if self.join_only { Err(Obstacle::JoinOnly) } else { Ok(()) }
    }

    /// All members, if every one is as empty as this one, and this is the first of them.
    fn members(&self, identity: &Identity, now: Moment) -> Result<BTreeMap<u64, Manager>, Obstacle> {
        if identity.was_member {
            return Err(Obstacle::FormerMember { number: self.number });
        }
        let mut members = BTreeMap::new();
        for (number, address) in &self.peers {
            let directory = if *number == self.number {
                identity.directory
            } else {
                self.empty_peer(*number, address, now)?
            };
            let manager = Manager { number: *number, address: address.clone(), directory: Some(directory) };
            members.insert(*number, manager);
        }
        let directories: BTreeSet<_> = members.values().map(|manager| manager.directory).collect();
        if directories.len() < members.len() {
            return Err(Obstacle::Copies);
        }
        match self.peers.keys().next() {
            Some(first) if *first != self.number => Err(Obstacle::Founder { number: *first }),
            _ => Ok(members),
        }
    }

    /// The directory of a peer, if that is as empty as this one.
    fn empty_peer(
        &self,
        number: u64,
        address: &str,
        now: Moment,
    ) -> Result<quoin_types::DirectoryId, Obstacle> {
        let silent = || Obstacle::Silent { number, address: address.to_owned() };
        let Some(contact) = self.contacts.get(address) else { return Err(Obstacle::Searching) };
        let who = match &contact.found {
            Found::Manager(who) if now.since(contact.at) <= self.tick * TICKS_BETWEEN * 3 => who,
            Found::TooOld(refused) => return Err(Obstacle::TooOld(refused.message.clone())),
            Found::Manager(_) | Found::Outdated | Found::Nobody => return Err(silent()),
        };
        if who.number != number {
            return Err(Obstacle::OtherNumber { address: address.to_owned(), number, found: who.number });
        }
        if who.member.is_some() {
            return Err(Obstacle::Cluster { number, silent: None });
        }
        if who.was_member {
            return Err(Obstacle::FormerMember { number });
        }
        let theirs = who.peers.keys().chain([&who.number]).collect::<BTreeSet<_>>();
        if !self.peers.keys().eq(theirs) {
            return Err(Obstacle::OtherPeers { number });
        }
        match who.peers.get(&self.number) {
            Some(Some(process)) if *process == self.process => Ok(who.directory),
            _ => Err(Obstacle::NotFound { number }),
        }
    }
}
