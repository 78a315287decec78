//! The bin, in which a deleted volume stays whole for some time, so that the deletion can be undone (rule D4).
//!
//! Such a volume counts as retained: it has no clients, and its name ends in `~ID`. But nothing of it is trimmed or deleted
//! until it is discarded. This module does not say when that happens: the leader does.

use crate::codec::codec;
use crate::{Refusal, Retained, Snapshot, SnapshotState, State, Volume, VolumeStage};
use quoin_api::v1;
use quoin_types::VolumeId;
use std::collections::BTreeSet;

/// A deletion that can still be undone.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Bin {
    /// When it happened, in milliseconds since 1970.
    pub deleted_unix_ms: u64,
    /// The same moment in [elapsed time](State::elapsed_ms).
    pub since_ms: u64,
    /// For how long the volume stays.
    pub length_ms: u64,
    /// The snapshots that stay for longer.
    pub keeping: Keeping,
    /// Whether managers that were lost may have undeleted the volume.
    pub in_doubt: bool,
}

codec!(Bin <=> v1::Bin { deleted_unix_ms, since_ms, length_ms, keeping, in_doubt });

impl Bin {
    /// For how much longer the volume stays.
    pub fn left_ms(self, elapsed_ms: u64) -> u64 {
        self.length_ms.saturating_sub(elapsed_ms.saturating_sub(self.since_ms))
    }
}

/// Which snapshots outlast their volume, besides those that are needed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Keeping {
    /// None.
    Nothing,
    /// Those that no policy has taken. Kubernetes does not know the others, so nobody would ever delete them.
    Unscheduled,
    /// All.
    All,
}

impl Keeping {
    /// Whether a snapshot is of a kind that is kept.
    pub fn covers(self, snapshot: &Snapshot) -> bool {
        self == Self::All || (self == Self::Unscheduled && snapshot.policy.is_empty())
    }

    pub(crate) fn keeps(self, snapshot: &Snapshot) -> bool {
        self.covers(snapshot) && snapshot.state == SnapshotState::Ready && !snapshot.hidden
    }
}

impl Volume {
    /// Its deletion, if that can be undone.
    pub fn bin(&self) -> Option<Bin> {
        if let Some(Retained::InBin(bin)) = self.retained { Some(bin) } else { None }
    }

    /// Whether it is in the bin.
    pub fn is_in_bin(&self) -> bool {
        self.bin().is_some()
    }

    /// Whether its deletion would move it to the bin. Nobody has written to one that is still being created.
    pub fn is_worth_the_bin(&self) -> bool {
        self.retained.is_none() && !self.is_temporary() && self.stage() == VolumeStage::Ready
    }

    /// Its name without the `~ID` of a deleted volume.
    pub fn former_name(&self) -> &str {
        self.name.split_once('~').map_or(&self.name, |(name, _)| name)
    }

    /// Managers that were lost may have undeleted it, so its time begins again.
    pub(crate) fn recover_bin(&mut self, elapsed_ms: u64) {
        if let Some(Retained::InBin(bin)) = &mut self.retained {
            (bin.since_ms, bin.in_doubt) = (elapsed_ms, true);
        }
    }
}

impl State {
    /// The volumes in the bin.
    pub fn bin(&self) -> impl Iterator<Item = (&Volume, Bin)> {
        let volumes = self.index.bin.iter().filter_map(|id| self.volumes.get(id));
        volumes.filter_map(|volume| Some((volume, volume.bin()?)))
    }

    /// The volume in the bin that has this name, or the only one that had it.
    ///
    /// # Errors
    /// There is none, or there are several.
    pub fn in_bin_called(&self, name: &str) -> Result<&Volume, Refusal> {
        let all = self.bin().map(|(volume, _)| volume);
        match all.filter(|one| one.name == name || one.former_name() == name).collect::<Vec<_>>()[..] {
            [] => Err(Refusal::NotInBin(name.to_owned())),
            [only] => Ok(only),
            ref several => Err(Refusal::SeveralInBin { name: name.to_owned(), count: several.len() }),
        }
    }

    /// Whether a volume would be gone if the bin were emptied. That includes one that is only retained for clones in the bin.
    pub fn is_expendable(&self, volume: &Volume) -> bool {
        let keeping = match volume.retained {
            None | Some(Retained::InBin(Bin { in_doubt: true, .. })) => return false,
            Some(Retained::InBin(bin)) => bin.keeping,
            Some(Retained::Untrimmed | Retained::Trimmed) if volume.snapshots.is_empty() => return false,
            Some(Retained::Untrimmed | Retained::Trimmed) => Keeping::All,
        };
        volume.snapshots.iter().all(|one| !keeping.keeps(one) && !self.is_needed_beyond_bin(volume, one))
    }

    /// Whether a volume is neither a tombstone nor [expendable](Self::is_expendable). Only those count in lists, quotas and
    /// alerts.
    pub fn is_wanted(&self, volume: &Volume) -> bool {
        !volume.deleting && !self.is_expendable(volume)
    }

    /// Whether a snapshot would still be [needed](Self::is_needed) if the bin were emptied.
    pub fn is_needed_beyond_bin(&self, volume: &Volume, snapshot: &Snapshot) -> bool {
        // A clone is newer than its source, unless a catalog was damaged. So this recursion ends.
        let stays = |other: &Volume| match other.id == volume.id {
            true => volume.retained.is_none(),
            false => other.id < volume.id || !self.is_expendable(other),
        };
        self.is_claimed(snapshot) || self.dependents(snapshot.id).any(stays)
    }

    /// The volumes in the bin that have to be discarded for an expendable volume to go.
    pub fn bin_behind(&self, volume: &Volume) -> BTreeSet<VolumeId> {
        let dependents = volume.snapshots.iter().flat_map(|one| self.dependents(one.id));
        let clones = dependents.filter(|other| other.id > volume.id).flat_map(|clone| self.bin_behind(clone));
        clones.chain(volume.is_in_bin().then_some(volume.id)).collect()
    }
}
