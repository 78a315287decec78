//! C4: a steward has no clients, and takes no leases for which others would have to wait.

use super::Acknowledged;
use quoin_cluster::Volume;
use quoin_types::{Epoch, ReplicaId};
use std::collections::BTreeSet;

/// The epochs that were given to stewards.
#[derive(Default)]
pub(crate) struct Stewards(BTreeSet<Epoch>);

impl Stewards {
    pub(super) fn volume_is(&mut self, volume: &Volume) {
        self.0.extend(volume.attachment.iter().filter(|at| at.purpose.is_steward()).map(|at| at.epoch));
    }

    /// C6: rebuilt managers may give out an epoch again if no disk has promised it.
    pub(crate) fn forget_above(&mut self, promised: Epoch) {
        if self.0.last().is_some_and(|epoch| *epoch > promised) {
            quoin_types::mark!("steward.epoch_lost_in_rebuild");
        }
        self.0.retain(|epoch| *epoch <= promised);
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
