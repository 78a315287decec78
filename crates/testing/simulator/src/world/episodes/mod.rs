//! Chains of faults that are too long for chance, with outcomes that can be checked exactly. An episode happens to the
//! first volume before the random faults begin, so all other operations then meet what it has left.

mod absent_machine;
mod dropped_write;
mod every_standing;
mod idle_volume;
mod lasting_fault;
mod lost_block;
mod reverted_disk;
mod salvage;

pub(crate) use every_standing::Case;

use super::nbd_client::Command;
use super::{Process, World};
use crate::queue::{MILLISECOND, Nanos};
use crate::run::{HEALING_MAX, at_rest, is_in_order, until};
use quoin_api::v1;
use quoin_cluster::SnapshotState;
use quoin_cluster_manager::member::Request;
use quoin_types::{EXTENT_BYTES, SnapshotId, VolumeId};
use serde::Deserialize;

/// An episode. Each has a file of its name, and draws its details from the seed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Episode {
    AbsentMachine,
    EveryStanding,
    IdleVolume,
    LastingFault,
    LostBlock,
    DroppedWrite,
    RevertedDisk,
    Salvage,
}

/// The volume of an episode. It begins with one segment.
#[derive(Clone)]
struct Subject {
    id: VolumeId,
    size_bytes: u64,
    /// The nodes of its copies, in random order.
    nodes: Vec<usize>,
}

impl World {
    pub(crate) fn play_episode(&mut self, episode: Episode) -> Result<(), String> {
        let volume = self.managers.volumes().next().ok_or("an episode needs a volume")?;
        let mut subject =
            Subject { id: volume.id, size_bytes: volume.size_bytes, nodes: self.voter_nodes(volume, 0) };
        let by = self.fault_random.index(subject.nodes.len());
        subject.nodes.rotate_left(by);
        self.workload.active = false;
        self.write_all(&subject)?;
        self.await_all_copies()?;
        match episode {
            Episode::AbsentMachine => self.do_without_a_machine(&subject),
            Episode::EveryStanding => self.try_a_standing(&subject),
            Episode::IdleVolume => self.harm_an_idle_volume(&subject),
            Episode::LastingFault => self.live_with_a_fault(&subject),
            Episode::LostBlock => self.lose_a_block(&subject),
            Episode::DroppedWrite => self.drop_a_write(&subject),
            Episode::RevertedDisk => self.revert_a_disk(&subject),
            Episode::Salvage => self.salvage_from_a_copy_that_is_behind(&subject),
        }?;
        self.workload.active = true;
        Ok(())
    }

    fn write_all(&mut self, subject: &Subject) -> Result<(), String> {
        self.demand(subject.id, Command::Write, 0, subject.size_bytes)
    }

    /// The volume's history shows in the end whether the data was right.
    fn read_all(&mut self, subject: &Subject) -> Result<(), String> {
        self.demand(subject.id, Command::Read, 0, subject.size_bytes)
    }

    fn any_extent(&mut self, subject: &Subject) -> u64 {
        self.fault_random.below(subject.size_bytes / EXTENT_BYTES)
    }

    fn await_all_copies(&mut self) -> Result<(), String> {
        until(self, HEALING_MAX, "the copies do not catch up", |world| is_in_order(world) && at_rest(world))
    }

    /// Takes a snapshot in every second run.
    fn maybe_snapshot(&mut self, subject: &Subject, name: &str) -> Result<Option<SnapshotId>, String> {
        if self.fault_random.one_in(2) {
            return Ok(None);
        }
        let (volume, name) = (self.volumes[&subject.id].setup.name.clone(), name.to_owned());
        self.operate(Request::CreateSnapshot(v1::CreateSnapshotRequest {
            volume,
            name: name.clone(),
            no_wait: true,
        }));
        let mut ready = None;
        until(self, HEALING_MAX, "a snapshot is not taken", |world| {
            let snapshot = world.managers.volume(subject.id).and_then(|volume| volume.snapshot_named(&name));
            ready = snapshot.filter(|one| one.state == SnapshotState::Ready).map(|one| one.id);
            ready.is_some()
        })?;
        Ok(ready)
    }

    /// Ends a node until it is resumed. Returns the time.
    pub(super) fn stop_node(&mut self, index: usize) -> Nanos {
        self.trace.line(self.now, || format!("node {index} is stopped"));
        self.kill(Process::Node(index), 0);
        self.nodes[index].is_kept_down = true;
        self.now
    }

    pub(super) fn resume_node(&mut self, index: usize) {
        self.trace.line(self.now, || format!("node {index} is resumed"));
        self.nodes[index].is_kept_down = false;
        self.kill(Process::Node(index), 0);
    }

    /// The next gateway knows nothing of what the copies have had.
    fn restart_gateways(&mut self) {
        (0..self.gateways.len()).for_each(|index| self.kill(Process::Gateway(index), 10 * MILLISECOND));
    }
}
