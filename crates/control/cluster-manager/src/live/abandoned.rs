//! Ends the attachments of dead gateways where they hold up a repair, so that a steward can do it.
//!
//! A gateway that the managers do not hear may still serve clients, which would be disconnected. So the volume's storage
//! nodes are asked first: a gateway that is alive keeps renewing its leases there. A mistake loses no data, because the
//! steward's epoch fences the gateway like any other.

use super::stewards::{detach, is_hopeless, served_by};
use super::{Live, Presence};
use quoin_cluster::{Command, Node, State};
use quoin_types::{InstanceId, Moment};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The most processes that storage nodes are asked about at once, and the most attachments that are ended.
const AT_ONCE: usize = 64;
/// How many heartbeats a gateway has to come back, even if an operator is waiting for the repair.
const HURRIED_AFTER: u32 = 30;

/// The processes that have attachments and do not report.
#[derive(Debug, Default)]
pub(super) struct Silent {
    since: BTreeMap<InstanceId, Moment>,
    /// Those that hold up a repair.
    asked: BTreeSet<InstanceId>,
}

impl Live {
    /// The processes that storage nodes are asked about.
    pub(crate) fn silent_gateways(&self) -> impl Iterator<Item = InstanceId> {
        self.silent.asked.iter().copied()
    }

    /// The commands that end attachments of dead gateways.
    pub(super) fn end_abandoned(
        &mut self,
        state: &State,
        now: Moment,
        replace_after: Duration,
    ) -> Vec<Command> {
        let (mut silent, mut commands) = (Silent::default(), Vec::new());
        let processes = state.attached_processes();
        for (gateway, process) in
            processes.filter(|(gateway, _)| self.gateway_presence(gateway, now) == Presence::Unreachable)
        {
            let since = self.silent.since.get(&process).copied().unwrap_or(now);
            silent.since.insert(process, since);
            if silent.asked.len() == AT_ONCE || commands.len() >= AT_ONCE {
                continue;
            }
            let is_overdue = now.since(since) >= replace_after && self.grace(now, replace_after).is_zero();
            let may_hurry = now.since(since) >= replace_after.min(self.interval * HURRIED_AFTER);
            let must_leave = |node: &Node| match node.lost_in(replace_after, self.time(now)) {
                Some(left) => (node.is_drained() && may_hurry) || (left.is_zero() && is_overdue),
                None => is_overdue && (node.is_drained() || self.fault_of(node, now).is_some()),
            };
            for (volume, attachment) in served_by(state, gateway, process) {
                let nodes = || state.outline(volume).nodes.iter().filter_map(|id| state.nodes().get(id));
                let lacks_copy = may_hurry && state.outline(volume).is_wiped;
                if !(lacks_copy || nodes().any(must_leave)) || is_hopeless(state, volume) {
                    continue;
                }
                silent.asked.insert(process);
                let confirms = |node| {
                    self.node_report(node).is_some_and(|report| report.without_lease.contains(&process))
                };
                if nodes().filter(|node| node.health.is_online()).all(confirms) {
                    commands.push(detach(volume, attachment, false));
                }
            }
        }
        self.silent = silent;
        commands
    }
}
