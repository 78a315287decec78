//! What must hold, with one file for each property. Some are checked while the world runs, from the messages between
//! processes and the answers to clients; the others when everything is healed and quiet.

mod abandoned_writes_stay_behind;
mod acknowledged_is_on_a_majority;
pub(crate) mod backups_are_whole;
mod bounded_memory;
mod clean_is_complete;
pub(crate) mod clients_are_not_misled;
pub(crate) mod commits_wait_once;
pub(crate) mod copies_outlast_attachments;
pub(crate) mod damage_is_named;
mod ended_sessions_do_not_count;
mod exemptions;
mod fenced_is_shut_out;
mod fills_are_durable;
mod flushed_is_durable;
mod group_is_a_cut;
mod losses_are_explained;
mod mixed_copies_serve_nobody;
pub(crate) mod never_stalled;
mod no_amnesia;
mod no_disk_has_plain_data;
mod no_space_leak;
mod nothing_is_dropped_early;
pub(crate) mod only_failed_disks_end_nodes;
pub(crate) mod only_rot_damages;
pub(crate) mod overload_only_slows_down;
pub(crate) mod power_loss_is_noticed;
mod registrations_persist;
pub(crate) mod repairs_end;
pub(crate) mod replaced_writes_undo_nothing;
mod replicas_converge;
pub(crate) mod restores_are_pinned;
pub(crate) mod rolled_back_disks_stay_out;
mod single_writer;
pub(crate) mod slowness_is_explained;
mod snapshot_is_a_cut;
mod snapshots_never_change;
pub(crate) mod sources_are_inherited;
pub(crate) mod space_is_decided_early;
pub(crate) mod standbys_follow;
mod stewards_serve_nobody;
mod survivors_are_whole;
mod swaps_are_atomic;
pub(crate) mod turns_are_orderly;
pub(crate) mod turns_go_on;
mod versions_are_not_ahead;
mod volume;
mod volumes_are_isolated;
pub(crate) mod volumes_share_fairly;

pub(crate) use bounded_memory::{MemoryPeak, check as bounded_memory};
pub use exemptions::EXEMPTION;
pub(crate) use exemptions::exempt;
pub(crate) use no_amnesia::Rotten;
pub(crate) use no_space_leak::check as no_space_leak;
pub(crate) use space_is_decided_early::Refused;
pub(crate) use swaps_are_atomic::Swap;

use crate::queue::Nanos;
use crate::world::{NodeProcess, World};
use acknowledged_is_on_a_majority::Positions;
use backups_are_whole::Backups;
use clean_is_complete::LastWrites;
use ended_sessions_do_not_count::Counted;
use fills_are_durable::Fills;
use losses_are_explained::Harm;
use mixed_copies_serve_nobody::Mixed;
use no_amnesia::Memory;
use no_disk_has_plain_data::Keys;
use nothing_is_dropped_early::Copies;
use quoin_cluster::{Volume, VolumeStage};
use quoin_history::Operation;
use quoin_types::collections::HashMap;
use quoin_types::{BLOCK_BYTES, Epoch, Generation, NodeId, ReplicaId, ReplicaRole, SegmentId, Seq, VolumeId};
use quoin_wire::{Message, ResyncState};
use restores_are_pinned::Restores;
use sources_are_inherited::Contents;
use standbys_follow::Standbys;
use std::collections::BTreeMap;
use survivors_are_whole::Survivors;
use volume::VolumeObserver;
use volumes_are_isolated::Values;

/// The place of a write in its segment's stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Sent {
    segment: SegmentId,
    epoch: Epoch,
    seq: Seq,
}

/// The configurations of each segment, the latest last. A gateway uses one of them, not always the latest.
type Configurations = HashMap<SegmentId, Vec<(Generation, Vec<(ReplicaId, ReplicaRole)>)>>;
/// No gateway that can still acknowledge anything uses a configuration older than this many.
const CONFIGURATIONS_KEPT: usize = 6;

/// The configurations that a gateway has used in this attachment.
#[derive(Clone, Copy)]
struct Run<'a> {
    configurations: &'a Configurations,
    /// The generations, one for each segment, with the time until which it used them.
    ran: &'a [(Nanos, Vec<Generation>)],
}

