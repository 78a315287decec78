//! One attached volume: cuts clients' requests into pieces, and applies those to its segments.

mod agenda;
mod delayed;
mod encryption;
mod figures;
mod flushes;
mod long;
mod partial;
mod retained;
mod source;
mod withdraw;

use agenda::Agenda;
use delayed::{Delayed, DelayedChange};
use encryption::Keys;
pub use encryption::{Encryption, SourceKey};
use flushes::Flushes;
pub(super) use long::is_long;
use long::{LongRequests, Sweep};
use partial::{Edit, PartialChange};
use retained::Trim;
pub(super) use source::SourceOrder;
pub use source::{FillReport, SourceSpec};
use source::{Overlay, Source};

use super::buffers::Buffers;
use super::limits::Throttle;
use super::links::LinkTable;
use super::meter::{Arrival, Meter};
use super::pauses::GroupOrder;
use super::pieces::{Piece, cut};
use super::reply::{ClientOperation, Reply, StatusExtent, Ticket};
use super::report::{ReplicaStatus, SegmentStatus, VolumeReport};
use super::snapshots::Snapshots;
use super::status::{About, Question};
use bytes::{Buf, Bytes};
use quoin_replication::Timing;
use quoin_replication::reader::{SizedSnapshot, SnapshotRef};
use quoin_replication::writer::{
    Completion, Failure, Operation, Request, Segment, SegmentConfig, Statistics, Token, VoterConfig,
    VoterHealth,
};
use quoin_types::block::BlockRun;
use quoin_types::collections::HashMap;
use quoin_types::limits::{
    READ_BYTES_MAX, STRIPE_BYTES, WRITE_BYTES_MAX, ZERO_BYTES_KEPT_MAX, ZERO_BYTES_MAX,
};
use quoin_types::{
    BLOCK_BYTES, Durability, Epoch, Generation, InstanceId, IoLimits, Moment, NodeId, Purpose, ReplicaId,
    SegmentId, SnapshotId, VolumeId,
};
use quoin_wire::{DiskFault, LeaseHolder, Message, Release};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

/// A volume, as the cluster managers describe it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VolumeSpec {
    /// The volume's id.
    pub id: VolumeId,
    /// The size, in bytes; a multiple of 4,096.
    pub size_bytes: u64,
    /// The size of a segment, in bytes; a multiple of 65,536.
    pub segment_bytes: u64,
    /// When writes without FUA are acknowledged.
    pub durability: Durability,
    /// How fast its clients may read and write.
    pub limits: IoLimits,
    /// The segments in order, each with the number and the members of its configuration.
    pub segments: Vec<(Generation, Vec<VoterConfig>)>,
    /// Its snapshots.
    pub snapshots: Vec<SizedSnapshot>,
    /// What it inherits from.
    pub source: Option<SourceSpec>,
    /// Whether it is deleted and only retained for its snapshots, and its steward must still trim it.
    pub trim: bool,
    /// Its keys, if it is encrypted.
    pub encryption: Option<Encryption>,
}

impl VolumeSpec {
    /// The most bytes that one replicated write trims or zeroes.
    pub(super) fn zero_bytes_max(&self) -> u64 {
        if self.snapshots.is_empty() && self.source.is_none() { ZERO_BYTES_MAX } else { ZERO_BYTES_KEPT_MAX }
    }

    /// Whether a segment was added after a snapshot, which therefore exists although the segment lacks it.
    fn is_newer_than(&self, segment: usize, snapshot: SnapshotId) -> bool {
        let start = segment as u64 * self.segment_bytes;
        self.snapshots.iter().any(|known| known.id == snapshot && known.size_bytes <= start)
    }
}

/// An attachment, as the cluster managers gave it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Attachment {
    /// The attachment's number.
    pub epoch: Epoch,
    /// The first epoch since which no other gateway had the volume for clients and no attachment was lossy; at the
    /// latest `epoch`.
    pub unbroken_since: Epoch,
    /// An earlier lease that is void, because its holder is proven gone (rule R2).
    pub void: Option<LeaseHolder>,
    /// Whether it serves clients.
    pub purpose: Purpose,
    /// The revision of the managers' state when they gave the attachment. An older view says nothing about it.
    pub revision: u64,
}

