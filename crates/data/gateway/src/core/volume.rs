//! One attached volume: its state, its segments, and what follows from each event. [`operations`] and [`requests`] serve
//! its clients.

mod agenda;
mod comparison;
mod delayed;
mod encryption;
mod figures;
mod flushes;
mod kept;
mod long;
mod operations;
mod partial;
mod report;
mod requests;
mod retained;
mod sectors;
mod source;
mod spec;
mod turn;
mod withdraw;

use agenda::Agenda;
pub use comparison::{ComparisonOrder, ComparisonReport};
use delayed::{Delayed, DelayedChange};
use encryption::Keys;
pub use encryption::{Encryption, SourceKey};
use flushes::Flushes;
use kept::Kept;
use long::LongRequests;
pub(super) use long::is_long;
use partial::PartialChange;
use requests::{Part, Requests};
use retained::Trim;
use sectors::Logs;
use source::Source;
pub(super) use source::SourceOrder;
pub use source::{FillReport, SourceSpec};
pub use spec::{Attachment, Reached, VolumeSpec};

use super::buffers::Buffers;
use super::limits::Throttle;
use super::links::LinkTable;
use super::meter::Meter;
use super::pauses::GroupOrder;
use super::reply::{ClientOperation, Reply, Ticket};
use super::snapshots::Snapshots;
use quoin_replication::Distance;
use quoin_replication::Timing;
use quoin_replication::reader::SnapshotRef;
use quoin_replication::writer::{Completion, Failure, Segment, SegmentConfig};
use quoin_types::limits::STRIPE_BYTES;
use quoin_types::{Epoch, InstanceId, Moment, NodeId, ReplicaId, SegmentId, SnapshotId};
use quoin_wire::{DiskFault, LeaseHolder, Message, Release};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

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
    kept: Kept,
    logs: Logs,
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
    comparison: Option<Box<ComparisonReport>>,
    stage: Stage,
    /// Whether the attachment is a turn on a shared volume.
    pub(super) is_turn: bool,
    /// See [`super::VolumeReport::exclusive`].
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
            kept: Kept::default(),
            logs: Logs::default(),
            delayed: VecDeque::new(),
            long: LongRequests::default(),
            flushes: Flushes::default(),
            snapshots: Snapshots::default(),
            source: None,
            source_orders: Vec::new(),
            filled: None,
            trim: Trim::default(),
            comparison: None,
            stage: Stage::Attaching,
            is_turn: false,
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

    pub(super) fn unanswered(&self) -> usize {
        self.requests.open.len()
    }

    pub(super) fn is_busy(&self) -> bool {
        !self.requests.open.is_empty()
            || self.snapshots.pauses.is_waiting()
            || self.is_filling()
            || self.is_comparing()
            || !self.throttle.is_empty()
            || self.agenda.active.iter().any(|index| self.segments[*index].is_busy())
    }

    /// Whether it needs ticks only every [`Timing::heartbeat`], and has no use for more credit.
    pub(super) fn is_idle(&self) -> bool {
        self.agenda.active.is_empty() && !self.is_busy() && !self.awaits_leases_end()
    }

    /// P2, T7: whether it has yet to report that it is exclusive.
    fn awaits_leases_end(&self) -> bool {
        (self.is_turn || self.attachment.purpose.is_steward()) && !self.exclusive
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
        now: Moment,
        links: &mut LinkTable,
    ) {
        if let Some(segment) = self.segments.get_mut(index) {
            segment.set_distance(node, links.distance(node));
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
                reached: self.spec.reached.get(&(index as u32)).map(|it| it.point).unwrap_or_default(),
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

    pub(super) fn session_up(&mut self, node: NodeId, now: Moment, links: &mut LinkTable) {
        (0..self.segments.len()).for_each(|index| self.segment_session_up(index, node, now, links));
    }

    pub(super) fn set_distance(&mut self, node: NodeId, distance: Distance) {
        self.segments.iter_mut().for_each(|segment| segment.set_distance(node, distance));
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
            self.kept.tick(&mut links.account(self.spec.id).kept, now);
        }
        self.agenda.active.iter().for_each(|index| self.segments[*index].tick(now, links));
        self.agenda.dirty.extend(&self.agenda.active);
        self.tick_source(now, links);
        if self.awaits_leases_end() {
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
                if let Some(broken) = self.segments[index].broken() {
                    tracing::error!(segment = %self.segments[index].id(), "the attachment ends: {broken}");
                }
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
        self.continue_comparison(now);
        links.account(self.spec.id).in_flight.set(self.in_flight_bytes());
        self.meter.end_answer();
        if std::mem::take(&mut links.has_backlog) {
            self.meter.note_backlog();
        }
    }

    pub(super) fn check_invariants(&self) {
        assert_eq!(self.segments.len(), self.spec.segments.len());
        self.requests.check_invariants(self.long.in_flight);
        self.agenda.check_invariants(&self.segments);
        for Delayed { request, .. } in &self.delayed {
            assert!(self.requests.open.contains_key(request), "a change waits, but its request was answered");
        }
        let reads = self.requests.parts.values().filter(|part| matches!(part, Part::Modify { .. }));
        assert!(self.modifying.len() <= reads.count(), "a block stays locked after its change");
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
}