impl Run<'_> {
    /// Whether a condition holds in any configuration of the segment that the gateway has used since a moment. What a
    /// gateway reaches in one configuration also counts in the next.
    fn any_since(
        &self,
        since: Nanos,
        segment: SegmentId,
        is_so: impl Fn(&[(ReplicaId, ReplicaRole)]) -> bool,
    ) -> bool {
        let known = self.configurations.get(&segment).map(Vec::as_slice).unwrap_or_default();
        let ran = self.ran.iter().filter(|(until, _)| *until >= since);
        let mut ran = ran.filter_map(|(_, generations)| generations.get(segment.index as usize));
        ran.any(|ran| known.iter().any(|(generation, members)| generation == ran && is_so(members)))
    }
}

/// An acknowledgement to a client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Acknowledged<'a> {
    pub(crate) volume: VolumeId,
    /// The epoch of the client's session, or the turn that has served the request.
    pub(crate) epoch: u64,
    /// When the client sent the request.
    pub(crate) start: Nanos,
    /// When the client was answered.
    pub(crate) end: Nanos,
    /// Registers with the values written to them.
    pub(crate) values: &'a [(u64, u64)],
    /// Whether the answer promises durability.
    pub(crate) durable: bool,
}

/// Sees all messages and answers, and never influences the processes.
#[derive(Default)]
pub(crate) struct Observer {
    pub(crate) volumes: BTreeMap<VolumeId, VolumeObserver>,
    pub(crate) values: Values,
    pub(crate) copies: Copies,
    pub(crate) harm: Harm,
    pub(crate) backups: Backups,
    restores: Restores,
    pub(crate) standbys: Standbys,
    segments: HashMap<ReplicaId, SegmentId>,
    configurations: Configurations,
    sent: HashMap<u64, Sent>,
    fills: Fills,
    last_writes: LastWrites,
    keys: Keys,
    contents: Contents,
    positions: Positions,
    counted: Counted,
    survivors: Survivors,
    memory: Memory,
    mixed: Mixed,
    problem: Option<String>,
}

impl Observer {
    pub(crate) fn new(rotten: Rotten) -> Self {
        Self { memory: Memory::new(rotten), ..Self::default() }
    }

    pub(crate) fn of(&mut self, volume: VolumeId) -> &mut VolumeObserver {
        self.volumes.entry(volume).or_default()
    }

    /// The segment of a replica that a gateway has opened.
    pub(crate) fn segment_of(&self, replica: ReplicaId) -> Option<SegmentId> {
        self.segments.get(&replica).copied()
    }

    /// Takes the first problem, if there is one.
    pub(crate) fn problem(&mut self) -> Option<String> {
        self.problem.take()
    }

    fn note(&mut self, result: Result<(), String>) {
        if let Err(problem) = result {
            self.problem.get_or_insert(problem);
        }
    }

    /// A gateway sends a message to a storage node.
    pub(crate) fn gateway_sends(&mut self, message: &Message, now: Nanos) {
        self.survivors.says(message);
        match message {
            Message::Open(open) => {
                self.segments.insert(open.replica, open.segment);
            }
            Message::Heartbeat(heartbeat) => {
                for (replica, epoch) in &heartbeat.replicas {
                    let Some(segment) = self.segment_of(*replica) else { continue };
                    let result = self.of(segment.volume).stewards.asks_for_lease(*replica, *epoch);
                    self.note(result);
                }
            }
            Message::Resync(order) if order.accepts_loss => {
                self.harm.gave_up.extend(self.segments.get(&order.replica).map(|segment| segment.volume));
            }
            Message::Distrust(order) => self.note(self.harm.distrusted(order.replica)),
            Message::Snapshot(snapshot) => {
                let Some(segment) = self.segment_of(snapshot.replica) else { return };
                self.of(segment.volume).windows.placed(snapshot.snapshot, now);
            }
            Message::Write(write) => {
                let Some(segment) = self.segment_of(write.replica) else { return };
                let sent = Sent { segment, epoch: write.epoch, seq: write.seq };
                if write.marks.lost != 0 {
                    let offset = self.of(segment.volume).eras.start_of(segment) + write.offset;
                    let result = self.harm.recorded_as_lost(segment.volume, offset, write.marks.lost);
                    self.note(result);
                }
                let plain = match self.keys.sent(segment, write.offset, &write.data) {
                    Ok(plain) => plain,
                    Err(problem) => return self.note(Err(problem)),
                };
                for block in plain.chunks(BLOCK_BYTES as usize) {
                    let value = u64::from_le_bytes(block[..8].try_into().unwrap_or_default());
                    if value != 0 {
                        if !self.was_sent(value) {
                            let result = self.of(segment.volume).turns.sends(value, write.epoch.0);
                            self.note(result);
                        }
                        // Only a fill sends old data in more blocks than the record of a log touches.
                        if *self.sent.entry(value).or_insert(sent) != sent && write.checksums.len() > 3 {
                            self.fills.sent(sent);
                        }
                        self.found_in(segment.volume, value);
                    }
                }
            }
            _ => {}
        }
    }

