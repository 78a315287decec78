//! Changes of the persistent reservations, one at a time: the logical unit works out the new table, the cluster
//! managers store it, and only then is it in force and the command answered.
//!
//! Until the managers answer, nobody here knows which table they have. Commands for which that matters wait, and all
//! others continue. A change that has been sent cannot be aborted.

use super::Target;
use crate::iscsi::action::{Action, Commit, Ending, SessionId, TaskId};
use crate::iscsi::link::Link;
use crate::iscsi::member::Member;
use crate::iscsi::tasks::Stage;
use crate::iscsi::translate;
use quoin_scsi::{Change, Committed};
use quoin_types::Moment;
use std::collections::BTreeSet;

/// A change that the cluster managers have not answered yet, and the command that asked for it.
#[derive(Debug)]
pub(super) struct OpenCommit {
    pub(super) change: Change,
    session: SessionId,
    task: TaskId,
}

impl<L: Link> Target<L> {
    /// Takes the answer to an [`Action::Commit`].
    pub fn on_committed(&mut self, outcome: Commit, now: Moment) {
        let Some(open) = self.common.commit.take() else { return };
        if outcome == Commit::Refused {
            // The table here may be stale. The next attachment brings the true one.
            return self.release(|| Ending::Fenced, now);
        }
        self.revision += 1;
        // Commands that waited for the change are ordered after it, and get an answer instead of a timeout.
        let spared: BTreeSet<TaskId> = self.waiting_for(&open.change).chain([open.task]).collect();
        let Committed { answer, abort } = self.common.unit.commit(open.change);
        for member in self.members.values_mut().filter(|member| abort.contains(&member.nexus)) {
            if member.abort(|task| !spared.contains(&task.id), &mut self.common) && member.id != open.session
            {
                self.common.unit.commands_cleared(member.nexus);
            }
        }
        if let Some(member) = self.members.get_mut(&open.session)
            && let Some((task, _)) = member.tasks.take(open.task)
        {
            member.answer(&task, answer);
        }
        self.resume_all(now);
    }

    fn waiting_for(&self, change: &Change) -> impl Iterator<Item = TaskId> {
        self.members.values().flat_map(move |member| {
            let dormant = member.tasks.iter().filter(|(_, stage)| matches!(stage, Stage::Dormant));
            dormant.filter_map(move |(task, _)| {
                let request = translate::request(&task.command);
                self.common.unit.depends_on(change, member.nexus, request).then_some(task.id)
            })
        })
    }

    /// Takes waiting changes in the order of their arrival, until one needs the cluster managers.
    pub(super) fn plan_reservations(&mut self) {
        while self.common.may_have_reserving && self.common.commit.is_none() {
            match self.members.values().filter_map(oldest_reserving).min() {
                Some((task, session)) => self.plan(session, task),
                None => self.common.may_have_reserving = false,
            }
        }
    }

    fn plan(&mut self, session: SessionId, id: TaskId) {
        let Some(member) = self.members.get_mut(&session) else { return };
        let Some((task, Stage::Reserving(request))) = member.tasks.take(id) else { return };
        match self.common.unit.plan(&request) {
            Ok(change) => {
                let table = change.table().clone();
                self.common.actions.push_back(Action::Commit { revision: self.revision, table });
                self.common.commit = Some(OpenCommit { change, session, task: id });
                member.tasks.put(task, Stage::Committing);
            }
            Err(answer) => {
                member.answer(&task, answer);
                member.resume(&mut self.common);
            }
        }
    }
}

fn oldest_reserving<L>(member: &Member<L>) -> Option<(TaskId, SessionId)> {
    member.tasks.find(|_, stage| matches!(stage, Stage::Reserving(_))).map(|task| (task, member.id))
}
