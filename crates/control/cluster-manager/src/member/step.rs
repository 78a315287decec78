//! How a request is handled: one decision for each step.
//!
//! A handler decides from the request, the [`Trigger`] and what the leader knows. It returns the next [`Step`], which
//! `jobs` carries out before it calls the handler again. So a handler never waits, and is the same in a server and in a
//! simulator. Most handlers are a call of [`Context::read`], [`Context::propose`] or [`Context::change`].

use super::access::Caller;
use super::manager_list::ManagerList;
use crate::duties::Duties;
use crate::live::Live;
use crate::peers::Peers;
use crate::raft::{Consensus, MemberChange};
use crate::refused::Refused;
use crate::view::View;
use quoin_cluster::{ClusterTime, Command, Outcome, Refusal, RefusalKind, RequestId, State};
use quoin_types::{Moment, NodeId, SnapshotId, VolumeId};
use std::collections::BTreeSet;
use std::time::Duration;

/// How much of a request's time is reserved for answering.
pub(super) const TIME_TO_ANSWER: Duration = Duration::from_millis(500);
/// How much time a request must have left to be planned again.
const TIME_TO_RETRY: Duration = Duration::from_millis(200);

/// Why a handler is called.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Trigger {
    /// The request has just arrived.
    Arrived,
    /// Everything that was committed before its [`Step::Read`] is applied here.
    Current,
    /// What it waits for may have happened, or its time is up.
    Recheck(Until),
    /// Its command was carried out or refused. A repeated request whose command was carried out before starts here, even
    /// if it would be refused by now.
    Applied(Result<Outcome, Refusal>),
}

/// What must happen next to a request whose reply is an `R`.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Step<R> {
    /// Answer the request, once gateways have applied what it has [changed](Context::changed).
    Answer(R),
    /// Continue when this member is [`Trigger::Current`].
    Read,
    /// Propose this under the request's id, and continue when it is [`Trigger::Applied`].
    Propose(Command),
    /// Like [`Step::Propose`], but under a new id, because the request needs several commands.
    ProposeAlso(Command),
    /// Propose a change of the members, and continue when it is [`Trigger::Applied`].
    Change(MemberChange),
    /// Make sure that a majority of the members knows who they are, and continue with [`Until::MembersConfirmed`].
    ConfirmMembers,
    /// Hand over leadership, to this member or to any; the next leader does the rest.
    Resign(Option<u64>),
    /// Check again when something has happened.
    Wait(Until),
    /// Tell the caller to try again.
    TryAgain,
}

/// A handler's decision.
pub(super) type Next<R> = Result<Step<R>, Refused>;

impl<R> Step<R> {
    pub(super) fn propose(command: impl Into<Command>) -> Self {
        Self::Propose(command.into())
    }

    pub(super) fn map<T>(self, wrap: impl FnOnce(R) -> T) -> Step<T> {
        match self {
            Self::Answer(reply) => Step::Answer(wrap(reply)),
            Self::Read => Step::Read,
            Self::Propose(command) => Step::Propose(command),
            Self::ProposeAlso(command) => Step::ProposeAlso(command),
            Self::Change(change) => Step::Change(change),
            Self::ConfirmMembers => Step::ConfirmMembers,
            Self::Resign(successor) => Step::Resign(successor),
            Self::Wait(until) => Step::Wait(until),
            Self::TryAgain => Step::TryAgain,
        }
    }
}

/// What a request waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Until {
    /// Enough is known to decide.
    Decidable,
    /// A volume's gateway, or another manager, has been heard from after this moment.
    Reported(ClusterTime),
    /// A volume's replicas exist.
    Created(VolumeId),
    /// A volume has grown.
    Grown(VolumeId),
    /// A snapshot is ready.
    Taken(SnapshotId),
    /// The job with this id has pinned its backup, or written its notice.
    Pinned(u64),
    /// A withdrawn publication has ended.
    Fenced,
    /// The volumes of the rollback with this id admit clients again.
    RolledBack(SnapshotId),
    /// A majority of the members knows who they are.
    MembersConfirmed,
    /// The members have answered the question with this id.
    Answered(u64),
    /// The state says that this start of a node is over.
    Gone(NodeId, u64),
}

