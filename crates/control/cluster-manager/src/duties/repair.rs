//! Starts repairs, drains and rebalancing automatically. `quoin_cluster::planner::repair` decides what to copy where;
//! this module describes the situation to it, and turns its plan into commands.

use super::{Duty, failed, note};
use crate::findings::is_hopeless;
use crate::findings::repair::Repair;
use crate::live::{NodeReport, Presence};
use crate::view::View;
use crate::view::candidates::Candidates;
use quoin_cluster::commands::{AbortChange, BeginChange};
use quoin_cluster::planner::repair::{self, Condition, Gateways, Plan, Situation, Trust};
use quoin_cluster::{Change, Command, Node, Reason, Replica, Segment, SegmentAt, Volume};
use quoin_types::SegmentId;
use std::time::Duration;

/// For how many heartbeats a segment is left alone after somebody has aborted a change that the managers began. An
/// operator has that time to do something else.
const AGAIN_AFTER: u32 = 20;
/// Copies move to emptier nodes once the disks have been uneven for this many times `replace_after`.
const BALANCE_AFTER: u32 = 3;

impl Duty for Repair {
    fn run(&mut self, view: View<'_>) -> Vec<Command> {
        let mut commands = self.abort_unneeded(view);
        let candidates = view.candidates();
        // A new leader waits for all nodes to report. Later, one that is late must not hold up all repairs.
        if candidates.unknown > 0 && view.live.is_leader_new() {
            return commands;
        }
        let plan = self.make_plan(view, &candidates);
        commands.extend(self.carry_out(view, &plan));
        self.outage_at = plan.outage.as_ref().map(|_| view.now()).or(self.outage_at);
        self.plan = Some(plan);
        self.failed = failed::replicas(view);
        self.away =
            view.state.nodes().values().filter(|it| view.has_failed(it)).map(|node| node.id).collect();
        self.drained =
            view.state.nodes().values().filter(|node| node.is_drained()).map(|node| node.id).collect();
        commands
    }
}

impl Repair {
    /// How much longer machines have to come back after the last outage.
    pub(super) fn grace(&self, view: View<'_>) -> Duration {
        self.outage_at.map_or(Duration::ZERO, |at| at.after(view.duties.replace_after).since(view.now()))
    }

    fn make_plan(&mut self, view: View<'_>, candidates: &Candidates) -> Plan {
        let nominal = view.by_capacity(&candidates.online);
        let is_uneven = repair::is_uneven(view.state, &nominal, self.uneven_since.is_some());
        self.uneven_since = is_uneven.then(|| self.uneven_since.unwrap_or(view.now()));
        self.with_situation(view, candidates, |situation| repair::plan(view.state, situation))
    }

    /// Describes the cluster to the planner.
    pub(crate) fn with_situation<T>(
        &self,
        view: View<'_>,
        candidates: &Candidates,
        plan: impl FnOnce(&Situation<'_>) -> T,
    ) -> T {
        let (state, now, replace_after) = (view.state, view.now(), view.duties.replace_after);
        let conditions = state.nodes().values().map(|node| (node.id, condition(view, candidates, node)));
        let situation = Situation {
            now,
            replace_after,
            grace: self.grace(view),
            candidates: &view.by_capacity(&candidates.online),
            filesystems: view.live.filesystem_room(),
            conditions: conditions.filter(|(_, condition)| *condition != Condition::GOOD).collect(),
            failed: failed::replicas(view),
            useless: view.duties.troubles.useless(),
            resting: self.begun.keys().copied().collect(),
            sizes: view.live.copy_sizes(),
            gateways: &Reported { view, is_any_online: view.live.online_gateways().next().is_some() },
            balances: self
                .uneven_since
                .is_some_and(|since| now.since(since) >= replace_after * BALANCE_AFTER),
        };
        plan(&situation)
    }

    /// The commands for a plan. Also remembers the changes that they begin.
    fn carry_out(&mut self, view: View<'_>, plan: &Plan) -> Vec<Command> {
        let (volumes, mut commands) = (view.state.volumes(), Vec::new());
        for (&volume, segments) in &plan.abort {
            for at in segments {
                self.begun.remove(&SegmentId { volume, index: at.index });
            }
            commands.push(abort_event(view, &volumes[&volume], segments));
            commands.push(abort(&volumes[&volume], segments.clone()));
        }
        commands.extend(plan.place_again.values().cloned().map(Command::from));
        for (&volume, segments) in &plan.begin {
            for change in segments {
                self.begun.insert(SegmentId { volume, index: change.at.index }, view.now());
            }
            let (epoch, segments) = (volumes[&volume].epoch, segments.clone());
            commands.push(BeginChange { volume, epoch, replicas: None, segments }.into());
        }
        commands
    }

    /// Aborts replacements that are no longer needed: the storage node is back and its copy is in sync before the new
    /// one, the node is no longer being drained, or the volume's placement was changed again.
    fn abort_unneeded(&mut self, view: View<'_>) -> Vec<Command> {
        let (now, mut commands) = (view.now(), Vec::new());
        self.begun.retain(|_, active_at| now.since(*active_at) < view.live.interval() * AGAIN_AFTER);
        for volume in view.state.changing_volumes() {
            let mut unneeded = Vec::new();
            for (at, segment) in volume.segments_at() {
                let id = SegmentId { volume: volume.id, index: at.index };
                let Some((change, reason)) = own_change(segment) else { continue };
                self.begun.insert(id, now);
                let report = view.live.current_report(volume).filter(|report| report.is_current(at));
                let is_good = |copy: &Replica| {
                    view.presence(copy.node) == Presence::Online
                        && may_stay(view, volume, copy)
                        && report.is_some_and(|report| report.in_sync(copy))
                };
                let replaces = matches!(reason, Reason::Repair | Reason::Drain) && !change.remove.is_empty();
                let mut leaving = segment.voters().filter(|voter| change.remove.contains(&voter.id));
                let is_reversed = reason == Reason::Relocation
                    && segment.learners().any(|learner| view.state.is_misplaced(volume, learner));
                if is_reversed || (replaces && leaving.all(is_good)) {
                    unneeded.push(at);
                }
            }
            commands.extend((!unneeded.is_empty()).then(|| abort(volume, unneeded)));
        }
        commands
    }
}

fn condition(view: View<'_>, candidates: &Candidates, node: &Node) -> Condition {
    let setback = view.duties.setbacks.on(node.id);
    Condition {
        trust: match setback {
            _ if candidates.suspects.contains(&node.id) => Trust::Suspect,
            _ if candidates.in_maintenance.contains(&node.id) => Trust::Suspect,
            Some(_) => Trust::Doubted,
            None => Trust::Trusted,
        },
        paused: setback.iter().flat_map(|setback| setback.paused(view.now())).collect(),
        is_full: view.live.node_report(node).is_some_and(NodeReport::has_no_room),
        lost_to_fault_in: view.lost_to_fault_in(node),
    }
}

/// Answers the planner's questions from the gateways' reports.
struct Reported<'a> {
    view: View<'a>,
    is_any_online: bool,
}

