//! What copies take of their disks. A new copy takes all of it at once.

use quoin_api::v1;
use quoin_cluster::State;
use quoin_types::random::Random;
use quoin_types::{Moment, NodeId, VolumeId};
use std::collections::BTreeMap;

/// The size of each copy of each volume.
pub(crate) struct CopyBytes {
    usual: u64,
    others: BTreeMap<VolumeId, u64>,
}

impl CopyBytes {
    pub(crate) fn new(usual: u64) -> Self {
        Self { usual, others: BTreeMap::new() }
    }

    pub(crate) fn set(&mut self, volume: VolumeId, bytes: u64) {
        self.others.insert(volume, bytes);
    }

    /// What all copies on a node take.
    pub(crate) fn used(&self, state: &State, node: NodeId) -> u64 {
        let (mut usual, mut bytes) = (state.replica_count_on(node) as u64, 0);
        for (volume, each) in &self.others {
            let copies = state.replicas_of(*volume, node).count() as u64;
            (usual, bytes) = (usual.saturating_sub(copies), bytes + copies * each);
        }
        bytes + usual * self.usual
    }

    /// What these nodes leave of a filesystem of this size.
    pub(crate) fn room(&self, state: &State, nodes: &[NodeId], bytes: u64) -> v1::FilesystemRoom {
        let available_bytes = bytes.saturating_sub(nodes.iter().map(|node| self.used(state, *node)).sum());
        v1::FilesystemRoom { id: format!("{nodes:?}"), available_bytes, held_bytes: 0 }
    }

    /// The sizes of a node's copies, each time beginning with another volume.
    pub(crate) fn some<'a>(
        &'a self,
        state: &'a State,
        node: NodeId,
        now: Moment,
    ) -> impl Iterator<Item = v1::CopySize> + 'a {
        let mut volumes: Vec<VolumeId> = state.volumes_on(node).map(|(id, _)| id).collect();
        let first = Random::new(now.since(Moment::ZERO).as_secs()).index(volumes.len().max(1));
        volumes.rotate_left(first);
        let copies = volumes.into_iter().flat_map(move |volume| state.replicas_of(volume, node));
        copies.filter(|(.., replica)| !state.is_wiped(replica)).map(|(volume, segment, _, replica)| {
            v1::CopySize {
                volume: volume.id.0,
                segment: segment.index,
                replica: replica.id.0,
                bytes: self.others.get(&volume.id).copied().unwrap_or(self.usual),
            }
        })
    }
}
