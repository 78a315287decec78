//! Where the data of a snapshot is, as the cluster managers tell it.

use bytes::Bytes;
use quoin_types::limits::{SEGMENT_BYTES_MAX, VOLUME_BYTES_MAX};
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES, NodeId, ReplicaId, SnapshotId, VolumeId};
use quoin_wire::Since;

/// A snapshot of a volume. Ids are never used again, so it means the same data for ever.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct SnapshotRef {
    /// The volume.
    pub volume: VolumeId,
    /// The snapshot.
    pub snapshot: SnapshotId,
}

/// A snapshot, and the size that its volume had.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SizedSnapshot {
    /// The snapshot.
    pub id: SnapshotId,
    /// The size, in bytes.
    pub size_bytes: u64,
}

/// The managers' answer to where a snapshot is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Located {
    /// It is ready, and was here a moment ago.
    At(Location),
    /// It has been deleted.
    Deleted,
}

/// Where a ready snapshot is. Copies move, so this gets out of date, but it never leads to wrong data (rule N7).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Location {
    /// The snapshot itself, then its source, then the source of that, and so on.
    pub levels: Vec<Level>,
    /// The older snapshots of the same volume, which it can be compared with.
    pub earlier: Vec<SizedSnapshot>,
    /// The managers' signed permission to read all levels (rule G1); empty if they have given none.
    pub grant: Bytes,
}

/// One snapshot in a chain of sources. Extents without a version come from the next level, if there is one (rule F5).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Level {
    /// The snapshot.
    pub snapshot: SnapshotId,
    /// Its size, in bytes. Whatever is inherited from beyond it reads as zeros.
    pub size_bytes: u64,
    /// The size of its volume's segments, in bytes.
    pub segment_bytes: u64,
    /// The copies of each segment. Not all of them need to have the snapshot yet.
    pub segments: Vec<Vec<Holder>>,
}

/// A copy of a segment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Holder {
    /// The replica.
    pub replica: ReplicaId,
    /// Its storage node.
    pub node: NodeId,
    /// That node's address.
    pub address: String,
}

impl Location {
    /// Whether its sizes are possible, and it lists every segment.
    pub fn is_valid(&self) -> bool {
        !self.levels.is_empty() && self.levels.iter().all(Level::is_valid)
    }

    /// The size of the snapshot, in bytes.
    pub fn size_bytes(&self) -> u64 {
        self.levels.first().map_or(0, |level| level.size_bytes)
    }

    /// Whether both differ at most in their copies and in what they can be compared with.
    pub(super) fn has_chain_of(&self, other: &Location) -> bool {
        let shape = |level: &Level| (level.snapshot, level.size_bytes, level.segment_bytes);
        self.levels.iter().map(shape).eq(other.levels.iter().map(shape))
    }

    pub(super) fn earlier(&self, id: SnapshotId) -> Option<SizedSnapshot> {
        self.earlier.iter().copied().find(|earlier| earlier.id == id)
    }

    pub(super) fn has_source(&self, level: usize) -> bool {
        level + 1 < self.levels.len()
    }
}

impl Level {
    fn is_valid(&self) -> bool {
        self.size_bytes <= VOLUME_BYTES_MAX
            && self.size_bytes.is_multiple_of(BLOCK_BYTES)
            && (1..=SEGMENT_BYTES_MAX).contains(&self.segment_bytes)
            && self.segment_bytes.is_multiple_of(EXTENT_BYTES)
            && self.segments.len() as u64 >= self.size_bytes.div_ceil(self.segment_bytes)
    }

    /// The copies of the segment with this byte of the volume.
    pub(super) fn holders(&self, at: u64) -> &[Holder] {
        &self.segments[(at / self.segment_bytes) as usize]
    }

    /// Where that segment ends, or the snapshot if that is sooner.
    pub(super) fn segment_end(&self, at: u64) -> u64 {
        (at + 1).next_multiple_of(self.segment_bytes).min(self.size_bytes)
    }

    /// How to name an earlier snapshot to that segment. One that was added later lacks it, and was empty then.
    pub(super) fn since(&self, earlier: Option<SizedSnapshot>, at: u64) -> Since {
        let segment_start = at - at % self.segment_bytes;
        let had_segment = earlier.filter(|earlier| segment_start < earlier.size_bytes);
        had_segment.map_or(Since::Beginning, |earlier| Since::Snapshot(earlier.id))
    }
}
