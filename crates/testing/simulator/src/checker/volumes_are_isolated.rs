//! Data that was written to one volume never shows up in another, except in its clones. No two writes of a run have the
//! same value, so a value names its volume.

use quoin_cluster::Volume;
use quoin_types::VolumeId;
use std::collections::BTreeMap;

/// Where the values may be.
#[derive(Default)]
pub(crate) struct Values {
    /// The volume of each value that was handed out. Values begin at 1, because 0 stands for zeroes.
    owners: Vec<VolumeId>,
    /// The volume that each clone was made from.
    parents: BTreeMap<VolumeId, VolumeId>,
}

impl Values {
    /// A value for the next write to a volume.
    pub(crate) fn new_value(&mut self, volume: VolumeId) -> u64 {
        self.owners.push(volume);
        self.owners.len() as u64
    }

    /// The volume that a value was written to.
    pub(super) fn owner(&self, value: u64) -> Option<VolumeId> {
        self.owners.get(value.checked_sub(1)? as usize).copied()
    }

    pub(super) fn volume_is(&mut self, volume: &Volume) {
        let parent = volume.source.as_ref().map(|source| source.volume).filter(|parent| *parent != volume.id);
        self.parents.extend(parent.map(|parent| (volume.id, parent)));
    }

    /// Checks a value that was found in a volume. The history's checker reports values that nobody wrote.
    pub(super) fn found_in(&self, volume: VolumeId, value: u64) -> Result<(), String> {
        let mut line = std::iter::successors(Some(&volume), |volume| self.parents.get(volume));
        match self.owner(value) {
            Some(owner) if !line.any(|ancestor| *ancestor == owner) => {
                Err(format!("{value} was written to volume {owner}, but shows up in volume {volume}"))
            }
            _ => Ok(()),
        }
    }
}
