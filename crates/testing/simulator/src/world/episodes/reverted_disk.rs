//! C2, C8: a running node's disk is cloned, and later reverted to an image from the same start. The clone is refused. The
//! reverted disk never serves its old data or overwrites a newer copy: it catches up, or the volume waits.

use super::Subject;
use crate::queue::{MILLISECOND, SECOND};
use crate::run::{HEALING_MAX, step, until};
use crate::world::World;
use crate::world::nbd_client::Command;
use quoin_api::v1;
use quoin_cluster::Volume;
use quoin_cluster_manager::member::{Answer, Request};
use quoin_storage_node::agent;
use quoin_store::Engine;
use quoin_types::{BLOCK_BYTES, BootId, mark};
use std::sync::Arc;

impl World {
    pub(super) fn revert_a_disk(&mut self, subject: &Subject) -> Result<(), String> {
        let (id, reverted, other) = (subject.id, subject.nodes[0], subject.nodes[1]);
        let (is_pair, has_lagged) = (subject.nodes.len() == 2, self.fault_random.permille(600));
        self.start_a_clone(reverted)?;
        let (is_cold, seed) = (self.fault_random.one_in(2), self.fault_random.next());
        let disk = &self.nodes[reverted].disk;
        let image = if is_cold { disk.power_loss(seed) } else { disk.process_crash() };

        if has_lagged && !is_pair {
            self.stop_node(other);
        }
        self.write_all(subject)?;
        self.maybe_snapshot(subject, "after-image")?;
        let mut left_at = self.now;
        if has_lagged && is_pair {
            self.await_all_copies()?;
            left_at = self.stop_node(other);
            self.demand(id, Command::Write, 0, BLOCK_BYTES)?;
        } else if has_lagged || is_pair {
            // What was written since the last record is the window that remains.
            step(self, if has_lagged { 3 * SECOND } else { 14 * SECOND })?;
        } else {
            self.await_all_copies()?;
        }

        self.restart_gateways();
        if is_cold {
            self.lose_power(self.nodes[reverted].machine, MILLISECOND);
        }
        subject.nodes.iter().for_each(|node| _ = self.stop_node(*node));
        self.nodes[reverted].disk = image;
        self.observer.reverted(self.place_of(id, 0, 0, reverted).ok_or("the node has no copy")?.replica);
        self.resume_node(reverted);
        if is_pair && !has_lagged {
            // Its clients must wait, although it would be allowed to go on alone.
            self.workload.active = true;
            step(self, 8 * SECOND)?;
            self.workload.active = false;
        }
        self.resume_node(other);

        if has_lagged {
            until(self, HEALING_MAX, "a reverted disk is not noticed", |world| {
                world.managers.volume(id).is_some_and(Volume::has_been_set_back)
            })?;
            mark!("episode.reverted_disk_stops_its_volume");
        }
        match subject.nodes.get(2) {
            Some(newest) if has_lagged => self.resume_node(*newest),
            None if has_lagged => self.salvage(subject, other, left_at)?,
            _ => {}
        }
        self.read_all(subject)?;
        self.start_lost_nodes();
        self.await_all_copies()?;
        until(self, HEALING_MAX, "a volume that works is still said to be set back", |world| {
            !world.managers.volumes().any(Volume::has_been_set_back)
        })?;
        self.observer.harm.may_be_set_back = false;
        Ok(())
    }

    /// Another machine asks to start with a copy of a running node's disk.
    fn start_a_clone(&mut self, index: usize) -> Result<(), String> {
        let process = &self.nodes[index];
        let disk = Engine::look_at(Arc::new(process.disk.files().process_crash()), None)
            .map_err(|error| error.to_string())?;
        let own = v1::RegisterNodeRequest {
            name: process.name.clone(),
            instance: self.id_random.bytes_16().to_vec(),
            data_address: "clone".into(),
            admin_address: "-".into(),
            version: crate::world::VERSION.into(),
            capacity_bytes: process.capacity_bytes,
            ..Default::default()
        };
        match self.inquire(Request::RegisterNode(agent::ask_to_start(&own, &disk, BootId([0; 16]))))? {
            Some(Answer::Refused(_)) => Ok(()),
            answer => Err(format!("a clone of the running node {index} gets the answer {answer:?}")),
        }
    }
}
