//! The core of a gateway: its volumes, and its sessions with storage nodes. It uses no socket, clock or thread. Events
//! come in and [`Output`]s go out, so that the simulator runs the code that ships.
//!
//! Create it with [`Core::new`], and call [`Core::attach`] for each volume. Pass on what storage nodes send with the
//! `on_…` functions, and clients' requests with [`Core::submit`]. After each batch of calls, carry out
//! [`Core::outputs`], and set the timer for [`Core::tick`] to [`Core::next_tick`].

mod backlog;
mod buffers;
mod exports;
mod figures;
mod freezes;
mod limits;
mod links;
mod memory;
mod meter;
mod nearby;
mod pauses;
mod pieces;
mod reply;
mod report;
mod snapshots;
mod sources;
mod status;
mod traffic;
mod turns;
mod view;
mod volume;

pub use buffers::Buffers;
pub use freezes::{FreezeReport, FreezeView, Freezer};
pub use limits::HeldBack;
pub use links::CONNECT_MAX;
pub use memory::Budget;
pub use pauses::{GroupOrder, Pause};
pub use quoin_replication::reader::{Located, Location, SizedSnapshot, SnapshotRef};
pub use reply::{ANSWER_BYTES_MIN, ClientOperation, Reply, StatusExtent, Ticket};
pub use report::{ReplicaStatus, SegmentStatus, VolumeReport};
pub(crate) use turns::Waiting;
pub use turns::{LONG_WAIT_FOR_TURN, Published, Yielded};
pub use view::{View, ViewedVolume};
pub use volume::{
    Attachment, ComparisonOrder, ComparisonReport, Encryption, FillReport, Reached, SourceKey, SourceSpec,
    VolumeSpec,
};

use exports::{Asker, Exports};
use links::LinkTable;
use memory::Account;
use quoin_api::measured::Period;
use quoin_api::v1::Measured;
use quoin_cipher::Cipher;
use quoin_nbd::freeze::Order;
use quoin_replication::Timing;
use quoin_replication::flow::Traffic;
use quoin_replication::reader::Reader;
use quoin_replication::writer::{Failure, Links, Segment};
use quoin_types::collections::HashMap;
use quoin_types::{Epoch, InstanceId, IoLimits, Moment, NodeId, ReplicaId, SnapshotId, VolumeId, WrappedKey};
use quoin_wire::{ChangesReply, DiskFault, Message};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use turns::SharedVolume;
use view::LastView;
use volume::Volume;

