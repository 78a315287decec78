//! The table of the packs that a manifest's index uses. With it, neither a collection nor the search for sparse packs has
//! to read an index. It is an object of its own, because it grows with the data and readers do not need it.

use super::Kind;
use super::index::{Entry, Place};
use super::names::PackId;
use bytes::{Buf, BufMut};

pub(crate) const ROW_BYTES: usize = PackId::BYTES + 5 * 4;
/// Twice what the largest volume needs if nothing compresses.
pub(crate) const PACKS_MAX: usize = 8 << 20;

const _: () = assert!(ROW_BYTES == 48);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Row {
    pub(crate) pack: PackId,
    pub(crate) kind: Kind,
    /// Where the last piece ends that any index was seen to use: about the pack's size.
    pub(crate) end: u32,
    pub(crate) live_bytes: u32,
    /// The first extent of every live piece's place is in this range, which includes both ends.
    pub(crate) first: u32,
    pub(crate) last: u32,
}

/// Invariant: sorted by pack. A job's own packs come last, so adding them is cheap.
#[derive(Clone, Default, Debug)]
pub(crate) struct Usage(Vec<Row>);

impl Usage {
    /// The packs that are in use.
    pub(crate) fn rows(&self) -> impl Iterator<Item = &Row> {
        self.0.iter().filter(|row| row.live_bytes > 0)
    }

    pub(crate) fn row(&self, pack: PackId) -> Option<&Row> {
        self.find(pack).ok().map(|at| &self.0[at])
    }

    pub(crate) fn add(&mut self, place: Place, entry: &Entry) {
        let extent = place.extents().start;
        let at = self.find(entry.pack).unwrap_or_else(|at| {
            let kind = place.level.kind();
            self.0.insert(
                at,
                Row { pack: entry.pack, kind, end: 0, live_bytes: 0, first: extent, last: extent },
            );
            at
        });
        let row = &mut self.0[at];
        (row.end, row.live_bytes) = (row.end.max(entry.end()), row.live_bytes.saturating_add(entry.length));
        (row.first, row.last) = (row.first.min(extent), row.last.max(extent));
    }

    /// Returns `false` if the table has not counted the entry.
    pub(crate) fn remove(&mut self, entry: &Entry) -> bool {
        let Ok(at) = self.find(entry.pack) else { return false };
        let live_bytes = &mut self.0[at].live_bytes;
        live_bytes.checked_sub(entry.length).map(|rest| *live_bytes = rest).is_some()
    }

    /// Prepares for counting everything again. The sizes of the packs stay known.
    pub(crate) fn reset(&mut self) {
        self.0.iter_mut().for_each(|row| row.live_bytes = 0);
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.0.len() * ROW_BYTES);
        for row in self.rows() {
            row.pack.put(&mut out);
            for number in [row.kind as u32, row.end, row.live_bytes, row.first, row.last] {
                out.put_u32_le(number);
            }
        }
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        if !bytes.len().is_multiple_of(ROW_BYTES) {
            return None;
        }
        let mut rows = Vec::with_capacity(bytes.len() / ROW_BYTES);
        for mut input in bytes.chunks(ROW_BYTES) {
            let pack = PackId::get(&mut input);
            let [kind, end, live_bytes, first, last] = [(); 5].map(|()| input.get_u32_le());
            let kind = [Kind::Data, Kind::Index].into_iter().find(|known| *known as u32 == kind)?;
            rows.push((live_bytes > 0 && first <= last).then_some(Row {
                pack,
                kind,
                end,
                live_bytes,
                first,
                last,
            })?);
        }
        rows.is_sorted_by(|one, next| one.pack < next.pack).then_some(Self(rows))
    }

    fn find(&self, pack: PackId) -> Result<usize, usize> {
        self.0.binary_search_by_key(&pack, |row| row.pack)
    }
}
