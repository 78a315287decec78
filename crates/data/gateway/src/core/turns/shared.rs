//! What a gateway keeps of a shared volume from one turn to the next, and the stages of a turn.

use super::queue::{Queue, Waiting};
use crate::core::limits::Throttle;
use crate::core::links::LinkTable;
use crate::core::memory::{Budget, Share};
use crate::core::meter::Meter;
use crate::core::volume::Volume;
use crate::core::{Attachment, Freezer, Output, VolumeSpec};
use quoin_api::v1::Queued;
use quoin_cipher::Cipher;
use quoin_types::{Moment, VolumeId};
use std::collections::BTreeSet;
use std::time::Duration;

/// T2: a gateway that is asked to yield waits this long for its clients' next request.
const IDLE_MAX: Duration = Duration::from_millis(20);
/// T2: once it has served for this long, it yields even if they are busy.
const BUSY_MAX: Duration = Duration::from_millis(250);
/// How long its last flush waits for the copies beyond a majority. One that is left behind needs a resync.
const STRAGGLERS_MAX: Duration = Duration::from_millis(20);

/// A turn passes through all stages in order, unless the volume is taken away.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Stage {
    /// The attachment is not available yet.
    Starting,
    /// The shell looks for clients that have hung up (rule T5).
    Checking,
    /// Requests begin, since this time.
    Serving(Moment),
    /// It waits for the requests that have begun.
    Draining,
    /// It flushes all segments, since this time.
    Flushing(Moment),
    /// It has yielded, so all that it has written or read is durable (rule T4).
    Yielded,
}

/// A shared volume, from this gateway's first turn until its clients must be disconnected.
#[derive(Debug)]
pub(in crate::core) struct SharedVolume {
    id: VolumeId,
    pub(super) stage: Stage,
    /// The present or last turn.
    pub(super) turn: Attachment,
    /// What clients are told.
    pub(in crate::core) size_bytes: u64,
    /// Empty unless it is encrypted.
    pub(super) ciphers: Vec<Cipher>,
    pub(super) queue: Queue,
    pub(super) must_yield: bool,
    /// When a request was last in flight.
    active_at: Moment,
    /// Whether the shell is asking for a turn, and when it may begin its next attempt.
    pub(super) is_asking: bool,
    pub(super) ask_at: Moment,
    /// Whether the log has a warning about the present wait.
    pub(super) has_warned: bool,
    /// During a turn, the attachment has these three, and those here are blank.
    pub(super) throttle: Throttle,
    pub(in crate::core) meter: Box<Meter>,
    pub(in crate::core) freezers: BTreeSet<Freezer>,
}

impl SharedVolume {
    pub(super) fn new(spec: &VolumeSpec, turn: Attachment, budget: &Budget, now: Moment) -> Self {
        Self {
            id: spec.id,
            stage: Stage::Starting,
            turn,
            size_bytes: spec.size_bytes,
            ciphers: Vec::new(),
            queue: Queue::new(budget),
            must_yield: false,
            active_at: now,
            is_asking: false,
            ask_at: now,
            has_warned: false,
            throttle: Throttle::default(),
            meter: Box::new(Meter::new(now)),
            freezers: BTreeSet::new(),
        }
    }

    pub(in crate::core) fn has_yielded(&self) -> bool {
        self.stage == Stage::Yielded
    }

    pub(in crate::core) fn has_waiting(&self) -> bool {
        !self.queue.is_empty()
    }

    /// What the waiting requests hold.
    pub(in crate::core) fn memory(&self) -> &Share {
        self.queue.memory()
    }

    pub(super) fn wants_turn(&self) -> bool {
        self.has_yielded() && self.has_waiting()
    }

    /// Whether it needs frequent ticks.
    pub(in crate::core) fn is_busy(&self) -> bool {
        match self.stage {
            Stage::Serving(_) => self.must_yield || self.has_waiting(),
            Stage::Yielded => self.has_waiting(),
            _ => true,
        }
    }

    pub(super) fn ask_if_due(&mut self, now: Moment, outputs: &mut Vec<Output>) {
        if self.wants_turn() && !self.is_asking && now >= self.ask_at {
            self.is_asking = true;
            self.ask_at = now + Queued::ASK_EVERY;
            outputs.push(Output::AskForTurn(self.id));
        }
    }

    pub(super) fn grow(&mut self, size_bytes: u64, outputs: &mut Vec<Output>) {
        if size_bytes > self.size_bytes {
            self.size_bytes = size_bytes;
            outputs.push(Output::Resized(self.id, size_bytes));
        }
    }

    /// Follows an event of the turn's attachment, before its replies are taken. Returns whether to let go now.
    pub(in crate::core) fn advance(
        &mut self,
        volume: &mut Volume,
        now: Moment,
        links: &mut LinkTable,
        outputs: &mut Vec<Output>,
    ) -> bool {
        let former = std::mem::replace(&mut self.turn, volume.attachment());
        if former.unbroken_since != self.turn.unbroken_since && matches!(self.stage, Stage::Serving(_)) {
            // T6: a segment that was added has proved lossy, so the connections must be checked again.
            self.stage = Stage::Starting;
        }
        self.size_bytes = self.size_bytes.max(volume.size_bytes());
        // Clients may have learned of growth from a view that is newer than the turn's description.
        if self.stage == Stage::Starting && volume.size_bytes() == self.size_bytes && volume.is_ready() {
            self.stage = Stage::Checking;
            outputs.push(Output::TurnReady(self.id));
        }
        if let Stage::Serving(since) = self.stage {
            self.serve(volume, since, now, links, outputs);
        }
        if self.stage == Stage::Draining && !volume.has_open_requests() && !volume.is_fenced() {
            self.stage = Stage::Flushing(now);
            volume.begin_last_flush(now, links);
        }
        let Stage::Flushing(since) = self.stage else { return false };
        volume.poll_last_flush() && (now.since(since) >= STRAGGLERS_MAX || !volume.report().awaits_syncs())
    }

    fn serve(
        &mut self,
        volume: &mut Volume,
        since: Moment,
        now: Moment,
        links: &mut LinkTable,
        outputs: &mut Vec<Output>,
    ) {
        while !volume.is_fenced()
            && let Some(request) = self.next_request(&mut volume.throttle, now)
        {
            if request.is_open.get() {
                // The meter would blame the limits for the time before the turn.
                volume.submit(request.ticket, request.operation, request.arrived.max(since), now, links);
                volume.advance(now, links);
            } else {
                outputs.push(request.refusal());
            }
        }
        if volume.has_open_requests() || volume.has_replies() {
            self.active_at = now;
        }
        let is_idle = now.since(self.active_at.max(since)) >= IDLE_MAX;
        if self.must_yield && (is_idle || now.since(since) >= BUSY_MAX) {
            self.stage = Stage::Draining;
        }
    }

    fn next_request(&mut self, throttle: &mut Throttle, now: Moment) -> Option<Waiting> {
        self.queue.pop_if(|request| !request.is_open.get() || throttle.try_charge(&request.operation, now))
    }
}
