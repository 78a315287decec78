//! The target of one attached volume: its sessions, and the logical unit that they share.

mod management;
mod probes;
mod reservations;
mod sessions;

use super::action::{Action, Ending, SessionId, TaskId};
use super::link::Link;
use super::member::Member;
use super::translate;
use super::usage::Absent;
use crate::core::Reply;
use bytes::BytesMut;
use probes::Probes;
use quoin_iscsi::{Command, Event, Session};
use quoin_replication::writer::Failure;
use quoin_scsi::{LogicalUnit, Nexus};
use quoin_types::Moment;
use reservations::OpenCommit;
use std::collections::{BTreeMap, VecDeque};

/// The target of one volume, for the time of one attachment. Its commands never run in a later attachment.
///
/// After each call that changes it, carry out [`Target::next_action`] until there is none, and then send what the
/// links have queued. Call [`Target::tick`] at [`Target::deadline`]. Calls for a session that has ended do nothing.
#[derive(Debug)]
pub struct Target<L> {
    /// Its name and addresses, for `SendTargets`.
    listing: quoin_iscsi::Target,
    members: BTreeMap<SessionId, Member<L>>,
    common: Common<L>,
    /// The cluster managers' revision of the reservations in force.
    revision: u64,
    absent: Absent,
    logins: u64,
}

/// What the commands of all sessions work on.
#[derive(Debug)]
pub(super) struct Common<L> {
    pub(super) unit: LogicalUnit,
    pub(super) actions: VecDeque<Action<L>>,
    /// Whether a PERSISTENT RESERVE OUT may be waiting for its turn.
    pub(super) may_have_reserving: bool,
    commit: Option<OpenCommit>,
    probes: Probes,
    phase: Phase,
    last_task: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Serving,
    /// The commands in flight are answered, and no others begin.
    Stopping {
        until: Moment,
    },
    /// The initiators are asked to log out.
    Moving {
        until: Moment,
    },
    Ended,
}

impl<L> Common<L> {
    pub(super) fn next_task(&mut self) -> TaskId {
        self.last_task += 1;
        TaskId(self.last_task)
    }

    /// Whether a command must not begin now, for a reason outside its session.
    pub(super) fn holds_back(&self, session: SessionId, nexus: Nexus, command: &Command) -> bool {
        let depends_on =
            |open: &OpenCommit| self.unit.depends_on(&open.change, nexus, translate::request(command));
        matches!(self.phase, Phase::Stopping { .. })
            || self.probes.holds_back(session)
            || self.commit.as_ref().is_some_and(depends_on)
    }

    /// Takes a command's operation back, if it has not left the target yet.
    pub(super) fn unsubmit(&mut self, id: TaskId) -> bool {
        let is_its = |action: &Action<L>| matches!(action, Action::Submit { task, .. } if *task == id);
        self.actions.iter().position(is_its).and_then(|index| self.actions.remove(index)).is_some()
    }
}

impl<L: Link> Target<L> {
    /// A target without sessions. `revision` is the cluster managers' number for the unit's reservations.
    pub fn new(listing: quoin_iscsi::Target, unit: LogicalUnit, revision: u64) -> Self {
        let common = Common {
            unit,
            actions: VecDeque::new(),
            may_have_reserving: false,
            commit: None,
            probes: Probes::default(),
            phase: Phase::Serving,
            last_task: 0,
        };
        Self { listing, members: BTreeMap::new(), common, revision, absent: Absent::default(), logins: 0 }
    }

    /// Takes what an initiator has sent. Call it also when its link has more room, or is no longer congested.
    pub fn on_input(&mut self, id: SessionId, input: &mut BytesMut, now: Moment) {
        while let Some(member) = self.members.get_mut(&id).filter(|member| !member.link.is_congested()) {
            match member.session.next_event(input, &mut member.link) {
                Ok(None) => break,
                Ok(Some(Event::Command(command))) => member.on_command(command, &mut self.common),
                Ok(Some(Event::Data { task, data })) => member.on_data(task, data, &mut self.common),
                Ok(Some(Event::Aborted(aborted))) => {
                    member.forget(|task| task.command.task == aborted, &mut self.common);
                }
                Ok(Some(Event::Manage(management))) => self.manage(id, management, now),
                Ok(Some(Event::SendTargets(_))) => {
                    member.session.send_targets(std::slice::from_ref(&self.listing), &mut member.link);
                }
                Ok(Some(Event::LoggedOut)) => self.close(id, Ending::LoggedOut, now),
                Err(error) => self.close(id, error.into(), now),
            }
        }
        self.resume_session(id, now);
    }

    /// Takes the outcome of an [`Action::Submit`].
    pub fn on_reply(&mut self, id: SessionId, task: TaskId, reply: Result<Reply, Failure>, now: Moment) {
        let Some(member) = self.members.get_mut(&id) else { return };
        match member.on_reply(task, reply, &mut self.common) {
            Ok(()) => self.resume_session(id, now),
            Err(reason) => self.close(id, reason, now),
        }
    }

    /// The volume has this size now. Initiators learn it from a unit attention.
    pub fn resize(&mut self, size_bytes: u64) {
        self.common.unit.resize(size_bytes);
    }

    /// Takes the next thing to do.
    pub fn next_action(&mut self) -> Option<Action<L>> {
        self.common.actions.pop_front()
    }

    /// Whether there is something to do.
    pub fn has_actions(&self) -> bool {
        !self.common.actions.is_empty()
    }

    /// A session's link.
    pub fn link(&mut self, id: SessionId) -> Option<&mut L> {
        self.members.get_mut(&id).map(|member| &mut member.link)
    }

    /// A session's protocol, which knows how much to read from the socket, and where to.
    pub fn session(&mut self, id: SessionId) -> Option<&mut Session> {
        self.members.get_mut(&id).map(|member| &mut *member.session)
    }

    /// Resumes the work that an event of one session has unblocked.
    fn resume_session(&mut self, id: SessionId, now: Moment) {
        if let Some(member) = self.members.get_mut(&id) {
            member.resume(&mut self.common);
        }
        self.plan_reservations();
        self.wind_down(now);
    }

    /// The same for an event that may concern all.
    fn resume_all(&mut self, now: Moment) {
        self.members.values_mut().for_each(|member| member.resume(&mut self.common));
        self.plan_reservations();
        self.wind_down(now);
    }
}
