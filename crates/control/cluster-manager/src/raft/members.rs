//! The members, and how they change: one step at a time, by raft's own log entries.
//!
//! A new member is a learner, without a vote, until it has nearly all of the log. Then it gets a vote, and in the same
//! step the one that it replaces is removed. So a majority never needs more members than before, nor one that was lost.

use super::consensus::{Consensus, MemberError};
use super::pending::Token;
use super::store::StoreError;
use prost::Message as _;
use quoin_api::v1;
use quoin_cluster::{Format, Manager, Outcome, RequestId, commands};
use quoin_types::{DirectoryId, Moment};
use raft::eraftpb::{
    ConfChange, ConfChangeSingle, ConfChangeType, ConfChangeV2, ConfState, Entry, EntryType,
};
use std::collections::BTreeSet;
use std::time::Duration;

/// How many entries a learner may lack when it gets a vote: what a busy second writes.
const CAUGHT_UP_WITHIN: u64 = 100;

/// One step of a change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum MemberChange {
    /// Adds a member without a vote.
    Learner { id: u64, manager: Manager },
    /// Gives a learner a vote, and removes other members in the same step.
    Voter { id: u64, instead_of: Vec<u64> },
    /// Removes a member.
    Gone { id: u64 },
}

/// The status of a member, as the leader sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Membership {
    None,
    /// A member without a vote. `ready`: it may get one.
    Learner {
        ready: bool,
    },
    Voter,
}

impl Consensus {
    /// The status of a member. Only the leader knows it.
    pub(crate) fn membership(&self, id: u64) -> Membership {
        let raft = &self.node.raft;
        let Some(progress) = raft.prs().get(id) else { return Membership::None };
        if raft.prs().conf().voters().contains(id) {
            return Membership::Voter;
        }
        let missing = raft.raft_log.committed.saturating_sub(progress.matched);
        let ready = progress.recent_active && progress.matched > 0 && missing <= CAUGHT_UP_WITHIN;
        Membership::Learner { ready }
    }

    /// The members that have a vote. During a change, both the former and the next ones.
    pub(crate) fn voters(&self) -> BTreeSet<u64> {
        self.node.raft.prs().conf().voters().ids().iter().collect()
    }

    /// The voters that have answered this leader recently, including itself. Raft forgets them at every election
    /// timeout and change of leader, so one that is missing may be well: wait before concluding otherwise.
    pub(crate) fn active_voters(&self) -> BTreeSet<u64> {
        let raft = &self.node.raft;
        let is_active =
            |id: &u64| *id == raft.id || raft.prs().get(*id).is_some_and(|known| known.recent_active);
        self.voters().into_iter().filter(is_active).collect()
    }

    /// The voters, each with whether it was heard from within this time.
    pub(crate) fn voters_heard(&self, within: Duration, now: Moment) -> Vec<(u64, bool)> {
        let (voters, progress) = (self.voters(), self.shared.progress());
        let is_heard = |id| id == self.node.raft.id || progress.heard_within(id, within, now);
        voters.into_iter().map(|id| (id, is_heard(id))).collect()
    }

    /// Whether a change of the members is in progress.
    pub(crate) fn is_changing(&self) -> bool {
        self.node.raft.has_pending_conf() || !self.node.store().conf_state().voters_outgoing.is_empty()
    }

    /// Hands leadership to another member, if there is one.
    pub(crate) fn step_aside(&mut self) {
        self.hand_over();
    }

    /// Proposes one step. `token` is told to try again while another one is in progress.
    pub(crate) fn change_member(
        &mut self,
        token: Token,
        request: RequestId,
        actor: String,
        change: &MemberChange,
        now: Moment,
    ) {
        let may = self.is_leading() && !self.is_changing();
        if !may || self.node.propose_conf_change(Vec::new(), to_entry(request, actor, change)).is_err() {
            return self.pending.refuse(token);
        }
        self.pending.add_proposal(request, token, now);
    }

    /// Tells `token` when a majority of the present members knows all changes that are applied here.
    ///
    /// Members change when the entry is *applied*, which the leader does first. A member that has the entry, but has
    /// not heard that it is committed, still looks for a majority of the former members. If the leader were lost then,
    /// there might be none, though enough of the new members are there. An entry that is proposed now reaches each
    /// member with the news that everything before it is committed, and both become durable together. So a member that
    /// has it uses the new members. Once it is committed, a majority has it, and so has the longest log in any other
    /// majority.
    pub(crate) fn confirm_members(&mut self, token: Token, request: RequestId, now: Moment) {
        if !self.may_propose() || self.node.propose(request.0.to_vec(), Vec::new()).is_err() {
            return self.pending.refuse(token);
        }
        self.pending.add_proposal(request, token, now);
    }

    /// An empty entry is applied: the first one of a new leader, or one that somebody waits for.
    pub(super) fn note_settled(&mut self, entry: &Entry) {
        if let Ok(request) = entry.context.as_slice().try_into() {
            self.pending.confirm(RequestId(request));
        }
    }

