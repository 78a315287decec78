//! Types of the engine's interface: options, identity, positions and counters.

use crate::Error;
use quoin_types::{BLOCK_BYTES, ClusterId, DiskId, ExtentIndex, ReplicaId};
use std::fmt;

/// The number of a journal record. It begins at 1 and rises across restarts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Lsn(pub u64);

impl fmt::Display for Lsn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// How the engine uses its directory. May change with each start.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Options {
    /// The size of one journal file: a multiple of 4 KiB.
    pub journal_file_bytes: u64,
    /// The number of journal files. A record takes less than half of their total size, and a restart replays at most
    /// all of it.
    pub journal_files: u32,
    /// Space that is never promised to clients: for trims, metadata and resync (rule W5).
    pub reserve_bytes: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self { journal_file_bytes: 32 << 20, journal_files: 4, reserve_bytes: 256 << 20 }
    }
}

impl Options {
    /// The least total size of the journal files.
    pub const JOURNAL_BYTES_MIN: u64 = 64 << 10;

    /// The total size of the journal files.
    pub(crate) fn journal_bytes(&self) -> u64 {
        self.journal_file_bytes * u64::from(self.journal_files)
    }

    pub(crate) fn validate(&self) -> Result<(), Error> {
        if !self.journal_file_bytes.is_multiple_of(BLOCK_BYTES) || self.journal_file_bytes > 1 << 34 {
            return Err(Error::Option { what: "journal_file_bytes is not a multiple of 4096 up to 16 GiB" });
        }
        if self.journal_files == 0 || self.journal_files > 1024 {
            return Err(Error::Option { what: "journal_files is not between 1 and 1024" });
        }
        if self.journal_bytes() < Self::JOURNAL_BYTES_MIN {
            return Err(Error::Option { what: "journal_file_bytes × journal_files is less than 64 KiB" });
        }
        Ok(())
    }
}

/// The identity of a disk, written when it is formatted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Identity {
    /// The cluster it belongs to.
    pub cluster: ClusterId,
    /// Its own id. A wiped disk gets a new one (rule C2).
    pub disk: DiskId,
    /// How much data it may hold, in bytes; rounded down to whole extents. May change at a start
    /// ([`Unopened::with_capacity`](crate::Unopened::with_capacity)).
    pub capacity_bytes: u64,
}

/// The result of opening a disk.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Opened {
    /// The number of this start, which is durable by now (rule C2). The first is 1.
    pub start_count: u64,
    /// Whether the last start ended without a clean shutdown, and the page cache may not have survived: the kernel
    /// was booted or the filesystem mounted since, or the disk had failed. Then accepted records that were not durable
    /// may be lost (rule A2).
    pub power_was_lost: bool,
    /// Whether the last start ended without a clean shutdown.
    pub crashed: bool,
    /// Whether it ended because the disk had failed.
    pub had_failed: bool,
    /// How many records were replayed from the journal.
    pub replayed_records: u64,
    /// How many bytes of the journal were replayed.
    pub replayed_bytes: u64,
    /// The last record of the journal.
    pub end: Lsn,
    /// Set if the disk could not shrink to the requested capacity, and kept its former one: the least capacity that
    /// holds its data.
    pub capacity_bytes_min: Option<u64>,
    /// Whether the journal has lost records that the maps may have.
    pub has_lost_records: bool,
    /// Whether all maps were read, because no summary of them could be used.
    pub has_read_maps: bool,
    /// The damaged map entries that this has found. Reading these extents fails until [`crate::Engine::put_extent`]
    /// replaces them.
    pub damaged: Vec<(ReplicaId, ExtentIndex)>,
}

/// How the disk's space is used, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Space {
    /// The disk's capacity.
    pub capacity_bytes: u64,
    /// Slots that hold data, or that still wait for a checkpoint or a read before they can be reused (E2), and the
    /// maps of snapshots.
    pub used_bytes: u64,
    /// The part of that which those maps take, in whole extents.
    pub map_bytes: u64,
    /// The part that no data needs any more. The next checkpoint frees it.
    pub freeing_bytes: u64,
    /// Slots that can be taken now, including the reserve. While the filesystem is full, only those that already have
    /// their blocks.
    pub free_bytes: u64,
    /// The part of the free slots that must not be promised to clients. It is for trims, metadata, pulls, and writes
    /// that already have a seq.
    pub reserve_bytes: u64,
    /// Whether the filesystem has no room for the whole capacity, because others use it, too.
    pub filesystem_full: bool,
}

/// Counters since the start, for metrics.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Statistics {
    /// Bytes written to journal files, headers and padding included.
    pub journal_bytes: u64,
    /// Bytes written to the data file.
    pub data_bytes: u64,
    /// The part of them that was written straight to new slots, not through the journal.
    pub placed_bytes: u64,
    /// Bytes of block data received from callers.
    pub payload_bytes: u64,
    /// Map entries stored.
    pub entries_stored: u64,
    /// Records appended.
    pub records: u64,
    /// Batches written: one vectored write each.
    pub batches: u64,
    /// Successful journal syncs.
    pub syncs: u64,
    /// Successful checkpoints.
    pub checkpoints: u64,
    /// Commits that had to make a checkpoint themselves, because the journal was full or a restart would have had too
    /// much to replay.
    pub journal_full: u64,
    /// Commits that had to apply data themselves, because too much of it was unapplied.
    pub overlay_full: u64,
    /// Slots that got their blocks only when they were needed.
    pub slots_allocated_late: u64,
    /// Slots whose blocks were given back to the filesystem.
    pub slots_punched: u64,
    /// Planned reads.
    pub reads: u64,
    /// Reads that were planned again, because their data had changed meanwhile.
    pub read_retries: u64,
    /// Bytes of maps and data that scrubs have checked.
    pub scrubbed_bytes: u64,
    /// Wrong checksums: of blocks in reads, and of extents in scrubs. What the device fails to read is not counted.
    pub mismatches: u64,
}
