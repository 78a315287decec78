//! The formats of the state, and what each one added.
//!
//! All managers must apply the same log to the same effect. So a new command, a new field, and any change to what a
//! command does stay unused until every manager knows them and the leader has raised the state's format. Formats
//! before [`Format::BASE`] only occur in stored states, and while their logs are replayed.

use crate::access::Access;
use crate::state::State;
use quoin_types::VolumeId;

/// What the state and the log may contain.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub enum Format {
    /// Version 0.1.0.
    #[default]
    V4 = 4,
    /// Version 0.2.0.
    V5 = 5,
    /// Version 0.3.0.
    V6 = 6,
    /// Version 0.4.0.
    V7 = 7,
    /// Version 0.5.0.
    V8 = 8,
    /// Version 0.6.0.
    V9 = 9,
}

impl Format {
    /// The format that every manager which may take part knows. A cluster begins in it, and a leader raises an older
    /// state to it before it does anything else.
    pub const BASE: Self = Self::V8;
    /// The newest format that this version knows.
    pub const NEWEST: Self = Self::V9;

    /// The format with this number, if this version knows it.
    pub fn numbered(number: u32) -> Option<Self> {
        [Self::V4, Self::V5, Self::V6, Self::V7, Self::V8, Self::V9]
            .into_iter()
            .find(|format| *format as u32 == number)
    }
}

/// Each line has a feature, and the format that added it.
macro_rules! features {
    ($($(#[$doc:meta])* $feature:ident = $format:ident;)*) => {
        /// A change to what commands do, or to how the state is stored. An old log is replayed without it.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub(crate) enum Feature {
            $($(#[$doc])* $feature,)*
        }

        impl Feature {

            /// The format that added it.
            const fn since(self) -> Format {
                match self {
                    $(Self::$feature => Format::$format,)*
                }
            }
        }
    };
}

features! {
    /// Managers are known by their data directories, greet each other, and can be added and removed.
    Directories = V5;
    /// Each volume is stored as a record of its own.
    VolumeRecords = V5;
    /// Events, times of creation, and the reasons for copies are recorded.
    Events = V5;
    /// The machines of storage nodes are recorded, and placement spreads copies over them.
    Machines = V5;
    /// Copies that have lost their vote are kept until others have replaced them, and can be salvaged.
    OutdatedCopies = V6;
    /// A storage node may come back with an empty disk, and copies that nobody has written to may move.
    Refill = V6;
    /// Events also cover faults, gateways, leaders, recoveries, snapshots and moves. Some texts are reworded.
    MoreEvents = V6;
    /// Clones and restored volumes record where their data has come from.
    Ancestors = V7;
    /// Whoever calls with a valid certificate is put on record, and a gateway can be revoked as it is forgotten.
    MemberRecords = V7;
    /// The standbys of a group keep the snapshots of an instant that they share.
    CommonInstants = V7;
    /// A snapshot whose attachment is replaced or given back is taken by the next one.
    RetakenSnapshots = V7;
    /// A guarded volume stays guarded when it is retained.
    RetainedGuards = V7;
    /// A guarded volume can be renamed, unless it is published or belongs to the CSI driver.
    GuardedRenames = V7;
    /// The record of a series says when its volume was deleted.
    Expiry = V7;
    /// New segments begin with fewer copies while machines are away, and copies are moved apart afterwards.
    Outages = V8;
    /// Disks may record lost blocks, and a copy that may have those is kept when it is replaced.
    LostBlocks = V8;
    /// The clones of a volume that does not change share one hidden snapshot.
    CommonSources = V8;
    /// Storage nodes can be in pools, and the placement of a volume can be changed.
    Pools = V8;
    /// A restore starts the time again after which the backups of the others of its group expire.
    GroupExpiry = V8;
    /// The gateways that Kubernetes has confirmed are forgotten long after they have gone.
    PassingGateways = V8;
    /// Proposals carry the elapsed time. The bin and the backups of deleted volumes go by it.
    ElapsedTime = V9;
    /// A snapshot that is imported into Kubernetes can be cloned even after it was deleted.
    ImportedSnapshots = V9;
    /// Backups are read back, and the records of their series say what is damaged.
    ReadBack = V9;
    /// A run of a policy can be asked for, so the record of a series says which snapshot the last one has backed up.
    RequestedRuns = V9;
    /// A volume in the bin can be cloned and backed up, and a deleted claim learns of the later ones with its name.
    ClaimsInBin = V9;
    /// A volume can be limited to less than 10 MiB/s.
    LowBandwidth = V9;
}

impl State {
    /// The newest format that every manager is known to understand.
    pub fn format(&self) -> Format {
        self.format
    }

    /// Continues in a newer format.
    pub(crate) fn raise_format(&mut self, format: Format) {
        if !self.supports(Feature::MemberRecords)
            && format >= Feature::MemberRecords.since()
            && !self.recoveries.is_empty()
        {
            self.security.note_lost_records();
        }
        let had_guards = self.supports(Feature::RetainedGuards);
        self.format = self.format.max(format);
        if !had_guards && self.supports(Feature::RetainedGuards) {
            // Any of these may have been guarded, and an upgrade must not open their snapshots to all gateways.
            let retained = self.volumes.values().filter(|volume| volume.retained.is_some());
            let retained: Vec<VolumeId> = retained.map(|volume| volume.id).collect();
            for id in retained {
                self.change_volume(id, |volume| volume.access = Access::Guarded);
            }
        }
    }

    /// Whether a leader may serve from this state. If not, it has to raise it first.
    pub fn is_raised(&self) -> bool {
        self.format >= Format::BASE && self.has_snapshot_reserve
    }

    /// Whether every manager knows a feature.
    pub(crate) fn supports(&self, feature: Feature) -> bool {
        self.format >= feature.since()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_format_from_the_first_release_to_the_newest_has_its_number() {
        for number in 0..=Format::NEWEST as u32 + 1 {
            let is_known = (4..=Format::NEWEST as u32).contains(&number);
            assert_eq!(Format::numbered(number).map(|format| format as u32), is_known.then_some(number));
        }
    }
}
