//! What the operator does when damage is left that no copy can repair: follows the advice of the status (rule L5). Lost
//! ranges are overwritten, rolled back or restored. Snapshots that have any are deleted, and their clones flattened.

use super::World;
use super::nbd_client::Command;
use super::promises::BEAT;
use crate::queue::{MILLISECOND, Nanos, SECOND};
use crate::run::{HEALING_MAX, is_in_sync, step, until};
use quoin_api::v1;
use quoin_cluster::{Snapshot, SnapshotState, Volume};
use quoin_cluster_manager::member::{Answer, Request};
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES, VolumeId, mark};

/// Damage that lasts this long is not being repaired. A node asks again for a repair after ten seconds.
const REPAIR_MAX: Nanos = 14 * SECOND;
/// How long any request may take while a majority of the copies is in reach, whatever damage they have.
const ANSWER_MAX: Nanos = 12 * SECOND;
/// The same with sources. A request may meet damage in two maps and then in the data, and waits for a repair each time.
const INHERITED_ANSWER_MAX: Nanos = 3 * ANSWER_MAX;
/// How often the operator looks at the lost ranges. Only some are listed at a time, and each flattened clone has its own.
const PASSES_MAX: u32 = 12;
/// In so many of them, the operator may go back to a snapshot or a backup.
const PASSES_WITH_ROLLBACKS: u32 = 2;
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
    fn find_losses(&mut self) -> Result<Vec<(VolumeId, v1::LostRange)>, String> {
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
        let mut lost = Vec::new();
        for pass in 0..PASSES_MAX {
            until(self, HEALING_MAX, "the operator gets no answer", |world| !world.operator_waits())?;
            lost = self.find_losses()?;
            if lost.is_empty() {
                return Ok(());
            }
            mark!("operator.gives_up_lost_blocks");
            for of_one in lost.chunk_by(|one, next| one.0 == next.0) {
                let ranges = Vec::from_iter(of_one.iter().map(|(_, range)| range));
                self.give_up_losses_of(of_one[0].0, &ranges, pass < PASSES_WITH_ROLLBACKS)?;
            }
            step(self, SECOND)?;
        }
        Err(format!("blocks stay lost although the advice is followed: {lost:?}"))
    }

    fn give_up_losses_of(
        &mut self,
        id: VolumeId,
        lost: &[&v1::LostRange],
        may_go_back: bool,
    ) -> Result<(), String> {
        let Some(volume) = self.managers.volume(id).cloned() else { return Ok(()) };
        let is_hit = |snapshot: &&Snapshot| lost.iter().any(|range| range.snapshots.contains(&snapshot.name));
        if !volume.is_primary() && !self.heals_by_itself(&volume) {
            self.open_closed_volumes();
            return until(self, HEALING_MAX, "the operator gets no answer", |world| !world.operator_waits());
        }
        if lost.iter().any(|range| range.live) && volume.is_primary() && self.volumes.contains_key(&id) {
            until(self, HEALING_MAX, "copies do not catch up while blocks are lost", |world| {
                is_in_sync(world, id)
            })?;
            let is_sound = |one: &&Snapshot| {
                one.state == SnapshotState::Ready && !one.hidden && one.source.is_none() && !is_hit(one)
            };
            let sound = volume.snapshots.iter().rfind(is_sound);
            if !(may_go_back && self.setup.has_sources && !self.setup.shared && self.go_back(id, sound)?) {
                for range in lost.iter().filter(|range| range.live) {
                    self.overwrite(id, range.offset, range.length)?;
                }
            }
        }
        volume.snapshots.iter().filter(is_hit).try_for_each(|snapshot| self.get_rid_of(&volume, snapshot))
    }

    /// Rolls a volume back to a sound snapshot, or restores it in place, or neither. Returns whether it did.
    fn go_back(&mut self, id: VolumeId, sound: Option<&Snapshot>) -> Result<bool, String> {
        let backup =
            self.newest_backup_of(id).filter(|_| self.setup.has_restores && self.fault_random.permille(600));
        let snapshot =
            sound.filter(|_| backup.is_none() && self.fault_random.permille(700)).map(|one| one.id.0);
        if backup.is_none() && snapshot.is_none() {
            return Ok(false);
        }
        self.rest_volume(id);
        step(self, 2 * BEAT)?;
        let to =
            v1::SnapshotRef { volume: self.volume_ref(id), id: snapshot.unwrap_or(0), ..Default::default() };
        let request =
            v1::RollBackRequest { to: vec![to], backup, accept_loss: vec![id.0], ..Default::default() };
        let is_accepted = matches!(self.inquire(Request::RollBack(request))?, Some(Answer::Reply(_)));
        // Stewards must be able to do it, too.
        if self.fault_random.one_in(2) {
            self.wake_volumes();
        }
        if is_accepted {
            match snapshot {
                Some(_) => mark!("operator.rolls_lost_blocks_back"),
                None => mark!("operator.restores_lost_blocks"),
            }
            let has_ended = |volume: &Volume| volume.rollback.is_none() && volume.source.is_none();
            until(self, 2 * HEALING_MAX, "going back does not end", |world| {
                world.managers.volume(id).is_some_and(has_ended)
            })?;
        }
        self.wake_volumes();
        if is_accepted {
            self.demand(id, Command::Read, 0, self.volumes[&id].setup.size_bytes())?;
        }
        Ok(is_accepted)
    }

    /// D3: a deleted snapshot stays while a volume or a snapshot inherits from it.
    fn get_rid_of(&mut self, volume: &Volume, snapshot: &Snapshot) -> Result<(), String> {
        let heirs = self.state().map(|state| Vec::from_iter(state.dependents(snapshot.id).cloned()));
        for heir in heirs.into_iter().flatten().filter(|heir| heir.id != volume.id) {
            mark!("operator.flattens_a_clone_with_lost_blocks");
            self.inquire(Request::FlattenVolume(v1::FlattenVolumeRequest {
                volume: self.volume_ref(heir.id),
            }))?;
            for earlier in heir.snapshots.iter().filter(|one| one.source.is_some()) {
                self.get_rid_of(&heir, earlier)?;
            }
        }
        self.delete_named_snapshots(volume.id, std::slice::from_ref(&snapshot.name))
    }

    pub(super) fn delete_named_snapshots(&mut self, id: VolumeId, names: &[String]) -> Result<(), String> {
        let Some(volume) = self.managers.volume(id).map(|volume| volume.name.clone()) else { return Ok(()) };
        for name in names {
            let request = v1::DeleteSnapshotRequest { volume: volume.clone(), name: name.clone() };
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
        let may_inherit = self.setup.has_sources && self.observer.harm.is_any();
        let answer_max = if may_inherit { INHERITED_ANSWER_MAX } else { ANSWER_MAX };
        let usual = std::mem::replace(&mut self.setup.client_timeout, 2 * answer_max);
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
            until(self, answer_max, &hangs, |world| world.clients[client].is_idle())?;
            if (self.workload.answered, self.workload.io_errors) != before {
                self.setup.client_timeout = usual;
                return Ok(self.workload.io_errors == before.1);
            }
            step(self, 100 * MILLISECOND)?;
        }
        Err(format!("no gateway carries out {command:?} at byte {offset} of volume {id}"))
    }
}
