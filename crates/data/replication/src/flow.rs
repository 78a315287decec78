//! Measures what the network delivers between a gateway and one storage node, and bounds what is in flight by that.
//!
//! A node answers a heartbeat as soon as it reads it, and in order with all data. So a heartbeat serves as a *probe*: its
//! answer confirms the writes before it, and its delay shows the queue in the network, but not that at the disk. This
//! module does not decide whose data goes next.

use quoin_types::limits::{READ_BYTES_MAX, WRITE_BYTES_MAX};
use quoin_types::{EXTENT_BYTES, Moment, mark};
use std::collections::VecDeque;
use std::time::Duration;

/// How long data may queue. It is far below a lease, and above the pauses of a busy machine.
const QUEUE_MAX: Duration = Duration::from_millis(50);
/// Every window has this much on top, which makes links that share a bottleneck converge to equal rates.
const WINDOW_BYTES_MIN: u64 = EXTENT_BYTES;
/// The rate that a new session assumes: 20 Mbit/s. A fast link shows its own within a few round trips.
const FIRST_BYTES_PER_SECOND: u64 = 2_500_000;
/// A queue that stays longer than this shows that the link is full.
const QUEUE_OF_FULL_LINK: Duration = Duration::from_millis(5);
/// How long that is remembered. A link that waits for another one has no queue, and must show it again.
const FULL_FOR: Duration = Duration::from_secs(2);
/// A link that delivers this many times as much as another one does not merely have the better share of a bottleneck.
const MUCH_FASTER: u64 = 3;
/// Reads that a node has had for this long wait for its disk, and no longer count.
const READ_COUNTS_FOR: Duration = Duration::from_millis(200);
/// A link with a longer queue is too slow to wait for.
const QUEUE_EXCUSED_MAX: Duration = Duration::from_millis(500);
const PIECE_BYTES_MAX: u64 = WRITE_BYTES_MAX;

const _: () = assert!(PIECE_BYTES_MAX == READ_BYTES_MAX);

/// The two directions of a link, by the data that they carry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Traffic {
    /// To the node.
    Writes,
    /// From the node.
    Reads,
}

/// One direction. Its bytes are counted from the start of the session.
#[derive(Clone, Copy, Debug)]
struct Lane {
    bytes_per_second: u64,
    /// Sent or asked for, and how much of that is no longer in flight.
    begun: u64,
    ended: u64,
    /// What the reader of snapshots has asked for since the last probe.
    of_snapshots: u64,
    /// What is known to have crossed the link, and the same at the last answer to a probe.
    delivered: u64,
    delivered_at_answer: u64,
}

impl Lane {
    fn in_flight(&self) -> u64 {
        self.begun - self.ended
    }

    fn load(&self) -> u64 {
        self.in_flight() + self.of_snapshots
    }

    fn end_through(&mut self, bytes: u64) {
        self.ended = bytes.clamp(self.ended, self.begun);
    }
}

/// A heartbeat without an answer, and how things stood when it was sent.
#[derive(Clone, Copy, Debug)]
struct Probe {
    sent_at: Moment,
    lanes: [Lane; 2],
    /// When the last answer had come.
    answered_at: Moment,
    /// Whether it follows enough data to explain a queue. Otherwise a delay is a pause of one of the machines.
    is_loaded: bool,
}

/// The link to one storage node, for the time of a session.
#[derive(Clone, Debug)]
pub struct Flow {
    /// By [`Traffic`].
    lanes: [Lane; 2],
    probes: VecDeque<Probe>,
    /// What has begun since the last probe, in both directions.
    unprobed_bytes: u64,
    answered_at: Moment,
    round_trip: Duration,
    /// The same without any queue.
    idle_round_trip: Option<Duration>,
    /// Since when all answers have been delayed, and when that last proved to be more than one hiccup.
    queues_since: Option<Moment>,
    full_at: Option<Moment>,
    /// At this moment, the node had been asked for this many bytes.
    reads_then: (Moment, u64),
}

impl Flow {
    /// A link about which nothing is known.
    pub fn new(now: Moment) -> Self {
        let bytes_per_second = FIRST_BYTES_PER_SECOND;
        Self {
            lanes: [Lane {
                bytes_per_second,
                begun: 0,
                ended: 0,
                of_snapshots: 0,
                delivered: 0,
                delivered_at_answer: 0,
            }; 2],
            probes: VecDeque::new(),
            unprobed_bytes: 0,
            answered_at: now,
            round_trip: Duration::ZERO,
            idle_round_trip: None,
            queues_since: None,
            full_at: None,
            reads_then: (now, 0),
        }
    }

    /// More may begin while less than this is in flight.
    pub fn window_bytes(&self, traffic: Traffic) -> u64 {
        let time = QUEUE_MAX + self.idle_round_trip.unwrap_or_default();
        (self.lanes[traffic as usize].bytes_per_second as f64 * time.as_secs_f64()) as u64 + WINDOW_BYTES_MIN
    }

    /// Whether less than the window is in flight.
    pub fn has_room(&self, traffic: Traffic) -> bool {
        self.lanes[traffic as usize].in_flight() < self.window_bytes(traffic)
    }

    /// Whether a read may be asked for here that is late elsewhere. Those do not wait for their turn, so they get a window
    /// on top.
    pub fn has_room_for_late_read(&self) -> bool {
        self.lanes[Traffic::Reads as usize].in_flight() < 2 * self.window_bytes(Traffic::Reads)
    }

    /// How long an answer may take only because the link is full.
    pub fn queue_time(&self, now: Moment) -> Duration {
        let is_busy = self.is_full(now) && self.is_moving(now);
        if is_busy { (2 * self.round_trip).min(QUEUE_EXCUSED_MAX) } else { Duration::ZERO }
    }

