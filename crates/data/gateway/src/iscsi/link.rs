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

    /// Whether the initiator's machine has stopped answering, although the connection has not timed out yet.
    fn is_silent(&self) -> bool {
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
    /// The size of each of the two pools that all sessions share: for data that comes unasked, and for the rest.
    pub pool_bytes: usize,
    /// What they have of those.
    pub all: Kept,
}

impl Room {
    /// No limits.
    pub const UNLIMITED: Self =
        Self { commands: usize::MAX, share_bytes: usize::MAX, pool_bytes: usize::MAX, all: Kept::NOTHING };
}

/// The memory for the data of commands.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Kept {
    /// For those that may still arrive.
    pub reserved_bytes: usize,
    /// What has come with those that have.
    pub unasked_bytes: usize,
    /// For large writes, from the request for their data on.
    pub asked_bytes: usize,
}

impl Kept {
    /// No memory.
    pub const NOTHING: Self = Self { reserved_bytes: 0, unasked_bytes: 0, asked_bytes: 0 };

    /// A sum after one of its parts has changed.
    #[must_use]
    pub fn with_part_changed(self, before: Self, after: Self) -> Self {
        Self {
            reserved_bytes: self.reserved_bytes - before.reserved_bytes + after.reserved_bytes,
            unasked_bytes: self.unasked_bytes - before.unasked_bytes + after.unasked_bytes,
            asked_bytes: self.asked_bytes - before.asked_bytes + after.asked_bytes,
        }
    }

    /// What is really in use.
    pub fn data_bytes(self) -> usize {
        self.unasked_bytes + self.asked_bytes
    }
}

/// The memory of one session.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct SessionMemory {
    /// How much it is.
    pub kept: Kept,
    /// Whether the initiator owes some of it.
    pub is_receiving: bool,
    /// Whether a write waits for more [`Link::room`].
    pub is_starved: bool,
}
