//! The messages that a member sends to other managers.

use super::Member;
use crate::raft::{MemberError, RaftMessage};
use quoin_api::v1;
use quoin_types::Moment;

/// A message for another manager.
#[derive(Clone, PartialEq, Debug)]
pub enum OutboundMessage {
    /// A raft message, for [`Member::on_message`] of the manager at the address.
    Raft {
        /// `host:port`.
        address: String,
        /// The message, which names the member it is for.
        envelope: v1::RaftEnvelope,
    },
    /// Like [`OutboundMessage::Raft`], but with a snapshot, which may be large. [`Member::snapshot_sent`] must be
    /// called with the result.
    Snapshot {
        /// `host:port`.
        address: String,
        /// The message.
        envelope: v1::RaftEnvelope,
    },
    /// A greeting, for [`Member::greet`] of the manager at the address. The answer, or that there was none, is for
    /// [`Member::greeted`].
    Greeting {
        /// `host:port`.
        address: String,
        /// The greeting.
        greeting: Box<v1::Greeting>,
    },
}

impl OutboundMessage {
    /// The address that it goes to.
    pub fn address(&self) -> &str {
        match self {
            Self::Raft { address, .. } | Self::Snapshot { address, .. } | Self::Greeting { address, .. } => {
                address
            }
        }
    }
}

/// Takes messages for other managers, in the order in which they may be sent. Must not block.
pub type Outbox<'a> = &'a mut dyn FnMut(OutboundMessage);

impl Member {
    /// Lets raft process the input, and sends its messages to the members' addresses.
    pub(super) fn exchange(&mut self, now: Moment, send: Outbox<'_>) -> Result<(), MemberError> {
        let unix_ms = (self.config.wall_clock)();
        let exposed_files = self.config.exposed_files;
        let Self { consensus, peers, shared, identity, .. } = self;
        let from = identity.member.unwrap_or_default();
        let lacks_room = consensus.room().is_scarce();
        let mut lost = Vec::new();
        let mut post = |message: RaftMessage| {
            let state = shared.state();
            let Some(route) = peers.route(message.to, &state) else {
                return lost.push((message.to, message.snapshot));
            };
            let envelope = v1::RaftEnvelope {
                from,
                to: message.to,
                cluster_id: state.cluster_id().map(|id| id.0.to_vec()).unwrap_or_default(),
                message: message.bytes,
                process: peers.process().0.to_vec(),
                for_process: route.process.0.to_vec(),
                lacks_room,
                exposed_files: exposed_files(),
                message_bytes: 0,
                unix_ms,
            };
            let address = route.address;
            send(if message.snapshot {
                OutboundMessage::Snapshot { address, envelope }
            } else {
                OutboundMessage::Raft { address, envelope }
            });
        };
        consensus.advance(now, &mut post)?;
        for (member, snapshot) in lost {
            if snapshot {
                self.consensus.snapshot_sent(member, false);
            }
            self.unreachable(member);
        }
        Ok(())
    }
}
