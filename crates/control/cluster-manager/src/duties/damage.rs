//! Decides which detached volumes need a steward because of damage (rules R3, C4).
//!
//! A storage node can only repair an extent through a gateway, and some volumes are never attached. Damage may be beyond
//! repair, so an attempt ends when it makes no progress. The next one starts much later, or when a node has returned.

use super::{Duty, note};
use crate::findings::damage::{Damage, Stage};
use crate::live::Presence;
use crate::view::View;
use quoin_cluster::Command;
use quoin_types::VolumeId;
use std::collections::BTreeMap;

/// For how many heartbeats an attempt continues without progress.
const ATTEMPT: u32 = 30;
/// How many heartbeats pass before the next attempt.
const PAUSE: u32 = 600;

impl Damage {
    /// Records an event for each volume that has lost blocks, once for as long as it has damage.
    fn note_losses(&mut self, view: View<'_>, damaged: &BTreeMap<VolumeId, u64>) -> Vec<Command> {
        self.with_lost_blocks.retain(|id| damaged.contains_key(id));
        let unnoted = damaged.keys().filter(|id| !self.with_lost_blocks.contains(id));
        let volumes = unnoted.filter_map(|id| view.state.volumes().get(id));
        let lost: Vec<_> = volumes.filter(|volume| !view.lost_ranges(volume).is_empty()).collect();
        self.with_lost_blocks.extend(lost.iter().map(|volume| volume.id));
        let text =
            |name| format!("volume {name} has blocks that no copy in reach can supply; reading them fails");
        lost.iter().map(|volume| note("blocks_lost", &volume.name, text(&volume.name))).collect()
    }
}

impl Duty for Damage {
    fn run(&mut self, view: View<'_>) -> Vec<Command> {
        let View { state, live, .. } = view;
        let online = state.nodes().values().filter(|node| live.node_presence(node) == Presence::Online);
        let reports: Vec<_> = online.filter_map(|node| live.node_report(node)).collect();
        let mut damaged: BTreeMap<VolumeId, u64> = BTreeMap::new();
        for (volume, extents) in reports.iter().flat_map(|report| &report.damaged_volumes) {
            let sum = damaged.entry(VolumeId(*volume)).or_default();
            *sum = sum.saturating_add(*extents);
        }
        let notes = self.note_losses(view, &damaged);
        let (now, has_node_returned) = (live.now(), reports.len() > self.nodes_online);
        let next = |(id, extents): (VolumeId, u64)| {
            // A single copy has nothing to be repaired from.
            let volume = state.volumes().get(&id).filter(|volume| volume.settings.replicas > 1)?;
            // Without an attachment, the attempt has not begun.
            let stands_still = |last| extents >= last && volume.attachment.is_some();
            let stage = match self.volumes.get(&id).copied() {
                Some(pause @ Stage::Pause { until }) if now < until && !has_node_returned => pause,
                Some(Stage::Attempt { last, until }) if stands_still(last) && now < until => {
                    Stage::Attempt { last: extents, until }
                }
                Some(Stage::Attempt { last, .. }) if stands_still(last) => {
                    Stage::Pause { until: now.after(live.interval() * PAUSE) }
                }
                _ => Stage::Attempt { last: extents, until: now.after(live.interval() * ATTEMPT) },
            };
            Some((id, stage))
        };
        (self.volumes, self.nodes_online) = (damaged.into_iter().filter_map(next).collect(), reports.len());
        notes
    }
}
