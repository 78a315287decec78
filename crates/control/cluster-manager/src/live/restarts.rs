//! How storage nodes last restarted: cleanly, or after one crash of many.

use super::Live;
use quoin_cluster::ClusterTime;
use quoin_types::NodeId;
use std::time::Duration;

/// This many crashes in a row are a loop.
const CRASHES_MIN: u32 = 3;
/// Crashes that are more than this many heartbeats apart are unrelated.
const CRASHES_APART: u32 = 120;
/// A loop is over when the node has run twice as long as it ever did during the loop, and at least this many heartbeats.
const RUNS_MIN: u32 = 5;

/// A node's last restart.
#[derive(Clone, Copy, Debug)]
pub(super) enum Restart {
    Clean(ClusterTime),
    AfterCrash(Crashes),
}

/// A series of crashes, each soon after the one before.
#[derive(Clone, Copy, Debug)]
pub(super) struct Crashes {
    count: u32,
    first: ClusterTime,
    last: ClusterTime,
    /// The longest time between two of them.
    apart: Duration,
}

impl Live {
    pub(super) fn record_restart(&mut self, node: NodeId, has_crashed: bool) {
        let now = self.now();
        let crashes = match self.recent_crashes(node) {
            None => Crashes { count: 1, first: now, last: now, apart: Duration::ZERO },
            Some(Crashes { count, first, last, apart }) => Crashes {
                count: count.saturating_add(1),
                first,
                last: now,
                apart: apart.max(now.since(last)),
            },
        };
        self.restarts
            .insert(node, if has_crashed { Restart::AfterCrash(crashes) } else { Restart::Clean(now) });
    }

    /// If a node keeps crashing: how many times in a row, and over what time.
    pub(crate) fn crash_loop(&self, node: NodeId) -> Option<(u32, Duration)> {
        let crashes = self.recent_crashes(node).filter(|crashes| crashes.count >= CRASHES_MIN)?;
        Some((crashes.count, crashes.last.since(crashes.first)))
    }

    /// Whether a node's last restart was after this time, and did not follow a crash.
    pub(crate) fn restarted_cleanly_since(&self, node: NodeId, since: ClusterTime) -> bool {
        matches!(self.restarts.get(&node), Some(Restart::Clean(at)) if *at > since)
    }

    /// The series that another crash would continue.
    fn recent_crashes(&self, node: NodeId) -> Option<Crashes> {
        let Restart::AfterCrash(crashes) = *self.restarts.get(&node)? else { return None };
        let most = self.interval * CRASHES_APART;
        let is_loop = crashes.count >= CRASHES_MIN;
        let ends_after =
            if is_loop { (crashes.apart * 2).clamp(self.interval * RUNS_MIN, most) } else { most };
        (self.now().since(crashes.last) <= ends_after).then_some(crashes)
    }
}