/// A client's request in flight.
#[derive(Debug)]
struct OpenRequest {
    ticket: Ticket,
    arrival: Arrival,
    pieces: usize,
    /// Whether its pieces begin a few at a time, and whether all of them have begun.
    is_long: bool,
    has_begun: bool,
    failure: Option<Failure>,
    /// The answer, if it is decided before all pieces are done.
    verdict: Option<Reply>,
    /// The data read so far, each part with its first byte in the volume; empty for other requests.
    data: Vec<(u64, Bytes)>,
    /// The answers about blocks so far, by question; empty for other requests.
    status: Vec<Vec<StatusExtent>>,
    memory_bytes: usize,
    /// Whether it flushes all segments, including those that this attachment has not changed.
    flushes_all: bool,
}

/// What a segment's completion belongs to.
#[derive(Debug)]
enum Part {
    /// A piece of a request that returns no data: blocks written, zeroed or flushed, or read only to cache them.
    Change { request: u64 },
    /// A piece of a read: its first byte in the volume, and the requested bytes within its blocks.
    Read { request: u64, at: u64, from: u64, length: u64 },
    /// Question `index` of a request for the state of blocks.
    Status { request: u64, index: usize, question: Question, about: About, overlay: Overlay },
    /// The read of a block that will be changed in part.
    Modify { request: u64, change: PartialChange },
}

/// Clients' requests, from their beginning until the core takes their answers.
#[derive(Debug, Default)]
struct Requests {
    /// By a number that rises in the order of arrival.
    open: HashMap<u64, OpenRequest>,
    next_request: u64,
    /// What segments have yet to complete. Invariant: each belongs to an open request.
    parts: HashMap<Token, Part>,
    next_token: u64,
    /// The memory of the open requests.
    in_flight_bytes: usize,
    replies: Vec<(Ticket, Result<Reply, Failure>)>,
}

/// How far the attachment has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// No segment serves yet (attach, step 6).
    Attaching,
    Serving,
    /// It has new segments, which do not serve yet. The others go on.
    Growing,
    /// It has ended, and the core is about to forget it.
    Fenced,
}

/// A2: what is known about accepted writes that may be missing. Neither fact is ever taken back.
#[derive(Debug, Default)]
struct Loss {
    /// A segment has found that some may be, and a client may have been told.
    is_found: bool,
    /// The cluster managers have recorded it.
    is_recorded: bool,
}

#[derive(Debug)]
pub(super) struct Volume {
    spec: VolumeSpec,
    attachment: Attachment,
    instance: InstanceId,
    retained_bytes_max: usize,
    timing: Timing,
    segments: Vec<Segment>,
    /// Clients' requests that have not begun.
    pub(super) throttle: Throttle,
    requests: Requests,
    /// Blocks (segment, byte offset) that are being changed in part.
    modifying: BTreeSet<(usize, u64)>,
    delayed: VecDeque<Delayed>,
    long: LongRequests,
    flushes: Flushes,
    pub(super) snapshots: Snapshots,
    /// The source in use. `spec` may have an outdated one.
    source: Option<Box<Source>>,
    source_orders: Vec<(SnapshotRef, SourceOrder)>,
    /// F4: the source from which everything is filled, until the managers have removed it.
    filled: Option<SourceSpec>,
    /// `None` unless it is encrypted.
    keys: Option<Box<Keys>>,
    trim: Trim,
    stage: Stage,
    /// See [`VolumeReport::exclusive`].
    exclusive: bool,
    loss: Loss,
    agenda: Agenda,
    /// Empty between events. It is kept for its memory.
    completions: Vec<Completion>,
    meter: Box<Meter>,
}

impl Volume {
    pub(super) fn new(
        spec: VolumeSpec,
        attachment: Attachment,
        instance: InstanceId,
        retained_bytes_max: usize,
        timing: Timing,
        buffers: &Buffers,
        now: Moment,
    ) -> Self {
        let mut volume = Self {
            throttle: Throttle::new(spec.limits, now),
            keys: spec.encryption.as_ref().map(|encryption| Keys::new(encryption, buffers, now)),
            spec,
            attachment,
            instance,
            retained_bytes_max,
            timing,
            segments: Vec::new(),
            requests: Requests::default(),
            modifying: BTreeSet::new(),
            delayed: VecDeque::new(),
            long: LongRequests::default(),
            flushes: Flushes::default(),
            snapshots: Snapshots::default(),
            source: None,
            source_orders: Vec::new(),
            filled: None,
            trim: Trim::default(),
            stage: Stage::Attaching,
            exclusive: false,
            loss: Loss::default(),
            agenda: Agenda::new(now),
            completions: Vec::new(),
            meter: Box::new(Meter::new(now)),
        };
        volume.add_segments(now);
        volume.open_source(volume.spec.source, now);
        volume
    }

