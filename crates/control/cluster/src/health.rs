//! Whether storage nodes are online, as the managers' leaders have concluded, and the time that absences are measured
//! in.
//!
//! Heartbeats are not commands, but what a leader concludes from them is one: a node is unreachable, or online again.
//! So the next leader, which has not heard from any node yet, knows which ones were missing. This module does not draw
//! the conclusions.

use quoin_types::{DiskId, NodeId};
use std::time::Duration;

/// A moment of cluster time, which runs while somebody leads the cluster managers.
///
/// Clocks of different machines cannot be compared, and wall clocks jump: after a step of an hour, every absent node
/// would seem to have been gone for an hour. So a leader continues from the last value in the state, using a clock that
/// also runs during suspend, and updates that value. The time between a leader's last update and the start of the next
/// leader is not counted. So absences may look too short but never too long, and no node counts as lost too early. While a
/// node is unreachable, leaders update the value every minute, which bounds the loss; otherwise nobody needs it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct ClusterTime {
    millis: u64,
}

impl ClusterTime {
    /// When the first leader began.
    pub const ZERO: Self = Self { millis: 0 };

    /// The given number of milliseconds after the first leader began.
    pub const fn from_millis(millis: u64) -> Self {
        Self { millis }
    }

    /// Milliseconds since the first leader began.
    pub const fn as_millis(self) -> u64 {
        self.millis
    }

    /// The moment that is later by `span`.
    #[must_use]
    pub fn after(self, span: Duration) -> Self {
        let millis = u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
        Self { millis: self.millis.saturating_add(millis) }
    }

    /// The time from `earlier` to this moment; zero if `earlier` is later.
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(self.millis.saturating_sub(earlier.millis))
    }
}

/// Why a node is absent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cause {
    /// It missed three heartbeats.
    Silent,
    /// Its last heartbeat said that it was stopping.
    Left,
}

/// The absence of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Absence {
    /// Why.
    pub cause: Cause,
    /// When a leader noticed it.
    pub since: ClusterTime,
}

/// Whether a node is online. A node that registers is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Health {
    /// It registered or was heard from, and has not been missed since.
    #[default]
    Online,
    /// It gets no replicas, and those it has count as missing.
    Unreachable(Absence),
}

impl Health {
    /// The absence, if the node is unreachable.
    pub const fn absence(self) -> Option<Absence> {
        match self {
            Health::Online => None,
            Health::Unreachable(absence) => Some(absence),
        }
    }

    /// Why the node is unreachable, if it is.
    pub const fn cause(self) -> Option<Cause> {
        match self {
            Health::Online => None,
            Health::Unreachable(absence) => Some(absence.cause),
        }
    }

    /// Whether the node is online.
    pub const fn is_online(self) -> bool {
        matches!(self, Health::Online)
    }
}

/// A leader's conclusion about a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HealthChange {
    /// The node.
    pub node: NodeId,
    /// The disk of the start that the leader saw.
    pub disk: DiskId,
    /// The number of that start. If the node has started again since, the change has no effect.
    pub start_count: u64,
    /// The absence that the state showed when the leader looked. If it shows something else by now, the change has no
    /// effect.
    pub known: Option<Cause>,
    /// Why the node is unreachable; `None` if it is online.
    pub absent: Option<Cause>,
}