    /// Applies one step, as every member does.
    pub(super) fn apply_members(&mut self, entry: &Entry) -> Result<(), MemberError> {
        let damaged = |_| StoreError::Damaged("a change of members");
        let (conf_state, about) = if entry.get_entry_type() == EntryType::EntryConfChange {
            let change = ConfChange::decode(entry.data.as_slice()).map_err(damaged)?;
            (self.node.apply_conf_change(&change)?, change.context)
        } else {
            let change = ConfChangeV2::decode(entry.data.as_slice()).map_err(damaged)?;
            (self.node.apply_conf_change(&change)?, change.context)
        };
        let about = v1::ManagerChange::decode(about.as_slice()).map_err(damaged)?;
        self.note_members(&conf_state, &about);
        self.node.mut_store().set_conf_state(conf_state);
        if let Ok(request) = about.request_id.as_slice().try_into() {
            self.pending.answer(RequestId(request), &Ok(Outcome::Done));
        }
        Ok(())
    }

    /// Updates the state to raft's members. The entry describes a new member; removed ones are missing in the
    /// configuration.
    fn note_members(&self, members: &ConfState, about: &v1::ManagerChange) {
        let lists = [&members.voters, &members.voters_outgoing, &members.learners, &members.learners_next];
        let all: BTreeSet<u64> = lists.into_iter().flatten().copied().collect();
        self.shared.change_state(|state| {
            if about.member > 0 {
                let directory = DirectoryId::from_slice(&about.directory);
                let manager = Manager { number: about.number, address: about.address.clone(), directory };
                state.on_behalf_of(&about.actor, |state| commands::put_manager(state, about.member, manager));
            }
            // Before format 5, the state has the first members as they were configured, whoever votes.
            if state.format() >= Format::V5 {
                state.on_behalf_of(&about.actor, |state| commands::keep_managers(state, &all));
            }
        });
    }
}

fn to_entry(request: RequestId, actor: String, change: &MemberChange) -> ConfChangeV2 {
    let step = |kind: ConfChangeType, id: u64| ConfChangeSingle { change_type: kind as i32, node_id: id };
    let mut about =
        v1::ManagerChange { request_id: request.0.to_vec(), actor, ..v1::ManagerChange::default() };
    let changes = match change {
        MemberChange::Learner { id, manager } => {
            about.member = *id;
            about.number = manager.number;
            about.address.clone_from(&manager.address);
            about.directory = manager.directory.map(|directory| directory.0.to_vec()).unwrap_or_default();
            vec![step(ConfChangeType::AddLearnerNode, *id)]
        }
        MemberChange::Voter { id, instead_of } => {
            let gone = instead_of.iter().map(|gone| step(ConfChangeType::RemoveNode, *gone));
            std::iter::once(step(ConfChangeType::AddNode, *id)).chain(gone).collect()
        }
        MemberChange::Gone { id } => vec![step(ConfChangeType::RemoveNode, *id)],
    };
    ConfChangeV2 { changes, context: about.encode_to_vec(), ..ConfChangeV2::default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::Identity;
    use crate::metrics::Metrics;
    use crate::raft::{InboundMessage, Log};
    use crate::shared::Shared;
    use quoin_disk::MemDir;
    use quoin_types::HistoryId;
    use raft::eraftpb::{Message, MessageType};
    use std::sync::Arc;
    use std::time::Duration;

    /// An old leader may still have its first entry, and offer it. The first members are not in the entries.
    #[test]
    fn a_new_member_does_not_begin_without_a_snapshot() {
        let shared =
            Arc::new(Shared::new(Duration::from_secs(1), Duration::from_secs(600), Metrics::new().0));
        let (log, _) = Log::open(&MemDir::new()).unwrap();
        let mut joiner = Consensus::open(None, 7, log, shared.clone()).unwrap();
        let mut identity = Identity::new(DirectoryId([1; 16]), 2);
        (identity.member, identity.history) = (Some(4), Some(HistoryId([1; 16])));
        joiner.join(&identity, None).unwrap();
        let taken_in = to_entry(
            RequestId([1; 16]),
            String::new(),
            &MemberChange::Voter { id: 4, instead_of: Vec::new() },
        );
        let entry = Entry {
            entry_type: EntryType::EntryConfChangeV2 as i32,
            term: 1,
            index: 1,
            data: taken_in.encode_to_vec(),
            ..Entry::default()
        };
        let message = Message {
            msg_type: MessageType::MsgAppend as i32,
            from: 1,
            to: 4,
            term: 1,
            entries: vec![entry],
            commit: 1,
            ..Message::default()
        };
        joiner.on_message(InboundMessage(message), Moment::ZERO);
        for _ in 0..50 {
            joiner.tick(Moment::ZERO);
            joiner.advance(Moment::ZERO, &mut |_| {}).unwrap();
        }
        assert!(!shared.leadership.borrow().leading, "it took itself for the only member");
        assert_eq!(shared.applied.borrow().index, 0);
    }
}