/// What the shell must do.
#[derive(Debug)]
pub enum Output {
    /// Keep a session with the storage node at this address. Call [`Core::on_session_up`] whenever one is ready.
    Connect(NodeId, String),
    /// Send a message to a node in the current session.
    Send(NodeId, Message),
    /// End the session with a node that does not answer, and begin a new one.
    Disconnect(NodeId, &'static str),
    /// Stop trying to connect to a node. It has no session, and nothing needs one.
    Abandon(NodeId),
    /// Answer a client.
    Reply(Ticket, Result<Reply, Failure>),
    /// The volume now belongs to another gateway: disconnect its clients.
    Fenced(VolumeId),
    /// Accepted writes may be missing in this attachment (rule A2). Before anything else is answered, disconnect the
    /// clients that were told that it continues an earlier one.
    Lossy(VolumeId),
    /// The volume has grown to this size, in bytes: tell its clients.
    Resized(VolumeId, u64),
    /// Ask the managers once where a snapshot is, and pass their answer to [`Core::on_located`]. If there is none, do
    /// nothing: this comes again.
    Locate(SnapshotRef),
    /// A steward needs these keys. Unwrap them, and call [`Core::unlock`] with those that could be.
    Unwrap(VolumeId, Vec<WrappedKey>),
    /// Send an order to a client that has offered to freeze. With `None`, disconnect it.
    Freezer(Freezer, Option<Order>),
    /// Requests wait for a shared volume. Make one attempt to attach it for
    /// [`AttachFor::Turn`](crate::control::AttachFor::Turn), and then call [`Core::on_asked_for_turn`].
    AskForTurn(VolumeId),
    /// After the other outputs, call [`Connections::on_turn_ready`](crate::connections::Connections::on_turn_ready).
    TurnReady(VolumeId),
    /// After the messages to the storage nodes, send [`Control::detach_request`](crate::control::Control::detach_request).
    Yielded(Yielded),
}

/// One gateway.
#[derive(Debug)]
pub struct Core {
    instance: InstanceId,
    timing: Timing,
    retained_bytes_max: usize,
    /// Above this, the shell takes no further requests for a volume.
    in_flight_bytes_max: usize,
    budget: Budget,
    /// The requests of attachments that have ended.
    former_totals: Measured,
    links: LinkTable,
    buffers: Buffers,
    volumes: HashMap<VolumeId, Volume>,
    /// Between its turns, a shared volume is not among `volumes`, unless this gateway is its steward.
    shared: HashMap<VolumeId, SharedVolume>,
    routes: HashMap<ReplicaId, (VolumeId, usize)>,
    /// Reads snapshots over the same links.
    reader: Reader<Asker>,
    exports: Exports,
    /// The last epoch of each volume for which this gateway was the steward. An older view must not start it again.
    stewarded: HashMap<VolumeId, Epoch>,
    view: LastView,
    /// The volumes that may have something in flight. The others get a tick only at `tick_all_at`.
    awake: BTreeSet<VolumeId>,
    tick_all_at: Moment,
    /// The volumes that may have a use for more credit.
    backlogged: BTreeSet<VolumeId>,
    /// The volumes whose replicas on a node have just promised their epoch. They do not wait for the next heartbeat.
    lack_leases: BTreeSet<(NodeId, VolumeId)>,
    heartbeat_at: Moment,
    /// Whether something may be in flight. Set whenever work may start, and recomputed by each tick.
    busy: bool,
    was_busy_at_tick: bool,
    /// Whether clients have sent any request since the last heartbeat.
    had_requests: bool,
    /// Whether clients are idle and no replica needs repair. Determined by each heartbeat, and cleared when that ends.
    calm: bool,
    outputs: Vec<Output>,
}

impl Core {
    /// Creates a gateway without volumes. `instance` must be new for each process (rule W4).
    pub fn new(instance: InstanceId, retained_bytes_max: usize, timing: Timing) -> Self {
        Self {
            instance,
            timing,
            retained_bytes_max,
            in_flight_bytes_max: usize::MAX,
            budget: Budget::default(),
            former_totals: Measured::default(),
            links: LinkTable::new(instance),
            buffers: Buffers::default(),
            volumes: HashMap::default(),
            shared: HashMap::default(),
            routes: HashMap::default(),
            reader: Reader::new(timing),
            exports: Exports::default(),
            stewarded: HashMap::default(),
            view: LastView::default(),
            awake: BTreeSet::new(),
            tick_all_at: Moment::ZERO,
            backlogged: BTreeSet::new(),
            lack_leases: BTreeSet::new(),
            heartbeat_at: Moment::ZERO,
            busy: false,
            was_busy_at_tick: false,
            had_requests: false,
            calm: false,
            outputs: Vec::new(),
        }
    }

    /// Sets the memory for the data of encrypted volumes.
    #[must_use]
    pub fn with_buffers(self, buffers: Buffers) -> Self {
        Self { buffers, ..self }
    }

    /// Says above how many [bytes in flight](Core::in_flight_bytes) the clients of a volume have to wait.
    #[must_use]
    pub fn with_in_flight_max(self, in_flight_bytes_max: usize) -> Self {
        Self { in_flight_bytes_max, ..self }
    }

    /// Sets the memory that it shares with the other cores of the process.
    #[must_use]
    pub fn with_budget(self, budget: Budget) -> Self {
        Self { budget, ..self }
    }

    /// The id of this process.
    pub fn instance(&self) -> InstanceId {
        self.instance
    }

