//! What storage nodes reported recently, and what follows from it.
//!
//! The state records whether a node is unreachable, so that the next leader knows it; the reports here only lead to
//! that. They are kept by start, so that nothing is concluded from an earlier start of a node.

use super::{Live, Presence};
use quoin_api::v1::ReplicaLimit;
use quoin_cluster::commands::ChangeHealth;
use quoin_cluster::planner::sizes::{CopySize, FULL_BELOW};
use quoin_cluster::{Candidate, Cause, Command, Feature, HealthChange, Mode, Node, State};
use quoin_types::{DiskId, InstanceId, Moment, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How often cluster time is recorded in the state while a node is unreachable. This bounds how much too short an
/// absence may look after a change of leaders.
const RECORD_TIME_EVERY: Duration = Duration::from_secs(60);

/// How long the refusal of an unknown node or gateway is shown.
const REFUSAL_SHOWN: Duration = Duration::from_secs(600);

/// A storage node's last heartbeat.
#[derive(Clone, Default, Debug)]
pub(crate) struct NodeReport {
    pub(crate) used_bytes: u64,
    pub(crate) capacity_bytes: u64,
    /// The part of the free space that is not for new writes.
    pub(crate) reserve_bytes: u64,
    /// Damaged extents that are not repaired yet.
    pub(crate) damaged_extents: u64,
    /// The same by the id of the volume.
    pub(crate) damaged_volumes: BTreeMap<u64, u64>,
    /// Others use the filesystem, too, and have left no room for the rest of the capacity.
    pub(crate) filesystem_full: bool,
    /// The disk cannot keep up with what is written to it.
    pub(crate) disk_is_slow: bool,
    /// How many replicas it can hold; `None` if it is too old to say.
    pub(crate) replica_limit: Option<ReplicaLimit>,
    /// How long its oldest request to the disk has gone unanswered.
    pub(crate) disk_stuck: Duration,
    /// The sizes of some of its copies, sorted.
    pub(crate) copy_sizes: Vec<CopySize>,
    /// This is the last heartbeat: the node is stopping.
    pub(crate) leaving: bool,
    /// Silent gateway processes that hold no lease on this node.
    pub(crate) without_lease: Vec<InstanceId>,
}

impl NodeReport {
    /// The space that new writes may take.
    pub(crate) fn room_bytes(&self) -> u64 {
        self.capacity_bytes.saturating_sub(self.used_bytes).saturating_sub(self.reserve_bytes)
    }

    /// Whether the disk or its filesystem is full.
    pub(crate) fn has_no_room(&self) -> bool {
        self.is_full() || self.filesystem_full
    }

    /// Whether gateways are told that the disk is full. A storage node promises each of them half of its free space,
    /// and below this limit that is too little to work with.
    pub(crate) fn is_full(&self) -> bool {
        self.reserve_bytes > 0 && self.room_bytes() < FULL_BELOW
    }
}

/// What was heard from one start of a node.
#[derive(Debug)]
pub(super) struct Heard {
    disk: DiskId,
    start_count: u64,
    /// When it was last heard from; without a report, since when one is expected.
    pub(super) at: Moment,
    pub(super) report: Option<NodeReport>,
    /// When this leader first heard from this start.
    pub(super) since: Moment,
}

impl Heard {
    fn new(node: &Node, at: Moment, report: Option<NodeReport>) -> Self {
        Self { disk: node.disk, start_count: node.start_count, at, report, since: at }
    }
}

/// A registration that was refused.
#[derive(Clone, Debug)]
pub(crate) struct RefusedNode {
    pub(crate) at: Moment,
    pub(crate) why: String,
    /// The node that had the name then. Its removal settles the matter.
    node: Option<NodeId>,
}

/// Refusals by name, or by name and address.
pub(super) type Refusals = BTreeMap<String, RefusedNode>;

/// What the reports say about a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Finding {
    There,
    /// Not heard from, and not overdue yet.
    NotKnown,
    Gone(Cause),
}

/// Where replicas may go.
#[derive(Clone, Default, Debug)]
pub(crate) struct Candidates {
    /// The nodes that are online.
    pub(crate) online: Vec<Candidate>,
    /// How many others may turn out to be online within three heartbeats.
    pub(crate) unknown: usize,
    /// How many of the online ones have only just come, and are about to be probed.
    pub(crate) unprobed: usize,
    /// The online ones on which a copy or a probe has just failed.
    pub(crate) suspects: BTreeSet<NodeId>,
}

