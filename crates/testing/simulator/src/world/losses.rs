//! What the operator does when damage is left that no copy can repair: overwrites the lost ranges, and deletes the
//! snapshots that have any (rule L5).

use super::World;
use super::nbd_client::Command;
use crate::queue::{MILLISECOND, Nanos, SECOND};
use crate::run::{HEALING_MAX, is_in_sync, step, until};
use quoin_api::v1;
use quoin_cluster_manager::member::Request;
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES, VolumeId, mark};

/// Damage that lasts this long is not being repaired. A node asks again for a repair after ten seconds.
const REPAIR_MAX: Nanos = 14 * SECOND;
/// How long any request may take while a majority of the copies is in reach, whatever damage they have.
const ANSWER_MAX: Nanos = 12 * SECOND;
/// How often the operator looks at the lost ranges, of which only some are listed at a time.
const PASSES_MAX: u32 = 8;
/// How often a request is repeated whose connection has ended.
const ATTEMPTS_MAX: u32 = 5;

impl World {
    pub(crate) fn damaged_extents(&self) -> usize {
        self.nodes.iter().filter_map(|process| process.node.as_ref()).map(|node| node.damaged_extents()).sum()
    }

    /// Waits until all damage is repaired, or none has been for a while. Returns whether any is left.
    fn await_repairs(&mut self) -> Result<bool, String> {
        let mut unchanged = (0, self.now);
        until(self, 2 * HEALING_MAX, "the damage keeps changing", |world| {
            let damaged = world.damaged_extents();
            if damaged != unchanged.0 {
                unchanged = (damaged, world.now);
            }
            damaged == 0 || world.now >= unchanged.1 + REPAIR_MAX
        })?;
        Ok(self.damaged_extents() > 0)
    }

    /// Waits for the repairs, and returns the ranges that are lost all the same.
    pub(crate) fn find_losses(&mut self) -> Result<Vec<(VolumeId, v1::LostRange)>, String> {
        let mut all = Vec::new();
        if self.await_repairs()? {
            for volume in self.managers.volumes().cloned().collect::<Vec<_>>() {
                for range in self.lost_ranges(volume.id)? {
                    self.observer.harm.lost(
                        &volume,
                        range.offset..range.offset + range.length,
                        self.setup.has_sources,
                    )?;
                    all.push((volume.id, range));
                }
            }
        }
        Ok(all)
    }

    /// Gives up what is lost. The clients must be idle.
    pub(crate) fn give_up_losses(&mut self) -> Result<(), String> {
        for _ in 0..PASSES_MAX {
            let lost = self.find_losses()?;
            if lost.is_empty() {
                return Ok(());
            }
            mark!("operator.gives_up_lost_blocks");
            until(self, HEALING_MAX, "copies do not catch up while blocks are lost", |world| {
                lost.iter().all(|(id, _)| is_in_sync(world, *id))
            })?;
            for (id, range) in lost {
                self.delete_named_snapshots(id, &range.snapshots)?;
                if range.live {
                    self.overwrite(id, range.offset, range.length)?;
                }
            }
            step(self, SECOND)?;
        }
        Err("blocks stay lost although they are overwritten".into())
    }

    pub(super) fn delete_named_snapshots(&mut self, id: VolumeId, names: &[String]) -> Result<(), String> {
        for name in names {
            let request = v1::DeleteSnapshotRequest {
                volume: self.volumes[&id].setup.name.clone(),
                name: name.clone(),
            };
            self.inquire(Request::DeleteSnapshot(request))?;
        }
        Ok(())
    }

    /// Writes or trims whole blocks.
    pub(super) fn overwrite(&mut self, id: VolumeId, offset: u64, length: u64) -> Result<(), String> {
        let command = self.fault_random.pick(&[Command::Write, Command::Write, Command::Trim]);
        self.demand(id, command, offset, length)
    }

    /// Makes requests for a range, which must all succeed.
    pub(super) fn demand(
        &mut self,
        id: VolumeId,
        command: Command,
        offset: u64,
        length: u64,
    ) -> Result<(), String> {
        for at in (offset..offset + length).step_by(EXTENT_BYTES as usize) {
            if !self.request(id, command, at, EXTENT_BYTES.min(offset + length - at))? {
                return Err(format!(
                    "a request fails that must succeed: {command:?} at byte {at} of volume {id}"
                ));
            }
        }
        Ok(())
    }

    /// Makes one durable request while the clients are idle. Returns whether it has succeeded, or got an I/O error. A
    /// length below a block's stands for a write to some part of that block.
    pub(super) fn request(
        &mut self,
        id: VolumeId,
        command: Command,
        offset: u64,
        length: u64,
    ) -> Result<bool, String> {
        let usual = std::mem::replace(&mut self.setup.client_timeout, 2 * ANSWER_MAX);
        for _ in 0..ATTEMPTS_MAX {
            // Clients that have waited too long have gone to different gateways.
            self.send_clients_to(id, self.wanted_gateway(id));
            let mut client = None;
            until(self, HEALING_MAX, "no client can connect", |world| {
                client = world.clients_of(id).find(|index| world.clients[*index].can_reach(offset + length));
                client.is_some() && world.clients_of(id).all(|index| world.clients[index].is_at_rest())
            })?;
            let (client, before) =
                (client.unwrap_or_default(), (self.workload.answered, self.workload.io_errors));
            match command {
                Command::Read => self.ask_read(client, offset, length, false),
                Command::Write if length < BLOCK_BYTES => self.ask_part(client, offset / BLOCK_BYTES, true),
                Command::Write => self.ask_write(client, offset, length, true, false),
                _ => self.ask_zero(client, command, offset, length, true, false),
            }
            let hangs = format!("a request hangs: {command:?} at byte {offset} is not answered");
            until(self, ANSWER_MAX, &hangs, |world| world.clients[client].is_idle())?;
            if (self.workload.answered, self.workload.io_errors) != before {
                self.setup.client_timeout = usual;
                return Ok(self.workload.io_errors == before.1);
            }
            step(self, 100 * MILLISECOND)?;
        }
        Err(format!("no gateway carries out {command:?} at byte {offset} of volume {id}"))
    }
}
