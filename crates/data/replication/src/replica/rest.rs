//! The remainder of a resync: what its pulls have achieved so far, in a form that outlasts epochs and restarts (rules S4
//! to S6). It only saves work. Without it, a resync begins at the common point.

use super::extent_set::ExtentSet;
use super::meta::{get_history, put_history};
use crate::history::common_point;
use bytes::{Buf, BufMut, BytesMut};
use quoin_types::limits::SEGMENT_BYTES_MAX;
use quoin_types::{EXTENT_BYTES, ExtentIndex, Seq};
use quoin_wire::{EpochStart, Resync};

/// How many epochs are remembered. If the writes of all of them are discarded, the resync begins again.
const EPOCHS_MAX: usize = 8;
/// The most ranges of extents that are stored, because every checkpoint of the disk contains them.
const RANGES_MAX: usize = 256;

/// What a pull leaves for the next one (rule S5).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Rest {
    /// The last epochs of the history that `through` belongs to.
    pub(super) history: Vec<EpochStart>,
    /// All extents are as they were at this point, unless they are `left` or have a higher version.
    pub(super) through: Seq,
    pub(super) left: ExtentSet,
    pub(super) overdue: ExtentSet,
    pub(super) tally: Tally,
}

/// What is counted over all pulls of a resync.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Tally {
    /// The last write before the first pull.
    pub(super) began_at: Seq,
    /// Whether snapshots were taken since.
    pub(super) meets_snapshots: bool,
    /// Whether the replica lacked a snapshot when a peer last listed them.
    pub(super) lacks_snapshot: bool,
    /// How many extents were stored that count as progress.
    pub(super) pulled: u64,
    /// How many extents had no room when a pull last tried them all.
    pub(super) without_room: u64,
}

impl Rest {
    /// The remainder of a replica that lacks nothing up to this write of a history.
    pub(super) fn at(history: &[EpochStart], through: Seq) -> Self {
        let end = history.iter().take_while(|start| start.first <= through).count();
        let history = history[end.saturating_sub(EPOCHS_MAX)..end].to_vec();
        Self { history, through, tally: Tally { began_at: through, ..Tally::default() }, ..Self::default() }
    }

    /// The write up to which the replica lacks only the extents that are left.
    pub fn through(&self) -> Seq {
        self.through
    }

    /// The number of extents for which there was no room.
    pub fn extents_without_room(&self) -> u64 {
        self.tally.without_room
    }

    /// S6: what still holds in the history of another pull. Whatever came from writes that this history lacks has a
    /// version above the point that both share, and is pulled again.
    pub(super) fn carried_over(self, order: &Resync) -> Self {
        let shared = common_point((&self.history, self.through), (&order.history, order.join_at.previous()));
        if shared.seq < self.through {
            quoin_types::mark!("resync.pulled_writes_discarded");
        } else if shared.epoch < order.epoch && self.tally.pulled > 0 {
            quoin_types::mark!("resync.resumed_from_earlier_epoch");
        }
        let Self { history, through, .. } = Self::at(&order.history, shared.seq);
        Self { history, through, ..self }
    }

    /// Encodes it, with more extents left if they are too scattered. Writes nothing if fetching those would cost more
    /// than beginning again.
    pub(super) fn encode(&self, out: &mut BytesMut) {
        let ranges = self.left.covering(RANGES_MAX);
        let covered: u64 = ranges.iter().map(|range| u64::from(range.end - range.start)).sum();
        if covered - self.left.len() > self.tally.pulled {
            return;
        }
        out.put_u64_le(self.through.0);
        out.put_u64_le(self.tally.pulled);
        put_history(out, &self.history);
        out.put_u32_le(ranges.len() as u32);
        for range in ranges {
            out.put_u32_le(range.start);
            out.put_u32_le(range.end);
        }
    }

    pub(super) fn decode(input: &mut &[u8]) -> Option<Self> {
        let through = Seq(input.try_get_u64_le().ok()?);
        let pulled = input.try_get_u64_le().ok().filter(|pulled| *pulled < u64::MAX / EXTENT_BYTES / 2)?;
        let mut rest = Self::at(&get_history(input)?, through);
        let mut last_end = 0;
        for _ in 0..input.try_get_u32_le().ok()? {
            let range = input.try_get_u32_le().ok()?..input.try_get_u32_le().ok()?;
            let is_within =
                last_end <= range.start && u64::from(range.end) <= SEGMENT_BYTES_MAX / EXTENT_BYTES;
            if range.is_empty() || !is_within {
                return None;
            }
            last_end = range.end;
            rest.left.insert_all(ExtentIndex(range.start)..ExtentIndex(range.end));
        }
        rest.overdue = rest.left.clone();
        rest.tally.pulled = pulled;
        Some(rest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_types::Epoch;

    fn rest(pulled: u64, left: impl Iterator<Item = u32>) -> Rest {
        let mut rest = Rest::at(&[EpochStart { epoch: Epoch(3), first: Seq(5) }], Seq(9));
        left.for_each(|extent| rest.left.insert(ExtentIndex(extent)));
        rest.overdue = rest.left.clone();
        rest.tally.pulled = pulled;
        rest
    }

    fn encoded(rest: &Rest) -> BytesMut {
        let mut bytes = BytesMut::new();
        rest.encode(&mut bytes);
        bytes
    }

    #[test]
    fn decoding_reverses_encoding() {
        let rest = rest(7, [0, 63, 64, 70].into_iter().chain(1000..262_144));
        let bytes = encoded(&rest);
        assert_eq!(Rest::decode(&mut &bytes[..]), Some(rest));
        assert!((0..bytes.len()).all(|cut| Rest::decode(&mut &bytes[..cut]).is_none()));
    }

    #[test]
    fn scattered_extents_are_stored_with_their_smallest_gaps_if_that_saves_work() {
        let left = || (0..1000).map(|at| 2 * at).chain([200_000]);
        let mut stored = Rest::decode(&mut &encoded(&rest(5000, left()))[..]).unwrap().left;
        assert!(left().all(|extent| stored.remove(ExtentIndex(extent))));
        assert_eq!(stored.len(), 1001 - RANGES_MAX as u64);
        assert!(encoded(&rest(10, left())).is_empty());
    }
}
