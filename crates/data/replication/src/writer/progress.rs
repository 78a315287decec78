//! How far a voter has come since it was last in sync, and what holds it up.
//!
//! The cluster managers judge a copy by this. So the bytes done rise with all work that lasts, through any number of
//! pulls, and fall back when work is lost.

use quoin_types::{Moment, Seq};
use std::fmt;
use std::time::Duration;

/// The speed is measured over at least this time.
const MEASURED_OVER: Duration = Duration::from_millis(500);
/// This much is soon pulled, whatever speed was measured.
const LITTLE_BYTES: u64 = 16 << 20;

/// What keeps a voter from catching up. Its text is a clause about the copy.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Obstacle {
    /// Its disk is full.
    NoRoom,
    /// Its storage node does not know it.
    NotCreated,
    /// It knows a higher generation (rule C1). That only lasts if the managers were recovered from an older state.
    HigherGeneration,
    /// Its storage node was disconnected because it did not answer.
    NoAnswer,
    /// Its storage node was disconnected because the others had its writes long before.
    Late,
    /// It could not store what it had pulled.
    OwnDamage,
    /// The source on this node could not be reached, or did not deliver.
    Source(String),
    /// The source on this node has damage in what the voter lacks.
    DamagedSource(String),
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Obstacle::NoRoom => write!(f, "its disk has no room for the rest"),
            Obstacle::NotCreated => write!(f, "its storage node has not created it yet"),
            Obstacle::HigherGeneration => {
                write!(f, "it knows of a later change of the copies than the gateway does")
            }
            Obstacle::NoAnswer => write!(f, "its storage node does not answer the gateway's requests"),
            Obstacle::Late => write!(f, "it does not keep up with the writes"),
            Obstacle::OwnDamage => write!(f, "damage on its disk keeps it from storing the data"),
            Obstacle::Source(node) => write!(f, "it cannot fetch the data from {node}"),
            Obstacle::DamagedSource(node) => write!(f, "the data that it lacks is damaged on {node}"),
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Progress {
    /// The bytes pulled, as the node last counted them.
    pulled_bytes: u64,
    /// The bytes done that are not in that count.
    other_bytes: u64,
    /// The bytes done that remain if the node starts over: those of finished rounds, and writes sent again.
    lasting_bytes: u64,
    left_bytes: u64,
    /// The last write that was counted. Sending it yet again is no progress.
    resent_through: Seq,
    bytes_per_second: u64,
    measured: Option<(Moment, u64)>,
    /// The cause of the last setback, until there is progress again.
    pub(super) obstacle: Option<Obstacle>,
    /// How many snapshots were placed while it was catching up.
    pub(super) snapshots_missed: u32,
}

impl Progress {
    /// The bytes done, and all bytes as far as known.
    pub(super) fn bytes(&self) -> (u64, u64) {
        let done = self.other_bytes.saturating_add(self.pulled_bytes);
        (done, done.saturating_add(self.left_bytes))
    }

    pub(super) fn bytes_per_second(&self) -> u64 {
        if self.obstacle.is_some() { 0 } else { self.bytes_per_second }
    }

    /// Whether what is known to be left will take less than this time.
    pub(super) fn ends_within(&self, time: Duration) -> bool {
        let bytes = (self.bytes_per_second as f64 * time.as_secs_f64()) as u64;
        self.obstacle.is_none() && self.left_bytes <= bytes.max(LITTLE_BYTES)
    }

    /// The node has reported on a pull.
    pub(super) fn pulled(&mut self, now: Moment, done_bytes: u64, total_bytes: u64) {
        if done_bytes < self.pulled_bytes {
            self.other_bytes = self.lasting_bytes;
        } else if done_bytes > self.pulled_bytes {
            self.obstacle = None;
        }
        (self.pulled_bytes, self.left_bytes) = (done_bytes, total_bytes.saturating_sub(done_bytes));
        self.measure(now);
    }

    /// S4: what was pulled so far is durable.
    pub(super) fn round_ended(&mut self) {
        (self.lasting_bytes, self.obstacle) = (self.bytes().0, None);
    }

    /// W2: writes of this many bytes will be sent again.
    pub(super) fn resends(&mut self, bytes: u64) {
        self.left_bytes = bytes;
    }

    /// The voter has answered writes of this many bytes while it lags, and has everything up to `accepted`.
    pub(super) fn resent(&mut self, accepted: Seq, bytes: u64) {
        self.left_bytes = self.left_bytes.saturating_sub(bytes);
        if accepted > self.resent_through && bytes > 0 {
            self.other_bytes = self.other_bytes.saturating_add(bytes);
            self.lasting_bytes = self.lasting_bytes.saturating_add(bytes);
            (self.resent_through, self.obstacle) = (accepted, None);
        }
    }

    fn measure(&mut self, now: Moment) {
        let (done_bytes, _) = self.bytes();
        let Some((then, done_then)) = self.measured.filter(|(_, done_then)| *done_then <= done_bytes) else {
            self.measured = Some((now, done_bytes));
            return;
        };
        let elapsed = now.since(then);
        if elapsed >= MEASURED_OVER || (self.bytes_per_second == 0 && !elapsed.is_zero()) {
            self.bytes_per_second = ((done_bytes - done_then) as f64 / elapsed.as_secs_f64()) as u64;
        }
        if elapsed >= MEASURED_OVER {
            self.measured = Some((now, done_bytes));
        }
    }
}
