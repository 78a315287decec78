//! Backpressure. A session's socket is always read, because a NOP-Out behind unread data would end the session. So
//! memory is bounded by the command window, which limits unsolicited data, and by when R2Ts ask for the rest.

use super::link::Room;
use quoin_iscsi::FIRST_BURST_BYTES_MAX;

/// A window that was given cannot be taken back, so it is small until the initiator uses it up.
const COMMANDS_AT_FIRST: usize = 32;
const COMMANDS_MAX: usize = 128;

/// How many commands a login allows.
pub fn first_window(room: Room) -> u32 {
    Window::new(FIRST_BURST_BYTES_MAX).commands(room, 0)
}

#[derive(Debug)]
pub(super) struct Window {
    /// How much data may come with each command.
    first_burst_bytes: usize,
    wanted: usize,
}

impl Window {
    pub(super) fn new(first_burst_bytes: u32) -> Self {
        Self { first_burst_bytes: first_burst_bytes.max(1) as usize, wanted: COMMANDS_AT_FIRST }
    }

    /// This many commands are in flight.
    pub(super) fn used(&mut self, commands: usize) {
        if commands >= self.wanted {
            self.wanted = (self.wanted * 2).min(COMMANDS_MAX);
        }
    }

    /// How many commands may be in flight. Never 0, so that every session makes progress.
    pub(super) fn commands(&self, room: Room, held_bytes: usize) -> u32 {
        let fitting = allowance(room, held_bytes) / self.first_burst_bytes;
        fitting.min(room.commands).clamp(1, self.wanted) as u32
    }

    /// Whether a command's place in the window stands for this much data.
    pub(super) fn covers(&self, bytes: usize) -> bool {
        bytes <= self.first_burst_bytes
    }
}

/// Whether to ask for the data of a large write. One that `is_alone` in its session may exceed the share.
pub(super) fn may_solicit(room: Room, held_bytes: usize, bytes: usize, is_alone: bool) -> bool {
    held_bytes + bytes <= allowance(room, held_bytes) || is_alone && bytes <= room.free_bytes / 2
}

/// No session gets more than half of what the others leave, so there is always some for the next one.
fn allowance(room: Room, held_bytes: usize) -> usize {
    room.share_bytes.min(room.free_bytes.saturating_add(held_bytes) / 2)
}
