//! Divides the time that a gateway's request spends on this node into stages, which its answer reports.
//!
//! A batch has one time for all its events, so a stopwatch only advances while its request waits. The shell adds the time
//! that the last batch itself took, with [`Node::outputs_at`](super::Node::outputs_at).

use quoin_types::collections::HashMap;
use quoin_types::{Moment, ReplicaId};
use quoin_wire::NodeTimes;

/// What a request has waited for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Wait {
    HeldBack,
    Disk,
    Sync,
}

/// The time of one request, or of the oldest write to a replica in a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Stopwatch {
    pub(super) times: NodeTimes,
    /// The time up to which they are counted.
    pub(super) at: Moment,
}

impl Stopwatch {
    #[inline]
    pub(super) fn start(now: Moment) -> Self {
        Self { times: NodeTimes::default(), at: now }
    }

    /// Counts the time since the last call as a wait.
    #[must_use]
    #[inline]
    pub(super) fn after(mut self, wait: Wait, now: Moment) -> Self {
        if now > self.at {
            let stage = match wait {
                Wait::HeldBack => &mut self.times.held_back_us,
                Wait::Disk => &mut self.times.disk_us,
                Wait::Sync => &mut self.times.sync_us,
            };
            *stage = stage.saturating_add(now.micros_since(self.at).try_into().unwrap_or(u32::MAX));
            self.at = now;
        }
        self
    }

    /// Leaves out the time up to this moment, in which nobody waited.
    #[must_use]
    pub(super) fn resumed(self, at: Moment) -> Self {
        Self { at: self.at.max(at), ..self }
    }
}

/// The replicas whose positions must be reported, each with the oldest write that has moved it, if that is known.
#[derive(Debug, Default)]
pub(super) struct Moved(HashMap<ReplicaId, Option<Stopwatch>>);

impl Moved {
    pub(super) fn insert(&mut self, id: ReplicaId) {
        self.0.entry(id).or_default();
    }

    pub(super) fn insert_timed(&mut self, id: ReplicaId, stopwatch: Stopwatch) {
        self.0.entry(id).or_default().get_or_insert(stopwatch);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn into_iter(self) -> impl Iterator<Item = (ReplicaId, Option<Stopwatch>)> {
        self.0.into_iter()
    }
}