    pub(super) fn segments(&self) -> impl Iterator<Item = &Segment> {
        self.segments.iter()
    }

    pub(super) fn size_bytes(&self) -> u64 {
        self.spec.size_bytes
    }

    pub(super) fn attachment(&self) -> Attachment {
        self.attachment
    }

    pub(super) fn in_flight_bytes(&self) -> usize {
        self.requests.in_flight_bytes + self.throttle.queued_bytes()
    }

    pub(super) fn is_busy(&self) -> bool {
        !self.requests.open.is_empty()
            || self.snapshots.pauses.is_waiting()
            || self.is_filling()
            || !self.throttle.is_empty()
            || self.agenda.active.iter().any(|index| self.segments[*index].is_busy())
    }

    /// Whether it needs ticks only every [`Timing::heartbeat`], and has no use for more credit.
    pub(super) fn is_idle(&self) -> bool {
        let awaits_leases_end = self.attachment.purpose.is_steward() && !self.exclusive;
        self.agenda.active.is_empty() && !self.is_busy() && !awaits_leases_end
    }

    pub(super) fn replicas(&self) -> impl Iterator<Item = ReplicaId> {
        self.segments.iter().flat_map(Segment::voters).map(|voter| voter.replica)
    }

    pub(super) fn is_whole(&self) -> bool {
        self.segments.iter().all(Segment::is_whole)
    }

    pub(super) fn is_fenced(&self) -> bool {
        self.stage == Stage::Fenced
    }

    /// Growth does not end this, because no earlier attachment writes to new segments.
    pub(super) fn is_sole_writer(&self) -> bool {
        matches!(self.stage, Stage::Serving | Stage::Growing) && !self.attachment.purpose.is_steward()
    }

    pub(super) fn is_lossy(&self) -> bool {
        self.loss.is_found
    }

    /// Rule A2: the managers have recorded the loss, so the next gateway will know of it. Now this attachment may
    /// begin.
    pub(super) fn loss_is_recorded(&mut self) {
        if !self.loss.is_recorded {
            self.loss.is_recorded = true;
            self.segments.iter_mut().for_each(Segment::loss_is_recorded);
        }
    }

    pub(super) fn replies(&mut self) -> impl Iterator<Item = (Ticket, Result<Reply, Failure>)> {
        self.requests.replies.drain(..)
    }

    pub(super) fn leases_wanted(&self) -> impl Iterator<Item = (NodeId, (ReplicaId, Epoch))> {
        // C4: a steward serves no reads, and nobody must have to wait for its leases.
        let segments = if self.attachment.purpose.is_steward() { &[] } else { self.segments.as_slice() };
        segments.iter().flat_map(Segment::all_leases_wanted)
    }

    pub(super) fn set_address(&mut self, node: NodeId, address: &str) {
        self.segments.iter_mut().for_each(|segment| segment.set_address(node, address));
    }

    pub(super) fn set_disk_fault(&mut self, node: NodeId, fault: Option<DiskFault>) {
        self.segments.iter_mut().for_each(|segment| segment.set_disk_fault(node, fault));
    }

    /// Applies a new description: a larger size, new segments at the end, or other configurations. If anything has
    /// changed, returns the segments with new members, and the nodes of those.
    pub(super) fn update(
        &mut self,
        spec: &VolumeSpec,
        now: Moment,
        links: &mut LinkTable,
    ) -> Option<Vec<(usize, Vec<NodeId>)>> {
        let is_older = spec.size_bytes < self.spec.size_bytes || spec.segments.len() < self.segments.len();
        if is_older || *spec == self.spec {
            return None;
        }
        self.throttle.set(spec.limits, now);
        let mut added = Vec::new();
        for (index, segment) in self.segments.iter_mut().enumerate() {
            let (generation, members) = &spec.segments[index];
            segment.set_durability(spec.durability, links);
            let nodes = segment.configure(*generation, members, now, links);
            if !nodes.is_empty() {
                added.push((index, nodes));
            }
        }
        let before = self.segments.len();
        self.spec = spec.clone();
        self.add_segments(now);
        for (index, segment) in self.segments.iter().enumerate().skip(before) {
            added.push((index, segment.voters().map(|voter| voter.node).collect()));
        }
        self.follow_source(spec.source, now, links);
        self.mark_all_dirty();
        Some(added)
    }

