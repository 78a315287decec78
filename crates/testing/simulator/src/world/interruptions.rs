//! Crashes in the middle of work that is over too soon for chance to hit it often: folds (E7), and what the managers
//! have decided before all disks know of it (C6). They happen only in runs that have such faults anyway.

use super::{Event, Process, World};
use crate::faults::Kind;
use crate::queue::MILLISECOND;
use quoin_cluster::Volume;
use quoin_types::VolumeId;
use std::collections::BTreeMap;

/// How often, in a thousand, a tick that folds is interrupted.
const FOLDS_PERMILLE: u64 = 100;
/// The same for the appointment of a steward, and a new volume.
const STEWARDS_PERMILLE: u64 = 40;
const VOLUMES_PERMILLE: u64 = 300;

impl World {
    /// A node is about to tick. If it folds, it may crash at any stage of the records' way to the disk.
    pub(super) fn aim_at_fold(&mut self, index: usize) {
        let folds = self.nodes[index].node.as_ref().is_some_and(|node| node.engine().has_folding());
        if folds && !self.healed && !self.crashes().is_empty() && self.fault_random.permille(FOLDS_PERMILLE) {
            let mean = self.fault_random.pick(&[1, 20, 200]) * MILLISECOND;
            let event = Event::Interruption { node: index, incarnation: self.nodes[index].incarnation };
            self.queue.push(self.now + self.fault_random.wait(mean), event);
        }
    }

    pub(super) fn on_interruption(&mut self, index: usize, incarnation: u64) {
        if self.nodes[index].incarnation == incarnation && !self.healed {
            quoin_types::mark!("layers.fold_interrupted");
            self.interrupt_node(index);
        }
    }

    /// The managers' state has changed, and `before` has the volumes that were different. The managers may all be lost
    /// before the disks have heard of that.
    pub(super) fn aim_at_decision(&mut self, before: &BTreeMap<VolumeId, Volume>) {
        if self.healed || self.steady_since.is_none() || !self.setup.faults.contains(&Kind::LoseAllManagers) {
            return;
        }
        let aim = |volume: &Volume| match before.get(&volume.id) {
            None if self.observer.volumes.contains_key(&volume.id) => None,
            None => Some((VOLUMES_PERMILLE, 20 * MILLISECOND)),
            Some(old) => {
                let has_steward = volume.attachment.as_ref().is_some_and(|at| at.purpose.is_steward());
                (has_steward && old.epoch != volume.epoch).then_some((STEWARDS_PERMILLE, MILLISECOND))
            }
        };
        let found = self.managers.volumes().find_map(aim);
        if let Some((_, mean)) = found.filter(|(permille, _)| self.fault_random.permille(*permille)) {
            self.queue.push(self.now + self.fault_random.wait(mean), Event::ManagersLost);
        }
    }

    pub(super) fn on_managers_lost(&mut self) {
        if !self.healed && !self.is_between_rounds {
            self.lose_all_managers(20 * MILLISECOND);
        }
    }

    fn crashes(&self) -> Vec<Kind> {
        [Kind::KillNode, Kind::PowerNode]
            .into_iter()
            .filter(|kind| self.setup.faults.contains(kind))
            .collect()
    }

    /// Ends a node's process when its apply job has written everything and synced nothing.
    fn interrupt_node(&mut self, index: usize) {
        if let Some(job) = self.take_apply_job(index) {
            self.nodes[index].disk.while_losing_power(|| job.run());
        }
        let (crashes, away) = (self.crashes(), self.fault_random.wait(100 * MILLISECOND));
        match self.fault_random.pick(&crashes) {
            Kind::PowerNode => self.lose_power(self.nodes[index].machine, away),
            _ => self.kill(Process::Node(index), away),
        }
    }
}
