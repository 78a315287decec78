//! How many snapshots a volume may have. Backups and rollbacks each need one of their own, so they have a reserve above
//! the limit for users. In a state that 0.5.0 or an earlier version has left, it may still be closed.

use super::Outcome;
use crate::codec::{Codec, CodecError};
use crate::{Refusal, State, Volume};
use quoin_api::v1;
use quoin_types::limits::{RESERVED_SNAPSHOTS, SNAPSHOTS_MAX};

/// Opens the reserve of all volumes for good. A leader does that before it serves.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OpenSnapshotReserve;

impl Codec<v1::OpenSnapshotReserveCommand> for OpenSnapshotReserve {
    fn to_message(&self) -> v1::OpenSnapshotReserveCommand {
        v1::OpenSnapshotReserveCommand {}
    }

    fn from_message(_: v1::OpenSnapshotReserveCommand) -> Result<Self, CodecError> {
        Ok(Self)
    }
}

impl OpenSnapshotReserve {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        state.has_snapshot_reserve = true;
        Ok(Outcome::Done)
    }
}

impl State {
    /// Whether a volume has room for the snapshot of a backup or a rollback.
    pub fn has_snapshot_room(&self, volume: &Volume) -> bool {
        self.check_snapshot_room(volume, RESERVED_SNAPSHOTS).is_ok()
    }

    /// Refuses another snapshot of a volume, unless it fits within the limit and so many of the `reserved` ones.
    pub(super) fn check_snapshot_room(&self, volume: &Volume, reserved: usize) -> Result<(), Refusal> {
        let count = volume.snapshots.len();
        if count >= SNAPSHOTS_MAX + reserved {
            Err(Refusal::TooManySnapshots(volume.name.clone()))
        } else if count >= SNAPSHOTS_MAX && !self.has_snapshot_reserve {
            Err(Refusal::SnapshotReserveClosed(volume.name.clone()))
        } else {
            Ok(())
        }
    }
}
