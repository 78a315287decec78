//! The result of the offline check.

use crate::{Damage, Error, Identity, Lsn};
use std::fmt;
use std::io::ErrorKind;

/// The result of [`crate::check`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Report {
    /// The disk's identity, if the superblock can be read.
    pub identity: Option<Identity>,
    /// How often the disk was opened.
    pub starts: u64,
    /// Whether the last shutdown was clean.
    pub clean: bool,
    /// The last record that the latest valid checkpoint covers.
    pub checkpoint: Lsn,
    /// The last valid record of the journal.
    pub end: Lsn,
    /// The number of records after the checkpoint, which the next start replays.
    pub records: u64,
    /// The number of replicas.
    pub replicas: u64,
    /// The number of their snapshots.
    pub snapshots: u64,
    /// The number of map entries of extents, including those kept for snapshots.
    pub extents: u64,
    /// The number of blocks with data. All of them were verified.
    pub blocks: u64,
    /// Bytes of map, journal and data that were read and verified.
    pub verified_bytes: u64,
    /// All problems; empty if the disk is sound.
    pub problems: Vec<Problem>,
}

/// The part of a disk that has a problem.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Part {
    /// The disk's identity.
    Superblock,
    /// The record of starts.
    Starts,
    /// The state of all replicas, and where the journal begins.
    Checkpoint,
    /// The records after the checkpoint.
    Journal,
    /// The entries that describe and locate the extents.
    Map,
    /// The content of blocks.
    Data,
}

/// A problem of a disk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Problem {
    /// The part that has the problem.
    pub part: Part,
    /// A description for people.
    pub message: String,
    /// The extent, if the problem is only its damage.
    pub damage: Option<Damage>,
}

impl Problem {
    pub(crate) fn new(part: Part, message: impl fmt::Display) -> Self {
        Self { part, message: message.to_string(), damage: None }
    }

    pub(crate) fn of_extent(part: Part, damage: Damage) -> Self {
        Self { damage: Some(damage), ..Self::new(part, damage) }
    }
}

/// The progress of a check.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Progress {
    /// As in [`Report`].
    pub verified_bytes: u64,
    /// The number of pieces that are done. All have nearly the same size.
    pub done: u64,
    /// The number of all pieces.
    pub total: u64,
}

impl Report {
    /// Adds an error that describes a problem of the disk, and returns any other error.
    pub(crate) fn add(&mut self, part: Part, error: Error) -> Result<(), Error> {
        match &error {
            Error::Corrupt { .. } | Error::DurableLost { .. } => {}
            Error::Io { source, .. } => match source.kind() {
                ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => return Err(error),
                _ => {}
            },
            _ => return Err(error),
        }
        self.problems.push(Problem::new(part, error));
        Ok(())
    }
}
