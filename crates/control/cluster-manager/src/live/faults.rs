//! Storage nodes that report but do not work: a heartbeat only shows that a process runs.
//!
//! Such a node gets no new copies, and after `replace_after` its own are made again elsewhere. A fault rests on what is
//! seen now, so it ends by itself, and a new leader finds it again. That can delay a repair, but never hastens one.

use super::Live;
use quoin_cluster::{Node, State};
use quoin_types::{Moment, NodeId};
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// So many crashes in a row are a loop.
const CRASHES_MIN: u32 = 3;
/// Crashes that are more heartbeats apart have nothing to do with each other.
const CRASHES_APART: u32 = 120;
/// A loop is over when the node has run twice as long as it ever did in it, and for so many heartbeats at least.
const RUNS_MIN: u32 = 5;
/// A disk hangs if it has not answered a request for so many heartbeats.
const HANGS_AFTER: u32 = 30;

/// Why a node does not work.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Fault {
    /// It has crashed so many times in a row.
    Crashes(u32),
    /// Its disk has not answered a request for so long.
    DiskHangs(Duration),
    /// Gateways cannot connect to it.
    Unreachable { address: String, error: String },
}

/// In words that follow the node's name.
impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Crashes(times) => write!(f, "keeps crashing ({times} times in a row): see its log"),
            Self::DiskHangs(time) => {
                write!(f, "reports, but its disk has not answered a request for {} s", time.as_secs())
            }
            Self::Unreachable { address, error } => write!(
                f,
                "reports, but gateways cannot reach it at {address} ({error}): check its `advertise` setting and the firewall"
            ),
        }
    }
}

/// Starts of a node that each followed a crash, soon after the one before.
#[derive(Clone, Copy, Debug)]
pub(super) struct Crashes {
    count: u32,
    first: Moment,
    last: Moment,
    /// The longest time between two of them.
    apart: Duration,
}

impl Crashes {
    fn go_on(&self, interval: Duration, now: Moment) -> bool {
        let most = interval * CRASHES_APART;
        let is_loop = self.count >= CRASHES_MIN;
        now.since(self.last) <= if is_loop { (self.apart * 2).clamp(interval * RUNS_MIN, most) } else { most }
    }
}

impl Live {
    /// A node has started again. If it said that it was stopping, somebody has looked after it.
    pub(super) fn node_restarted(&mut self, node: NodeId, has_crashed: bool, now: Moment) {
        let before = self.crashes.remove(&node).filter(|crashes| crashes.go_on(self.interval, now));
        if !has_crashed {
            return self.progress.forgive(node);
        }
        let crashes = match before {
            None => Crashes { count: 1, first: now, last: now, apart: Duration::ZERO },
            Some(Crashes { count, first, last, apart }) => Crashes {
                count: count.saturating_add(1),
                first,
                last: now,
                apart: apart.max(now.since(last)),
            },
        };
        self.crashes.insert(node, crashes);
    }

    /// Why a node does not work although it reports.
    pub(crate) fn fault_of(&self, node: &Node, now: Moment) -> Option<Fault> {
        self.longest_fault(node, now).map(|(fault, _)| fault)
    }

    /// How many storage nodes report but do not work.
    pub fn faulty_count(&self, state: &State, now: Moment) -> usize {
        state.nodes().values().filter(|node| self.fault_of(node, now).is_some()).count()
    }

    /// A node's oldest fault, and for how long it was seen to last.
    fn longest_fault(&self, node: &Node, now: Moment) -> Option<(Fault, Duration)> {
        let crashes = self.crashes.get(&node.id);
        let crashes =
            crashes.filter(|crashes| crashes.count >= CRASHES_MIN && crashes.go_on(self.interval, now));
        let crashes =
            crashes.map(|crashes| (Fault::Crashes(crashes.count), crashes.last.since(crashes.first)));
        if !node.health.is_online() {
            return crashes;
        }
        let stuck = self.node_report(node).map(|report| report.disk_stuck);
        let hangs = stuck.filter(|time| *time >= self.interval * HANGS_AFTER);
        let hangs = hangs.map(|time| (Fault::DiskHangs(time), time));
        let all = [crashes, hangs, self.probes.fault_of(node)];
        all.into_iter().flatten().max_by_key(|(_, lasts)| *lasts)
    }

    /// The nodes that do not work, and in what time each counts as lost. Announced maintenance does not count.
    pub(super) fn faulty_nodes(
        &mut self,
        state: &State,
        now: Moment,
        replace_after: Duration,
    ) -> BTreeMap<NodeId, Duration> {
        self.crashes.retain(|_, crashes| crashes.go_on(self.interval, now));
        let left = |node: &Node| {
            let (_, lasts) = self.longest_fault(node, now)?;
            Some((
                node.id,
                replace_after.saturating_sub(lasts).max(self.excused_for(node, now, replace_after)),
            ))
        };
        state.nodes().values().filter_map(left).collect()
    }

    /// How much longer a node's copies are kept because of its announced maintenance.
    pub(super) fn excused_for(&self, node: &Node, now: Moment, replace_after: Duration) -> Duration {
        if node.excused_until.as_millis() == 0 {
            return Duration::ZERO;
        }
        node.excused_until.after(replace_after).since(self.time(now))
    }
}
