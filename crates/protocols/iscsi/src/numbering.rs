//! The numbers of commands and statuses, and the command window (4.2.2). All of them wrap around.

use crate::pdu::{Header, field};

/// Far more than anybody needs, and far less than what would make the order of wrapping numbers ambiguous.
const WINDOW_MAX: u32 = 4096;

/// The counters of a session with its one connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Numbering {
    stat_sn: u32,
    exp_cmd_sn: u32,
    /// How many numbers from `exp_cmd_sn` on the initiator was promised. A promise is never taken back.
    promised: u32,
    /// How many numbered tasks may be in flight, and how many are.
    window: u32,
    occupied: u32,
    /// How many more numbers the caller has memory for, if it has said so. Invariant: at least `promised`.
    places: Option<u32>,
}

impl Numbering {
    pub(crate) fn new(window: u32) -> Self {
        Self { stat_sn: 0, exp_cmd_sn: 0, promised: 0, window, occupied: 0, places: None }
    }

    /// The first login request says where the numbers begin (11.12.8).
    pub(crate) fn begin(&mut self, request: &Header) {
        self.stat_sn = request.get(field::EXP_STAT_SN);
        self.exp_cmd_sn = request.get(field::CMD_SN);
    }

    /// The number whose turn it is.
    pub(crate) fn expected(&self) -> u32 {
        self.exp_cmd_sn
    }

    /// Whether a number lies between `ExpCmdSN` and `MaxCmdSN`.
    pub(crate) fn is_in_window(&self, cmd_sn: u32) -> bool {
        cmd_sn.wrapping_sub(self.exp_cmd_sn) < self.promised
    }

    /// The numbers of the window that an immediate request with this `CmdSN` has overtaken.
    pub(crate) fn before(&self, cmd_sn: u32) -> impl Iterator<Item = u32> + use<> {
        let first = self.exp_cmd_sn;
        let count = if is_before(first, cmd_sn) { cmd_sn.wrapping_sub(first) } else { 0 };
        (0..count.min(self.promised)).map(move |distance| first.wrapping_add(distance))
    }

    /// The expected number, which is in the window, has had its turn.
    pub(crate) fn advance(&mut self) {
        self.exp_cmd_sn = self.exp_cmd_sn.wrapping_add(1);
        self.promised -= 1;
        self.places = self.places.map(|places| places - 1);
    }

    pub(crate) fn occupy(&mut self) {
        self.occupied += 1;
    }

    pub(crate) fn vacate(&mut self) {
        self.occupied -= 1;
    }

    pub(crate) fn set_window(&mut self, commands: u32) {
        self.window = commands;
    }

    pub(crate) fn set_places(&mut self, places: u32) {
        self.places = Some(places.max(self.promised));
    }

    pub(crate) fn places(&self) -> u32 {
        self.places.unwrap_or(self.promised)
    }

    /// Whether the initiator believes the window to be closed, although there is room.
    pub(crate) fn has_reopened(&self) -> bool {
        self.promised == 0 && self.room() > 0
    }

    fn room(&self) -> u32 {
        self.window.min(WINDOW_MAX).saturating_sub(self.occupied).min(self.places.unwrap_or(u32::MAX))
    }

    /// Puts the window into a header.
    pub(crate) fn window(&mut self, header: Header) -> Header {
        self.promised = self.promised.max(self.room());
        let max_cmd_sn = self.exp_cmd_sn.wrapping_add(self.promised).wrapping_sub(1);
        header.with(field::EXP_CMD_SN, self.exp_cmd_sn).with(field::MAX_CMD_SN, max_cmd_sn)
    }

    /// Puts the window and the next `StatSN` into a header, without using the latter up.
    pub(crate) fn preview(&mut self, header: Header) -> Header {
        self.window(header).with(field::STAT_SN, self.stat_sn)
    }

    /// Puts the window and a `StatSN` of its own into a header.
    pub(crate) fn status(&mut self, header: Header) -> Header {
        let header = self.preview(header);
        self.stat_sn = self.stat_sn.wrapping_add(1);
        header
    }
}

/// Serial number arithmetic (RFC 1982).
pub(crate) fn is_before(first: u32, second: u32) -> bool {
    second.wrapping_sub(first).cast_signed() > 0
}

/// Hands out target transfer tags. They have 31 bits, so none is the reserved one.
#[derive(Default, Debug)]
pub(crate) struct TransferTags {
    issued: u64,
}

impl TransferTags {
    const MASK: u32 = u32::MAX >> 1;

    /// The first of `count` new tags in a row.
    pub(crate) fn take(&mut self, count: u32) -> u32 {
        if (self.issued as u32 & Self::MASK) + count > Self::MASK {
            self.issued = self.issued.next_multiple_of(u64::from(Self::MASK) + 1);
        }
        let first = self.issued as u32 & Self::MASK;
        self.issued += u64::from(count);
        first
    }

    pub(crate) fn was_issued(&self, tag: u32) -> bool {
        tag <= Self::MASK && u64::from(tag) < self.issued
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_of_transfer_tags_does_not_wrap() {
        let mut tags = TransferTags { issued: u64::from(TransferTags::MASK) - 5 };
        assert_eq!([tags.take(4), tags.take(4), tags.take(1)], [TransferTags::MASK - 5, 0, 4]);
        assert!(tags.was_issued(1000) && !tags.was_issued(u32::MAX));
    }
}