    /// Begins an attachment. A former one of the same volume must have ended, unless this gateway was only its steward.
    /// An encrypted volume takes no requests before [`Core::unlock`].
    pub fn attach(&mut self, spec: VolumeSpec, attachment: Attachment, now: Moment) {
        self.busy = true;
        let id = spec.id;
        self.forget(id);
        if attachment.purpose.is_steward() {
            self.stewarded.insert(id, attachment.epoch);
        }
        let mut volume = Volume::new(
            spec,
            attachment,
            self.instance,
            self.retained_bytes_max,
            self.timing,
            &self.buffers,
            now,
        );
        volume.is_turn = !attachment.purpose.is_steward() && self.shared.contains_key(&id);
        let all = volume.segments().map(|segment| segment.voters().map(|voter| voter.node).collect());
        let members: Vec<(usize, Vec<NodeId>)> = all.enumerate().collect();
        self.volumes.insert(id, volume);
        self.awake.insert(id);
        self.links.accounts.insert(id, Account::new(&self.budget));
        self.add_members(id, &members, now);
        self.collect(id, now);
        self.follow_earlier_view(id, attachment, now);
    }

    /// Takes the managers' signed grant for an attachment, before that begins, and whenever there is a newer one.
    /// `revision` is that of the managers' state that it was made from.
    pub fn set_grant(&mut self, id: VolumeId, epoch: Epoch, revision: u64, signed: &[u8]) {
        self.links.set_grant(id, epoch, revision, signed);
    }

    /// Gives an encrypted volume its data keys. It stays locked if one is missing.
    pub fn unlock(&mut self, id: VolumeId, ciphers: &[Cipher]) {
        if let Some(volume) = self.volumes.get_mut(&id) {
            volume.unlock(ciphers);
        }
    }

    /// Whether an attached volume is encrypted.
    pub fn is_encrypted(&self, id: VolumeId) -> bool {
        self.volumes.get(&id).is_some_and(Volume::is_encrypted) || !self.kept_ciphers(id).is_empty()
    }

    /// Ends an attachment: unanswered requests fail, and leases are given back. A shared volume loses its clients
    /// even between turns.
    pub fn detach(&mut self, id: VolumeId, now: Moment) {
        if self.is_between_turns(id) {
            self.outputs.push(Output::Fenced(id));
            self.forget_shared(id);
        } else {
            self.end_attachment(id, now);
        }
    }

    fn end_attachment(&mut self, id: VolumeId, now: Moment) {
        let Some(volume) = self.volumes.get_mut(&id) else { return };
        volume.release(self.instance, &mut self.links);
        volume.fence();
        self.collect(id, now);
        self.forget(id);
    }

    /// Whether the volume is attached for clients.
    pub fn is_attached(&self, id: VolumeId) -> bool {
        self.attachment(id).is_some_and(|attachment| !attachment.purpose.is_steward())
    }

    /// The volume's attachment. If it turns out to be lossy, it is unbroken only since its own epoch.
    pub fn attachment(&self, id: VolumeId) -> Option<Attachment> {
        self.volumes.get(&id).map(Volume::attachment)
    }

    /// Whether no earlier attachment can acknowledge a write any more (rule A1). An iSCSI login waits for this.
    /// Otherwise its initiator could leave a write here and return to the former gateway, and that write would later
    /// undo newer ones.
    pub fn is_sole_writer(&self, id: VolumeId) -> bool {
        self.volumes.get(&id).is_some_and(|volume| volume.is_sole_writer())
    }

    /// The size of an attached volume, in bytes.
    pub fn size_bytes(&self, id: VolumeId) -> Option<u64> {
        let shared = self.shared.get(&id).map(|shared| shared.size_bytes);
        shared.or_else(|| self.volumes.get(&id).map(Volume::size_bytes))
    }

    /// Applies a new description of an attached volume: it has grown, or the configurations of its segments have
    /// changed.
    pub fn update(&mut self, spec: &VolumeSpec, now: Moment) {
        let Some(volume) = self.volumes.get_mut(&spec.id) else { return };
        let former_bytes = volume.size_bytes();
        let former: Vec<_> = volume.replicas().collect();
        if let Some(added) = volume.update(spec, now, &mut self.links) {
            self.busy = true;
            if volume.size_bytes() != former_bytes {
                self.outputs.push(Output::Resized(spec.id, volume.size_bytes()));
            }
            for replica in former {
                self.routes.remove(&replica);
            }
            self.add_members(spec.id, &added, now);
            self.collect(spec.id, now);
        }
    }

