//! The reader's session with one storage node: what waits to be sent, what is unanswered, and whether the node is late.

use crate::flow::piece_of;
use crate::timing::Timing;
use crate::{Distance, Nearby};
use quoin_types::{EXTENT_BYTES, Moment, NodeId, ReplicaId};
use quoin_wire::READER_BYTES_MAX;
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// A session that leaves all requests unanswered for this long is ended. Its connection may have broken unnoticed.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// How much may overtake a large attempt, so that a stream of small ones cannot keep it waiting.
const OVERTAKEN_BYTES_MAX: u64 = 1 << 20;

/// When a mover is late, in units of [`Timing::unanswered_max`]. A bucket's answers vary widely, and a second mover
/// would download again what the first one has read ahead.
const MOVER_PATIENCE: u32 = 5;
/// Loads that differ by less count as equal. So small reads stay with one node, which answers them in batches and from
/// one page cache, while bulk reads use all copies.
const LOAD_STEP_BYTES: u64 = 256 << 10;
/// A node that takes this long gets help from those further away. From its cache, it delivers [`READER_BYTES_MAX`] sooner.
const SLOW_MIN: Duration = Duration::from_millis(10);

/// A fetch, asked of one copy.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attempt {
    pub(super) fetch: u64,
    pub(super) replica: ReplicaId,
    /// What it counts towards [`READER_BYTES_MAX`].
    pub(super) bytes: u64,
    /// Whether no client waits for it.
    pub(super) is_background: bool,
}

impl Attempt {
    fn background_bytes(&self) -> u64 {
        if self.is_background { self.bytes } else { 0 }
    }
}

/// A session with a node that knows readers.
#[derive(Debug)]
pub(super) struct Link {
    local: bool,
    distance: Distance,
    is_mover: bool,
    /// Attempts of at most an extent, which a client usually waits for. They overtake those of bulk readers.
    small: VecDeque<Attempt>,
    large: VecDeque<Attempt>,
    /// What fills ask of a mover. They have a limit of their own, so that no client waits for their downloads.
    background: VecDeque<Attempt>,
    background_sent_bytes: u64,
    /// How much has overtaken the first large attempt.
    overtaken_bytes: u64,
    queued_bytes: u64,
    /// By the id of the message, which rises. An attempt stays until it is answered, even if nobody waits for it any
    /// more, because the node counts it, too.
    sent: BTreeMap<u64, (Attempt, Moment)>,
    sent_bytes: u64,
    /// O1: how much of that the network takes at once.
    window_bytes: u64,
    latency: Duration,
    answered_at: Moment,
}

impl Link {
    pub(super) fn new(node: NodeId, local: bool, now: Moment) -> Self {
        Self {
            local,
            distance: Distance::OtherMachine,
            is_mover: node.is_mover(),
            small: VecDeque::new(),
            large: VecDeque::new(),
            background: VecDeque::new(),
            background_sent_bytes: 0,
            overtaken_bytes: 0,
            queued_bytes: 0,
            sent: BTreeMap::new(),
            sent_bytes: 0,
            window_bytes: READER_BYTES_MAX,
            latency: Duration::ZERO,
            answered_at: now,
        }
    }

    /// How many bytes it has yet to deliver.
    pub(super) fn load_bytes(&self) -> u64 {
        self.queued_bytes + self.sent_bytes
    }

    pub(super) fn set_distance(&mut self, node: NodeId, nearby: &Nearby) {
        self.distance = nearby.distance(node, self.local);
    }

    pub(super) fn set_window(&mut self, bytes: u64) {
        self.window_bytes = bytes.min(READER_BYTES_MAX);
    }

    /// The size of the pieces that suit it, after what ranks it among other links for that.
    pub(super) fn piece_bytes(&self) -> (Reverse<Distance>, u64) {
        (Reverse(self.distance), piece_of(self.window_bytes))
    }

    /// How far away it is, unless it needs help. It is tried again after a while, to see whether it has recovered.
    pub(super) fn distance_if_quick(&self, now: Moment, timing: &Timing) -> Option<Distance> {
        (self.latency < SLOW_MIN || now.since(self.answered_at) > timing.unanswered_max)
            .then_some(self.distance)
    }