    /// A segment has new members on a node whose session is ready.
    pub(super) fn segment_session_up(
        &mut self,
        index: usize,
        node: NodeId,
        local: bool,
        now: Moment,
        links: &mut LinkTable,
    ) {
        if let Some(segment) = self.segments.get_mut(index) {
            segment.set_local(node, local);
            segment.set_disk_fault(node, links.disk_fault(node));
            segment.session_up(node, now, links);
            self.agenda.dirty.insert(index);
        }
    }

    fn add_segments(&mut self, now: Moment) {
        for index in self.segments.len()..self.spec.segments.len() {
            let (generation, voters) = self.spec.segments[index].clone();
            let config = SegmentConfig {
                id: SegmentId { volume: self.spec.id, index: index as u32 },
                generation,
                voters,
                durability: self.spec.durability,
                epoch: self.attachment.epoch,
                instance: self.instance,
                void: self.attachment.void,
                records_loss: !self.loss.is_recorded,
                retained_bytes_max: self.retained_bytes_max,
                // Even the smallest segment has enough stripes for all voters.
                stripe_bytes: STRIPE_BYTES.min(self.spec.segment_bytes / 16),
                timing: self.timing,
            };
            self.segments.push(Segment::new(config, now));
            if self.stage == Stage::Serving {
                self.stage = Stage::Growing;
            }
        }
    }

    pub(super) fn session_up(&mut self, node: NodeId, local: bool, now: Moment, links: &mut LinkTable) {
        (0..self.segments.len()).for_each(|index| self.segment_session_up(index, node, local, now, links));
    }

    pub(super) fn session_down(&mut self, node: NodeId, now: Moment, links: &mut LinkTable) {
        self.segments.iter_mut().for_each(|segment| segment.session_down(node, now, links));
        self.mark_all_dirty();
    }

    pub(super) fn credit_changed(&mut self, node: NodeId, now: Moment, links: &mut LinkTable) {
        while let Some(index) = self.agenda.backlogged.pop_first() {
            self.segments[index].on_credit(node, now, links);
            self.agenda.dirty.insert(index);
        }
    }

    pub(super) fn has_backlog(&self) -> bool {
        !self.agenda.backlogged.is_empty()
    }

    pub(super) fn tick(&mut self, now: Moment, links: &mut LinkTable) {
        if now >= self.agenda.tick_all_at {
            self.agenda.tick_all_at = now.next_multiple(self.timing.heartbeat);
            self.agenda.active.extend(0..self.segments.len());
            self.segments.iter_mut().for_each(Segment::compact);
        }
        self.agenda.active.iter().for_each(|index| self.segments[*index].tick(now, links));
        self.agenda.dirty.extend(&self.agenda.active);
        self.tick_source(now, links);
        if self.attachment.purpose.is_steward() && !self.exclusive {
            self.exclusive = self.segments.iter().all(|segment| segment.is_exclusive(now));
        }
    }

    pub(super) fn with_segment(
        &mut self,
        index: usize,
        now: Moment,
        links: &mut LinkTable,
        event: impl FnOnce(&mut Segment, &mut LinkTable),
    ) {
        if let Some(segment) = self.segments.get_mut(index) {
            event(segment, links);
            self.agenda.dirty.insert(index);
        }
        self.allow_serving(now, links);
    }

    /// Gives all leases back.
    pub(super) fn release(&self, instance: InstanceId, links: &mut LinkTable) {
        let holder = LeaseHolder { instance, epoch: self.attachment.epoch };
        for voter in self.segments.iter().flat_map(Segment::voters) {
            links.push(voter.node, Message::Release(Release { replica: voter.replica, holder }));
        }
    }

    /// Ends the attachment. Unanswered requests fail.
    pub(super) fn fence(&mut self) {
        self.stage = Stage::Fenced;
        self.requests.replies.extend(self.throttle.clear().map(|ticket| (ticket, Err(Failure::Fenced))));
        self.segments.iter_mut().for_each(Segment::fence);
        self.mark_all_dirty();
        let delayed: Vec<u64> = self.delayed.drain(..).map(|delayed| delayed.request).collect();
        delayed.into_iter().for_each(|request| self.piece_done(request, Err(Failure::Fenced)));
        self.cancel_looks(|_| true, Err(Failure::Fenced));
        for request in self.long.cancel_all() {
            self.all_has_begun(request, Some(Failure::Fenced));
        }
    }