    /// Sets the snapshots that the cluster managers want taken in this attachment: always the complete list. Each is
    /// placed once, in all segments at the same time, as soon as these have started the epoch (rules N1, N2).
    /// [`VolumeReport::snapshots`] reports it when it is durable.
    pub fn place_snapshots(&mut self, id: VolumeId, taking: &[SnapshotId], now: Moment) {
        if let Some(volume) = self.volumes.get_mut(&id) {
            volume.want_snapshots(taking);
            self.collect(id, now);
        }
    }

    /// A storage node has this address now.
    pub fn on_address(&mut self, node: NodeId, address: &str) {
        if self.links.set_address(node, address) {
            self.volumes.values_mut().for_each(|volume| volume.set_address(node, address));
            self.outputs.push(Output::Connect(node, address.into()));
        }
    }

    /// A session with a storage node is ready. `local`: the connection shows that the node is on this machine.
    pub fn on_session_up(&mut self, node: NodeId, local: bool, now: Moment) {
        self.busy = true;
        self.links.session_up(node, local, now);
        self.reader.on_session_up(node, local, now);
        self.set_window_of_reader(node);
        self.collect_reader(now);
        for id in self.volume_ids() {
            if let Some(volume) = self.volumes.get_mut(&id) {
                volume.session_up(node, now, &mut self.links);
            }
            self.collect(id, now);
        }
        self.heartbeat_at = now;
    }

    /// The session with a storage node has ended.
    pub fn on_session_down(&mut self, node: NodeId, now: Moment) {
        self.busy = true;
        self.calm = false;
        self.links.session_down(node);
        self.reader.on_session_down(node, now);
        self.collect_reader(now);
        for id in self.volume_ids() {
            if let Some(volume) = self.volumes.get_mut(&id) {
                volume.session_down(node, now, &mut self.links);
            }
            self.collect(id, now);
        }
    }

    /// A message has arrived from a storage node.
    pub fn on_message(&mut self, node: NodeId, message: Message, now: Moment) {
        self.links.note_message(node, &message, now);
        match message {
            Message::Positions(positions) => {
                let more_credit = self.links.set_credit(node, &positions);
                for position in &positions.replicas {
                    self.with_segment(position.replica, now, |segment, links| {
                        segment.on_position(position, now, links);
                    });
                }
                if more_credit {
                    self.credit_changed(node, now);
                }
            }
            Message::ReadReply(reply) => {
                self.with_segment(reply.replica, now, |segment, links| {
                    segment.on_read_reply(reply, now, links);
                });
                self.link_moved(node, now);
            }
            Message::BlockStatusReply(reply) => {
                self.with_segment(reply.replica, now, |segment, links| {
                    segment.on_block_status_reply(reply, now, links);
                });
            }
            Message::HeartbeatReply(reply) => {
                self.on_disk_fault(node, reply.disk_fault);
                let sent_at = Moment::from_nanos(reply.stamp);
                for (replica, epoch) in reply.granted {
                    if self.epoch_of(replica) == Some(epoch) {
                        self.with_segment(replica, now, |segment, links| {
                            segment.on_lease(replica, sent_at, now, links);
                        });
                    }
                }
                self.set_window_of_reader(node);
                self.link_moved(node, now);
            }
            Message::OpenReply(reply) => {
                self.busy = true;
                self.lack_leases.extend(self.routes.get(&reply.replica).map(|(id, _)| (node, *id)));
                self.with_segment(reply.replica, now, |segment, links| {
                    segment.on_open_reply(reply, now, links);
                });
            }
            Message::StartEpochReply(reply) => {
                self.with_segment(reply.replica, now, |segment, links| {
                    segment.on_start_epoch_reply(&reply, now, links);
                });
            }
            Message::Refused(refused) => {
                self.busy = true;
                self.with_segment(refused.replica, now, |segment, links| {
                    segment.on_refused(&refused, now, links);
                });
            }
            Message::CompareReply(reply) => {
                self.with_segment(reply.replica, now, |segment, links| {
                    segment.on_compare_reply(reply, now, links);
                });
            }
            Message::Damaged(damaged) => {
                self.with_segment(damaged.replica, now, |segment, links| segment.on_damaged(&damaged, links));
            }
            Message::ResyncReport(report) => {
                self.busy = true;
                self.with_segment(report.replica, now, |segment, links| {
                    segment.on_resync_report(&report, now, links);
                });
            }
            Message::ReadSnapshotReply(_) | Message::ChangesReply(ChangesReply { snapshot: Some(_), .. }) => {
                self.reader.on_message(node, message, now);
                self.collect_reader(now);
            }
            Message::ChangesReply(reply) => {
                self.with_segment(reply.replica, now, |segment, links| {
                    segment.on_changes_reply(reply, now, links);
                });
            }
            _ => self.links.protocol_error(node),
        }
    }

