//! The part of a large read that needs only the processor, so that another thread can do it.

use crate::error::Error;
use crate::format::seal::Scratch;
use crate::pieces::Sealed;
use std::ops::Range;

/// A range of a backup that is downloaded, but not yet decrypted, decompressed or verified.
pub struct Fetched {
    pub(super) range: Range<u64>,
    /// The backup's size, beyond which there are zeros.
    pub(super) size_bytes: u64,
    /// The extents with data, in order.
    pub(super) extents: Vec<Sealed>,
}

impl Fetched {
    /// Overwrites all of `buffer` with the verified content of the range.
    ///
    /// # Errors
    /// Something in the range is damaged. The buffer may then contain anything.
    ///
    /// # Panics
    /// If the buffer has another length than the range.
    pub fn open_into(self, buffer: &mut [u8]) -> Result<(), Error> {
        assert_eq!(buffer.len() as u64, self.range.end - self.range.start);
        let index = |at: u64| (at - self.range.start) as usize;
        let mut scratch = Scratch::default();
        let mut done = 0;
        for extent in &self.extents {
            let Range { start, end } = extent.place.bytes();
            let from = start.max(self.range.start);
            let to = end.min(self.range.end).min(self.size_bytes);
            buffer[done..index(from)].fill(0);
            done = index(to);
            let part = &mut buffer[index(from)..done];
            if from == start && to == end {
                extent.open_into(part, &mut scratch)?;
            } else {
                part.copy_from_slice(&extent.open()?[(from - start) as usize..(to - start) as usize]);
            }
        }
        buffer[done..].fill(0);
        Ok(())
    }
}
