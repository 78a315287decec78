//! The types that all crates share: identifiers, numbers of the replication protocol, units and limits.
//!
//! This crate has no behaviour beyond arithmetic: no I/O, clock or source of randomness. The terms are explained in
//! `docs/reference/glossary.md`.

pub mod backoff;
pub mod block;
pub mod collections;
pub mod durability;
pub mod extent;
pub mod hex;
pub mod id;
pub mod identity;
pub mod import_name;
pub mod in_use;
pub mod invariant;
pub mod io_limits;
pub mod iscsi_usage;
pub mod key;
pub mod limits;
pub mod mark;
pub mod number;
pub mod purpose;
pub mod quorum;
pub mod random;
pub mod rate_limit;
pub mod release;
pub mod role;
pub mod snapshot_name;
pub mod time;
pub mod units;

pub use backoff::Backoff;
pub use durability::Durability;
pub use id::{
    BootId, ClusterId, DataKeyId, DirectoryId, DiskId, GatewayId, HistoryId, InstanceId, KeyId, NodeId,
    ReplicaId, SegmentId, SessionId, SnapshotId, StartMark, VolumeId,
};
pub use io_limits::{IoLimits, IoLimitsChange};
pub use iscsi_usage::IscsiUsage;
pub use key::{KeyName, WrappedKey};
pub use limits::{BLOCK_BYTES, BLOCKS_PER_EXTENT, EXTENT_BYTES};
pub use number::{BlockIndex, Epoch, ExtentIndex, Generation, Seq, Version};
pub use purpose::Purpose;
pub use release::ReleaseNumber;
pub use role::{ReplicaRole, joint};
pub use snapshot_name::SnapshotName;
pub use time::Moment;
