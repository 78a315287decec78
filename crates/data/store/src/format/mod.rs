//! The bytes on the disk: each structure's layout, how it is written, and how untrusted bytes are read. No I/O happens
//! here. `docs/internals/disk-format.md` has the same tables, with the reasons.
//!
//! All numbers are little-endian. All structures have a checksum (CRC-32) that begins with the disk's random id. So
//! bytes of another disk, or bytes written by a client of a volume, never look like a structure of this one.

pub(crate) mod batch;
pub(crate) mod checkpoint;
pub(crate) mod digest;
pub(crate) mod entry;
pub(crate) mod record;
pub(crate) mod starts;
pub(crate) mod summary;
pub(crate) mod superblock;
pub(crate) mod validate;

use crate::Error;
use crc32fast::Hasher;
use quoin_types::{BLOCK_BYTES, DiskId};

/// The version in the header of every structure but the superblock, which has the [`DiskFormat`].
pub(crate) const FORMAT_VERSION: u32 = 2;

/// What a disk may contain. A version of Quoin that does not know a disk's format refuses the disk (E8).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum DiskFormat {
    /// Since version 0.1.0.
    V2 = 2,
    /// Entries may borrow blocks (E6), and checkpoints may list deferred entries (E3). Since version 0.3.0.
    V3 = 3,
    /// A replica may have more than 1,024 layers. Since version 0.4.0.
    V4 = 4,
    /// Entries may have lost blocks (L1). Since version 0.5.0.
    V5 = 5,
    /// Entries may mark blocks as inherited (F6). Since version 0.6.0.
    V6 = 6,
}

impl DiskFormat {
    /// The oldest format that the engine writes. New disks begin with it, and a start raises older ones to it.
    pub const BASE: Self = Self::V5;

    /// The format with this number, if this version knows it.
    pub fn numbered(number: u32) -> Option<Self> {
        [Self::V2, Self::V3, Self::V4, Self::V5, Self::V6].into_iter().find(|format| *format as u32 == number)
    }
}

/// The limit for everything that is counted on a disk, so that counting on from there cannot overflow.
pub(crate) const COUNT_MAX: u64 = 1 << 62;

/// One block as `usize`.
pub(crate) const BLOCK: usize = BLOCK_BYTES as usize;

/// The state of a checksum after the disk's id and, in the journal, the incarnation (E4).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Salt(u32);

impl Salt {
    /// For structures outside of the journal.
    pub(crate) fn of_disk(disk: DiskId) -> Self {
        Self(crc32fast::hash(disk.as_bytes()))
    }

    /// For the journal of one start (E4): records of another start never continue it.
    pub(crate) fn of_incarnation(self, incarnation: u64) -> Self {
        Self(self.checksum(&[&incarnation.to_le_bytes()]))
    }

    /// The checksum of all parts, one after the other.
    pub(crate) fn checksum(self, parts: &[&[u8]]) -> u32 {
        let mut hasher = Hasher::new_with_initial(self.0);
        for part in parts {
            hasher.update(part);
        }
        hasher.finalize()
    }
}

/// Refuses a structure of an unknown version. The error names it.
pub(crate) fn check_version(what: &str, found: u32) -> Result<(), Error> {
    if found == FORMAT_VERSION {
        return Ok(());
    }
    Err(Error::UnknownVersion { what: what.to_owned(), found, known: "2" })
}

/// The same for the header of a file of map entries. One with a wrong checksum names no version: it is damaged, and that
/// must not cost the disk, because every entry has its own checksum.
pub(crate) fn check_map_version(what: &str, header: &[u8], magic: [u8; 8], salt: Salt) -> Result<(), Error> {
    let word = |at: usize| u32::from_le_bytes(std::array::from_fn(|index| header[at + index]));
    let is_intact = header.starts_with(&magic) && word(12) == salt.checksum(&[&header[..12], &header[16..]]);
    if is_intact { check_version(what, word(8)) } else { Ok(()) }
}

/// `length` rounded up to a multiple of `unit`.
pub(crate) const fn round_up(length: usize, unit: usize) -> usize {
    length.next_multiple_of(unit)
}
