//! What must hold, with one file for each property. Some are checked while the world runs, from the messages between
//! processes and the answers to clients; the others when everything is healed and quiet.

mod abandoned_writes_stay_behind;
mod acknowledged_is_on_a_majority;
mod bounded_memory;
mod ended_sessions_do_not_count;
mod fenced_is_shut_out;
mod flushed_is_durable;
mod linearizable;
pub(crate) mod never_stalled;
mod no_amnesia;
mod no_space_leak;
mod nothing_is_dropped_early;
mod registrations_persist;
pub(crate) mod repairs_end;
mod replicas_converge;
pub(crate) mod rolled_back_disks_stay_out;
mod single_writer;
mod snapshot_is_a_cut;
pub(crate) mod space_is_decided_early;
mod stewards_serve_nobody;
mod survivors_are_whole;
mod swaps_are_atomic;

pub(crate) use bounded_memory::{MemoryPeak, check as bounded_memory};
pub(crate) use linearizable::check as linearizable;
pub(crate) use no_amnesia::Rotten;
pub(crate) use no_space_leak::check as no_space_leak;
pub(crate) use replicas_converge::check as replicas_converge;
pub(crate) use space_is_decided_early::Refused;
pub(crate) use swaps_are_atomic::Swap;

use crate::queue::Nanos;
use crate::world::NodeProcess;
use abandoned_writes_stay_behind::AbandonedWrites;
use acknowledged_is_on_a_majority::Positions;
use ended_sessions_do_not_count::Counted;
use fenced_is_shut_out::Fences;
use flushed_is_durable::Unflushed;
use no_amnesia::Memory;
use nothing_is_dropped_early::Copies;
use quoin_cluster::Volume;
use quoin_history::History;
use quoin_types::Generation;
use quoin_types::collections::HashMap;
use quoin_types::{
    BLOCK_BYTES, Durability, Epoch, NodeId, ReplicaId, ReplicaRole, SegmentId, Seq, SnapshotId,
};
use quoin_wire::Message;
use registrations_persist::Registrations;
use single_writer::Writers;
use snapshot_is_a_cut::{Windows, Writes};
use std::collections::BTreeMap;
use stewards_serve_nobody::Stewards;
use survivors_are_whole::Survivors;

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
    /// The epoch of the client's session.
    pub(crate) epoch: u64,
    /// When the client sent the request.
    pub(crate) start: Nanos,
    /// When the client was answered.
    pub(crate) end: Nanos,
    /// Registers with the values written to them.
    pub(crate) values: &'a [(u64, u64)],
    /// Whether the request asked for durability.
    pub(crate) durable: bool,
}

/// Sees all messages and answers, and never influences the processes.
pub(crate) struct Observer {
    pub(crate) history: History,
    pub(crate) fences: Fences,
    pub(crate) copies: Copies,
    pub(crate) abandoned: AbandonedWrites,
    pub(crate) swaps: Vec<Swap>,
    pub(crate) registrations: Registrations,
    durability: Durability,
    segments: HashMap<ReplicaId, SegmentId>,
    configurations: Configurations,
    sent: HashMap<u64, Sent>,
    positions: Positions,
    unflushed: Unflushed,
    counted: Counted,
    writers: Writers,
    stewards: Stewards,
    survivors: Survivors,
    memory: Memory,
    windows: Windows,
    problem: Option<String>,
}

