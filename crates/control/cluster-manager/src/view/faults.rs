//! Storage nodes that report but do not work: a heartbeat only shows that a process runs.
//!
//! Such a node gets no new copies, and after `replace_after` its own are rebuilt elsewhere. A fault is derived from
//! current reports, so it ends by itself, and a new leader has to find it again. That can delay a repair, but never
//! hastens one.

use super::View;
use crate::findings::Fault;
use crate::live::AttachmentReport;
use crate::view::excluded::first_few;
use quoin_cluster::Node;
use quoin_types::NodeId;
use std::collections::BTreeSet;
use std::time::Duration;

/// A disk or a volume hangs if it has not answered a request for this many heartbeats.
const HANGS_AFTER: u32 = 30;

impl View<'_> {
    /// Why a node does not work although it reports.
    pub(crate) fn fault_of(&self, node: &Node) -> Option<Fault> {
        self.oldest_fault(node).map(|(fault, _)| fault)
    }

    /// Whether a node is absent or faulty.
    pub(crate) fn has_failed(&self, node: &Node) -> bool {
        !node.health.is_online() || self.fault_of(node).is_some()
    }

    /// H3: whether some gateways cannot reach a node. The fault may lie at either end, or between them.
    pub(crate) fn has_cut_link(&self, node: NodeId) -> bool {
        self.duties.links.cuts().contains_key(&node)
    }

    /// The same in words.
    pub(crate) fn cut_off_from(&self, node: NodeId) -> Option<String> {
        let names: Vec<String> = self.duties.links.cuts().get(&node)?.keys().map(|id| id.0.clone()).collect();
        Some(format!(
            "cut off from {} {}",
            if names.len() == 1 { "gateway" } else { "gateways" },
            first_few(&names)
        ))
    }

    /// H4: whether a client has waited too long, whatever the reason.
    pub(crate) fn hangs(&self, report: &AttachmentReport) -> bool {
        report.waiting >= self.live.interval() * HANGS_AFTER
    }

    /// How many storage nodes report but do not work.
    pub fn faulty_count(&self) -> usize {
        self.state.nodes().values().filter(|node| self.fault_of(node).is_some()).count()
    }

    /// How long until a faulty node counts as lost; `None` if it has no fault. Announced maintenance does not count.
    pub(crate) fn lost_to_fault_in(&self, node: &Node) -> Option<Duration> {
        let ((_, age), replace_after) = (self.oldest_fault(node)?, self.duties.replace_after);
        let has_had_maintenance = node.maintenance_until.as_millis() > 0;
        let kept_for =
            has_had_maintenance.then(|| node.maintenance_until.after(replace_after).since(self.now()));
        Some(replace_after.saturating_sub(age).max(kept_for.unwrap_or_default()))
    }

    /// Whether a node's fault may be over soon, or lies outside its machine. Crashes have many causes besides the disk.
    pub(crate) fn may_keep_disk(&self, node: &Node) -> bool {
        match self.oldest_fault(node) {
            Some((Fault::Unreachable { .. }, _)) => true,
            Some((Fault::Crashes(_), age)) => node.health.is_online() && !self.is_long(age),
            Some((Fault::DiskHangs(_) | Fault::ReadsFail, _)) => false,
            None => self.has_cut_link(node.id),
        }
    }

    /// A node's oldest fault, and how long it has been observed.
    fn oldest_fault(&self, node: &Node) -> Option<(Fault, Duration)> {
        let crashes = self.live.crash_loop(node.id).map(|(count, age)| (Fault::Crashes(count), age));
        if !node.health.is_online() {
            return crashes;
        }
        let report = self.live.node_report(node);
        let stuck = report.map(|report| report.disk_stuck);
        let hangs = stuck.filter(|time| *time >= self.live.interval() * HANGS_AFTER);
        let hangs = hangs.map(|time| (Fault::DiskHangs(time), time));
        let reads_fail = report.and_then(|report| report.reads_fail).map(|time| (Fault::ReadsFail, time));
        let unreachable = self.duties.links.fault_of(node).filter(|_| !self.is_at_cut_cable(node));
        [crashes, hangs, reads_fail, unreachable].into_iter().flatten().max_by_key(|(_, age)| *age)
    }

    /// H3: whether a node's machine is cut from just one other, in both directions. If only those two have gateways, each
    /// would be a witness against the other.
    fn is_at_cut_cable(&self, node: &Node) -> bool {
        let cuts =
            self.duties.links.cuts().iter().flat_map(|(to, from)| from.keys().map(move |from| (from, to)));
        let ways = cuts.filter_map(|(from, to)| {
            Some([self.live.gateways().get(from)?.machine.as_str(), self.state.nodes().get(to)?.machine()])
        });
        let own: BTreeSet<[&str; 2]> = ways.filter(|ends| ends.contains(&node.machine())).collect();
        own.len() == 2 && own.iter().all(|&[from, to]| from != to && own.contains(&[to, from]))
    }
}