    /// Sets the snapshots that the cluster managers want taken. [`Volume::advance`] places them.
    pub(super) fn want_snapshots(&mut self, taking: &[SnapshotId]) {
        self.snapshots.want(taking);
    }

    /// Sets what the cluster managers want for the snapshots that belong to groups. [`Volume::advance`] does that.
    pub(super) fn order_pauses(&mut self, orders: &BTreeMap<SnapshotId, GroupOrder>) {
        self.snapshots.pauses.order(orders);
    }

    /// N8: clients wait for a group no longer than for a storage node that does not answer.
    fn apply_pauses(&mut self, now: Moment, links: &mut LinkTable) {
        if self.snapshots.pauses.apply(&mut self.segments, self.timing.unanswered_max, now, links) {
            self.mark_all_dirty();
        }
    }

    /// Places snapshots if possible, and processes completions until there are no more.
    pub(super) fn advance(&mut self, now: Moment, links: &mut LinkTable) {
        self.meter.now = now;
        if let Some(answer) = links.answer.take() {
            self.meter.begin_answer(answer);
        }
        self.allow_serving(now, links);
        self.apply_pauses(now, links);
        if self.snapshots.place(&mut self.segments, self.spec.size_bytes, now, links) {
            self.apply_pauses(now, links);
            self.mark_all_dirty();
        }
        self.continue_trim(now, links);
        while let Some((ticket, operation, arrived)) = self.throttle.release(now) {
            self.submit(ticket, operation, arrived, now, links);
        }
        self.continue_long(now, links);
        while let Some(index) = self.agenda.dirty.pop_first() {
            if self.segments[index].is_fenced() && !self.is_fenced() {
                self.fence();
            }
            if self.segments[index].is_lossy() {
                self.loss.is_found = true;
                self.attachment.unbroken_since = self.attachment.epoch;
            }
            links.account(self.spec.id).settle(index, &mut self.segments[index]);
            while let Some(waiting) = links.account(self.spec.id).next_waiting() {
                self.segments[waiting].on_memory(now, links);
                self.agenda.dirty.insert(waiting);
            }
            let mut completions = std::mem::take(&mut self.completions);
            completions.extend(self.segments[index].completions());
            completions.drain(..).for_each(|completion| self.completed(completion, now, links));
            self.completions = completions;
            self.continue_long(now, links);
            self.flushes.after_event(index, &self.segments[index]);
            self.agenda.after_event(index, &self.segments[index]);
        }
        self.continue_trim(now, links);
        links.account(self.spec.id).in_flight.set(self.in_flight_bytes());
        self.meter.end_answer();
        if std::mem::take(&mut links.has_backlog) {
            self.meter.note_backlog();
        }
    }

    fn mark_all_dirty(&mut self) {
        self.agenda.dirty.extend(0..self.segments.len());
    }

    /// Attach, step 6: requests are served once all segments are promised. A steward has only its own.
    fn allow_serving(&mut self, now: Moment, links: &mut LinkTable) {
        let is_steward = self.attachment.purpose.is_steward();
        if is_steward && !self.is_filling() && !self.spec.trim {
            return;
        }
        let waits = matches!(self.stage, Stage::Attaching | Stage::Growing);
        if waits && self.segments.iter().all(Segment::is_promised) {
            self.stage = Stage::Serving;
            self.segments.iter_mut().for_each(|segment| segment.allow_serving(now, links));
            self.mark_all_dirty();
        }
    }

