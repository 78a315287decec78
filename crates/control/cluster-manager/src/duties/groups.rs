//! Takes the next step of each group of snapshots (rule N8).
//!
//! A step follows from the state and from what the gateways have last reported on the present attempt's snapshots, so a
//! new leader simply continues. Only how long a group has waited is kept in memory, and that decides nothing about safety.

use super::Duty;
use crate::live::AttachmentReport;
use crate::view::View;
use quoin_api::v1::Pause;
use quoin_cluster::commands::{
    CommitGroup, CommitSnapshot, FailGroup, GroupMember, PlaceGroup, ReleaseGroup,
};
use quoin_cluster::{ClusterTime, Command, Group, GroupStage, Snapshot, Volume};
use quoin_types::{SnapshotId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

/// How often a group is placed before it is given up.
const ATTEMPTS_MAX: u32 = 3;
/// After so many heartbeats without a step, a group is given up. Its stewards would keep repairs waiting for ever.
const STALLED_AFTER: u32 = 60;
/// How many heartbeats a group waits for a replica that is about to join (rule N3). The gateway cannot do that itself, as
/// it does for a single snapshot, because the other members would be paused meanwhile.
const DELAY_MAX: u32 = 5;
/// How many heartbeats a group waits for filesystems to be frozen, if a gateway does not give up by itself. It is then
/// taken without that, long before it would be given up.
const FREEZE_MAX: u32 = STALLED_AFTER / 2;
/// The most groups that take a step in one run.
const STEPS_MAX: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct Groups {
    waits: BTreeMap<SnapshotId, Wait>,
}

/// How long a group has waited for its next step.
#[derive(Clone, Copy, Debug)]
struct Wait {
    group: Group,
    since: ClusterTime,
    /// Since when nothing but a joining replica has been in its way.
    delayed_since: Option<ClusterTime>,
}

/// A member of a group, with its gateway's current report.
struct Member<'a> {
    volume: &'a Volume,
    snapshot: &'a Snapshot,
    report: Option<&'a AttachmentReport>,
}

/// Why a group takes no step.
enum Obstacle {
    /// It waits for this.
    Awaited(String),
    /// This attempt has failed.
    Failed(String),
    /// Likewise, because an attachment has ended. That happens once to each volume of an application that starts.
    Interrupted(String),
    /// No further attempt would help.
    Final(String),
}

impl Duty for Groups {
    fn run(&mut self, view: View<'_>) -> Vec<Command> {
        let (now, former) = (view.live.now(), std::mem::take(&mut self.waits));
        let groups: Vec<_> = view.state.unfinished_groups().collect();
        // A volume is in one attempt at a time, so that pauses do not add up.
        let placed = groups.iter().filter(|(group, _)| group.stage != GroupStage::Waiting);
        let mut busy: BTreeSet<VolumeId> = placed.flat_map(|(_, all)| all).map(|(one, _)| one.id).collect();
        let mut steps = Vec::new();
        for (group, members) in groups {
            let known = former.get(&group.id).copied().filter(|wait| wait.group == group);
            let wait = known.unwrap_or(Wait { group, since: now, delayed_since: None });
            let wait = self.waits.entry(group.id).or_insert(wait);
            // Releases are never put off, because clients wait for them.
            if steps.len() < STEPS_MAX || group.stage == GroupStage::Pausing {
                let member = |(volume, snapshot)| Member {
                    volume,
                    snapshot,
                    report: view.live.current_report(volume),
                };
                steps.extend(wait.next_step(
                    view,
                    &members.into_iter().map(member).collect::<Vec<_>>(),
                    &mut busy,
                ));
            }
        }
        steps
    }
}

