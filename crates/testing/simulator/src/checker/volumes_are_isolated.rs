//! Data that was written to one volume never shows up in another, except in its clones and where its backups are
//! restored. No two writes of a run have the same value, so a value names its volume.

use quoin_cluster::Volume;
use quoin_types::VolumeId;
use std::collections::BTreeSet;

/// Where the values may be.
#[derive(Default)]
pub(crate) struct Values {
    /// The volume of each value that was handed out. Values begin at 1, because 0 stands for zeroes.
    owners: Vec<VolumeId>,
    /// Pairs of a volume and one whose data it may have.
    heirs: BTreeSet<(VolumeId, VolumeId)>,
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
        volume.source.iter().for_each(|source| self.inherits(volume.id, source.volume));
    }

    /// A volume gets data from another one, and so from all that this has got data from.
    pub(super) fn inherits(&mut self, heir: VolumeId, from: VolumeId) {
        let earlier = self.heirs.iter().filter(|(volume, _)| *volume == from).map(|(_, earlier)| *earlier);
        let pairs: Vec<_> = earlier.chain([from]).map(|owner| (heir, owner)).collect();
        self.heirs.extend(pairs);
    }

    /// Checks a value that was found in a volume. The history's checker reports values that nobody wrote.
    pub(super) fn found_in(&self, volume: VolumeId, value: u64) -> Result<(), String> {
        match self.owner(value) {
            Some(owner) if owner != volume && !self.heirs.contains(&(volume, owner)) => {
                Err(format!("{value} was written to volume {owner}, but shows up in volume {volume}"))
            }
            _ => Ok(()),
        }
    }
}
