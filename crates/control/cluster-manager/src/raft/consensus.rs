//! One raft member without clock, thread or socket. It takes messages, requests and ticks, runs raft-rs, and does what
//! that returns in the order that makes it safe.
//!
//! In each round, a leader's messages are sent, committed entries are applied, and new entries and the hard state are
//! made durable in one transaction. Only then are the messages sent that promise these.

use super::backend::Room;
use super::guard::{self, Verdict};
use super::log::Log;
use super::pending::{Pending, RaftAnswer, Token};
use super::random;
use super::store::StoreError;
use super::{InboundMessage, RaftMessage, logger};
use crate::identity::Identity;
use crate::shared::{Applied, Leadership, Shared};
use prost::Message as _;
use quoin_cluster::codec::CodecError;
use quoin_cluster::{Proposal, State, apply_proposal};
use quoin_types::Moment;
use raft::eraftpb::{ConfState, Entry, EntryType, Message, MessageType, SnapshotMetadata};
use raft::{INVALID_ID, RawNode, Ready, SnapshotStatus, StateRole};
use std::sync::Arc;

/// A leader is replaced after at least this many ticks of silence, and at most twice as many.
const ELECTION_TICKS: usize = 10;
/// Ticks between a leader's heartbeats.
const HEARTBEAT_TICKS: usize = 2;
/// Entries applied between two snapshots.
const SNAPSHOT_EVERY: u64 = 1000;
/// How many bytes of entries a leader holds before they are committed, and how many are applied in one round. The
/// limits keep a slow majority or a long log from taking all memory.
const UNCOMMITTED_BYTES_MAX: u64 = 64 << 20;
const COMMITTED_BYTES_PER_ROUND: u64 = 4 << 20;
/// After this many ticks, a stopping leader ends even if it has found no successor.
const TRANSFER_TICKS: usize = 10;