    pub(super) fn submit(
        &mut self,
        ticket: Ticket,
        operation: ClientOperation,
        arrived: Moment,
        now: Moment,
        links: &mut LinkTable,
    ) {
        self.meter.now = now;
        let request = self.requests.next_request;
        self.requests.next_request += 1;
        let memory_bytes = operation.memory_bytes();
        self.requests.in_flight_bytes += memory_bytes;
        // One more than the real pieces, so that the request cannot end before all of them have begun.
        let (data, status) = (Vec::new(), Vec::new());
        let open = OpenRequest {
            ticket,
            arrival: Arrival::new(&operation, arrived, now),
            pieces: 1,
            is_long: false,
            has_begun: true,
            failure: None,
            verdict: None,
            data,
            status,
            memory_bytes,
            flushes_all: false,
        };
        self.requests.open.insert(request, open);
        self.note_client(now);
        match operation {
            ClientOperation::Read { offset, length } => {
                self.read(request, offset..offset + u64::from(length), now, links);
            }
            ClientOperation::Write { offset, data, durable } => {
                self.write(request, offset, &data, durable, now, links);
            }
            ClientOperation::CompareAndWrite { offset, expected, data } => {
                let change = PartialChange::swap(offset, expected, data, self.spec.segment_bytes);
                self.change_part(request, change, now, links);
            }
            ClientOperation::Zero { offset, length, durable, allocate } => {
                let sweep = if allocate { Sweep::WriteZeros } else { Sweep::Zero };
                self.sweep(request, (sweep, durable), offset..offset + length, now, links);
            }
            ClientOperation::Trim { offset, length, durable } => {
                self.sweep(request, (Sweep::Trim, durable), offset..offset + length, now, links);
            }
            ClientOperation::Cache { offset, length } => {
                self.sweep(request, (Sweep::Cache, false), offset..offset + length, now, links);
            }
            ClientOperation::Flush => self.flush(request, now, links),
            ClientOperation::Status { offset, length, about } => {
                self.status(
                    request,
                    Question::new(offset, length, self.spec.segment_bytes),
                    &about,
                    now,
                    links,
                );
            }
        }
        self.piece_done(request, Ok(()));
    }

    /// Reads bytes of the volume from its own replicas.
    fn read_own(&mut self, request: u64, bytes: Range<u64>, now: Moment, links: &mut LinkTable) {
        let mut at = bytes.start;
        for piece in cut(at, bytes.end - at, self.spec.segment_bytes, READ_BYTES_MAX) {
            let (segment, offset, blocks, from) = match piece {
                Piece::Whole { segment, offset, length } => (segment, offset, length, 0),
                Piece::Partial { segment, block, from, .. } => (segment, block, BLOCK_BYTES, from),
            };
            let part = Part::Read { request, at, from, length: piece.length() };
            let read = Request::Read { offset, length: blocks as u32, in_order: false };
            self.start(request, part, segment, read, now, links);
            at += piece.length();
        }
    }

    fn write(
        &mut self,
        request: u64,
        offset: u64,
        data: &Bytes,
        durable: bool,
        now: Moment,
        links: &mut LinkTable,
    ) {
        let mut at = 0;
        for piece in cut(offset, data.len() as u64, self.spec.segment_bytes, WRITE_BYTES_MAX) {
            let bytes = data.slice(at..at + piece.length() as usize);
            at += piece.length() as usize;
            match piece {
                Piece::Whole { segment, offset, .. } => {
                    let operation = self.write_of(segment, offset, bytes);
                    self.change(request, segment, operation, durable, now, links);
                }
                Piece::Partial { segment, block, from, length } => {
                    let change =
                        PartialChange { segment, block, from, edit: Edit::Write(bytes), length, durable };
                    self.change_part(request, change, now, links);
                }
            }
        }
    }

    fn status(
        &mut self,
        request: u64,
        question: Question,
        about: &[Option<SnapshotId>],
        now: Moment,
        links: &mut LinkTable,
    ) {
        for (index, since) in about.iter().copied().enumerate() {
            if let Some(open) = self.requests.open.get_mut(&request) {
                open.status.push(Vec::new());
            }
            self.ask(
                (request, index),
                question,
                since.map_or(About::Allocation, About::ChangesSince),
                now,
                links,
            );
        }
    }

    fn ask(
        &mut self,
        (request, index): (u64, usize),
        question: Question,
        about: About,
        now: Moment,
        links: &mut LinkTable,
    ) {
        let Some((question, overlay)) = self.overlay((request, index), question, about, now, links) else {
            return;
        };
        let Question { segment, offset, blocks_bytes: length, .. } = question;
        let what = Request::Status { offset, length, since: about.snapshot() };
        self.start(
            request,
            Part::Status { request, index, question, about, overlay },
            segment,
            what,
            now,
            links,
        );
    }

