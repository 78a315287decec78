//! C2: no disk answers for a replica that it does not have, or forgets what it reported as durable or promised. Unless it is
//! shaken, it also has what it reported as accepted (E4).

use crate::faults::Kind;
use quoin_cluster::Volume;
use quoin_types::collections::HashMap;
use quoin_types::{DiskId, Epoch, ReplicaId, Seq};
use quoin_wire::{OpenReply, Position};
use std::collections::BTreeMap;

/// What may rot in a run. A rotten record, or one with rotten data, ends the journal if the process crashes before the
/// next record. Then all that can be expected is that the gateway sees the replica fail (rule W3).
#[derive(Clone, Copy, Default)]
pub(crate) struct Rotten {
    data: bool,
    journal: bool,
}

impl Rotten {
    pub(crate) fn of(faults: &[Kind]) -> Self {
        let (data, journal) = (faults.contains(&Kind::Rot), faults.contains(&Kind::RotTail));
        Self { data, journal }
    }
}

#[derive(Default)]
pub(super) struct Memory {
    rotten: Rotten,
    /// The disk on which each replica was first heard of.
    homes: HashMap<ReplicaId, DiskId>,
    /// The highest durable position that each replica has reported since it started an epoch.
    durable: HashMap<(ReplicaId, Epoch), Seq>,
    /// The highest accepted position that each has reported since it last answered an `Open`.
    accepted: HashMap<ReplicaId, (Epoch, Seq)>,
    /// The highest epoch that each replica has promised (rule A1).
    promised: HashMap<ReplicaId, Epoch>,
    /// The highest durable position that the gateway of an epoch has received from each replica that it knows to have
    /// started that epoch.
    heard: HashMap<(ReplicaId, Epoch), Seq>,
    /// Replicas that have told the gateway of an epoch that they have less of it than was durable on them.
    condemned: BTreeMap<ReplicaId, Epoch>,
}

impl Memory {
    pub(super) fn new(rotten: Rotten) -> Self {
        Self { rotten, ..Self::default() }
    }

    /// A replica has started an epoch: its positions in that epoch count from now on.
    pub(super) fn started(&mut self, replica: ReplicaId, epoch: Epoch) {
        self.durable.entry((replica, epoch)).or_default();
    }

    /// A replica reports a position. Until it has started the promised epoch, this is its former state, which a resync
    /// may replace.
    pub(super) fn told(&mut self, position: &Position) {
        if let Some(durable) = self.durable.get_mut(&(position.replica, position.epoch)) {
            *durable = position.durable.max(*durable);
            let accepted = self.accepted.entry(position.replica).or_default();
            *accepted = (position.epoch, position.accepted).max(*accepted);
        }
    }

    pub(super) fn opened(&mut self, reply: &OpenReply, disk: DiskId) -> Result<(), String> {
        let Ok(report) = &reply.result else { return Ok(()) };
        let home = *self.homes.entry(reply.replica).or_insert(disk);
        if home != disk {
            return Err(format!("replica {} is of disk {home}, but disk {disk} answers", reply.replica));
        }
        let promised = self.promised.entry(reply.replica).or_default();
        if reply.epoch < *promised && !self.rotten.journal {
            return Err(format!("replica {} forgot that it promised epoch {promised}", reply.replica));
        }
        *promised = reply.epoch;
        let accepted = self.accepted.remove(&reply.replica).filter(|_| !report.shaken);
        let Some(last) = report.history.last().filter(|_| !report.mixed) else { return Ok(()) };
        // Under a later epoch, a resync may have undone what no other replica had.
        let durable = self.durable.get(&(reply.replica, last.epoch)).copied().unwrap_or_default();
        let accepted = accepted.filter(|(epoch, _)| *epoch == last.epoch).map_or(Seq::ZERO, |(_, seq)| seq);
        for (seq, state) in [(durable, "durable"), (accepted, "accepted")] {
            if report.last < seq && !self.rotten.data && !self.rotten.journal {
                return Err(format!(
                    "replica {} said that {seq} of epoch {} was {state}, but has {} of it",
                    reply.replica, last.epoch, report.last
                ));
            }
        }
        Ok(())
    }

    /// A replica's disk is reverted, so it is expected to have forgotten.
    pub(super) fn forget(&mut self, replica: ReplicaId) {
        self.durable.retain(|(id, _), _| *id != replica);
        self.accepted.remove(&replica);
        self.promised.remove(&replica);
    }

    /// A gateway learns that a replica has started its epoch, or has finished a resync in it.
    pub(super) fn heard_started(&mut self, replica: ReplicaId, epoch: Epoch) {
        self.heard.entry((replica, epoch)).or_default();
    }

    /// A gateway receives a replica's position. Before the replica has started the epoch, this is its former state.
    pub(super) fn heard(&mut self, position: &Position) {
        if let Some(heard) = self.heard.get_mut(&(position.replica, position.epoch)) {
            *heard = position.durable.max(*heard);
        }
    }

    /// A gateway receives a replica's report to an `Open`.
    pub(super) fn heard_opened(&mut self, reply: &OpenReply) {
        let Ok(report) = &reply.result else { return };
        let is_of_epoch = report.history.last().is_some_and(|last| last.epoch == reply.epoch);
        if !is_of_epoch || report.mixed {
            return;
        }
        let heard = self.heard.entry((reply.replica, reply.epoch)).or_default();
        if report.last < *heard {
            self.condemned.insert(reply.replica, reply.epoch);
        }
    }

    /// W3: at the end, no member has lost something that it reported as durable to the present gateway. A later gateway
    /// would not know of the loss, and brings all members to the same state when it begins.
    pub(super) fn check_members(&self, volume: &Volume) -> Result<(), String> {
        let members = volume.segments.iter().flat_map(|segment| segment.members());
        let is_condemned = |id: &ReplicaId| self.condemned.get(id) == Some(&volume.epoch);
        match members.map(|(replica, _)| replica.id).find(is_condemned) {
            Some(id) => Err(format!("replica {id} has lost what it said was durable, but is still a member")),
            None => Ok(()),
        }
    }
}
