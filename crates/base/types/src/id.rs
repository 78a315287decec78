//! Identifiers. Small ones are counted by the cluster managers and never reused; 16-byte ones are random.

use crate::hex;
use std::fmt;
use std::str::FromStr;

macro_rules! counted_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

macro_rules! random_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        pub struct $name(pub [u8; 16]);

        impl $name {
            /// The id as bytes, for formats and messages.
            pub const fn as_bytes(&self) -> &[u8; 16] {
                &self.0
            }

            /// Reads an id from a message. `None` unless it is exactly 16 bytes.
            pub fn from_slice(bytes: &[u8]) -> Option<Self> {
                bytes.try_into().ok().map(Self)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&hex::encode(&self.0))
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}({})", stringify!($name), self)
            }
        }

        impl FromStr for $name {
            type Err = hex::HexError;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                hex::decode_16(text).map(Self)
            }
        }
    };
}

counted_id!(
    /// A volume. Assigned by the cluster managers and never reused, so a deleted volume cannot come back under a new
    /// name.
    VolumeId
);
counted_id!(
    /// One copy of one segment on one disk. Never reused: a wiped disk cannot answer for a replica it lost (rule C2).
    ReplicaId
);

impl ReplicaId {
    /// Stands for a segment of a backup at a [mover](NodeId::of_mover). Such segments have the largest size.
    pub const fn at_mover(mover: NodeId, segment: u16) -> Self {
        Self(mover.0 | (segment as u64) << 16)
    }

    /// The index of that segment.
    pub const fn segment_at_mover(self) -> u16 {
        (self.0 >> 16) as u16
    }
}
counted_id!(
    /// A snapshot of a volume. Assigned by the cluster managers, the same in all replicas of the volume, never reused.
    SnapshotId
);
counted_id!(
    /// A storage node, which is one process on one disk.
    NodeId
);

impl NodeId {
    /// The managers never count this far.
    const FIRST_MOVER: u64 = 1 << 63;

    /// Stands for a mover, which serves backups as a storage node serves snapshots. Movers have no ids of their own, so
    /// the managers number those that are online.
    pub const fn of_mover(number: u16) -> Self {
        Self(Self::FIRST_MOVER | number as u64)
    }

    /// Whether it stands for a mover.
    pub const fn is_mover(self) -> bool {
        self.0 >= Self::FIRST_MOVER
    }
}
counted_id!(
    /// A session between a gateway and a storage node: one connection. Unique at the storage node (rule W3).
    SessionId
);

random_id!(
    /// The cluster. It is written on every disk, so that a disk of another cluster is refused.
    ClusterId
);
random_id!(
    /// The data key of an encrypted volume. It is derived from that key, reveals nothing about it, and stays the same
    /// when the key is wrapped anew.
    DataKeyId
);
random_id!(
    /// A key that wraps data keys. It is derived from that key, so it tells two keys with the same name apart.
    KeyId
);
random_id!(
    /// A formatted disk. A wiped disk gets a new one (rule C2).
    DiskId
);
random_id!(
    /// A cluster manager's data directory. Created when the directory is first used, and lost with it (rule C5).
    DirectoryId
);
random_id!(
    /// One history of the cluster managers' log. A forced recovery of the cluster begins a new one.
    HistoryId
);
random_id!(
    /// One process of a gateway, from start to exit (rule W4).
    InstanceId
);
random_id!(
    /// One boot of a kernel (`/proc/sys/kernel/random/boot_id`): distinguishes a process crash from a loss of power
    /// (rule A2).
    BootId
);

/// The first bytes of a process's [`InstanceId`], written to the disk that the process opens. They distinguish a start
/// of the disk from a start of its copy with the same number (rule C2). All zeros: unknown.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct StartMark(pub [u8; 8]);

impl StartMark {
    /// Whether two starts with the same number may be the same start: not if both marks are known and differ.
    pub fn may_be(self, other: Self) -> bool {
        self == other || self == Self::default() || other == Self::default()
    }
}

impl From<InstanceId> for StartMark {
    fn from(instance: InstanceId) -> Self {
        let mut mark = [0; 8];
        mark.copy_from_slice(&instance.0[..8]);
        Self(mark)
    }
}

/// A gateway, by the name that its operator gave it. At most 63 bytes: letters, digits, `-`, `.`, `_`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct GatewayId(pub String);

impl fmt::Display for GatewayId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A segment: a fixed slice of a volume's address space, the unit of placement and replication.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct SegmentId {
    /// The volume it belongs to.
    pub volume: VolumeId,
    /// Its place in the volume, from 0.
    pub index: u32,
}

impl fmt::Display for SegmentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.volume, self.index)
    }
}
