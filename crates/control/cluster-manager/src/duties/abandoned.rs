//! Ends the attachments of dead gateways where they hold up a repair, so that a steward can do it.
//!
//! A gateway that does not reach the managers may still serve clients, which would be disconnected. So the volume's
//! storage nodes are asked first: a gateway that is alive keeps renewing its leases there. A mistake loses no data,
//! because the steward's epoch fences the gateway like any other.

use super::Duty;
use super::attachments::{detach, served_by};
use crate::findings::is_hopeless;
use crate::live::Presence;
use crate::view::View;
use quoin_cluster::{ClusterTime, Command, Node, Volume};
use quoin_types::InstanceId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The most processes that storage nodes are asked about at once, and the most attachments that are ended.
const AT_ONCE: usize = 64;
/// How many heartbeats a gateway has to come back, even if an operator is waiting for the repair.
const HURRIED_AFTER: u32 = 30;

#[derive(Debug, Default)]
pub(crate) struct AbandonedAttachments {
    /// Since when each process that has attachments has been unreachable.
    silent_since: BTreeMap<InstanceId, ClusterTime>,
    /// Those that hold up a repair.
    in_the_way: BTreeSet<InstanceId>,
}

impl AbandonedAttachments {
    /// The processes whose leases the storage nodes should look for.
    pub(crate) fn to_check(&self) -> impl Iterator<Item = InstanceId> {
        self.in_the_way.iter().copied()
    }
}

impl Duty for AbandonedAttachments {
    fn run(&mut self, view: View<'_>) -> Vec<Command> {
        let (View { state, live, duties }, mut commands) = (view, Vec::new());
        if !duties.repair.has_planned() {
            return commands;
        }
        let before = std::mem::take(self).silent_since;
        let processes = state.attached_processes();
        for (gateway, process) in
            processes.filter(|(id, _)| live.gateway_presence(id) == Presence::Unreachable)
        {
            let since = before.get(&process).copied().unwrap_or(live.now());
            self.silent_since.insert(process, since);
            if self.in_the_way.len() == AT_ONCE || commands.len() >= AT_ONCE {
                continue;
            }
            let has_no_lease = |node: &Node| {
                live.node_report(node).is_some_and(|report| report.without_lease.contains(&process))
            };
            for (volume, attachment) in served_by(state, gateway, process) {
                if holds_up_repair(view, volume, live.now().since(since)) {
                    self.in_the_way.insert(process);
                    if nodes_of(view, volume).filter(|node| node.health.is_online()).all(has_no_lease) {
                        commands.push(detach(volume, attachment, false));
                    }
                }
            }
        }
        commands
    }
}

/// Whether a volume needs a repair that should wait no longer for a gateway that has been silent for this long.
fn holds_up_repair(view: View<'_>, volume: &Volume, silence: Duration) -> bool {
    let replace_after = view.duties.replace_after;
    let is_overdue = silence >= replace_after && view.duties.repair.grace(view).is_zero();
    let may_hurry = silence >= replace_after.min(view.live.interval() * HURRIED_AFTER);
    let must_leave = |node: &Node| match node.lost_in(replace_after, view.now()) {
        Some(left) => (node.is_drained() && may_hurry) || (left.is_zero() && is_overdue),
        None => is_overdue && (node.is_drained() || view.fault_of(node).is_some()),
    };
    let lacks_copy = may_hurry && view.state.outline(volume).is_wiped;
    (lacks_copy || nodes_of(view, volume).any(must_leave)) && !is_hopeless(view.state, volume)
}

fn nodes_of<'a>(View { state, .. }: View<'a>, volume: &'a Volume) -> impl Iterator<Item = &'a Node> {
    state.outline(volume).nodes.iter().filter_map(|id| state.nodes().get(id))
}