    fn zero(
        &mut self,
        request: u64,
        (sweep, durable): (Sweep, bool),
        range: Range<u64>,
        now: Moment,
        links: &mut LinkTable,
    ) {
        let (length, piece_bytes) = (range.end - range.start, self.spec.zero_bytes_max());
        for piece in cut(range.start, length, self.spec.segment_bytes, piece_bytes) {
            match piece {
                Piece::Whole { segment, offset, length } => {
                    self.change(request, segment, Operation::Zero { offset, length }, durable, now, links);
                }
                Piece::Partial { segment, block, from, length } if sweep == Sweep::Zero => {
                    let change = PartialChange { segment, block, from, edit: Edit::Zero, length, durable };
                    self.change_part(request, change, now, links);
                }
                Piece::Partial { .. } => {}
            }
        }
    }

    /// Changes whole blocks, or waits if an earlier change of them is pending.
    fn change(
        &mut self,
        request: u64,
        segment: usize,
        operation: Operation,
        durable: bool,
        now: Moment,
        links: &mut LinkTable,
    ) {
        let (offset, length) = operation.range();
        if self.must_wait(request, segment, offset, length) {
            let change = DelayedChange::Whole { operation, durable };
            return self.delay(Delayed { request, segment, offset, length, change });
        }
        if self.source.is_some() {
            return self.change_with_source(request, segment, operation, durable, now, links);
        }
        // `mkfs` discards a new disk before writing to it. Where nothing was ever written, that need not take any time
        // (rule S3).
        let is_zero = matches!(operation, Operation::Zero { .. });
        if is_zero && self.segments.get(segment).is_some_and(|segment| segment.is_untouched(now)) {
            return;
        }
        self.replicate(request, segment, operation, durable, now, links);
    }

    fn replicate(
        &mut self,
        request: u64,
        segment: usize,
        operation: Operation,
        durable: bool,
        now: Moment,
        links: &mut LinkTable,
    ) -> Token {
        self.flushes.before_change(segment, &mut self.segments[segment]);
        let what = Request::Replicate { operation, durable };
        self.start(request, Part::Change { request }, segment, what, now, links)
    }

    fn begin_piece(&mut self, request: u64) {
        if let Some(open) = self.requests.open.get_mut(&request) {
            open.pieces += 1;
            self.long.in_flight += usize::from(open.is_long);
        }
    }

    fn start(
        &mut self,
        request: u64,
        part: Part,
        segment: usize,
        what: Request,
        now: Moment,
        links: &mut LinkTable,
    ) -> Token {
        self.begin_piece(request);
        let token = self.send(segment, what, now, links);
        self.requests.parts.insert(token, part);
        token
    }

    /// Submits something to a segment. Even if it completes at once, only [`Volume::advance`] looks at that.
    fn send(&mut self, segment: usize, what: Request, now: Moment, links: &mut LinkTable) -> Token {
        let token = self.new_token();
        self.segments[segment].submit(token, what, now, links);
        self.agenda.dirty.insert(segment);
        token
    }

    fn new_token(&mut self) -> Token {
        self.requests.next_token += 1;
        Token(self.requests.next_token)
    }

    fn completed(&mut self, completion: Completion, now: Moment, links: &mut LinkTable) {
        self.task_completed(&completion, now, links);
        let Some(part) = self.requests.parts.remove(&completion.token()) else { return };
        let outcome = match completion {
            Completion::Done(_) => Ok(Bytes::new()),
            Completion::Read(_, data) => Ok(data),
            Completion::Status(_, runs) => return self.status_arrived(&part, runs),
            Completion::Failed(_, failure) => Err(failure),
        };
        match part {
            Part::Status { request, index, question, about: About::ChangesSince(snapshot), .. }
                if outcome == Err(Failure::NoSnapshot)
                    && self.spec.is_newer_than(question.segment, snapshot) =>
            {
                self.ask((request, index), question, About::AllChanges, now, links);
                self.piece_done(request, Ok(()));
            }
            Part::Change { request } | Part::Status { request, .. } => {
                self.piece_done(request, outcome.map(drop));
            }
            Part::Read { request, at, from, length } => {
                let outcome = outcome.map(|stored| {
                    // Unlike a slice, this allocates nothing if all of the data is wanted.
                    let mut data = self.decrypt(at - from, stored);
                    data.advance(from as usize);
                    data.truncate(length as usize);
                    if let Some(open) = self.requests.open.get_mut(&request) {
                        open.data.push((at, data));
                    }
                });
                self.piece_done(request, outcome);
            }
            Part::Modify { request, change } => self.block_was_read(request, &change, outcome, now, links),
        }
    }