    /// Takes a client's request. Returns `false`, and never replies, if the volume is not attached for clients.
    /// A shared volume takes requests only from a [`Connection`](crate::connections::Connection).
    pub fn submit(&mut self, id: VolumeId, ticket: Ticket, operation: ClientOperation, now: Moment) -> bool {
        let serves = |volume: &&mut Volume| {
            !volume.attachment().purpose.is_steward() && !volume.is_locked() && !volume.is_turn
        };
        let Some(volume) = self.volumes.get_mut(&id).filter(serves) else { return false };
        if let Some(operation) = volume.throttle.admit(ticket, operation, now) {
            volume.submit(ticket, operation, now, now, &mut self.links);
        }
        (self.busy, self.had_requests) = (true, true);
        self.collect(id, now);
        true
    }

    /// Takes a request back. The parts that have no seq yet never happen, and the others stay ordered before all later
    /// requests. Unless it is answered already, the answer is [`Reply::Withdrawn`], once those parts are done.
    pub fn withdraw(&mut self, id: VolumeId, ticket: Ticket, now: Moment) {
        if let Some(volume) = self.volumes.get_mut(&id) {
            volume.withdraw(ticket, now, &mut self.links);
            self.collect(id, now);
        }
    }

    /// How many bytes the unanswered requests of a volume's clients hold.
    pub fn in_flight_bytes(&self, id: VolumeId) -> usize {
        let waiting = self.shared.get(&id).map_or(0, |shared| shared.memory().bytes());
        waiting + self.volumes.get(&id).map_or(0, Volume::in_flight_bytes)
    }

    /// Whether those are more than the volume may hold, by itself or beside the others. Its clients should then wait.
    pub fn is_full(&self, id: VolumeId) -> bool {
        let share = self.links.accounts.get(&id).map(|account| &account.in_flight);
        let share = share.or_else(|| self.shared.get(&id).map(SharedVolume::memory));
        share.is_some_and(|share| self.in_flight_bytes(id) > self.in_flight_bytes_max.min(share.bytes_max()))
    }

    /// How many segments a flush of the volume would go to.
    pub fn unflushed_segments(&self, id: VolumeId) -> usize {
        self.volumes.get(&id).map_or(0, Volume::unflushed_segments)
    }

    /// Whether requests wait for a volume's limits, or for a turn.
    pub fn is_holding_back(&self, id: VolumeId) -> bool {
        self.volumes.get(&id).is_some_and(|volume| !volume.throttle.is_empty())
            || self.shared.get(&id).is_some_and(SharedVolume::has_waiting)
    }

    /// Lets all requests begin that wait for limits, so that a gateway that stops can answer them in time.
    pub fn lift_limits(&mut self, now: Moment) {
        for id in self.volume_ids() {
            if let Some(volume) = self.volumes.get_mut(&id) {
                volume.throttle.set(IoLimits::default(), now);
            }
            self.collect(id, now);
        }
    }