impl Wait {
    fn next_step(
        &mut self,
        view: View<'_>,
        members: &[Member<'_>],
        busy: &mut BTreeSet<VolumeId>,
    ) -> Option<Command> {
        let step = check(self.group, members).and_then(|()| match self.group.stage {
            GroupStage::Waiting => self.place(view, members, busy),
            GroupStage::Pausing => release(members),
            GroupStage::Released => commit(members),
        });
        let is_stalled = view.live.now().since(self.since) >= view.live.interval() * STALLED_AFTER;
        let (reason, is_final) = match step {
            Ok(command) => return Some(command),
            Err(Obstacle::Awaited(what)) if is_stalled => (format!("it waited too long for {what}"), true),
            Err(Obstacle::Awaited(_)) => return None,
            Err(Obstacle::Failed(reason)) => (reason, self.group.attempts >= ATTEMPTS_MAX),
            Err(Obstacle::Interrupted(reason)) => {
                (reason, self.group.attempts >= ATTEMPTS_MAX + self.group.members)
            }
            Err(Obstacle::Final(reason)) => (reason, true),
        };
        Some(FailGroup { members: named(members), reason, is_final }.into())
    }

    /// Step 1: every volume has an attachment that can place a snapshot at once.
    fn place(
        &mut self,
        View { live, .. }: View<'_>,
        members: &[Member<'_>],
        busy: &mut BTreeSet<VolumeId>,
    ) -> Result<Command, Obstacle> {
        // After a failure, clients get some time, and the gateways have to show that they are still there.
        let rest_until = (self.group.attempts > 0).then(|| self.since.after(live.interval()));
        let is_fit = |member: &Member<'_>| {
            let gateway = member.volume.attachment.as_ref().and_then(|own| live.gateways().get(&own.gateway));
            gateway.is_some_and(|gateway| rest_until.is_none_or(|at| gateway.at >= at))
                && member.report.is_some_and(|report| report.available)
        };
        all(members, "a gateway and a majority of the copies", is_fit)?;
        all(members, "another group", |member| !busy.contains(&member.volume.id))?;
        if live.now().since(*self.delayed_since.get_or_insert(live.now())) < live.interval() * DELAY_MAX {
            all(members, "a copy", |member| member.report.is_some_and(|report| !report.delays_snapshots))?;
        }
        // Freezing needs to write, so it has to be over everywhere before any volume is paused.
        if live.now().since(self.since) < live.interval() * FREEZE_MAX {
            all(members, "the filesystem", |member| {
                member.report.is_some_and(|report| !report.awaits_freeze(member.snapshot.id))
            })?;
        }
        busy.extend(members.iter().map(|member| member.volume.id));
        Ok(PlaceGroup { members: named(members) }.into())
    }
}

/// Step 3: every gateway has placed its snapshots, and pauses.
fn release(members: &[Member<'_>]) -> Result<Command, Obstacle> {
    all(members, "the gateway", |member| member.pause() == Some(Pause::Waiting))?;
    Ok(ReleaseGroup { members: named(members) }.into())
}

/// Step 4: every snapshot is durable, and no gateway continued before the release. A gateway's earlier report does not
/// prove that, because it may have given up since.
fn commit(members: &[Member<'_>]) -> Result<Command, Obstacle> {
    all(members, "the gateway", |member| member.pause() == Some(Pause::Waited))?;
    all(members, "a majority of the copies", Member::is_durable)?;
    let commit = |Member { volume, snapshot, report }: &Member<'_>| CommitSnapshot {
        volume: volume.id,
        snapshot: snapshot.id,
        epoch: volume.epoch,
        size_bytes: report.and_then(|report| report.size_of(snapshot.id)),
        freeze: report.and_then(|report| report.freeze_of(snapshot.id)),
    };
    Ok(CommitGroup { members: members.iter().map(commit).collect() }.into())
}

/// Finds what ends a group or its present attempt.
fn check(group: Group, members: &[Member<'_>]) -> Result<(), Obstacle> {
    if members.len() < group.members as usize {
        return Err(Obstacle::Final("one of its snapshots or volumes was deleted".to_owned()));
    }
    for member in members {
        let Member { volume, snapshot, .. } = member;
        let Some(epoch) = snapshot.epoch else { continue };
        let Some(own) = volume.attachment.as_ref().filter(|own| own.epoch == epoch) else {
            return Err(Obstacle::Interrupted(format!("the attachment of volume {} ended", volume.name)));
        };
        // A snapshot that was taken without a pause does not belong to the instant.
        if member.pause().map_or(member.is_durable(), |pause| pause == Pause::GaveUp) {
            return Err(Obstacle::Failed(format!("gateway {} could not wait for the others", own.gateway)));
        }
    }
    Ok(())
}

/// Waits for `what` of the first member that is not ready.
fn all<'a>(
    members: &[Member<'a>],
    what: &str,
    is_ready: impl Fn(&Member<'a>) -> bool,
) -> Result<(), Obstacle> {
    let late = members.iter().find(|member| !is_ready(member));
    late.map_or(Ok(()), |late| Err(Obstacle::Awaited(format!("{what} of volume {}", late.volume.name))))
}

fn named(members: &[Member<'_>]) -> Vec<GroupMember> {
    members.iter().map(|one| GroupMember { volume: one.volume.id, snapshot: one.snapshot.id }).collect()
}

impl Member<'_> {
    fn pause(&self) -> Option<Pause> {
        self.report?.pauses.get(&self.snapshot.id).copied()
    }

    fn is_durable(&self) -> bool {
        self.report.is_some_and(|report| report.has_taken(self.snapshot.id))
    }
}
