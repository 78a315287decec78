//! The volumes of the last snapshot, one record each. A new snapshot encodes and writes only those that have changed, so
//! its cost does not grow with the cluster.

use quoin_cluster::State;
use quoin_types::VolumeId;
use std::collections::BTreeMap;

/// The records, by the ids of their volumes.
#[derive(Default, Debug)]
pub(crate) struct Records {
    pub(super) all: BTreeMap<u64, Vec<u8>>,
    /// The revision of the state that they are from.
    pub(super) revision: u64,
}

impl Records {
    /// Brings the records to a later state. Returns the ids of those that were added, changed or removed.
    pub(super) fn update(&mut self, state: &State) -> Vec<u64> {
        let is_first = self.all.is_empty();
        let mut changed = Vec::new();
        for volume in state.recorded().filter(|volume| is_first || volume.revision > self.revision) {
            self.all.insert(volume.id.0, volume.encode());
            changed.push(volume.id.0);
        }
        if self.all.len() > state.volumes().len() {
            let gone = self.all.extract_if(.., |id, _| !state.volumes().contains_key(&VolumeId(*id)));
            changed.extend(gone.map(|(id, _)| id));
        }
        self.revision = state.revision();
        changed
    }

    /// The whole snapshot that begins with this head.
    pub(super) fn after(&self, head: &[u8]) -> Vec<u8> {
        std::iter::once(head).chain(self.all.values().map(Vec::as_slice)).collect::<Vec<_>>().concat()
    }
}