    /// Whether anything may be in flight, so that ticks are frequent.
    pub fn is_busy(&self) -> bool {
        self.busy
    }

    /// When [`Core::tick`] is needed next, if the last one ended at `ticked_at`. Any event may bring it forward. `None`
    /// while there is no volume, no open snapshot and no node to talk to.
    pub fn next_tick(&self, ticked_at: Moment) -> Option<Moment> {
        self.next_tick_of_volumes(ticked_at).into_iter().chain(self.reader.next_tick()).min()
    }

    fn next_tick_of_volumes(&self, ticked_at: Moment) -> Option<Moment> {
        match self.busy {
            true if !self.was_busy_at_tick => Some(ticked_at),
            // Counted from the end of a tick, so that there is time for other work even if ticks are slow.
            true => Some(ticked_at + self.timing.hedge_min),
            false if self.volumes.is_empty() && self.links.is_empty() => None,
            false => Some(ticked_at.next_multiple(self.heartbeat_every()).min(self.heartbeat_at)),
        }
    }

    /// Unused leases are renewed half as often. They last for eight heartbeats (rule R2), so the next read need not
    /// wait for one.
    fn heartbeat_every(&self) -> Duration {
        self.timing.heartbeat * if self.calm { 2 } else { 1 }
    }

    /// Lets time pass.
    pub fn tick(&mut self, now: Moment) {
        if now.since(self.heartbeat_at) > self.timing.heartbeat {
            self.links.excuse_silence(now);
        }
        if now >= self.heartbeat_at {
            self.calm =
                !std::mem::take(&mut self.had_requests) && self.volumes.values().all(Volume::is_whole);
            self.heartbeat_at = now.next_multiple(self.heartbeat_every());
            self.heartbeat(now);
            self.abandon_nodes();
        } else if self.volumes.is_empty() {
            // No further tick is needed once they are gone.
            self.abandon_nodes();
        }
        self.request_first_leases(now);
        self.tick_shared(now);
        if now >= self.tick_all_at {
            self.tick_all_at = now.next_multiple(self.timing.heartbeat);
            self.awake.extend(self.volumes.keys());
        }
        for id in std::mem::take(&mut self.awake) {
            let is_full = self.is_full(id);
            if let Some(volume) = self.volumes.get_mut(&id) {
                volume.tick_meter(is_full, now);
                volume.tick(now, &mut self.links);
                self.outputs.extend(volume.keys_due(now).map(|keys| Output::Unwrap(id, keys)));
            }
            self.collect(id, now);
        }
        self.reader.tick(now);
        self.collect_reader(now);
        let awake = || self.awake.iter().map(|id| &self.volumes[id]);
        self.busy = awake().any(Volume::is_busy) || self.shared.values().any(SharedVolume::is_busy);
        self.was_busy_at_tick = self.busy;
        self.calm = self.calm && !self.had_requests && awake().all(Volume::is_whole);
    }

    /// The state of one volume.
    pub fn report(&self, id: VolumeId) -> Option<VolumeReport> {
        self.volumes.get(&id).map(Volume::report)
    }

    /// The state of all volumes, for the cluster managers.
    pub fn reports(&self) -> Vec<VolumeReport> {
        let mut reports: Vec<_> = self.volumes.values().map(Volume::report).collect();
        reports.sort_unstable_by_key(|report| report.volume);
        reports
    }

    /// Panics if the state breaks an invariant. For tests and the simulator, which call it between any two other calls.
    pub fn check_invariants(&self) {
        for (id, shared) in &self.shared {
            assert_ne!(
                shared.has_yielded(),
                self.is_attached(*id),
                "T1: volume {id} is wrong about its turn"
            );
            assert!(self.busy || !shared.is_busy(), "shared volume {id} has work, but gets no ticks");
        }
        for (id, volume) in &self.volumes {
            assert!(!volume.is_fenced(), "volume {id} is fenced, but not forgotten");
            assert!(volume.is_idle() || self.awake.contains(id), "volume {id} has work, but gets no ticks");
            assert!(!volume.has_backlog() || self.backlogged.contains(id), "volume {id} gets no credit");
            volume.check_invariants();
            let retained_bytes: usize = volume.segments().map(Segment::retained_bytes).sum();
            // A steward's trim is counted with the next event.
            let counted_bytes = self.links.accounts[id].retained_bytes();
            assert!(counted_bytes <= retained_bytes, "volume {id} has not given memory back");
            for (index, segment) in volume.segments().enumerate() {
                segment.check_invariants();
                for voter in segment.voters() {
                    assert_eq!(self.routes.get(&voter.replica), Some(&(*id, index)), "a voter has no route");
                }
            }
        }
    }

