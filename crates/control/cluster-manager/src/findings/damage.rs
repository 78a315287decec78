//! The detached volumes that need a steward because of damage.

use quoin_cluster::ClusterTime;
use quoin_types::VolumeId;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(crate) struct Damage {
    pub(crate) volumes: BTreeMap<VolumeId, Stage>,
    pub(crate) nodes_online: usize,
    /// The volumes whose lost blocks are on record as an event.
    pub(crate) with_lost_blocks: BTreeSet<VolumeId>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Stage {
    /// The last number of damaged extents, and when the attempt ends unless that falls. A scrub may raise it meanwhile.
    Attempt {
        last: u64,
        until: ClusterTime,
    },
    Pause {
        until: ClusterTime,
    },
}

impl Damage {
    /// Whether a volume should be attached, so that its damage can be repaired.
    pub(crate) fn needs_gateway(&self, volume: VolumeId) -> bool {
        matches!(self.volumes.get(&volume), Some(Stage::Attempt { .. }))
    }

    /// All such volumes.
    pub(crate) fn volumes(&self) -> impl Iterator<Item = VolumeId> {
        self.volumes.keys().copied().filter(|id| self.needs_gateway(*id))
    }
}
