//! C3, C9: there is no machine to spare, and one is away. Volumes are created and grown meanwhile. When it is back they
//! get all their copies, and keep their data while the next machine is away.

use super::Subject;
use crate::queue::SECOND;
use crate::run::{HEALING_MAX, step, until};
use crate::setup::VolumeSetup;
use crate::world::World;
use quoin_api::v1;
use quoin_cluster_manager::member::Request;

impl World {
    pub(super) fn do_without_a_machine(&mut self, subject: &Subject) -> Result<(), String> {
        let copies = subject.nodes.len();
        if copies == 2 {
            self.swap_servers_while_idle(subject)?;
        }
        self.stop_node(subject.nodes[0]);
        // In the other runs, the managers have not noticed yet.
        if self.fault_random.one_in(2) {
            step(self, 2 * SECOND)?;
        }
        let made = self.create_and_grow(subject)?;
        for volume in &made {
            self.write_all(volume)?;
            self.maybe_snapshot(volume, "meanwhile")?;
        }

        self.workload.active = self.fault_random.one_in(2);
        self.resume_node(subject.nodes[0]);
        step(self, SECOND)?;
        self.workload.active = false;
        until(self, HEALING_MAX, "the missing copies are not made", |world| {
            world.managers.volumes().all(|volume| volume.fewest_voters() == copies)
        })?;
        self.await_all_copies()?;

        self.stop_node(subject.nodes[1]);
        self.restart_gateways();
        made.iter().try_for_each(|volume| self.read_all(volume))?;
        self.start_lost_nodes();
        self.await_all_copies()
    }

    /// Both servers stop, one long after the other, and the first must be enough afterwards.
    fn swap_servers_while_idle(&mut self, subject: &Subject) -> Result<(), String> {
        self.send_clients_away(subject.id, self.now + 8 * SECOND);
        step(self, 2 * SECOND)?;
        self.stop_node(subject.nodes[0]);
        if self.fault_random.one_in(2) {
            self.restart_gateways();
        }
        step(self, 5 * SECOND)?;
        self.stop_node(subject.nodes[1]);
        self.resume_node(subject.nodes[0]);
        self.read_all(subject)?;
        self.start_lost_nodes();
        self.await_all_copies()
    }

    /// Doubles the volume's size, and creates another one like it. Returns both.
    fn create_and_grow(&mut self, subject: &Subject) -> Result<Vec<Subject>, String> {
        let setup = self.volumes[&subject.id].setup.clone();
        let size_bytes = 2 * subject.size_bytes;
        self.operate(Request::ResizeVolume(v1::ResizeVolumeRequest { name: setup.name.clone(), size_bytes }));
        self.create_volume(VolumeSetup { name: "meanwhile".to_owned(), segments: 2, ..setup }, 0);
        until(self, 10 * SECOND, "volumes wait for the absent machine", |world| {
            world.awaited_volumes.is_empty()
                && world.managers.volumes().all(|volume| volume.size_bytes == size_bytes)
        })?;
        // Clients learn the size when they connect.
        self.send_clients_away(subject.id, self.now + SECOND);
        Ok(self
            .volume_ids()
            .into_iter()
            .map(|id| Subject { id, size_bytes, nodes: subject.nodes.clone() })
            .collect())
    }
}