    /// Takes what the shell must do, in order.
    pub fn outputs(&mut self) -> Vec<Output> {
        let mut outputs = Vec::new();
        self.outputs_into(&mut outputs);
        outputs
    }

    /// Appends the same to a vector that the shell uses again and again.
    pub fn outputs_into(&mut self, outputs: &mut Vec<Output>) {
        outputs.reserve(self.outputs.len() + self.links.queued_count());
        outputs.append(&mut self.outputs);
        self.links.take(outputs);
    }

    /// R2: requests leases, and notices silent nodes.
    fn heartbeat(&mut self, now: Moment) {
        self.lack_leases.clear();
        let mut wanted = HashMap::<_, Vec<_>>::default();
        for (node, lease) in self.volumes.values().flat_map(Volume::leases_wanted) {
            wanted.entry(node).or_default().push(lease);
        }
        for node in self.links.up() {
            self.links.check_silence(node, now);
            self.links.heartbeat(node, wanted.remove(&node).unwrap_or_default(), now);
        }
    }

    fn request_first_leases(&mut self, now: Moment) {
        let mut wanted = BTreeMap::<_, Vec<_>>::new();
        for (node, id) in std::mem::take(&mut self.lack_leases) {
            let all = self.volumes.get(&id).into_iter().flat_map(Volume::leases_wanted);
            wanted.entry(node).or_default().extend(all.filter(|(at, _)| *at == node).map(|(_, lease)| lease));
        }
        wanted.into_iter().for_each(|(node, replicas)| self.links.heartbeat(node, replicas, now));
    }

    /// O1: a node has answered, so its link may have room.
    fn link_moved(&mut self, node: NodeId, now: Moment) {
        while let Some(replica) = self.links.next_turn(node) {
            self.with_segment(replica, now, |segment, links| segment.on_credit(node, now, links));
        }
    }

    fn set_window_of_reader(&mut self, node: NodeId) {
        if let Some(flow) = self.links.flow(node) {
            self.reader.set_window(node, flow.window_bytes(Traffic::Reads));
        }
    }

    /// Forgets the nodes that are out of reach and not needed. They may have left the cluster for good.
    fn abandon_nodes(&mut self) {
        for node in self.links.down() {
            let is_used = self
                .volumes
                .values()
                .flat_map(Volume::segments)
                .flat_map(Segment::voters)
                .any(|voter| voter.node == node);
            if !is_used && self.reader.abandon(node) {
                self.links.remove(node);
                self.outputs.push(Output::Abandon(node));
            }
        }
    }

    fn on_disk_fault(&mut self, node: NodeId, fault: Option<DiskFault>) {
        if !self.links.set_disk_fault(node, fault) {
            return;
        }
        match fault {
            Some(fault) => tracing::warn!(%node, "the copies on a storage node are not usable: {fault}"),
            None => tracing::info!(%node, "the disk of a storage node works again"),
        }
        self.volumes.values_mut().for_each(|volume| volume.set_disk_fault(node, fault));
    }

    fn credit_changed(&mut self, node: NodeId, now: Moment) {
        for id in std::mem::take(&mut self.backlogged) {
            if let Some(volume) = self.volumes.get_mut(&id) {
                volume.credit_changed(node, now, &mut self.links);
            }
            self.collect(id, now);
        }
    }