    /// The size into which requests are cut. Nothing can overtake a piece, so several fit into the window.
    pub fn piece_bytes(&self, traffic: Traffic) -> u64 {
        piece_of(self.window_bytes(traffic))
    }

    /// Counts a write that is sent, or a read that is asked for.
    pub fn begin(&mut self, traffic: Traffic, bytes: u64) {
        self.lanes[traffic as usize].begun += bytes;
        self.unprobed_bytes += bytes;
    }

    /// Whether to send a probe behind what has begun.
    pub fn wants_probe(&self, traffic: Traffic) -> bool {
        self.unprobed_bytes >= self.piece_bytes(traffic)
    }

    /// A read is answered, with this much data. An answer without any does not say how much was asked for.
    pub fn on_read_answered(&mut self, bytes: Option<u64>) {
        let piece_bytes = self.piece_bytes(Traffic::Reads);
        let lane = &mut self.lanes[Traffic::Reads as usize];
        lane.delivered += bytes.unwrap_or(0);
        lane.end_through(lane.ended + bytes.unwrap_or(piece_bytes));
    }

    /// Like [`Flow::begin`], for the reader of snapshots. It keeps to a window of its own, so it cannot starve volumes.
    pub fn begin_snapshot_read(&mut self, bytes: u64) {
        self.unprobed_bytes += bytes;
        self.lanes[Traffic::Reads as usize].of_snapshots += bytes;
    }

    /// That reader has got this much data.
    pub fn on_snapshot_read(&mut self, bytes: u64) {
        self.lanes[Traffic::Reads as usize].delivered += bytes;
    }

    /// A heartbeat is sent.
    pub fn on_probe_sent(&mut self, now: Moment) {
        let is_loaded = self.lanes.iter().any(|lane| {
            let queued_bytes = (lane.bytes_per_second as f64 * QUEUE_OF_FULL_LINK.as_secs_f64()) as u64;
            lane.in_flight() >= queued_bytes.clamp(WINDOW_BYTES_MIN, 2 * PIECE_BYTES_MAX)
        });
        self.probes.push_back(Probe {
            sent_at: now,
            lanes: self.lanes,
            answered_at: self.answered_at,
            is_loaded,
        });
        (self.unprobed_bytes, self.lanes[Traffic::Reads as usize].of_snapshots) = (0, 0);
    }

    /// The oldest heartbeat is answered.
    pub fn on_probe_answered(&mut self, now: Moment) {
        let Some(probe) = self.probes.pop_front() else { return };
        self.end_what_came_before(&probe);
        let queue = self.note_round_trip(&probe, now);
        let elapsed = now.since(probe.answered_at).max(Duration::from_micros(1));
        for (lane, then) in self.lanes.iter_mut().zip(probe.lanes) {
            let rate = ((lane.delivered - then.delivered_at_answer) as f64 / elapsed.as_secs_f64()) as u64;
            lane.delivered_at_answer = lane.delivered;
            if queue <= QUEUE_MAX {
                // Clients may have asked for less than the link can do.
                let most = 2 * lane.bytes_per_second.max(FIRST_BYTES_PER_SECOND);
                lane.bytes_per_second = lane.bytes_per_second.max(rate.min(most));
            } else if then.load() >= WINDOW_BYTES_MIN {
                mark!("flow.queue_is_too_long");
                lane.bytes_per_second = rate;
            }
        }
        self.answered_at = now;
    }

    /// Whether the network has lately been what limits this link.
    pub fn is_full(&self, now: Moment) -> bool {
        self.full_at.is_some_and(|at| now.since(at) < FULL_FOR)
    }

    /// Whether answers keep coming.
    pub fn is_moving(&self, now: Moment) -> bool {
        self.probes.front().is_none_or(|oldest| now.since(oldest.sent_at) <= 2 * self.round_trip)
    }

    /// Whether it takes writes so much better than a full link that the other one would gain little if it had to wait.
    pub fn outruns(&self, other: &Self, now: Moment) -> bool {
        let rate = |flow: &Self| flow.lanes[Traffic::Writes as usize].bytes_per_second;
        !self.is_full(now) || rate(self) / MUCH_FASTER > rate(other)
    }

    fn end_what_came_before(&mut self, probe: &Probe) {
        let ([writes, reads], [sent, asked]) = (&mut self.lanes, probe.lanes.map(|lane| lane.begun));
        writes.end_through(sent);
        writes.delivered = sent;
        let (then, asked_then) = self.reads_then;
        if probe.sent_at.since(then) >= READ_COUNTS_FOR {
            reads.end_through(asked_then);
            self.reads_then = (probe.sent_at, asked);
        }
    }

    /// Returns how long the probe has queued.
    fn note_round_trip(&mut self, probe: &Probe, now: Moment) -> Duration {
        self.round_trip = now.since(probe.sent_at);
        let mut idle = self.idle_round_trip.map_or(self.round_trip, |idle| idle.min(self.round_trip));
        if probe.lanes.iter().all(|lane| lane.load() == 0) {
            // A route may become longer.
            idle += (self.round_trip - idle).min(QUEUE_MAX) / 8;
        }
        self.idle_round_trip = Some(idle);
        let queue = self.round_trip - idle;
        if !probe.is_loaded || queue < QUEUE_OF_FULL_LINK {
            self.queues_since = None;
        } else if probe.sent_at >= *self.queues_since.get_or_insert(now) {
            self.full_at = Some(now);
        }
        queue
    }
}

/// The size of the pieces that go with a window.
pub(crate) fn piece_of(window_bytes: u64) -> u64 {
    1 << (window_bytes / 4).clamp(EXTENT_BYTES, PIECE_BYTES_MAX).ilog2()
}