impl Gateways for Reported<'_> {
    fn can_copy(&self, volume: &Volume) -> bool {
        match volume.attachment {
            None => self.is_any_online && !is_hopeless(self.view.state, volume),
            Some(_) => self.view.live.current_report(volume).is_some(),
        }
    }

    fn use_copy(&self, volume: &Volume, at: SegmentAt, replica: &Replica) -> bool {
        let report = self.view.live.current_report(volume);
        report.is_some_and(|report| !report.is_current(at) || report.in_sync(replica))
    }

    fn client_machine(&self, volume: &Volume) -> Option<&str> {
        let is_settled = self.view.duties.turns.is_settled(self.view.live, volume);
        self.view.live.current_report(volume).filter(|report| report.clients > 0 && is_settled)?;
        let gateway = self.view.live.gateways().get(&volume.attachment.as_ref()?.gateway)?;
        Some(gateway.machine.as_str()).filter(|machine| !machine.is_empty())
    }
}

/// Whether a copy that works now can be expected to keep working, so that nothing has to replace it.
pub(super) fn may_stay(view: View<'_>, volume: &Volume, copy: &Replica) -> bool {
    let node = &view.state.nodes()[&copy.node];
    !node.is_drained()
        && !node.is_flapping(view.duties.replace_after, view.now())
        && view.fault_of(node).is_none()
        && !view.duties.troubles.is_useless(volume.id, copy.id)
}

pub(super) fn abort(volume: &Volume, segments: Vec<SegmentAt>) -> Command {
    AbortChange { volume: volume.id, epoch: volume.epoch, segments }.into()
}

/// The event that says why the planner aborts the changes of these segments.
fn abort_event(view: View<'_>, volume: &Volume, segments: &[SegmentAt]) -> Command {
    let obstacle = |node: &Node| match (view.fault_of(node), view.live.node_report(node)) {
        (Some(fault), _) => Some(fault.to_string()),
        _ if !node.health.is_online() => Some("is unreachable".to_owned()),
        (_, Some(report)) if report.has_no_room() => Some("is full".to_owned()),
        _ => Some(format!("made no progress with the new copy: {}", view.duties.setbacks.on(node.id)?.cause)),
    };
    let learners = segments.iter().flat_map(|at| volume.segments[at.index as usize].learners());
    let mut nodes = learners.filter_map(|learner| view.state.nodes().get(&learner.node));
    let why = nodes.find_map(|node| Some(format!("storage node {} {}", node.name, obstacle(node)?)));
    let why = why.as_deref().unwrap_or("it could not be finished");
    let text = format!("a change to the copies of volume {} was cancelled: {why}", volume.name);
    note("change_given_up", &volume.name, text)
}

/// The change that fills new copies of a segment, and its reason, if the managers began it by themselves.
fn own_change(segment: &Segment) -> Option<(&Change, Reason)> {
    let (change, reason) = (segment.change.as_ref()?, segment.learners().next()?.reason);
    reason.is_automatic().then_some((change, reason))
}
