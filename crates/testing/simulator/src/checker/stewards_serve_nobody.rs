//! C4: a steward has no clients, and takes no leases for which others would have to wait.

use super::Acknowledged;
use quoin_cluster::Volume;
use quoin_types::{Epoch, ReplicaId};
use std::collections::BTreeSet;

/// The epochs that were given to stewards.
#[derive(Default)]
pub(super) struct Stewards(BTreeSet<Epoch>);

impl Stewards {
    pub(super) fn volume_is(&mut self, volume: &Volume) {
        self.0.extend(volume.attachment.iter().filter(|at| at.purpose.is_steward()).map(|at| at.epoch));
    }

    pub(super) fn asks_for_lease(&self, replica: ReplicaId, epoch: Epoch) -> Result<(), String> {
        match self.0.contains(&epoch) {
            true => Err(format!("the steward of epoch {epoch} asks replica {replica} for a lease")),
            false => Ok(()),
        }
    }

    pub(super) fn acknowledges(&self, ack: &Acknowledged<'_>) -> Result<(), String> {
        match self.0.contains(&Epoch(ack.epoch)) {
            true => Err(format!("the steward of epoch {} answers a client", ack.epoch)),
            false => Ok(()),
        }
    }
}