    /// Of several links, the one with the lowest rank is asked: of those within `reach`, it has the least to do. Movers all
    /// have the same, so the first one in the location gets all reads, and can read ahead.
    pub(super) fn rank(&self, reach: Distance, now: Moment, timing: &Timing) -> impl Ord + use<> {
        let is_slow = self.distance_if_quick(now, timing).is_none();
        (!self.is_mover)
            .then(|| (self.distance.max(reach), self.load_bytes() / LOAD_STEP_BYTES, is_slow, self.distance))
    }

    pub(super) fn push(&mut self, mut attempt: Attempt) {
        // A storage node has one limit for everything.
        attempt.is_background &= self.is_mover;
        self.queued_bytes += attempt.bytes;
        match attempt {
            Attempt { is_background: true, .. } => self.background.push_back(attempt),
            Attempt { bytes: ..=EXTENT_BYTES, .. } => self.small.push_back(attempt),
            _ => self.large.push_back(attempt),
        }
    }

    /// The next attempt, if there is room for it. Pass it to [`Link::sent`] unless it is dropped.
    pub(super) fn pop(&mut self) -> Option<Attempt> {
        let attempt = self.pop_foreground().or_else(|| {
            self.background.pop_front_if(|next| self.background_sent_bytes + next.bytes <= READER_BYTES_MAX)
        })?;
        self.queued_bytes -= attempt.bytes;
        Some(attempt)
    }

    fn pop_foreground(&mut self) -> Option<Attempt> {
        let sent_bytes = self.sent_bytes - self.background_sent_bytes;
        let overtakes = !self.small.is_empty() && self.overtaken_bytes < OVERTAKEN_BYTES_MAX;
        let queue = if overtakes || self.large.is_empty() { &mut self.small } else { &mut self.large };
        let attempt =
            queue.pop_front_if(|next| sent_bytes == 0 || sent_bytes + next.bytes <= self.window_bytes)?;
        self.overtaken_bytes =
            if overtakes && !self.large.is_empty() { self.overtaken_bytes + attempt.bytes } else { 0 };
        Some(attempt)
    }

    /// Takes back the attempts that are not sent yet.
    pub(super) fn take_queue(&mut self) -> impl Iterator<Item = Attempt> {
        (self.queued_bytes, self.overtaken_bytes) = (0, 0);
        self.small.drain(..).chain(self.large.drain(..)).chain(self.background.drain(..))
    }

    pub(super) fn sent(&mut self, id: u64, attempt: Attempt, now: Moment) {
        self.sent_bytes += attempt.bytes;
        self.background_sent_bytes += attempt.background_bytes();
        self.sent.insert(id, (attempt, now));
    }

    /// The attempt that an answer belongs to.
    pub(super) fn answered(&mut self, id: u64, now: Moment, timing: &Timing) -> Option<Attempt> {
        let (attempt, sent_at) = self.sent.remove(&id)?;
        self.sent_bytes -= attempt.bytes;
        self.background_sent_bytes -= attempt.background_bytes();
        self.latency = (self.latency * 7 + now.since(sent_at).min(timing.unanswered_max)) / 8;
        self.answered_at = now;
        Some(attempt)
    }

    /// Whether its oldest request has taken far longer than usual. The bounds are above those for a volume's reads,
    /// because snapshots are often read in bulk, where asking twice would halve the speed.
    pub(super) fn is_late(&self, now: Moment, timing: &Timing) -> bool {
        let patience = match self.is_mover {
            true => timing.unanswered_max * MOVER_PATIENCE,
            false => (self.latency * 4).min(timing.unanswered_max).max(timing.hedge_max),
        };
        self.oldest().is_some_and(|sent_at| now.since(sent_at) >= patience)
    }

    /// Whether it has been silent for too long. The time is then counted afresh.
    pub(super) fn take_silence(&mut self, now: Moment) -> bool {
        let is_silent = self.oldest().is_some_and(|at| now.since(at.max(self.answered_at)) >= SILENCE_MAX);
        if is_silent {
            self.answered_at = now;
        }
        is_silent
    }

    fn oldest(&self) -> Option<Moment> {
        self.sent.first_key_value().map(|(_, (_, sent_at))| *sent_at)
    }
}
