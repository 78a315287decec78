//! Holds a volume's clients to its limits. All their requests pass one queue, whatever protocol they came by.
//!
//! Two balances, for requests and for bytes, grow with the time that passes. A request may begin while both are
//! positive, and is then charged in full, so a large one never starves. The queue has no timer: while it holds anything
//! the volume is busy, and so gets a tick every few milliseconds.
//!
//! Requests begin in the order of their arrival, so one that a client repeats never overtakes its first attempt. Only
//! flushes go ahead. They cover what was answered before them, and nothing in the queue has been answered.

use super::reply::{ClientOperation, Ticket};
use quoin_types::{IoLimits, Moment, mark};
use std::collections::VecDeque;
use std::time::Duration;

const NANOS_PER_SECOND: i128 = 1_000_000_000;
/// A volume counts as being at its limit for this long after a request has waited.
const LATELY: Duration = Duration::from_secs(10);
/// No request costs more bytes than the longest read. A longer debt would run other requests into their timeouts.
const CHARGED_BYTES_MAX: u64 = 32 << 20;

/// How much a volume's limits have held its clients back in this attachment.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct HeldBack {
    /// For how long at least one request has waited.
    pub time: Duration,
    /// Whether one did in the last ten seconds.
    pub lately: bool,
}

/// What clients may still do without waiting.
#[derive(Debug, Default)]
struct Balance {
    /// Units per second; 0 for any number.
    rate: i128,
    /// In billionths of a unit, so that nothing is lost to rounding.
    left: i128,
    full: i128,
}

impl Balance {
    /// A new limit starts full. A changed one keeps its balance, or changing it would give a burst each time.
    fn set(&mut self, rate: u64, burst_ms: u32) {
        let full = (i128::from(rate) * i128::from(burst_ms) * (NANOS_PER_SECOND / 1000)).max(1);
        let left = if self.rate == 0 || rate == 0 { full } else { self.left.min(full) };
        *self = Self { rate: rate.into(), left, full };
    }

    fn grow(&mut self, time: Duration) {
        let earned = self.rate.saturating_mul(time.as_nanos().cast_signed());
        self.left = self.left.saturating_add(earned).min(self.full);
    }

    fn allows(&self) -> bool {
        self.rate == 0 || self.left > 0
    }

    fn charge(&mut self, units: u64) {
        if self.rate > 0 {
            self.left -= i128::from(units) * NANOS_PER_SECOND;
        }
    }
}

/// The queue of one volume.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    is_limited: bool,
    requests: Balance,
    bytes: Balance,
    /// The time up to which the balances have grown.
    at: Moment,
    /// Each with the time of its arrival.
    queue: VecDeque<(Ticket, ClientOperation, Moment)>,
    queued_bytes: usize,
    /// Whether a request has been waiting since `at`.
    is_holding: bool,
    held_for: Duration,
    held_at: Option<Moment>,
}

impl Throttle {
    pub(super) fn new(limits: IoLimits, now: Moment) -> Self {
        let mut throttle = Self::default();
        throttle.set(limits, now);
        throttle
    }

    pub(super) fn set(&mut self, limits: IoLimits, now: Moment) {
        self.pass_time(now);
        self.is_limited = limits.any();
        self.requests.set(limits.iops.into(), limits.burst_ms);
        self.bytes.set(limits.bytes_per_second, limits.burst_ms);
    }

    /// Gives a request back if it is not subject to any limit. Otherwise it comes from [`Throttle::release`].
    pub(super) fn admit(
        &mut self,
        ticket: Ticket,
        operation: ClientOperation,
        now: Moment,
    ) -> Option<ClientOperation> {
        if self.is_off() || matches!(operation, ClientOperation::Flush) {
            return Some(operation);
        }
        self.queued_bytes += operation.memory_bytes();
        self.queue.push_back((ticket, operation, now));
        None
    }

    /// The next request that may begin. Call it after every event, until there is none.
    pub(super) fn release(&mut self, now: Moment) -> Option<(Ticket, ClientOperation, Moment)> {
        if self.is_off() {
            return None;
        }
        self.pass_time(now);
        let is_allowed = self.requests.allows() && self.bytes.allows();
        self.is_holding = !is_allowed && !self.queue.is_empty();
        if self.is_holding {
            mark!("limits.request_waits");
            return None;
        }
        let (ticket, operation, arrived) = self.take(0)?;
        self.charge(&operation);
        Some((ticket, operation, arrived))
    }

    /// For a shared volume, which has a queue of its own: charges its first request, unless that has to wait. Call it
    /// after [`Throttle::release`].
    pub(super) fn try_charge(&mut self, operation: &ClientOperation, now: Moment) -> bool {
        if matches!(operation, ClientOperation::Flush) {
            return true;
        }
        self.pass_time(now);
        let is_allowed = self.requests.allows() && self.bytes.allows();
        self.is_holding = !is_allowed;
        if is_allowed {
            self.charge(operation);
        }
        is_allowed
    }

    fn charge(&mut self, operation: &ClientOperation) {
        self.requests.charge(1);
        self.bytes.charge(charged_bytes(operation).min(CHARGED_BYTES_MAX));
    }

    /// Drops a request, which costs nothing. Returns whether it was in the queue.
    pub(super) fn withdraw(&mut self, ticket: Ticket) -> bool {
        let index = self.queue.iter().rposition(|(queued, ..)| *queued == ticket);
        index.and_then(|index| self.take(index)).is_some()
    }

    /// Drops all requests, and returns their tickets.
    pub(super) fn clear(&mut self) -> impl Iterator<Item = Ticket> {
        self.queued_bytes = 0;
        self.queue.drain(..).map(|(ticket, ..)| ticket)
    }

    /// The requests in the queue with the times of their arrival, oldest first.
    pub(super) fn waiting(&self) -> impl ExactSizeIterator<Item = (&ClientOperation, Moment)> {
        self.queue.iter().map(|(_, operation, arrived)| (operation, *arrived))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// The memory that the requests in the queue hold, or will hold.
    pub(super) fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    /// `None` if there is no limit.
    pub(super) fn held_back(&self) -> Option<HeldBack> {
        let lately = self.held_at.is_some_and(|at| self.at.since(at) < LATELY);
        self.is_limited.then_some(HeldBack { time: self.held_for, lately })
    }

    fn is_off(&self) -> bool {
        !self.is_limited && self.queue.is_empty()
    }

    fn take(&mut self, index: usize) -> Option<(Ticket, ClientOperation, Moment)> {
        let (ticket, operation, arrived) = self.queue.remove(index)?;
        self.queued_bytes -= operation.memory_bytes();
        self.is_holding &= !self.queue.is_empty();
        Some((ticket, operation, arrived))
    }

    fn pass_time(&mut self, now: Moment) {
        let time = now.since(self.at);
        self.at = self.at.max(now);
        self.requests.grow(time);
        self.bytes.grow(time);
        if self.is_holding {
            (self.held_for, self.held_at) = (self.held_for + time, Some(self.at));
        }
    }
}

/// The data that a request moves. Zeros are neither sent nor written as data.
fn charged_bytes(operation: &ClientOperation) -> u64 {
    match operation {
        ClientOperation::Read { length, .. } => u64::from(*length),
        ClientOperation::Write { data, .. } | ClientOperation::CompareAndWrite { data, .. } => {
            data.len() as u64
        }
        ClientOperation::Cache { length, .. } => *length,
        ClientOperation::Zero { .. }
        | ClientOperation::Trim { .. }
        | ClientOperation::Status { .. }
        | ClientOperation::Flush => 0,
    }
}
