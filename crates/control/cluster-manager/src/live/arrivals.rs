//! Decides between gateways at which clients of an unused volume arrive at the same time.
//!
//! A host with multipath logs in at all its portals at once. If one gateway served its login while another took the
//! volume, that session would break while the host scans it for disks, and Linux would never use that path.

use super::Live;
use quoin_cluster::{ClusterTime, Volume};
use quoin_types::{Epoch, GatewayId};

/// A client that no report counts yet.
#[derive(Debug)]
pub(super) struct Arrival {
    gateway: GatewayId,
    /// The volume's epoch at that time.
    epoch: Epoch,
    pub(super) at: ClusterTime,
}

impl Live {
    pub(crate) fn client_arrives(&mut self, volume: &Volume, gateway: GatewayId) {
        self.arrivals.insert(volume.id, Arrival { gateway, epoch: volume.epoch, at: self.now() });
    }

    /// The gateway that is about to attach the volume for a client, or has it and is about to report one.
    pub(crate) fn arriving_at(&self, volume: &Volume) -> Option<&GatewayId> {
        let arrival = self.arrivals.get(&volume.id)?;
        let is_current = arrival.epoch == volume.epoch && self.is_recent(arrival.at);
        is_current.then_some(&arrival.gateway)
    }
}