impl Live {
    /// Records a heartbeat or registration of the start that the state knows. Once a start has said that it is
    /// stopping, anything else from it was sent earlier, and is ignored.
    pub(crate) fn node_heard(&mut self, node: &Node, report: NodeReport, at: Moment) {
        let left = node.health.cause() == Some(Cause::Left) || self.finding(node, at) == GOODBYE;
        if report.leaving || !left {
            let heard = Heard::new(node, at, Some(report));
            let since =
                self.heard_of(node).filter(|known| known.report.is_some()).map_or(at, |known| known.since);
            self.keep_heard(node, Heard { since, ..heard });
        }
    }

    fn keep_heard(&mut self, node: &Node, mut heard: Heard) {
        let before = self.nodes.remove(&node.id);
        if let Some(before) = before.filter(|it| (it.disk, it.start_count) != (node.disk, node.start_count)) {
            let last = before.report.filter(|_| before.disk == node.disk);
            self.node_restarted(node.id, last.as_ref().is_some_and(|last| !last.leaving), heard.at);
            // A registration does not say how full the disk is, which must not make it look empty.
            if let (Some(last), Some(report)) = (last, &mut heard.report) {
                report.used_bytes = report.used_bytes.max(last.used_bytes);
            }
        }
        self.nodes.insert(node.id, heard);
    }

    /// The sizes of copies in a node's last heartbeat, sorted.
    pub(crate) fn copy_sizes(&self, node: NodeId) -> &[CopySize] {
        let report = self.nodes.get(&node).and_then(|heard| heard.report.as_ref());
        report.map_or(&[], |report| &report.copy_sizes)
    }

    /// Whether a node has only just begun to report, so that gateways have not checked its replicas yet.
    pub(crate) fn is_node_new(&self, node: &Node, now: Moment) -> bool {
        self.heard_of(node).is_some_and(|heard| now.since(heard.since) < self.interval)
    }

    pub(super) fn heard_of(&self, node: &Node) -> Option<&Heard> {
        let same_start = |heard: &&Heard| heard.disk == node.disk && heard.start_count == node.start_count;
        self.nodes.get(&node.id).filter(same_start)
    }

    /// What a node's present start last reported to this leader.
    pub(crate) fn node_report(&self, node: &Node) -> Option<&NodeReport> {
        self.heard_of(node)?.report.as_ref()
    }

    fn finding(&self, node: &Node, now: Moment) -> Finding {
        let Some(heard) = self.heard_of(node) else { return Finding::NotKnown };
        match &heard.report {
            Some(report) if report.leaving => GOODBYE,
            _ if now.since(heard.at) > self.patience() => Finding::Gone(Cause::Silent),
            Some(_) => Finding::There,
            None => Finding::NotKnown,
        }
    }

    /// The one judgement of whether a node is there. Everything that is shown or decided about the node follows it.
    pub(crate) fn node_presence(&self, node: &Node, now: Moment) -> Presence {
        match self.finding(node, now) {
            _ if !node.health.is_online() => Presence::Unreachable,
            Finding::There => Presence::Online,
            Finding::NotKnown | Finding::Gone(_) => Presence::Unknown,
        }
    }

    /// The command that records the conclusions: all changes of health, or only the time, once a minute while a node is
    /// unreachable or excused. Also begins to wait for nodes that this leader has not heard from.
    pub(crate) fn conclude(&mut self, state: &State, now: Moment) -> Option<Command> {
        for node in state.nodes().values() {
            if self.heard_of(node).is_none() {
                self.keep_heard(node, Heard::new(node, now, None));
            }
        }
        let nodes = state.nodes().values();
        let changes: Vec<HealthChange> = nodes.filter_map(|node| self.change_of(node, now)).collect();
        let at = self.time(now);
        let needs_time = |node: &Node| !node.health.is_online() || node.excused_until > at;
        let reading_due =
            state.nodes().values().any(needs_time) && at.since(state.time()) >= RECORD_TIME_EVERY;
        (reading_due || !changes.is_empty()).then_some(Command::ChangeHealth(ChangeHealth { at, changes }))
    }

