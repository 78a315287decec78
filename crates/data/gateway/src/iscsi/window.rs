//! Backpressure. A session's socket is always read, because a NOP-Out behind unread data would end the session. So
//! memory is bounded by the command window, which limits unsolicited data, and by when R2Ts ask for the rest.
//!
//! A place in the window cannot be taken back, so each has memory reserved for a whole first burst. A session gets only
//! a few places at a time, and more as its commands arrive and show what they really need. So idle ones reserve little.
//!
//! The two kinds of data have a pool each. Otherwise first bursts could fill the memory that their own rests wait for.

use super::link::{Kept, Room};

/// How many commands a login allows, before its session has any memory.
pub const FIRST_WINDOW: u32 = 1;
const COMMANDS_MAX: usize = 128;
const PLACES_MAX: usize = 32;
/// A session's places take at most the free memory divided by this.
const SMALL_PART: usize = 16;

#[derive(Debug)]
pub(super) struct Window {
    /// How much data may come with each command.
    first_burst_bytes: usize,
}

impl Window {
    pub(super) fn new(first_burst_bytes: u32) -> Self {
        Self { first_burst_bytes: first_burst_bytes.max(1) as usize }
    }

    /// How many commands may be in flight.
    pub(super) fn commands(room: Room) -> u32 {
        room.commands.clamp(1, COMMANDS_MAX) as u32
    }

    /// How many more commands may arrive. A session without any may always send one, so that each makes progress.
    pub(super) fn places(&self, room: Room, own: Kept, is_idle: bool) -> u32 {
        let of_others = (room.all.reserved_bytes + room.all.unasked_bytes)
            .saturating_sub(own.reserved_bytes + own.unasked_bytes);
        let free_bytes = room.pool_bytes.saturating_sub(of_others);
        let fitting = allowance(room, free_bytes).saturating_sub(own.unasked_bytes) / self.first_burst_bytes;
        let at_once = (free_bytes / SMALL_PART / self.first_burst_bytes).clamp(1, PLACES_MAX);
        fitting.min(at_once).max(is_idle.into()) as u32
    }

    /// The memory for so many places.
    pub(super) fn reserved_bytes(&self, places: u32) -> usize {
        places as usize * self.first_burst_bytes
    }

    /// Whether a command's place in the window stands for this much data.
    pub(super) fn covers(&self, bytes: usize) -> bool {
        bytes <= self.first_burst_bytes
    }
}

/// Whether to ask for the data of a large write. One that is alone in its session may exceed the share, and no write is
/// too large for an empty pool.
pub(super) fn may_solicit(room: Room, own_bytes: usize, bytes: usize) -> bool {
    let of_others = room.all.asked_bytes.saturating_sub(own_bytes);
    let free_bytes = room.pool_bytes.saturating_sub(of_others);
    own_bytes + bytes <= allowance(room, free_bytes)
        || own_bytes == 0 && (of_others == 0 || bytes <= free_bytes / 2)
}

/// No session gets more than half of what the others leave, so there is always some for the next one.
fn allowance(room: Room, free_bytes: usize) -> usize {
    room.share_bytes.min(free_bytes / 2)
}