    fn with_segment(
        &mut self,
        replica: ReplicaId,
        now: Moment,
        event: impl FnOnce(&mut Segment, &mut LinkTable),
    ) {
        let Some((id, index)) = self.routes.get(&replica).copied() else { return };
        let Some(volume) = self.volumes.get_mut(&id) else { return };
        volume.with_segment(index, now, &mut self.links, event);
        self.collect(id, now);
    }

    fn epoch_of(&self, replica: ReplicaId) -> Option<Epoch> {
        let (id, _) = *self.routes.get(&replica)?;
        self.attachment(id).map(|attachment| attachment.epoch)
    }

    /// Carries out all that follows from an event of a volume.
    fn collect(&mut self, id: VolumeId, now: Moment) {
        if self.collect_volume(id, now) {
            self.collect_reader(now);
        }
    }

    /// Collects a volume's replies, and forgets the volume if it is fenced. Returns whether the reader was given
    /// anything.
    fn collect_volume(&mut self, id: VolumeId, now: Moment) -> bool {
        let Some(volume) = self.volumes.get_mut(&id) else { return false };
        let was_lossy = volume.is_lossy();
        volume.advance(now, &mut self.links);
        let is_turn = volume.is_turn;
        let mut yields = false;
        if is_turn && let Some(shared) = self.shared.get_mut(&id) {
            yields = shared.advance(volume, now, &mut self.links, &mut self.outputs);
            self.busy |= shared.is_busy();
            if volume.is_fenced() {
                // T3: this comes before the replies, so that no client gets an error.
                self.outputs.push(Output::Fenced(id));
            }
        }
        if !volume.is_idle() {
            self.awake.insert(id);
        }
        if volume.has_backlog() {
            self.backlogged.insert(id);
        }
        if volume.is_lossy() && !was_lossy && !volume.attachment().purpose.is_steward() {
            self.outputs.push(Output::Lossy(id));
        }
        self.outputs.extend(volume.replies().map(|(ticket, reply)| Output::Reply(ticket, reply)));
        self.outputs.extend(volume.snapshots.freezes.outputs());
        let (is_fenced, attachment, orders) =
            (volume.is_fenced(), volume.attachment(), volume.source_orders());
        let has_orders = !orders.is_empty();
        if has_orders {
            self.pass_source_orders(id, attachment.epoch, orders, now);
        }
        if yields {
            self.yield_turn(id, now);
        } else if is_fenced && is_turn {
            self.forget_shared(id);
            self.forget(id);
        } else if is_fenced {
            if !attachment.purpose.is_steward() {
                self.outputs.push(Output::Fenced(id));
            }
            self.forget(id);
        }
        has_orders
    }

    fn forget(&mut self, id: VolumeId) {
        if let Some(totals) = self.totals_of_attachment(id) {
            self.former_totals.add(&totals);
        }
        self.view.unchecked.insert(id);
        let Some(volume) = self.volumes.remove(&id) else { return };
        self.outputs.extend(volume.snapshots.freezes.dismissals());
        if let Some(source) = volume.source() {
            self.close_source(id, source);
        }
        self.awake.remove(&id);
        self.backlogged.remove(&id);
        self.links.accounts.remove(&id);
        for replica in volume.replicas() {
            self.routes.remove(&replica);
        }
    }

    /// Segments of a volume have new members: routes their messages to the volume, and connects to their nodes.
    fn add_members(&mut self, id: VolumeId, members: &[(usize, Vec<NodeId>)], now: Moment) {
        let Some(volume) = self.volumes.get_mut(&id) else { return };
        for (index, segment) in volume.segments().enumerate() {
            for voter in segment.voters() {
                self.routes.insert(voter.replica, (id, index));
                if self.links.need(voter.node, &voter.address) {
                    self.outputs.push(Output::Connect(voter.node, voter.address.clone()));
                }
            }
        }
        for (index, nodes) in members {
            for node in nodes {
                if self.links.is_up(*node) {
                    volume.segment_session_up(*index, *node, now, &mut self.links);
                }
            }
        }
    }

    fn volume_ids(&self) -> Vec<VolumeId> {
        self.volumes.keys().copied().collect()
    }
}
