//! Decides which detached volumes need a steward because of damage (rules R3, C4).
//!
//! A storage node can only repair an extent through a gateway, and some volumes are never attached. Damage may be beyond
//! repair, so a steward is let go when it gets nowhere, and the next one comes much later, or when a node has returned.

use super::{Live, Presence};
use quoin_cluster::{State, Volume};
use quoin_types::{Moment, VolumeId};
use std::collections::BTreeMap;

/// For how many heartbeats an attempt goes on while the damage does not get less, and how many pass before the next.
const ATTEMPT: u32 = 30;
const PAUSE: u32 = 600;

/// The volumes with damage.
#[derive(Debug, Default)]
pub(super) struct Damage {
    volumes: BTreeMap<VolumeId, Mending>,
    nodes_online: usize,
}

#[derive(Clone, Copy, Debug)]
enum Mending {
    /// The fewest damaged extents so far in this attempt, and when it ends unless they get fewer.
    Attempt {
        fewest: u64,
        until: Moment,
    },
    Pause {
        until: Moment,
    },
}

impl Damage {
    /// Whether a volume should be attached, so that its damage can be repaired.
    pub(super) fn needs_gateway(&self, volume: VolumeId) -> bool {
        matches!(self.volumes.get(&volume), Some(Mending::Attempt { .. }))
    }

    /// All such volumes.
    pub(super) fn volumes<'a>(&self, state: &'a State) -> Vec<&'a Volume> {
        let ids = self.volumes.keys().filter(|id| self.needs_gateway(**id));
        ids.filter_map(|id| state.volumes().get(id)).collect()
    }
}

impl Live {
    /// Takes in what the storage nodes last reported.
    pub(super) fn look_at_damage(&mut self, state: &State, now: Moment) {
        let online = state.nodes().values().filter(|node| self.node_presence(node, now) == Presence::Online);
        let reports: Vec<_> = online.filter_map(|node| self.node_report(node)).collect();
        let mut damaged: BTreeMap<VolumeId, u64> = BTreeMap::new();
        for (volume, extents) in reports.iter().flat_map(|report| &report.damaged_volumes) {
            let sum = damaged.entry(VolumeId(*volume)).or_default();
            *sum = sum.saturating_add(*extents);
        }
        let (nodes_online, has_returned) = (reports.len(), reports.len() > self.damage.nodes_online);
        let next = |(id, extents): (VolumeId, u64)| {
            // A single copy has nothing to be repaired from.
            let volume = state.volumes().get(&id).filter(|volume| volume.settings.replicas > 1)?;
            let mending = match self.damage.volumes.get(&id).copied() {
                Some(pause @ Mending::Pause { until }) if now < until && !has_returned => pause,
                // Without an attachment, the attempt has not begun.
                Some(attempt @ Mending::Attempt { fewest, until })
                    if extents >= fewest && volume.attachment.is_some() =>
                {
                    if now < until {
                        attempt
                    } else {
                        Mending::Pause { until: now + self.interval * PAUSE }
                    }
                }
                _ => Mending::Attempt { fewest: extents, until: now + self.interval * ATTEMPT },
            };
            Some((id, mending))
        };
        self.damage = Damage { volumes: damaged.into_iter().filter_map(next).collect(), nodes_online };
    }
}
