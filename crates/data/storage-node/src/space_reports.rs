//! Tells the leader what each volume takes of this node's disk.
//!
//! Each heartbeat examines the next few copies, so that a round takes half a minute at most, and carries those whose
//! figures the leader lacks. The leader says since which heartbeat it has missed none. So a new leader, or one that
//! has missed a heartbeat, gets everything again in the next round, and at rest nothing is sent.

use crate::node::Node;
use quoin_api::v1::VolumeSpace;
use quoin_types::{ReplicaId, VolumeId};
use std::collections::BTreeMap;

/// How many heartbeats a round takes on a node with many copies.
const ROUND_HEARTBEATS: usize = 30;
/// Each heartbeat examines at least so many copies.
const COPIES_MIN: usize = 16;
/// A heartbeat takes no further volume once it has the figures of so many snapshots.
const SNAPSHOTS_MAX: usize = 20_000;

#[derive(Debug, Default)]
pub(crate) struct SpaceReports {
    /// What this round has not examined yet.
    rest: BTreeMap<VolumeId, Vec<ReplicaId>>,
    /// The sum so far, if the first volume of `rest` has too many copies for one heartbeat.
    partial: VolumeSpace,
    copies_per_heartbeat: usize,
    /// What was last sent for each volume, with the number of that heartbeat.
    sent: BTreeMap<VolumeId, (u64, VolumeSpace)>,
    /// The leader has all heartbeats from this one on.
    received_since: u64,
}

impl SpaceReports {
    /// The figures for the heartbeat with this number.
    pub(crate) fn next(&mut self, node: &Node, number: u64) -> BTreeMap<u64, VolumeSpace> {
        if self.rest.is_empty() {
            self.rest = node.copies_by_volume();
            self.sent.retain(|volume, _| self.rest.contains_key(volume));
            let copies: usize = self.rest.values().map(Vec::len).sum();
            self.copies_per_heartbeat = copies.div_ceil(ROUND_HEARTBEATS).max(COPIES_MIN);
        }
        let (mut news, mut examined, mut snapshots) = (BTreeMap::new(), 0, 0);
        while examined < self.copies_per_heartbeat
            && snapshots < SNAPSHOTS_MAX
            && let Some((volume, mut copies)) = self.rest.pop_first()
        {
            let later = copies.split_off(copies.len().min(self.copies_per_heartbeat));
            examined += copies.len();
            let space = node.add_space(std::mem::take(&mut self.partial), &copies);
            if !later.is_empty() {
                self.partial = space;
                self.rest.insert(volume, later);
                break;
            }
            let is_known =
                |(sent_in, sent): &(u64, VolumeSpace)| *sent_in >= self.received_since && *sent == space;
            if !self.sent.get(&volume).is_some_and(is_known) {
                snapshots += space.snapshots.len();
                news.insert(volume.0, space.clone());
                self.sent.insert(volume, (number, space));
            }
        }
        news
    }

    /// Takes the leader's `space_since`. A late reply of a former leader has a lower one.
    pub(crate) fn on_reply(&mut self, received_since: u64) {
        self.received_since = self.received_since.max(received_since);
    }
}
