//! Has copies made anew, or moved off nodes that are drained, without being asked for each.

use super::stewards::is_hopeless;
use super::{Live, NodeReport, Presence};
use quoin_cluster::commands::{AbortChange, BeginChange};
use quoin_cluster::planner::repair::{self, Held, Outage, Outlook, Plan, Seen};
use quoin_cluster::{Change, ClusterTime, Command, Reason, Replica, Segment, SegmentAt, State, Volume};
use quoin_types::{Generation, Moment, NodeId, SegmentId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How many heartbeats must pass before copies of a segment are replaced again, if somebody has given that up. An
/// operator has that time to do something else.
const AGAIN_AFTER: u32 = 20;

/// What this leader knows of repairs.
#[derive(Debug, Default)]
pub(super) struct Repairs {
    /// When to plan next. Often enough, and cheap even in large clusters.
    next_at: Moment,
    /// The segments whose copies the managers replace by themselves, or did lately.
    begun: BTreeMap<SegmentId, Begun>,
    /// Since when some nodes have been much fuller than others.
    uneven_since: Option<Moment>,
    /// What the last plan said.
    outlook: BTreeMap<NodeId, Outlook>,
    held: BTreeMap<NodeId, Held>,
    lost: usize,
    outage: Option<Outage>,
    /// When a plan last found an outage.
    outage_at: Option<ClusterTime>,
}

/// A change that the managers began by themselves.
#[derive(Debug)]
struct Begun {
    /// The segment's generation while the new copies are filled. Any later change has another.
    generation: Generation,
    reason: Reason,
    /// When it was last under way.
    seen: Moment,
}

/// Copies move to emptier nodes if these have been so for this many times `replace_after`.
const BALANCE_AFTER: u32 = 3;

impl Live {
    /// The next steps towards as many good copies as there should be, on nodes that may have them. Nodes are lost when
    /// they have been absent for `replace_after`.
    pub(crate) fn repair(&mut self, state: &State, now: Moment, replace_after: Duration) -> Vec<Command> {
        if now < self.repairs.next_at {
            return Vec::new();
        }
        self.repairs.next_at = now + self.interval;
        self.failures.tidy(state);
        self.plan_probes(state, now);
        let set_back = self.judge_progress(state, now, replace_after);
        let faulty = self.faulty_nodes(state, now, replace_after);
        let mut commands = self.keep_wanted(state, now, replace_after);
        let candidates = self.candidates(state, now);
        // A new leader hears from all nodes first. Later, one that is late must not hold up all repairs.
        if candidates.unknown > 0 && now.since(self.since) <= self.patience() * 2 {
            return commands;
        }
        let full =
            state.nodes().values().filter(|node| self.node_report(node).is_some_and(NodeReport::has_no_room));
        let full: BTreeSet<NodeId> = full.map(|node| node.id).collect();
        let is_uneven = repair::is_uneven(state, &candidates.online, self.repairs.uneven_since.is_some());
        let uneven_since = is_uneven.then(|| self.repairs.uneven_since.unwrap_or(now));
        let balances = uneven_since.is_some_and(|since| now.since(since) >= replace_after * BALANCE_AFTER);
        let failed = self.failed_replicas(state, now);
        let has_gateway = self.gateways.keys().any(|id| self.gateway_presence(id, now) == Presence::Online);
        let is_tended = |volume: &Volume| match &volume.attachment {
            None => has_gateway && !is_hopeless(state, volume),
            Some(attachment) => self.word_of(volume, attachment, now).is_some(),
        };
        let is_used = |volume: &Volume, at: SegmentAt, replica: &Replica| {
            let attachment = volume.attachment.as_ref();
            let report = attachment.and_then(|attachment| self.word_of(volume, attachment, now));
            report.is_some_and(|report| !report.is_current(at) || report.in_sync(replica))
        };
        let used_on = |volume: &Volume| {
            let attachment = volume.attachment.as_ref()?;
            self.word_of(volume, attachment, now).filter(|report| report.clients > 0)?;
            Some(self.gateways.get(&attachment.gateway)?.machine.as_str())
                .filter(|machine| !machine.is_empty())
        };
        let rests = |segment: SegmentId| self.repairs.begun.contains_key(&segment);
        let seen = Seen {
            now: self.time(now),
            replace_after,
            grace: self.grace(now, replace_after),
            candidates: &candidates.online,
            doubted: &(&self.progress.doubted() | &candidates.suspects),
            suspects: &candidates.suspects,
            paused: &self.progress.paused(now),
            full: &full,
            faulty: &faulty,
            failed: &failed,
            useless: &self.progress.useless(),
            sizes: &|node| self.copy_sizes(node),
            is_tended: &is_tended,
            is_used: &is_used,
            used_on: &used_on,
            balances,
            rests: &rests,
        };
        let Plan { begin, give_up, place_again, outlook, held, lost, outage } = repair::plan(state, &seen);
        for (volume, changes) in &begin {
            for change in changes {
                let segment = SegmentId { volume: *volume, index: change.at.index };
                self.repairs.begun.insert(
                    segment,
                    Begun { generation: change.at.generation.next(), reason: change.reason, seen: now },
                );
            }
        }
        for (volume, segments) in &give_up {
            let segment = |at: &SegmentAt| SegmentId { volume: *volume, index: at.index };
            for at in segments {
                self.repairs.begun.remove(&segment(at));
            }
        }
        let outage_at = outage.as_ref().map(|_| self.time(now)).or(self.repairs.outage_at);
        let Repairs { next_at, begun, .. } = std::mem::take(&mut self.repairs);
        self.repairs = Repairs { next_at, begun, uneven_since, outlook, held, lost, outage, outage_at };
        commands.extend(self.end_abandoned(state, now, replace_after));
        commands.extend(self.notes(state, &set_back, &give_up, now));
        commands.extend(aborted(state, give_up));
        commands.extend(place_again.into_values().map(Command::from));
        commands.extend(begin.into_iter().filter_map(|(volume, segments)| {
            let epoch = state.volumes().get(&volume)?.epoch;
            Some(Command::BeginChange(BeginChange { volume, epoch, replicas: None, segments }))
        }));
        commands
    }

    /// Gives up replacements that are no longer needed: the storage node is back, and its copy is in sync before the new
    /// one; or the node is no longer drained.
    fn keep_wanted(&mut self, state: &State, now: Moment, replace_after: Duration) -> Vec<Command> {
        let mut kept: BTreeMap<VolumeId, Vec<SegmentAt>> = BTreeMap::new();
        let again_after = self.interval * AGAIN_AFTER;
        self.repairs.begun.retain(|_, begun| now.since(begun.seen) < again_after);
        for volume in state.changing_volumes() {
            for (at, segment) in volume.segments_at() {
                let id = SegmentId { volume: volume.id, index: at.index };
                let Some((change, reason)) = own_change(segment, self.repairs.begun.get(&id)) else {
                    continue;
                };
                self.repairs.begun.insert(id, Begun { generation: at.generation, reason, seen: now });
                let attachment = volume.attachment.as_ref();
                let report = attachment.and_then(|attachment| self.word_of(volume, attachment, now));
                let report = report.filter(|report| report.is_current(at));
                let is_wanted = |replica: &Replica| {
                    let node = state.nodes().get(&replica.node);
                    node.is_some_and(|node| self.node_presence(node, now) == Presence::Online)
                        && self.may_stay(state, volume, replica, now, replace_after)
                        && report.is_some_and(|report| report.in_sync(replica))
                };
                let replaces = matches!(reason, Reason::Repair | Reason::Drain) && !change.remove.is_empty();
                if replaces
                    && segment.voters().filter(|replica| change.remove.contains(&replica.id)).all(is_wanted)
                {
                    kept.entry(volume.id).or_default().push(at);
                }
            }
        }
        aborted(state, kept).collect()
    }

    /// Whether a copy that works now can be expected to stay, so that nothing has to replace it.
    pub(super) fn may_stay(
        &self,
        state: &State,
        volume: &Volume,
        copy: &Replica,
        now: Moment,
        replace_after: Duration,
    ) -> bool {
        let node = &state.nodes()[&copy.node];
        !node.is_drained()
            && !node.is_flapping(replace_after, self.time(now))
            && self.fault_of(node, now).is_none()
            && !self.progress.is_useless(volume.id, copy.id)
    }

    /// The nodes that count as lost, or have copies that do, while these are still needed.
    pub(super) fn lost_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.repairs
            .outlook
            .iter()
            .filter(|(_, outlook)| **outlook >= Outlook::Rebuilding)
            .map(|(node, _)| *node)
    }

    /// What happens to those copies of a node that are of no use, if that is known.
    pub(crate) fn outlook(&self, node: NodeId) -> Option<Outlook> {
        self.repairs.outlook.get(&node).copied()
    }

    /// What cannot leave a node that is drained.
    pub(crate) fn held(&self, node: NodeId) -> Option<&Held> {
        self.repairs.held.get(&node)
    }

    /// Why no copies are rebuilt.
    pub(crate) fn outage(&self) -> Option<&Outage> {
        self.repairs.outage.as_ref()
    }

    /// How much longer machines have to come back after the last outage.
    pub(super) fn grace(&self, now: Moment, replace_after: Duration) -> Duration {
        self.repairs.outage_at.map_or(Duration::ZERO, |at| at.after(replace_after).since(self.time(now)))
    }

    /// How many copies are on lost storage nodes and not replaced yet.
    pub fn lost_copies(&self) -> usize {
        self.repairs.lost
    }
}

/// Commands that give up changes.
fn aborted(state: &State, changes: BTreeMap<VolumeId, Vec<SegmentAt>>) -> impl Iterator<Item = Command> {
    changes.into_iter().filter_map(|(volume, segments)| {
        let epoch = state.volumes().get(&volume)?.epoch;
        Some(Command::AbortChange(AbortChange { volume, epoch, segments }))
    })
}

/// The change that fills new copies of a segment, and why, if the managers began it by themselves.
/// Before format 5 the state has no reasons, and only the leader that began it knows.
fn own_change<'a>(segment: &'a Segment, begun: Option<&Begun>) -> Option<(&'a Change, Reason)> {
    let (change, reason) = (segment.change.as_ref()?, segment.learners().next()?.reason);
    let begun = begun.filter(|begun| reason == Reason::Unknown && begun.generation == segment.generation);
    let reason = begun.map_or(reason, |begun| begun.reason);
    reason.is_automatic().then_some((change, reason))
}
