//! What a target needs of a session's connection: a queue for its bytes, and memory.

use bytes::BytesMut;
use quoin_iscsi::{Buffer, Sink};

/// The connection to one initiator. By default, it has no limits.
pub trait Link: Sink {
    /// What the session may make the gateway hold.
    fn room(&self) -> Room {
        Room::UNLIMITED
    }

    /// The session holds this much now.
    fn hold(&mut self, _held: SessionMemory) {}

    /// Memory for this many bytes of a write, if there is a better place than the heap.
    fn buffer(&mut self, _bytes: usize) -> Option<Box<dyn Buffer>> {
        None
    }

    /// Whether the initiator leaves so much unread that its input must wait.
    fn is_congested(&self) -> bool {
        false
    }
}

impl Link for BytesMut {}

/// The limits of a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Room {
    /// The most commands in flight.
    pub commands: usize,
    /// The most bytes for one client.
    pub share_bytes: usize,
    /// What is left of the memory for all clients.
    pub free_bytes: usize,
}

impl Room {
    /// No limits.
    pub const UNLIMITED: Self =
        Self { commands: usize::MAX, share_bytes: usize::MAX, free_bytes: usize::MAX };
}

/// The data of a session's commands, from its arrival, or the request for it, until their end.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct SessionMemory {
    /// How much it is.
    pub bytes: usize,
    /// Whether the initiator owes some of it.
    pub is_receiving: bool,
    /// Whether a write waits for more [`Link::room`].
    pub is_starved: bool,
}