impl Observer {
    pub(crate) fn new(durability: Durability, rotten: Rotten) -> Self {
        Self {
            history: History::default(),
            fences: Fences::default(),
            copies: Copies::default(),
            abandoned: AbandonedWrites::default(),
            swaps: Vec::new(),
            registrations: Registrations::default(),
            durability,
            segments: HashMap::default(),
            configurations: HashMap::default(),
            sent: HashMap::default(),
            positions: Positions::default(),
            unflushed: Unflushed::default(),
            counted: Counted::default(),
            writers: Writers::default(),
            stewards: Stewards::default(),
            survivors: Survivors::default(),
            memory: Memory::new(rotten),
            windows: Windows::default(),
            problem: None,
        }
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
    pub(crate) fn gateway_says(&mut self, message: &Message, now: Nanos) {
        self.survivors.says(message);
        match message {
            Message::Open(open) => {
                self.segments.insert(open.replica, open.segment);
            }
            Message::Heartbeat(heartbeat) => {
                let result = self.stewards.asks_for_leases(heartbeat);
                self.note(result);
            }
            Message::Snapshot(snapshot) => self.windows.placed(snapshot.snapshot, now),
            Message::Write(write) => {
                let Some(segment) = self.segments.get(&write.replica).copied() else { return };
                let sent = Sent { segment, epoch: write.epoch, seq: write.seq };
                for block in write.data.chunks(BLOCK_BYTES as usize) {
                    let value = u64::from_le_bytes(block[..8].try_into().unwrap_or_default());
                    if value != 0 {
                        self.sent.entry(value).or_insert(sent);
                    }
                }
            }
            _ => {}
        }
    }

    /// A gateway receives a message from a storage node.
    pub(crate) fn gateway_hears(&mut self, gateway: usize, node: NodeId, message: &Message, now: Nanos) {
        self.counted.heard(gateway, node, message, &self.segments, &self.configurations);
        match message {
            Message::Positions(positions) => {
                positions.replicas.iter().for_each(|position| self.memory.heard(position));
            }
            Message::OpenReply(reply) => {
                self.memory.heard_opened(reply);
                self.survivors.heard_opened(reply, now);
            }
            _ => {}
        }
    }

    /// A gateway sends a client the acknowledgement of a write.
    pub(crate) fn gateway_acknowledges(&mut self, values: &[(u64, u64)]) {
        let result = self.counted.acknowledged(values, &self.sent);
        self.note(result);
    }

    /// A gateway's session with a storage node has ended.
    pub(crate) fn session_ended(&mut self, gateway: usize, node: NodeId) {
        self.counted.ended(gateway, node);
    }

    /// A storage node sends a message.
    pub(crate) fn node_says(&mut self, process: &NodeProcess, message: &Message) {
        self.copies.node_says(message);
        match message {
            Message::Positions(positions) => {
                for position in &positions.replicas {
                    self.positions.told(position);
                    self.memory.told(position);
                }
            }
            Message::StartEpochReply(reply) if reply.result.is_ok() => {
                self.memory.started(reply.replica, reply.epoch);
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
    pub(crate) fn attachment_begins_lossy(&mut self, epoch: Epoch) {
        if !self.history.lossy().contains(&epoch.0) {
            self.note(Err(format!(
                "the lossy attachment of epoch {epoch} began before the managers recorded it"
            )));
        }
    }

    /// The managers' state of the volume has changed.
    pub(crate) fn volume_is(&mut self, volume: &Volume, keep_outdated: bool, now: Nanos) {
        let result = self.copies.volume_is(volume, keep_outdated);
        self.note(result);
        self.stewards.volume_is(volume);
        self.fences.volume_is(volume, now);
        // Only a loss that users can learn of excuses a missing write, whether a steward found it or a client's gateway.
        if let Some(lossy) = volume.attachment.as_ref().filter(|attachment| attachment.lossy) {
            self.history.push_lossy(lossy.epoch.0);
        }
        let result = self.survivors.volume_is(volume, now);
        self.note(result);
        self.windows.volume_is(volume, now);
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

    /// Completes the history with the writes that initiators gave up, and checks what only initiators do.
    pub(crate) fn check_initiators(&mut self) -> Result<(), String> {
        self.abandoned.add_to(&mut self.history);
        swaps_are_atomic::check(&self.swaps, &self.history)?;
        self.registrations.check()
    }

    /// Checks the replicas that are members at the end.
    pub(crate) fn check_members(&self, volume: &Volume) -> Result<(), String> {
        self.memory.check_members(volume)
    }

    /// Checks snapshots by the values of their registers.
    pub(crate) fn snapshots_show(&self, shown: &BTreeMap<SnapshotId, Vec<(u64, u64)>>) -> Result<(), String> {
        if shown.is_empty() {
            return Ok(());
        }
        let writes = Writes::of(&self.history);
        shown.iter().try_for_each(|(id, values)| writes.judge(*id, values, &self.windows))
    }

    /// A gateway is about to answer a write, or a flush (which has no values). `ran` lists the generations that it has
    /// used.
    pub(crate) fn answers(
        &mut self,
        told: &Acknowledged<'_>,
        is_flush: bool,
        ran: &[(Nanos, Vec<Generation>)],
    ) {
        let run = Run { configurations: &self.configurations, ran };
        let result = if is_flush {
            self.unflushed.flushed(told, run, &self.positions, &self.sent)
        } else {
            let durable = told.durable || self.durability == Durability::WriteThrough;
            let sent = told.values.iter().filter(|(register, _)| durable && *register < 1 << 32);
            sent.filter_map(|(_, value)| self.sent.get(value)).for_each(|sent| self.copies.promised(sent));
            self.positions.acknowledged(told, durable, run, &self.sent)
        };
        self.note(result);
    }

    /// A client has received the answer to a write or a flush.
    pub(crate) fn acknowledged(&mut self, told: &Acknowledged<'_>, is_flush: bool) {
        let result = self.stewards.acknowledges(told);
        self.note(result);
        if !is_flush {
            let result = self.writers.acknowledged(told);
            self.note(result);
            self.unflushed.acknowledged(told);
        }
    }
}
