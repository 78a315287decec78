//! The actions that a target needs from the shell.

use crate::core::ClientOperation;
use quoin_iscsi::ProtocolError;
use quoin_scsi::Reservations;

/// The number of a session, unique within its target.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct SessionId(pub u64);

/// The number of a command. A target counts them in the order of their arrival, over all sessions.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct TaskId(pub u64);

/// What must be done for a target. Carry all of them out, in order, before sending what the links have queued: an
/// initiator that hears of an abort relies on the withdrawal.
#[derive(Debug)]
pub enum Action<L> {
    /// Pass an operation to the core, and its outcome to [`Target::on_reply`](super::Target::on_reply).
    Submit {
        /// Its session.
        session: SessionId,
        /// The command. It has one operation at a time.
        task: TaskId,
        /// The operation.
        operation: ClientOperation,
    },
    /// Withdraw the operations of these commands from the core. The target ignores their outcomes.
    Withdraw {
        /// Their session.
        session: SessionId,
        /// The commands, in ascending order.
        tasks: Vec<TaskId>,
    },
    /// Have the cluster managers store reservations. Repeat the request until they answer, and then call
    /// [`Target::on_committed`](super::Target::on_committed).
    Commit {
        /// The revision of the table that this one replaces.
        revision: u64,
        /// The new table.
        table: Reservations,
    },
    /// Find out whether a session's peer is still there; a NOP-In is queued for it. Call
    /// [`Target::on_broken`](super::Target::on_broken) if it has hung up or resets the connection, and
    /// [`Target::on_acknowledged`](super::Target::on_acknowledged) when its TCP takes bytes that are not sent yet.
    Probe(Probe),
    /// Send what the link has queued, and close its connection.
    Close {
        /// The session, which the target has forgotten.
        session: SessionId,
        /// Its link.
        link: L,
        /// Why.
        reason: Ending,
    },
    /// End the volume's attachment. The target has no sessions, and takes no more.
    Release,
}

/// The question whether a session's peer is still there.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Probe {
    /// The session in doubt.
    pub session: SessionId,
    /// The newest session of the same initiator whose commands wait for the answer.
    pub newcomer: SessionId,
}

/// The cluster managers' answer to [`Action::Commit`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Commit {
    /// They have the new table.
    Stored,
    /// They refuse. An earlier attempt may have succeeded all the same.
    Refused,
}

/// Why a session ends.
#[derive(Debug, thiserror::Error)]
pub enum Ending {
    /// The orderly end.
    #[error("the initiator has logged out")]
    LoggedOut,
    /// The connection has ended without a logout.
    #[error("the connection broke")]
    Broken,
    /// The initiator has violated the protocol.
    #[error(transparent)]
    Protocol(#[from] ProtocolError),
    /// Session reinstatement (RFC 7143, 6.3.5).
    #[error("a new session with the same ISID replaces it")]
    Replaced,
    /// A [`Probe`] got no answer.
    #[error("the initiator has logged in again, and this connection does not answer")]
    Silent,
    /// TARGET COLD RESET (RFC 7143, 11.5.1).
    #[error("an initiator has reset the target")]
    Reset,
    /// The rules no longer give it the access that it has.
    #[error("the access rules have changed")]
    Revoked,
    /// See [`Target::stop`](super::Target::stop).
    #[error("the gateway stops")]
    Stopping,
    /// See [`Target::hand_over`](super::Target::hand_over).
    #[error("the volume moves to another gateway")]
    Moved,
    /// The volume's attachment has ended.
    #[error("this gateway no longer has the volume")]
    Fenced,
}

impl Ending {
    /// Whether the initiator is expected to log in here again soon.
    pub(super) fn is_pause(&self) -> bool {
        matches!(self, Self::Broken | Self::Protocol(_) | Self::Reset | Self::Stopping)
    }
}
