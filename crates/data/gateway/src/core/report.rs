//! Reports on volumes, for the cluster managers and `quoin status`.

use super::{ComparisonReport, FillReport, FreezeReport, HeldBack, Pause, Reached, SizedSnapshot};
use quoin_replication::writer::{Statistics, VoterHealth};
use quoin_types::{Epoch, Generation, ReplicaId, SnapshotId, VolumeId};
use std::collections::BTreeMap;
use std::time::Duration;

/// The state of an attached volume.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VolumeReport {
    /// The volume.
    pub volume: VolumeId,
    /// Its attachment's epoch.
    pub epoch: Epoch,
    /// Whether accepted writes may have been lost to a loss of power (rule A2).
    pub lossy: bool,
    /// Whether every segment has a majority.
    pub available: bool,
    /// How long its oldest request has waited since the volume's limits let it begin. Those that begin piece by piece may
    /// rightly take long, and are left out.
    pub waiting: Duration,
    /// How much its limits have held clients back; `None` if it has none.
    pub held_back: Option<HeldBack>,
    /// For a steward or a turn: whether no earlier attachment can read or write any more (rules P2, T7).
    pub exclusive: bool,
    /// What is missing, for people; empty if nothing is.
    pub detail: String,
    /// The configuration in use for each segment.
    pub segments: Vec<SegmentStatus>,
    /// Snapshots taken in this attachment that are durable on a majority of every segment, unless the managers have
    /// recorded them already.
    pub snapshots: Vec<SizedSnapshot>,
    /// A snapshot of this attachment after which nothing was written.
    pub unchanged_since: Option<SnapshotId>,
    /// For the snapshots of groups that were placed in this attachment (rule N8).
    pub pauses: BTreeMap<SnapshotId, Pause>,
    /// Whether a snapshot should wait a little, because a replica is about to join (rule N3).
    pub delays_snapshots: bool,
    /// How far its filesystem is frozen for snapshots.
    pub freeze: FreezeReport,
    /// How far it is filled in the background, if that is wanted.
    pub fill: Option<FillReport>,
    /// Whether it is retained, and the trim of all its live data is durable on a majority.
    pub trimmed: bool,
    /// C8: how far some segments have come, by their index.
    pub reached: BTreeMap<u32, Reached>,
    /// What the comparison of its copies has found, if one is wanted.
    pub comparison: Option<ComparisonReport>,
    /// Its replicas.
    pub replicas: Vec<ReplicaStatus>,
    /// How many bytes of writes are kept in memory until they are durable on a majority, in all segments (rule W2).
    pub retained_bytes: usize,
    /// The sums of all segments' counters.
    pub statistics: Statistics,
}

/// The state of one replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplicaStatus {
    /// The replica.
    pub replica: ReplicaId,
    /// The name of its node.
    pub node: String,
    /// Its health.
    pub health: VoterHealth,
    /// Whether it surely has every acknowledged write, so that it may continue alone (rule C3).
    pub whole: bool,
    /// Whether it came back from a loss of power and may still lack accepted writes (rule A2).
    pub shaken: bool,
}

/// The configuration in use for one segment (rule C1).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SegmentStatus {
    /// The configuration's number.
    pub generation: Generation,
    /// Whether every earlier write is durable on a majority of its voters; of both halves, if it is joint.
    pub settled: bool,
}

impl VolumeReport {
    /// Whether no steward has to follow if the attachment ends now (rule C4). Being in sync is not enough: such a
    /// replica may not have received the last writes yet, or may still lose them.
    pub fn is_clean(&self) -> bool {
        self.is_in_sync() && self.replicas.iter().all(|replica| replica.whole)
    }

    /// Whether it will be clean once its replicas have synced what they were sent.
    pub fn awaits_syncs(&self) -> bool {
        self.is_in_sync() && !self.is_clean()
    }

    /// Whether nothing needs repair: every replica takes every write.
    pub fn is_in_sync(&self) -> bool {
        let is_well = |replica: &ReplicaStatus| replica.health == VoterHealth::InSync && !replica.shaken;
        self.available
            && self.replicas.iter().all(is_well)
            && self.segments.iter().all(|segment| segment.settled)
    }
}
