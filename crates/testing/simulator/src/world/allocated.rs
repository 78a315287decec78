//! The extents that clients must be able to overwrite, however full the disks are: those that were written and
//! certainly not freed since.

use super::nbd_client::Command;
use quoin_types::EXTENT_BYTES;
use std::collections::BTreeMap;
use std::ops::Range;

#[derive(Clone, Copy, Debug, Default)]
struct Extent {
    /// Requests that may have freed the extent: how many there were, and how many may still be carried out.
    freed: u64,
    open: u64,
    is_allocated: bool,
}

/// What is known about a volume's extents.
#[derive(Debug, Default)]
pub(crate) struct Allocated(BTreeMap<u64, Extent>);

/// What was known when a request was made.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Before {
    /// Whether all extents that it writes to were allocated.
    is_allocated: bool,
    /// The number of requests that may have freed these extents, if none of them is still open. If it is the same when
    /// the write is answered, nothing was freed meanwhile.
    freed: Option<u64>,
}

fn extents(offset: u64, length: u64) -> Range<u64> {
    offset / EXTENT_BYTES..(offset + length).div_ceil(EXTENT_BYTES)
}

impl Allocated {
    fn freed(&self, range: Range<u64>) -> u64 {
        self.0.range(range).map(|(_, extent)| extent.freed).sum()
    }

    fn holds(&self, range: Range<u64>) -> bool {
        let count = range.end - range.start;
        self.0.range(range).filter(|(_, extent)| extent.is_allocated).count() as u64 == count
    }

    /// Notes that a client makes a request.
    pub(super) fn requested(&mut self, command: Command, offset: u64, length: u64) -> Before {
        let range = extents(offset, length);
        match command {
            Command::Trim | Command::WriteZeroes => {
                for extent in range {
                    let extent = self.0.entry(extent).or_default();
                    extent.freed += 1;
                    extent.open += 1;
                    extent.is_allocated = false;
                }
                Before::default()
            }
            Command::Write => {
                let is_calm = self.0.range(range.clone()).all(|(_, extent)| extent.open == 0);
                Before { is_allocated: self.holds(range.clone()), freed: is_calm.then(|| self.freed(range)) }
            }
            Command::Read | Command::Flush => Before::default(),
        }
    }

    /// Notes that a request has succeeded.
    pub(super) fn done(&mut self, command: Command, offset: u64, length: u64, before: Before) {
        let range = extents(offset, length);
        match command {
            Command::Trim | Command::WriteZeroes => {
                self.0.range_mut(range).for_each(|(_, extent)| extent.open -= 1);
            }
            Command::Write if before.freed == Some(self.freed(range.clone())) => {
                range.for_each(|extent| self.0.entry(extent).or_default().is_allocated = true);
            }
            _ => {}
        }
    }

    /// Whether all extents of a write were allocated the whole time.
    pub(super) fn was_in_place(&self, offset: u64, length: u64, before: Before) -> bool {
        before.is_allocated && self.holds(extents(offset, length))
    }

    /// Expects nothing any more: a loss of power may have undone writes that were not flushed.
    pub(super) fn forget(&mut self) {
        self.0.values_mut().for_each(|extent| {
            extent.freed += 1;
            extent.is_allocated = false;
        });
    }
}
