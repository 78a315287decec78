//! Everything around raft-rs, which is not named outside this module.
//!
//! [`consensus`] owns the raft node and its log on disk, and only it may change the state machine. It has no clock,
//! thread or socket: the caller says what time it is and carries the messages. Everyone else reads what it publishes
//! ([`crate::shared`]).

mod backend;
mod consensus;
mod guard;
mod inbound;
mod log;
mod logger;
mod members;
mod pending;
mod random;
mod records;
mod recover;
mod store;

pub(crate) use consensus::Consensus;
pub use consensus::MemberError;
pub(crate) use inbound::parse as parse_message;
pub(crate) use log::Log;
pub(crate) use members::{MemberChange, Membership};
pub(crate) use pending::{RaftAnswer, Token};
pub use recover::Survivor;
pub use store::StoreError;

/// A raft message to another member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct RaftMessage {
    /// The member it is for.
    pub(crate) to: u64,
    /// Whether it carries a snapshot, which may be large. Raft must hear whether it arrived.
    pub(crate) snapshot: bool,
    /// The encoded message.
    pub(crate) bytes: Vec<u8>,
}

/// A checked message from another member.
#[derive(Debug)]
pub(crate) struct InboundMessage(pub(crate) raft::eraftpb::Message);