    /// A gateway reports that a clone is filled.
    pub(crate) fn reports_filled(&mut self, volume: VolumeId, epoch: Epoch) {
        let result = self.fills.reported((volume, epoch), &self.positions, &self.configurations);
        self.note(result);
    }

    /// A gateway ends an attachment, and says that this replica needs no steward.
    pub(crate) fn calls_clean(&mut self, replica: ReplicaId, epoch: Epoch) {
        let Some(segment) = self.segment_of(replica) else { return };
        let result = self.last_writes.are_on(replica, segment, epoch, &self.positions);
        self.note(result);
    }

    /// A value is read from a volume, or sent to one of its replicas.
    pub(crate) fn found_in(&mut self, volume: VolumeId, value: u64) {
        let result = self.values.found_in(volume, value);
        self.note(result);
    }

    /// A gateway receives a message from a storage node.
    pub(crate) fn gateway_receives(&mut self, gateway: usize, node: NodeId, message: &Message, now: Nanos) {
        self.counted.heard(gateway, node, message, &self.segments, &self.configurations);
        match message {
            Message::Positions(positions) => {
                positions.replicas.iter().for_each(|position| self.memory.heard(position));
            }
            Message::StartEpochReply(reply) if reply.result.is_ok() => {
                self.memory.heard_started(reply.replica, reply.epoch);
            }
            Message::ResyncReport(report) if report.state == ResyncState::Complete => {
                self.memory.heard_started(report.replica, report.epoch);
            }
            Message::OpenReply(reply) => {
                self.memory.heard_opened(reply);
                self.survivors.heard_opened(reply, now);
            }
            _ => {}
        }
    }

    /// A gateway's session with a storage node has ended.
    pub(crate) fn session_ended(&mut self, gateway: usize, node: NodeId) {
        self.counted.ended(gateway, node);
    }

    /// A storage node sends a message.
    pub(crate) fn node_sends(&mut self, process: &NodeProcess, message: &Message, now: Nanos) {
        let result = process.node.as_ref().map_or(Ok(()), |node| self.mixed.node_sends(node, message, now));
        self.note(result);
        self.copies.node_sends(message);
        match message {
            Message::Positions(positions) => {
                for position in &positions.replicas {
                    self.positions.told(position);
                    self.memory.told(position);
                }
            }
            Message::StartEpochReply(reply) if reply.result.is_ok() => {
                self.memory.started(reply.replica, reply.epoch);
                let check = |node| versions_are_not_ahead::check(node, reply.replica);
                self.note(process.node.as_ref().map_or(Ok(()), check));
            }
            Message::OpenReply(reply) => {
                let disk = process.node.as_ref().map(|node| node.identity().disk).unwrap_or_default();
                let result = self.memory.opened(reply, disk);
                self.note(result);
                self.positions.opened(reply);
            }
            _ => {}
        }
    }

    /// The managers' state is rebuilt. Its generations continue from the disks, so those that no disk has may come again.
    pub(crate) fn managers_are_lost(&mut self) {
        self.copies.forget_state();
        self.configurations.clear();
    }

    /// A replica's disk is reverted to an image.
    pub(crate) fn reverted(&mut self, replica: ReplicaId) {
        self.memory.forget(replica);
        self.harm.may_be_set_back = true;
    }

    /// A volume was salvaged from a copy that may have any of the writes that were answered since then, or none.
    pub(crate) fn salvaged(&mut self, volume: VolumeId, since: Nanos) {
        let history = &mut self.of(volume).history;
        let former = std::mem::take(history);
        former.lossy().iter().for_each(|epoch| history.push_lossy(*epoch));
        for operation in former.operations() {
            history.push(Operation { end_ns: operation.end_ns.filter(|end| *end <= since), ..*operation });
        }
    }

    /// A storage node has dropped a replica.
    pub(crate) fn node_dropped(&mut self, replica: ReplicaId) {
        let result = self.copies.dropped(replica);
        self.note(result);
    }

    /// Whether the write of this value was given a seq and sent to a storage node.
    fn was_sent(&self, value: u64) -> bool {
        self.sent.contains_key(&value)
    }

