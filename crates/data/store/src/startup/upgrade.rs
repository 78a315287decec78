//! Raises a disk's format (E8): to [`DiskFormat::BASE`] at its start, and beyond that when the engine's owner says so.
//! Whatever an older format contains is valid in the newer one, so only the superblock changes, with a write of one sector.

use crate::format::{DiskFormat, superblock};
use crate::startup::open::{read_superblock, write_durably};
use crate::{Engine, Error, Identity};
use quoin_disk::{Dir, OpenMode};

/// The part of an apply job that raises the format.
pub(crate) struct Upgrade {
    identity: Identity,
    format: DiskFormat,
}

impl Upgrade {
    /// Returns the format, which is durable then.
    pub(crate) fn run(&self, dir: &dyn Dir) -> Result<DiskFormat, Error> {
        write_durably(dir, superblock::NAME, 0, &superblock::encode(&self.identity, self.format))?;
        tracing::info!(
            format = self.format as u32,
            "the disk has a new format, which older versions cannot open"
        );
        Ok(self.format)
    }
}

/// Raises an old disk to [`DiskFormat::BASE`], and returns the format that the device has then. This needs no free space.
pub(super) fn raise_to_base(dir: &dyn Dir) -> Result<DiskFormat, Error> {
    // The last process may have ended before it could sync a new format.
    let file = dir.open(superblock::NAME, OpenMode::Existing);
    file.and_then(|file| file.sync()).map_err(Error::io(superblock::NAME))?;
    let (identity, format) = read_superblock(dir)?;
    if format >= DiskFormat::BASE {
        return Ok(format);
    }
    Upgrade { identity, format: DiskFormat::BASE }.run(dir)
}

impl Engine {
    /// The disk's format.
    pub fn disk_format(&self) -> DiskFormat {
        self.format
    }

    /// Makes the next [`crate::ApplyJob`] raise the disk's format to this one. There is no way back.
    pub fn raise_format(&mut self, format: DiskFormat) {
        self.wanted_format = self.wanted_format.max(format);
    }

    /// Whether the format is yet to be raised.
    pub fn is_raising_format(&self) -> bool {
        self.wanted_format > self.format
    }

    pub(crate) fn upgrade(&self) -> Option<Upgrade> {
        self.is_raising_format()
            .then(|| Upgrade { identity: self.identity.clone(), format: self.wanted_format })
    }
}