    fn status_arrived(&mut self, part: &Part, runs: Vec<BlockRun>) {
        let Part::Status { request, index, question, about, overlay } = part else { return };
        if let Some(open) = self.requests.open.get_mut(request) {
            open.status[*index] = about.answer(question.extents(&overlay.apply(question, runs)));
        }
        self.piece_done(*request, Ok(()));
    }

    fn piece_done(&mut self, request: u64, outcome: Result<(), Failure>) {
        let Some(open) = self.requests.open.get_mut(&request) else { return };
        open.pieces -= 1;
        self.long.in_flight -= usize::from(open.is_long);
        self.ended(request, outcome.err());
    }

    /// Answers a request once none of its pieces is in flight or still to begin. Until then, only remembers the
    /// failure.
    fn ended(&mut self, request: u64, failure: Option<Failure>) {
        let Some(open) = self.requests.open.get_mut(&request) else { return };
        open.failure = open.failure.or(failure);
        if open.pieces > 0 || !open.has_begun {
            return;
        }
        let Some(mut open) = self.requests.open.remove(&request) else { return };
        self.requests.in_flight_bytes -= open.memory_bytes;
        if !self.is_fenced() && !matches!(open.verdict, Some(Reply::Withdrawn)) {
            match open.failure {
                None => self.meter.answered(&open.arrival, self.source.is_some()),
                Some(failure) => self.meter.failed(failure),
            }
        }
        if let Some(verdict) = open.verdict {
            return self.requests.replies.push((open.ticket, Ok(verdict)));
        }
        // Only now: until a flush of all segments has succeeded, later ones must include those that only earlier
        // attachments changed.
        self.flushes.has_covered_all |= open.flushes_all && open.failure.is_none();
        let reply = match open.failure {
            Some(failure) => Err(failure),
            None if !open.status.is_empty() => Ok(Reply::Status(open.status)),
            None if open.data.is_empty() => Ok(Reply::Done),
            None => {
                open.data.sort_unstable_by_key(|(at, _)| *at);
                Ok(Reply::Read(open.data.into_iter().map(|(_, data)| data).collect()))
            }
        };
        self.requests.replies.push((open.ticket, reply));
    }

    pub(super) fn report(&self) -> VolumeReport {
        let mut replicas = Vec::new();
        let mut statistics = Statistics::default();
        for segment in &self.segments {
            let own = segment.statistics();
            statistics.hedged_reads += own.hedged_reads;
            statistics.damaged_reads += own.damaged_reads;
            statistics.resends += own.resends;
            statistics.resyncs += own.resyncs;
            replicas.extend(segment.status().into_iter().map(|status| ReplicaStatus {
                replica: status.replica,
                node: status.name,
                health: status.health,
                whole: status.whole,
                shaken: status.shaken,
            }));
        }
        let segments = self
            .segments
            .iter()
            .map(|segment| SegmentStatus { generation: segment.generation(), settled: segment.is_settled() });
        VolumeReport {
            volume: self.spec.id,
            epoch: self.attachment.epoch,
            lossy: self.segments.iter().any(Segment::is_lossy),
            available: self.segments.iter().all(Segment::is_available),
            exclusive: self.exclusive,
            held_back: self.throttle.held_back(),
            detail: self.detail(),
            segments: segments.collect(),
            snapshots: self.snapshots.durable(&self.segments),
            unchanged_since: self.snapshots.unchanged_since(&self.segments, self.spec.size_bytes),
            pauses: self.snapshots.pauses.report(),
            delays_snapshots: self.segments.iter().any(|segment| segment.delays_snapshot(Duration::ZERO)),
            freeze: self.snapshots.freezes.report(),
            fill: self.fill_report(),
            trimmed: self.trim == Trim::Done,
            replicas,
            retained_bytes: self.segments.iter().map(Segment::retained_bytes).sum(),
            statistics,
        }
    }

    fn detail(&self) -> String {
        let missing: BTreeSet<String> = self
            .segments
            .iter()
            .filter(|segment| !segment.is_available())
            .flat_map(Segment::status)
            .filter(|status| !matches!(status.health, VoterHealth::InSync | VoterHealth::CatchingUp { .. }))
            .map(|status| status.name)
            .collect();
        if missing.is_empty() {
            let is_available = self.segments.iter().all(Segment::is_available);
            return if is_available { "" } else { "no majority of copies is in sync yet" }.to_owned();
        }
        let missing: Vec<String> = missing.into_iter().collect();
        format!("no majority of copies: those on {} are missing", missing.join(", "))
    }
}
