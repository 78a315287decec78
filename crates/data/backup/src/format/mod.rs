//! The objects of a repository, as `docs/internals/backup-format.md` describes them. Nothing here makes calls.

pub(crate) mod head;
pub(crate) mod index;
pub(crate) mod keys;
pub(crate) mod manifest;
pub(crate) mod names;
pub(crate) mod pack;
pub(crate) mod seal;
pub(crate) mod usage;

/// The format that is written, and the only one that is read.
pub const VERSION: u16 = 1;
/// No piece of a pack ends beyond this offset. Only the pack's list of contents may.
pub const PACK_BYTES_MAX: u32 = 16 << 20;

/// The kinds of objects. The numbers are those in their headers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    Format = 1,
    Key = 2,
    Data = 3,
    Index = 4,
    Manifest = 5,
    Usage = 6,
    Head = 7,
    Pin = 8,
    Notice = 9,
}

impl Kind {
    pub(crate) const fn folder(self) -> &'static str {
        match self {
            Self::Format => "format",
            Self::Key => "keys",
            Self::Data => "data",
            Self::Index => "index",
            Self::Manifest => "manifests",
            Self::Usage => "usage",
            Self::Head => "heads",
            Self::Pin => "pins",
            Self::Notice => "promotions",
        }
    }

    /// The most that one piece of such an object contains, before compression.
    pub(crate) const fn content_bytes_max(self) -> usize {
        match self {
            Self::Format | Self::Key => 32,
            Self::Data => quoin_types::EXTENT_BYTES as usize,
            Self::Index => index::NODE_BYTES,
            Self::Manifest => 4 << 20,
            Self::Usage => usage::PACKS_MAX * usage::ROW_BYTES,
            Self::Head => 64 << 20,
            Self::Pin => 256 << 10,
            Self::Notice => 4 << 10,
        }
    }
}
