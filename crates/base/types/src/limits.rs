//! Sizes that are part of the formats and the protocol.

/// The unit of checksums and of atomic writes, in bytes.
pub const BLOCK_BYTES: u64 = 4096;
/// The unit of allocation, versioning and sharing, in bytes.
pub const EXTENT_BYTES: u64 = 64 * 1024;
/// Blocks in an extent.
pub const BLOCKS_PER_EXTENT: u32 = (EXTENT_BYTES / BLOCK_BYTES) as u32;
/// The greatest size of a segment, in bytes.
pub const SEGMENT_BYTES_MAX: u64 = 16 << 30;
/// The size of a segment unless another is requested, in bytes.
pub const SEGMENT_BYTES_DEFAULT: u64 = SEGMENT_BYTES_MAX;
/// The greatest size of a volume, in bytes.
pub const VOLUME_BYTES_MAX: u64 = 64 << 40;
/// The most segments that a volume may have: those of the largest volume at the default segment size. This bounds how
/// much one request can add to the managers' state.
pub const SEGMENTS_MAX: u64 = VOLUME_BYTES_MAX / SEGMENT_BYTES_DEFAULT;
/// The most data in one replicated write, in bytes. A larger client request becomes several writes.
pub const WRITE_BYTES_MAX: u64 = 1 << 20;
/// The most bytes that one replicated trim or write-zeroes covers: a whole segment. Its cost to a storage node depends
/// on the data there, and most of the work is done in the background.
pub const ZERO_BYTES_MAX: u64 = SEGMENT_BYTES_MAX;
/// The same for a volume with snapshots. A storage node first hands the data that its snapshots must keep over to them,
/// extent by extent, and does nothing else meanwhile. This limits how long that takes.
pub const ZERO_BYTES_KEPT_MAX: u64 = 256 << 20;
/// The most bytes that one replicated erasure covers. Its record has an entry for each extent.
pub const ERASE_BYTES_MAX: u64 = 128 * EXTENT_BYTES;
/// The most data that a gateway requests from a storage node in one read, in bytes.
pub const READ_BYTES_MAX: u64 = 1 << 20;
/// When a gateway spreads the reads of a segment, each voter gets parts of this size in turn.
pub const STRIPE_BYTES: u64 = 1 << 20;

/// The most that a gateway reads from a backup for a client at once. So a mover can tell fills, which may wait.
pub const BACKUP_READ_BYTES_MAX: u64 = 256 << 10;
/// The most runs of blocks that a storage node reports at once.
pub const BLOCK_RUNS_MAX: usize = 4096;
/// The longest name of a volume, in bytes.
pub const VOLUME_NAME_BYTES_MAX: usize = 128;
/// A volume with so many snapshots gets no more by request.
pub const SNAPSHOTS_MAX: usize = 1024;
/// How many more it may get for backups and rollbacks.
pub const RESERVED_SNAPSHOTS: usize = 16;
/// The most snapshots that a copy holds. That leaves room for deleted ones which its storage node has yet to remove.
pub const LAYERS_MAX: usize = 2048;
/// The most copies whose sizes a storage node reports in one heartbeat.
pub const COPY_SIZES_MAX: usize = 64;
/// The most backups of groups that a mover reports of one series: enough for a run every minute, and a look every hour.
pub const GROUPED_MAX: usize = 64;

/// The most copies of a segment.
pub const REPLICAS_MAX: usize = 7;
/// The most members of a segment's configuration: while it is joint, it has the voters of both halves.
pub const MEMBERS_MAX: usize = 2 * REPLICAS_MAX;

const _: () = assert!(EXTENT_BYTES.is_multiple_of(BLOCK_BYTES));
const _: () = assert!(SNAPSHOTS_MAX + RESERVED_SNAPSHOTS < LAYERS_MAX);
const _: () = assert!(SEGMENT_BYTES_MAX.is_multiple_of(EXTENT_BYTES));
const _: () = assert!(BLOCKS_PER_EXTENT == 16);
