//! C3: one of two voters may continue alone only if it is not known to be shaken or mixed.

use crate::queue::{MILLISECOND, Nanos};
use quoin_cluster::Volume;
use quoin_types::collections::HashMap;
use quoin_types::{Epoch, ReplicaId, SegmentId};
use quoin_wire::{Message, OpenReply};

/// After this time, a gateway has reported what it knows to the managers.
const REPORTED_AFTER: Nanos = 200 * MILLISECOND;

/// The replicas that gateways know to be shaken or mixed, and the last voters of each segment.
#[derive(Default)]
pub(super) struct Survivors {
    suspect: HashMap<(ReplicaId, Epoch), Nanos>,
    voters: HashMap<SegmentId, Vec<ReplicaId>>,
}

impl Survivors {
    /// A gateway receives a replica's report to an `Open`.
    pub(super) fn heard_opened(&mut self, reply: &OpenReply, now: Nanos) {
        let Ok(report) = &reply.result else { return };
        if report.shaken || report.mixed {
            self.suspect.entry((reply.replica, reply.epoch)).or_insert(now);
        } else {
            self.suspect.remove(&(reply.replica, reply.epoch));
        }
    }

    /// A gateway starts the epoch on a replica, settles it, or has it resynced: it may be whole again.
    pub(super) fn says(&mut self, message: &Message) {
        let about = match message {
            Message::StartEpoch(start) => (start.replica, start.epoch),
            Message::Settle(settle) => (settle.replica, settle.epoch),
            Message::Resync(order) => (order.replica, order.epoch),
            _ => return,
        };
        self.suspect.remove(&about);
    }

    pub(super) fn volume_is(&mut self, volume: &Volume, now: Nanos) -> Result<(), String> {
        for (index, segment) in (0..).zip(&volume.segments) {
            let id = SegmentId { volume: volume.id, index };
            let voters: Vec<ReplicaId> = segment.voters().map(|replica| replica.id).collect();
            let before = self.voters.insert(id, voters.clone()).unwrap_or_default();
            let ([survivor], 2) = (voters.as_slice(), before.len()) else { continue };
            let known = self.suspect.get(&(*survivor, volume.epoch));
            if known.is_some_and(|since| now - since > REPORTED_AFTER) {
                return Err(format!("replica {survivor} continues alone, but may lack what both had"));
            }
        }
        Ok(())
    }
}