    fn change_of(&self, node: &Node, now: Moment) -> Option<HealthChange> {
        let known = node.health.cause();
        let absent = match (self.finding(node, now), known) {
            (Finding::There, Some(_)) => None,
            (Finding::Gone(cause), None) => Some(cause),
            // It was declared silent too early: it has now said that it is stopping.
            (GOODBYE, Some(Cause::Silent)) => Some(Cause::Left),
            _ => return None,
        };
        let (disk, start_count) = (node.disk, node.start_count);
        Some(HealthChange { node: node.id, disk, start_count, known, absent })
    }

    /// How long a node has been silent, as far as this leader and those before it can tell.
    pub(crate) fn node_silence(&self, node: &Node, now: Moment) -> Duration {
        let here = now.since(self.heard_of(node).map_or(self.since, |heard| heard.at));
        let absent = node.health.absence().map(|absence| self.time(now).since(absence.since));
        here.max(absent.unwrap_or_default())
    }

    pub(crate) fn node_refused(&mut self, name: &str, node: Option<NodeId>, why: String, at: Moment) {
        note(&mut self.refused, name, RefusedNode { at, why, node });
    }

    /// Why a node's registration was refused, unless the node was accepted since.
    pub(crate) fn refusal_of(&self, node: &Node) -> Option<&str> {
        let refused = self.refused.get(&node.name)?;
        let heard = self.heard_of(node).filter(|heard| heard.report.is_some());
        let accepted_since = heard.is_some_and(|heard| heard.at > refused.at);
        (!accepted_since).then_some(refused.why.as_str())
    }

    /// A gateway was refused its name.
    pub(crate) fn gateway_refused(&mut self, who: &str, why: String, at: Moment) {
        note(&mut self.refused_gateways, who, RefusedNode { at, why, node: None });
    }

    /// Recently refused storage nodes whose names are unknown, and refused gateways, each with the reason.
    pub(crate) fn refused_strangers(&self, state: &State, now: Moment) -> Vec<(String, String)> {
        let lately = |refused: &RefusedNode| now.since(refused.at) <= REFUSAL_SHOWN;
        let nodes = self.refused.iter().filter(|(name, _)| state.node_named(name).is_none());
        let nodes =
            nodes.filter(|(_, refused)| refused.node.is_none_or(|id| state.nodes().contains_key(&id)));
        let nodes = nodes.map(|(name, refused)| (format!("storage node {name}"), refused));
        let gateways =
            self.refused_gateways.iter().map(|(name, refused)| (format!("gateway {name}"), refused));
        let all = nodes.chain(gateways).filter(|(_, refused)| lately(refused));
        all.map(|(who, refused)| (who, refused.why.clone())).collect()
    }

    /// A node's registration was accepted.
    pub(crate) fn node_accepted(&mut self, name: &str) {
        self.refused.remove(name);
    }

    /// The online nodes that may get replicas. Nodes that this leader has not heard from may be gone, and are only
    /// counted.
    pub(crate) fn candidates(&self, state: &State, now: Moment) -> Candidates {
        let mut candidates = Candidates::default();
        let is_open = |node: &&Node| {
            node.mode == Mode::Open && self.refusal_of(node).is_none() && self.fault_of(node, now).is_none()
        };
        for node in state.nodes().values().filter(is_open) {
            match (self.node_presence(node, now), self.node_report(node)) {
                (Presence::Online, Some(report)) => {
                    let free_bytes = if report.has_no_room() { 0 } else { report.room_bytes() };
                    let is_suspect = self.progress.is_suspect(node.id, now) || self.probes.has_failed(node);
                    candidates.suspects.extend(is_suspect.then_some(node.id));
                    candidates.unprobed += usize::from(self.awaits_probe(node, now));
                    // Candidates go into the log, and older managers would place copies without the limit.
                    let limit =
                        report.replica_limit.as_ref().filter(|_| state.supports(Feature::ReplicaLimits));
                    let replicas_max = limit.map(|limit| limit.max);
                    candidates.online.push(Candidate { node: node.id, free_bytes, replicas_max });
                }
                (Presence::Online | Presence::Unknown, _) => candidates.unknown += 1,
                (Presence::Unreachable, _) => {}
            }
        }
        candidates
    }
}

/// Anybody may ask for any name, so the list is kept short.
fn note(refusals: &mut Refusals, name: &str, refused: RefusedNode) {
    if refusals.len() < 1024 || refusals.contains_key(name) {
        refusals.insert(name.to_owned(), refused);
    }
}

/// A node that says that it is stopping counts as gone at once.
const GOODBYE: Finding = Finding::Gone(Cause::Left);
