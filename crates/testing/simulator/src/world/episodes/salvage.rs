//! D2, A6: a copy is behind or catching up when all others are lost, and the volume is salvaged from it. The others
//! return later, with a longer history.

use super::Subject;
use crate::queue::{MILLISECOND, Nanos, SECOND};
use crate::run::{HEALING_MAX, step, until};
use crate::world::World;
use quoin_api::v1::{self, SalvageLoss};
use quoin_cluster_manager::member::{Answer, Reply, Request};
use quoin_types::mark;

/// How often the operator tries a salvage. It is refused until the managers have noticed the loss.
const ATTEMPTS_MAX: u32 = 30;

impl World {
    pub(super) fn salvage_from_a_copy_that_is_behind(&mut self, subject: &Subject) -> Result<(), String> {
        let (id, survivor) = (subject.id, subject.nodes[0]);
        let good = self.maybe_snapshot(subject, "good")?;
        self.await_all_copies()?;
        let left_at = self.stop_node(survivor);
        self.write_all(subject)?;
        self.maybe_snapshot(subject, "missed")?;
        self.workload.active = true;
        let time = self.fault_random.below(SECOND / 2);
        step(self, time)?;
        self.workload.active = self.fault_random.one_in(2);
        if self.fault_random.permille(800) {
            self.restart_gateways();
            self.resume_node(survivor);
            let replica = self.place_of(id, 0, 0, survivor).ok_or("the node has no copy")?.replica;
            until(self, HEALING_MAX, "a copy does not begin to catch up", |world| {
                let node = world.nodes[survivor].node.as_ref();
                node.is_some_and(|node| node.contents_of(&[replica.0]).iter().any(|contents| contents.mixed))
            })?;
            let time = self.fault_random.below(1_200 * MILLISECOND);
            step(self, time)?;
        }
        self.workload.active = false;
        subject.nodes[1..].iter().for_each(|node| _ = self.stop_node(*node));
        if self.nodes[survivor].is_kept_down {
            self.resume_node(survivor);
        }
        self.salvage(subject, survivor, left_at)?;
        self.read_all(subject)?;
        // The random operations would write first, and so hide most of what a rollback could miss.
        if let Some(good) = good.filter(|_| self.setup.has_sources) {
            self.send_clients_away(id, self.now + SECOND);
            step(self, SECOND / 2)?;
            self.roll_back_volume(id, good);
            step(self, SECOND)?;
            self.read_all(subject)?;
        }
        self.start_lost_nodes();
        Ok(())
    }

    /// Salvages the volume, which must continue from this node. That has all writes that were answered until `left_at`.
    pub(super) fn salvage(&mut self, subject: &Subject, node: usize, left_at: Nanos) -> Result<(), String> {
        let mut accepted = None;
        for _ in 0..ATTEMPTS_MAX {
            let request =
                v1::SalvageVolumeRequest { volume: self.volume_ref(subject.id), accepted: accepted.clone() };
            let Some(Answer::Reply(Reply::SalvageVolume(plan))) =
                self.inquire(Request::SalvageVolume(request))?
            else {
                accepted = None;
                step(self, SECOND / 2)?;
                continue;
            };
            // The best copy may be on a node that is just starting.
            if plan.sources.iter().any(|source| source.node != self.nodes[node].name) {
                step(self, SECOND / 2)?;
                continue;
            }
            if accepted.replace(plan.clone()).is_none() {
                continue;
            }
            if plan.sources.iter().any(|source| source.loss() == SalvageLoss::Mixed) {
                mark!("episode.salvaged_from_a_mixed_copy");
            }
            if plan.sources.iter().any(|source| source.loss() != SalvageLoss::Nothing) {
                self.observer.salvaged(subject.id, left_at);
            }
            return Ok(());
        }
        Err(format!("volume {} cannot be salvaged from node {node}", subject.id))
    }
}