/// What a decision is made from.
pub(super) struct Context<'a> {
    pub(super) trigger: Trigger,
    /// The same for all retries of the request.
    pub(super) request_id: RequestId,
    pub(super) caller: &'a Caller,
    /// This member's id in raft.
    pub(super) id: u64,
    pub(super) state: &'a State,
    pub(super) live: &'a mut Live,
    pub(super) duties: &'a mut Duties,
    pub(super) consensus: &'a Consensus,
    pub(super) peers: &'a Peers,
    pub(super) managers: ManagerList<'a>,
    pub(super) now: Moment,
    /// The wall clock, in milliseconds since 1970.
    pub(super) unix_ms: u64,
    /// See [`MemberConfig::keep_in_bin`](super::MemberConfig::keep_in_bin).
    pub(super) keep_in_bin: Duration,
    /// How much time the request has left.
    pub(super) left: Duration,
    /// The volumes that an operator's request has changed. Its answer waits for their gateways. A handler only adds
    /// those that its command does not name in an [`Outcome::Volume`].
    pub(super) changed: &'a mut BTreeSet<VolumeId>,
    /// Set if the leader's own work should be done at once.
    pub(super) hurry: bool,
    /// Set to an address to find out who is there.
    pub(super) check_address: Option<String>,
}

impl Context<'_> {
    /// Handles a request that only reads. It sees every change that was answered before it arrived.
    pub(super) fn read<R>(&self, reply: impl FnOnce(View<'_>) -> Result<R, Refused>) -> Next<R> {
        if self.trigger == Trigger::Arrived { Ok(Step::Read) } else { reply(self.view()).map(Step::Answer) }
    }

    /// Handles a request whose command does not depend on the state.
    pub(super) fn propose<R>(
        &self,
        command: impl Into<Command>,
        reply: impl FnOnce(Outcome, &Self) -> Result<R, Refused>,
    ) -> Next<R> {
        match &self.trigger {
            Trigger::Applied(result) => reply(result.clone()?, self).map(Step::Answer),
            _ => Ok(Step::propose(command)),
        }
    }

    /// Handles a request whose command is planned from the current state. If the command is refused because that state
    /// has changed in the meantime, it is planned again.
    pub(super) fn change<R>(
        &mut self,
        plan: impl FnOnce(&mut Self) -> Next<R>,
        reply: impl FnOnce(Outcome, &Self) -> Result<R, Refused>,
    ) -> Next<R> {
        match &self.trigger {
            Trigger::Arrived => Ok(Step::Read),
            Trigger::Applied(Err(refusal))
                if refusal.kind() == RefusalKind::Stale && self.has_time_for(TIME_TO_RETRY) =>
            {
                Ok(Step::Read)
            }
            Trigger::Applied(result) => reply(result.clone()?, self).map(Step::Answer),
            Trigger::Current | Trigger::Recheck(_) => plan(self),
        }
    }

    /// Waits as long as the request's time allows, and then refuses it.
    pub(super) fn wait_or<R>(&self, until: Until, refused: Refused) -> Next<R> {
        if self.has_time_for(TIME_TO_ANSWER) { Ok(Step::Wait(until)) } else { Err(refused) }
    }

    /// Whether the request has more time left than this.
    pub(super) fn has_time_for(&self, wait: Duration) -> bool {
        self.left > wait
    }

    pub(super) fn view(&self) -> View<'_> {
        self.duties.view(self.state, self.live)
    }
}

/// The command's outcome is of another kind than expected: the request's id was used before, for another request.
pub(super) fn other_request() -> Refused {
    Refused::invalid("the request id belongs to another request")
}