    /// A lossy attachment begins to serve clients. A2: the managers must have recorded it, because its replicas no
    /// longer show it afterwards.
    pub(crate) fn attachment_begins_lossy(&mut self, volume: VolumeId, epoch: Epoch) {
        if !self.of(volume).history.lossy().contains(&epoch.0) {
            self.note(Err(format!(
                "the lossy attachment of volume {volume} in epoch {epoch} began before the managers recorded it"
            )));
        }
    }

    /// The managers' state of a volume may have changed.
    pub(crate) fn volume_is(&mut self, volume: &Volume, now: Nanos) {
        if volume.stage() == VolumeStage::Deleting {
            return self.copies.forget(volume.id);
        }
        self.values.volume_is(volume);
        self.note(self.harm.volume_is(volume));
        let result = self.keys.volume_is(volume);
        self.note(result);
        let result = self.copies.volume_is(volume);
        self.note(result);
        self.of(volume.id).volume_is(volume, now);
        let result = self.survivors.volume_is(volume, now);
        self.note(result);
        for (index, segment) in (0..).zip(&volume.segments) {
            let id = SegmentId { volume: volume.id, index };
            let known = self.configurations.entry(id).or_default();
            if known.last().is_none_or(|(generation, _)| *generation < segment.generation) {
                let members: Vec<_> = segment.members().map(|(replica, role)| (replica.id, role)).collect();
                known.push((segment.generation, members.clone()));
                if known.len() > CONFIGURATIONS_KEPT {
                    known.remove(0);
                }
                self.counted.configured(id, &members, &self.configurations);
            }
        }
    }

    /// A gateway is about to answer a write, or a flush (which has no values). `ran` lists the generations that it has
    /// used.
    pub(crate) fn answers(
        &mut self,
        ack: &Acknowledged<'_>,
        is_flush: bool,
        ran: &[(Nanos, Vec<Generation>)],
    ) {
        let run = Run { configurations: &self.configurations, ran };
        let result = if is_flush {
            let unflushed = &mut self.volumes.entry(ack.volume).or_default().unflushed;
            unflushed.flushed(ack, run, &self.positions, &self.sent)
        } else {
            let sent = ack.values.iter().filter(|(register, _)| ack.durable && *register < 1 << 32);
            sent.filter_map(|(_, value)| self.sent.get(value)).for_each(|sent| self.copies.promised(sent));
            let whole = ack.values.iter().filter(|(register, _)| *register < 1 << 32);
            whole
                .filter_map(|(_, value)| self.sent.get(value))
                .for_each(|sent| self.last_writes.acknowledged(sent));
            let on_a_majority = self.positions.acknowledged(ack, run, &self.sent);
            on_a_majority.and_then(|()| self.counted.acknowledged(ack.values, &self.sent))
        };
        self.note(result);
    }

    /// A client has received the answer to a write or a flush.
    pub(crate) fn acknowledged(&mut self, ack: &Acknowledged<'_>, is_flush: bool) {
        let volume = self.of(ack.volume);
        let mut result = volume.stewards.acknowledges(ack);
        if !is_flush {
            result = result.and(volume.writers.acknowledged(ack));
            volume.unflushed.acknowledged(ack);
        }
        self.note(result.map_err(|problem| format!("volume {}: {problem}", ack.volume)));
    }
}

/// Checks the replicas, snapshots and history of every volume, once everything is quiet.
pub(crate) fn check_volumes(world: &mut World) -> Result<(), String> {
    if world.setup.has_keys {
        no_disk_has_plain_data::check(world)?;
    }
    let mut engines = replicas_converge::open_disks(world);
    let mut shown = Vec::new();
    for volume in world.managers.volumes().cloned().collect::<Vec<_>>() {
        let checked = replicas_converge::check(world, &mut engines, &volume).and_then(|mut snapshots| {
            world.observer.memory.check_members(&volume)?;
            if world.setup.has_sources {
                // The disks do not show what a snapshot inherits.
                return Ok(snapshots);
            }
            world.observer.of(volume.id).readings.check(&mut snapshots)?;
            world.observer.of(volume.id).check(&snapshots).map(|()| snapshots)
        });
        let snapshots = checked.map_err(|problem| format!("volume {}: {problem}", volume.id))?;
        shown.push((volume, snapshots));
    }
    if world.setup.has_sources {
        return sources_are_inherited::check(world, &mut engines);
    }
    group_is_a_cut::check(&world.observer, &shown)
}
