//! The sizes that the disk reports and enforces.

/// The size of a logical block, in bytes.
pub const BLOCK_BYTES: u32 = 512;
/// The most data that one command reads, writes or verifies, in bytes.
pub const TRANSFER_BYTES_MAX: u32 = 16 << 20;
/// The most data that one step of WRITE SAME or VERIFY writes or reads, in bytes.
pub const STEP_BYTES_MAX: u32 = 1 << 20;
/// The most I_T nexuses that are registered for persistent reservations: 64 hosts with two paths each.
pub const REGISTRATIONS_MAX: usize = 128;

/// A physical block has 2³ logical ones.
pub(crate) const PHYSICAL_EXPONENT: u8 = 3;
pub(crate) const TRANSFER_BLOCKS_MAX: u32 = TRANSFER_BYTES_MAX / BLOCK_BYTES;
pub(crate) const TRANSFER_BLOCKS_OPTIMAL: u32 = (1 << 20) / BLOCK_BYTES;
/// More could cross the border of a physical block, and would not be atomic.
pub(crate) const COMPARE_AND_WRITE_BLOCKS_MAX: u8 = 1;
pub(crate) const WRITE_SAME_BLOCKS_MAX: u32 = (256 << 20) / BLOCK_BYTES;
/// What the disk reports for one UNMAP, so that each one ends well within an initiator's timeout.
pub(crate) const UNMAP_BLOCKS_MAX: u32 = (512 << 20) / BLOCK_BYTES;
/// What it accepts. Version 0.2.0 reported this much, and initiators remember that when the gateway is upgraded.
pub(crate) const UNMAP_BYTES_MAX: u64 = 4 << 30;
pub(crate) const UNMAP_DESCRIPTORS_MAX: u32 = 256;
/// Space is freed in extents of 64 KiB.
pub(crate) const UNMAP_GRANULARITY_BYTES: u64 = 64 << 10;
pub(crate) const UNMAP_GRANULARITY_BLOCKS: u32 = UNMAP_GRANULARITY_BYTES as u32 / BLOCK_BYTES;
/// How far one GET LBA STATUS looks.
pub(crate) const STATUS_BYTES_MAX: u64 = 1 << 30;
/// The longest iSCSI name (RFC 7143 4.2.7.1).
pub(crate) const NAME_BYTES_MAX: usize = 223;
