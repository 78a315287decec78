//! What the cluster managers say about a volume and its attachment.

use super::{ComparisonOrder, Encryption, SourceSpec};
use quoin_replication::reader::SizedSnapshot;
use quoin_replication::writer::VoterConfig;
use quoin_types::limits::{ZERO_BYTES_KEPT_MAX, ZERO_BYTES_MAX};
use quoin_types::{Durability, Epoch, Generation, IoLimits, Purpose, SnapshotId, VolumeId};
use quoin_wire::{LeaseHolder, Point};
use std::collections::BTreeMap;

/// A volume, as the cluster managers describe it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VolumeSpec {
    /// The volume's id.
    pub id: VolumeId,
    /// The size, in bytes; a multiple of 4,096.
    pub size_bytes: u64,
    /// The size of a segment, in bytes; a multiple of 65,536.
    pub segment_bytes: u64,
    /// When writes without FUA are acknowledged.
    pub durability: Durability,
    /// How fast its clients may read and write.
    pub limits: IoLimits,
    /// The segments in order, each with the number and the members of its configuration.
    pub segments: Vec<(Generation, Vec<VoterConfig>)>,
    /// Its snapshots.
    pub snapshots: Vec<SizedSnapshot>,
    /// What it inherits from.
    pub source: Option<SourceSpec>,
    /// Whether it is deleted and only retained for its snapshots, and its steward must still trim it.
    pub trim: bool,
    /// Its keys, if it is encrypted.
    pub encryption: Option<Encryption>,
    /// C8: how far some segments are known to have come, by their index.
    pub reached: BTreeMap<u32, Reached>,
    /// The comparison of its copies that is wanted.
    pub comparison: Option<ComparisonOrder>,
}

/// A write that was durable on a majority of a segment (rule C8).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Reached {
    /// The write.
    pub point: Point,
    /// Whether no voter in reach has it.
    pub is_missing: bool,
}

impl VolumeSpec {
    /// The most bytes that one replicated write trims or zeroes.
    pub(in crate::core) fn zero_bytes_max(&self) -> u64 {
        if self.snapshots.is_empty() && self.source.is_none() { ZERO_BYTES_MAX } else { ZERO_BYTES_KEPT_MAX }
    }

    /// Whether a segment was added after a snapshot, which therefore exists although the segment lacks it.
    pub(super) fn is_newer_than(&self, segment: usize, snapshot: SnapshotId) -> bool {
        let start = segment as u64 * self.segment_bytes;
        self.snapshots.iter().any(|known| known.id == snapshot && known.size_bytes <= start)
    }
}

/// An attachment, as the cluster managers gave it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Attachment {
    /// The attachment's number.
    pub epoch: Epoch,
    /// The first epoch since which no other gateway had the volume for clients and no attachment was lossy; at the
    /// latest `epoch`.
    pub unbroken_since: Epoch,
    /// An earlier lease that is void, because its holder is proven gone (rule R2).
    pub void: Option<LeaseHolder>,
    /// Whether it serves clients.
    pub purpose: Purpose,
    /// The revision of the managers' state when they gave the attachment. An older view says nothing about it.
    pub revision: u64,
}
