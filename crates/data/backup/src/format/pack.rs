//! The list of contents at the end of a pack. With it, a pack can be verified without an index.

use super::index::Place;
use super::seal::{self, HEADER_BYTES, OVERHEAD_BYTES, Opener, Sealer};
use super::{Kind, PACK_BYTES_MAX};
use crate::error::Error;
use bytes::{Buf, BufMut, Bytes};

/// The most pieces in a pack. It limits the list of contents if they compress very well.
const PIECES_MAX: usize = 32_768;
const ROW_BYTES: usize = 9;
const CONTENTS_BYTES_MAX: usize = PIECES_MAX * ROW_BYTES;
/// The size of the largest pack, with its list of contents and the length of that.
pub(crate) const OBJECT_BYTES_MAX: u64 =
    PACK_BYTES_MAX as u64 + (CONTENTS_BYTES_MAX + OVERHEAD_BYTES + 4) as u64;

/// The place and the length of each piece so far.
#[derive(Default)]
pub(crate) struct Contents(Vec<u8>);

impl Contents {
    pub(crate) fn is_full(&self) -> bool {
        self.0.len() == CONTENTS_BYTES_MAX
    }

    pub(crate) fn push(&mut self, place: Place, length: u32) {
        self.0.put_u8(place.level as u8);
        self.0.put_u32_le(place.number);
        self.0.put_u32_le(length);
    }

    /// The finished pack.
    pub(crate) fn append_to(self, mut sealer: Sealer) -> Bytes {
        let length = sealer.push(&self.0) as u32;
        sealer.finish(&length.to_le_bytes())
    }
}

/// Checks that every byte of a pack is as it was written.
pub(crate) fn verify(opener: &Opener, kind: Kind, object: &[u8]) -> Result<(), Error> {
    let cut_off = || Error::damaged(&opener.name, "its end is wrong");
    seal::body(&opener.name, kind, object)?;
    let (rest, length) = object.split_last_chunk::<4>().ok_or_else(cut_off)?;
    let start = rest.len().checked_sub(u32::from_le_bytes(*length) as usize).ok_or_else(cut_off)?;
    let contents = opener.open_up_to(start, &rest[start..], CONTENTS_BYTES_MAX)?;
    let mut offset = HEADER_BYTES;
    for row in contents.chunks_exact(ROW_BYTES) {
        let end = offset + (&row[5..]).get_u32_le() as usize;
        opener.decrypt(offset, rest.get(offset..end).ok_or_else(cut_off)?)?;
        offset = end;
    }
    Ok(())
}