/// Why a member ended by itself.
#[derive(Debug, thiserror::Error)]
pub enum MemberError {
    /// The log cannot be written or read.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// An entry or snapshot cannot be used.
    #[error("the managers' state cannot be read: {0}")]
    Codec(#[from] CodecError),
    /// raft-rs refused to continue.
    #[error("raft: {0}")]
    Raft(#[from] raft::Error),
    /// It had already ended because of an error, so it is not known what is on its disk.
    #[error("this member has ended: open it again")]
    Ended,
}

/// Takes messages for other members, in the order in which they may be sent.
pub(super) type Outbox<'a> = &'a mut dyn FnMut(RaftMessage);

/// The id that raft-rs gets while this manager is not a member. No member has it.
const NOBODY: u64 = u64::MAX;

/// Everything that raft owns.
pub(crate) struct Consensus {
    /// This manager's member id. Without one it neither takes nor sends messages, because it has no vote.
    id: Option<u64>,
    pub(super) node: RawNode<Log>,
    pub(super) shared: Arc<Shared>,
    pub(super) pending: Pending,
    seed: u64,
    applied: u64,
    /// When stopping, the ticks that are left to find a successor.
    stopping: Option<usize>,
    /// A write failed, or an entry made no sense: nothing more may be sent.
    ended: bool,
    /// Whether a message proved that this directory has forgotten what it promised.
    has_forgotten: bool,
}

impl Consensus {
    /// Opens a log, and brings the state machine to its snapshot. Without an `id`, this manager takes no part.
    pub(crate) fn open(
        id: Option<u64>,
        seed: u64,
        log: Log,
        shared: Arc<Shared>,
    ) -> Result<Self, MemberError> {
        let (node, applied) = start(id, log, &shared)?;
        let (pending, stopping) = (Pending::default(), None);
        let mut consensus =
            Self { id, node, shared, pending, seed, applied, stopping, ended: false, has_forgotten: false };
        consensus.fix_election_timeout();
        consensus.publish();
        Ok(consensus)
    }

    /// Joins a cluster, or founds one with its first snapshot. The old log is removed.
    pub(crate) fn join(
        &mut self,
        identity: &Identity,
        first: Option<(&State, Vec<u64>)>,
    ) -> Result<(), MemberError> {
        let first = first.map(|(state, voters)| {
            let conf_state = Some(ConfState { voters, ..ConfState::default() });
            (SnapshotMetadata { conf_state, index: 1, term: 1 }, state)
        });
        self.node.mut_store().join(identity, first)?;
        self.shared.change_state(|state| *state = State::default());
        self.begin_again(identity.member)
    }

    /// Takes no part until a new place is given.
    pub(crate) fn leave(&mut self, identity: &Identity) -> Result<(), MemberError> {
        self.write_identity(identity)?;
        self.begin_again(None)
    }

    fn begin_again(&mut self, id: Option<u64>) -> Result<(), MemberError> {
        let log = self.node.store().again()?;
        self.pending.give_up();
        (self.node, self.applied) = start(id, log, &self.shared)?;
        (self.id, self.has_forgotten) = (id, false);
        self.fix_election_timeout();
        self.publish();
        Ok(())
    }

    /// Stands for election at once.
    pub(crate) fn stand_for_election(&mut self) -> Result<(), MemberError> {
        self.node.campaign()?;
        self.fix_election_timeout();
        Ok(())
    }

    /// Makes the directory's identity durable.
    pub(crate) fn write_identity(&self, identity: &Identity) -> Result<(), StoreError> {
        self.node.store().write_identity(identity)
    }

    /// The log's room on the filesystem.
    pub(crate) fn room(&self) -> &Room {
        self.node.store().room()
    }

    /// Whether a message proved that this directory has forgotten what it promised.
    pub(crate) fn has_forgotten(&self) -> bool {
        self.has_forgotten
    }

    /// Takes a message from another member.
    pub(crate) fn on_message(&mut self, message: InboundMessage, now: Moment) {
        let message = message.0;
        let (from, snapshot) = (message.from, message.snapshot.is_some());
        if self.id.is_none() || self.has_forgotten || self.must_begin_with_snapshot(&message) {
            return;
        }
        match guard::judge(&self.node.raft, &message) {
            Verdict::Fit => {}
            Verdict::Unfit(why) => return tracing::warn!(from, why, "a raft message is dropped"),
            Verdict::RolledBack(why) => {
                tracing::error!(
                    from,
                    why,
                    "this data directory has lost Raft entries (was it restored from a backup?), so this manager no longer votes"
                );
                self.has_forgotten = true;
                return;
            }
        }
        self.shared.progress().heard.insert(from, now);
        // A snapshot that this version cannot read must not replace a state that it can.
        if snapshot && let Err(error) = State::decode(&message.get_snapshot().data) {
            tracing::error!(from, %error, "a snapshot is refused");
            return;
        }
        if let Err(error) = self.node.step(message) {
            tracing::debug!(from, %error, "a raft message is refused");
        }
        self.fix_election_timeout();
    }

    /// The first members are in no entry, only in snapshots. A new member that began with the entries alone would know
    /// only the members that came later. So it must begin with a snapshot.
    fn must_begin_with_snapshot(&self, message: &Message) -> bool {
        let first_entries = message.msg_type == MessageType::MsgAppend as i32 && message.index == 0;
        first_entries && self.node.store().conf_state().voters.is_empty()
    }

    /// Proposes a command. `token` hears when it is applied here, or is told to try again.
    pub(crate) fn propose(&mut self, token: Token, proposal: &Proposal, now: Moment) {
        if !self.may_propose() || self.node.propose(Vec::new(), proposal.encode()).is_err() {
            return self.pending.refuse(token);
        }
        self.shared.metrics.proposals.inc();
        self.pending.add_proposal(proposal.request, token, now);
    }

    /// Tells `token` when this member has applied everything that is committed now.
    pub(crate) fn read(&mut self, token: Token, now: Moment) {
        if self.is_leading() {
            self.pending.add_read(token, now);
        } else {
            self.pending.refuse(token);
        }
    }

    /// The last message to a member did not arrive.
    pub(crate) fn unreachable(&mut self, member: u64) {
        self.node.report_unreachable(member);
    }

    /// Whether a snapshot has arrived at a member.
    pub(crate) fn snapshot_sent(&mut self, member: u64, arrived: bool) {
        let status = if arrived { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
        self.node.report_snapshot(member, status);
    }

    /// A tick has passed.
    pub(crate) fn tick(&mut self, now: Moment) {
        if self.id.is_none() {
            return;
        }
        self.node.tick();
        self.fix_election_timeout();
        self.pending.expire(now);
        if let Some(left) = &mut self.stopping {
            *left = left.saturating_sub(1);
        }
    }

    /// How many of the next ticks only count time, if no other input comes first.
    pub(crate) fn quiet_ticks(&self) -> usize {
        if self.id.is_none() {
            return 0;
        }
        if self.stopping.is_some() || self.pending.is_waited_for() || self.has_work() {
            return 0;
        }
        let raft = &self.node.raft;
        let ticks = if raft.state == StateRole::Leader {
            let heartbeat = raft.heartbeat_timeout().saturating_sub(raft.heartbeat_elapsed());
            heartbeat.min(raft.election_timeout().saturating_sub(raft.election_elapsed))
        } else {
            raft.randomized_election_timeout().saturating_sub(raft.election_elapsed)
        };
        ticks.saturating_sub(1)
    }

    /// Hands over leadership, if this member has it, and takes no more proposals.
    pub(crate) fn stop(&mut self) {
        self.stopping = self.stopping.or(Some(TRANSFER_TICKS));
    }

    /// Whether a stopping member may end: it does not lead, is the only voter, or found no successor in time.
    pub(crate) fn has_stopped(&self) -> bool {
        let leads = self.node.raft.state == StateRole::Leader;
        self.stopping.is_some_and(|left| left == 0 || !leads || self.successor().is_none())
    }

    /// The answers since the last call, each returned once.
    pub(crate) fn take_answers(&mut self) -> Vec<(Token, RaftAnswer)> {
        self.pending.take_answers()
    }

    /// Whether [`Consensus::advance`] or [`Consensus::take_answers`] has anything to do.
    pub(crate) fn has_work(&self) -> bool {
        self.pending.has_work() || self.node.has_ready()
    }

    /// Does everything that follows from the input. After an error this member must not be used again.
    pub(crate) fn advance(&mut self, now: Moment, send: Outbox<'_>) -> Result<(), MemberError> {
        if self.ended {
            return Err(MemberError::Ended);
        }
        let result = self.turn(now, send);
        self.ended = result.is_err();
        result
    }

    fn turn(&mut self, now: Moment, send: Outbox<'_>) -> Result<(), MemberError> {
        if let Some(context) = self.pending.start_reads() {
            self.node.read_index(context.to_be_bytes().to_vec());
        }
        if self.stopping.is_some() {
            self.hand_over();
        }
        while self.node.has_ready() {
            self.handle_ready(now, send)?;
            self.fix_election_timeout();
        }
        self.publish();
        Ok(())
    }

    /// Whether this member leads and has applied everything that was committed before its term.
    pub(crate) fn is_leading(&self) -> bool {
        self.node.raft.state == StateRole::Leader && self.node.raft.apply_to_current_term()
    }

    /// Whether this member takes proposals.
    pub(super) fn may_propose(&self) -> bool {
        self.is_leading() && self.stopping.is_none()
    }

    /// Makes the follower that has most of the log the leader, unless that is already in progress.
    pub(super) fn hand_over(&mut self) {
        let leads = self.node.raft.state == StateRole::Leader && self.node.raft.lead_transferee.is_none();
        if let Some(successor) = self.successor().filter(|_| leads) {
            self.node.transfer_leader(successor);
        }
    }

    /// Makes this member the leader, as soon as it has the whole log.
    pub(crate) fn hand_over_to(&mut self, member: u64) {
        self.node.transfer_leader(member);
    }

    fn successor(&self) -> Option<u64> {
        let raft = &self.node.raft;
        let voters = raft.prs().iter().filter(|(id, _)| raft.prs().conf().voters().contains(**id));
        let others = voters.filter(|(id, _)| Some(**id) != self.id);
        let best = others.max_by_key(|(id, progress)| (progress.recent_active, progress.matched, **id));
        best.map(|(id, _)| *id)
    }

    /// raft-rs draws a new timeout from the thread's random generator whenever it begins to follow or to stand for
    /// election. This replaces it with one that depends only on the seed, the term and the role, and so is the same in
    /// every run.
    fn fix_election_timeout(&mut self) {
        let raft = &mut self.node.raft;
        let role = raft.state as u64;
        let timeout = random::drawn(self.seed, raft.term, role, ELECTION_TICKS, 2 * ELECTION_TICKS);
        raft.set_randomized_election_timeout(timeout);
    }

    fn handle_ready(&mut self, now: Moment, send: Outbox<'_>) -> Result<(), MemberError> {
        let mut ready = self.node.ready();
        post(ready.take_messages(), send);
        if ready.ss().is_some_and(|soft| soft.raft_state != StateRole::Leader) {
            self.pending.give_up();
        }
        if !ready.snapshot().is_empty() {
            self.install(&ready)?;
        }
        self.apply(ready.take_committed_entries(), now)?;
        self.persist(&mut ready)?;
        post(ready.take_persisted_messages(), send);
        for read in ready.take_read_states() {
            if let Ok(context) = read.request_ctx.as_slice().try_into() {
                self.pending.confirm_reads(u64::from_be_bytes(context), read.index);
            }
        }
        let mut light = self.node.advance(ready);
        if let Some(commit) = light.commit_index() {
            self.node.mut_store().note_commit(commit);
        }
        post(light.take_messages(), send);
        self.apply(light.take_committed_entries(), now)?;
        self.node.advance_apply_to(self.applied);
        self.pending.finish_reads(self.applied);
        self.compact()
    }

    fn install(&mut self, ready: &Ready) -> Result<(), MemberError> {
        let snapshot = ready.snapshot();
        let index = snapshot.get_metadata().index;
        let state = State::decode(&snapshot.data)?;
        self.node.mut_store().install(snapshot.get_metadata().clone(), &state, ready.hs())?;
        self.shared.change_state(|current| *current = state);
        self.applied = index;
        self.shared.metrics.snapshots_received.inc();
        tracing::info!(index, "caught up by a snapshot from the leader");
        Ok(())
    }

    fn persist(&mut self, ready: &mut Ready) -> Result<(), MemberError> {
        let entries = ready.take_entries();
        if ready.must_sync() || !entries.is_empty() {
            let hard_state = ready.hs().cloned();
            self.node.mut_store().append(entries, hard_state.as_ref())?;
        } else if let Some(hard_state) = ready.hs() {
            let commit = hard_state.commit;
            self.node.mut_store().note_commit(commit);
        }
        Ok(())
    }

    fn apply(&mut self, entries: Vec<Entry>, now: Moment) -> Result<(), MemberError> {
        for entry in entries {
            let index = entry.index;
            match entry.get_entry_type() {
                EntryType::EntryNormal if entry.data.is_empty() => self.note_settled(&entry),
                EntryType::EntryNormal => self.apply_command(&entry, now)?,
                EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => self.apply_members(&entry)?,
            }
            self.applied = index;
        }
        Ok(())
    }

    fn apply_command(&mut self, entry: &Entry, now: Moment) -> Result<(), MemberError> {
        let proposal = Proposal::decode(&entry.data)?;
        let result = self.shared.change_state(|state| apply_proposal(state, &proposal));
        if let Some(since) = self.pending.answer(proposal.request, &result) {
            self.shared.metrics.commit_seconds.observe(now.since(since).as_secs_f64());
        }
        Ok(())
    }

    /// Takes a snapshot when it is due. The first one is taken at once, and another one after each change of the
    /// members: a new member begins with a snapshot, and refuses one that does not list it; and after a restart, a
    /// member must not look for a majority among removed ones.
    fn compact(&mut self) -> Result<(), MemberError> {
        let known = self.node.store().snapshot_index();
        let since = self.applied.saturating_sub(known);
        let others = self.node.store().snapshot_has_other_members();
        if since >= SNAPSHOT_EVERY || (since > 0 && (known == 0 || others)) {
            self.node.mut_store().compact(self.applied, &self.shared.state())?;
            self.shared.metrics.snapshots.inc();
        }
        Ok(())
    }

    fn publish(&self) {
        let raft = &self.node.raft;
        let leader = (raft.leader_id != INVALID_ID).then_some(raft.leader_id);
        let leader = leader.filter(|_| self.id.is_some());
        let votes = self.id.is_some_and(|id| raft.prs().conf().voters().contains(id));
        let (term, leading) = (raft.term, self.is_leading());
        let leadership = Leadership { term, leader, leading, this: self.id, votes };
        let revision = self.shared.state().revision();
        let applied = Applied { index: self.applied, revision };
        set(&self.shared.applied, applied);
        if set(&self.shared.leadership, leadership) {
            tracing::info!(
                term = leadership.term,
                leader,
                leading = leadership.leading,
                "the leader or the term has changed"
            );
        }
        let metrics = &self.shared.metrics;
        let number = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
        metrics.term.set(number(raft.term));
        metrics.is_leader.set(i64::from(leadership.leading));
        metrics.has_leader.set(i64::from(leader.is_some()));
        metrics.applied_index.set(number(self.applied));
        metrics.commit_index.set(number(raft.raft_log.committed));
        if leadership.leading {
            let matched = raft.prs().iter().map(|(id, progress)| (*id, progress.matched));
            self.shared.progress().matched = matched.collect();
        }
        self.shared.progress().voters = self.voters();
    }
}

/// Starts raft-rs with a log, and brings the state machine to its snapshot. Also returns the last entry that this
/// covers.
fn start(id: Option<u64>, mut log: Log, shared: &Shared) -> Result<(RawNode<Log>, u64), MemberError> {
    let applied = log.snapshot_index();
    if let Some(state) = log.read_state()? {
        shared.change_state(|current| *current = state);
    }
    let members = log.conf_state();
    let is_alone = id.is_some_and(|id| members.voters == [id]) && members.voters_outgoing.is_empty();
    let config = raft::Config {
        id: id.unwrap_or(NOBODY),
        election_tick: ELECTION_TICKS,
        heartbeat_tick: HEARTBEAT_TICKS,
        applied,
        max_size_per_msg: 1 << 20,
        max_inflight_msgs: 256,
        max_uncommitted_size: UNCOMMITTED_BYTES_MAX,
        max_committed_size_per_ready: COMMITTED_BYTES_PER_ROUND,
        check_quorum: true,
        pre_vote: true,
        ..raft::Config::default()
    };
    let mut node = RawNode::new(&config, log, &logger::logger())?;
    if is_alone {
        node.campaign()?;
    }
    Ok((node, applied))
}

fn post(messages: Vec<Message>, send: Outbox<'_>) {
    for message in messages {
        let snapshot = message.msg_type == MessageType::MsgSnapshot as i32;
        send(RaftMessage { to: message.to, snapshot, bytes: message.encode_to_vec() });
    }
}

/// Publishes a value if it has changed. Returns whether it has.
fn set<T: PartialEq>(sender: &tokio::sync::watch::Sender<T>, value: T) -> bool {
    sender.send_if_modified(|current| {
        let changed = *current != value;
        *current = value;
        changed
    })
}
