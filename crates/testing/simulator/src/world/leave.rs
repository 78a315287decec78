//! A volume without clients for a while, a node that stays away until the end of the faults, and nodes that are drained.

use super::{Process, World};
use crate::faults::Fault;
use crate::queue::{MILLISECOND, Nanos};
use quoin_api::v1;
use quoin_cluster_manager::member::Request;
use quoin_types::VolumeId;

/// After this time, a stopped gateway is started again.
const STARTED_AGAIN: Nanos = 20 * MILLISECOND;

impl World {
    /// Disconnects a volume's clients for a while and stops their gateway in order, so that a steward has to finish any
    /// repairs (rule C4). The clients of that gateway's other volumes come back at once.
    pub(crate) fn leave_volume(&mut self, volume: VolumeId, away: Nanos) {
        self.send_clients_away(volume, self.now + away);
        for index in 0..self.gateways.len() {
            if self.gateways[index].export(volume).is_some() {
                let exports: Vec<_> = self.gateways[index].exports().collect();
                exports.into_iter().for_each(|export| self.release_volume(index, export.id));
                self.kill(Process::Gateway(index), STARTED_AGAIN);
            }
        }
    }

    /// Ends a node until everything is healed, so that the managers take it for gone for good. Does this to one node at
    /// most, and only if its copies can be rebuilt, or every volume may continue with one of two (rule C3).
    pub(crate) fn lose_node(&mut self, index: usize) {
        let is_lost = self.nodes.iter().any(|process| process.is_kept_down);
        let is_survivable =
            self.volumes.values().all(|volume| volume.setup.min_replicas == 1) || self.may_lose_disk(index);
        if is_lost || !is_survivable {
            return;
        }
        self.trace.line(self.now, || format!("node {index} does not come back"));
        self.kill(Process::Node(index), 0);
        self.nodes[index].is_kept_down = true;
    }

    /// Has a node drained for a while.
    pub(crate) fn drain_node(&mut self, index: usize, time: Nanos) {
        self.set_mode(index, v1::NodeMode::Draining);
        self.end_later(Fault::Drain, index, 0, time);
    }

    /// Lets a node get new copies again, and keep those that it has.
    pub(crate) fn open_node(&mut self, index: usize) {
        self.set_mode(index, v1::NodeMode::Open);
    }

    fn set_mode(&mut self, index: usize, mode: v1::NodeMode) {
        let name = self.nodes[index].name.clone();
        self.operate(Request::SetNodeMode(v1::SetNodeModeRequest { name, mode: mode.into() }));
    }

    /// Starts the nodes that were lost.
    pub(crate) fn start_lost_nodes(&mut self) {
        for index in 0..self.nodes.len() {
            if std::mem::replace(&mut self.nodes[index].is_kept_down, false) {
                self.kill(Process::Node(index), 0);
            }
        }
    }
}
