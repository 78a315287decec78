//! Standbys, which follow the backups of another volume, and volumes that were demoted in favour of one (rules B6 to B9).
//!
//! A *round* restores a newer backup in place, and ends with a snapshot that equals it. This module does not say when one
//! begins: the leader does.

use crate::codec::codec;
use crate::restores::{BackupRef, PinnedBackup, Restore};
use crate::{Refusal, SnapshotState, State, Volume};
use quoin_api::v1;
use quoin_types::{SnapshotId, VolumeId};
use std::collections::BTreeSet;

/// The most standbys in a cluster. Movers report on each of them in every heartbeat.
pub const STANDBYS_MAX: usize = 4096;
/// How many sets of notices a volume remembers as dismissed. Each of its repositories has one at a time.
const DISMISSED_MAX: usize = 16;

/// A backup that a standby has copied, or is copying.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Point {
    /// The backup, with its id.
    pub backup: BackupRef,
    /// The volume's [`Restore`] that keeps it pinned.
    pub restore: SnapshotId,
    /// When its snapshot was taken, by the clock of its own cluster.
    pub created_unix_ms: u64,
    /// Whether its volume admitted no more clients.
    pub is_final: bool,
    /// The standby's snapshot that equals it, once that is begun.
    pub snapshot: Option<SnapshotId>,
}

impl Point {
    pub(crate) fn new(restore: &Restore, found: &PinnedBackup) -> Self {
        let PinnedBackup { created_unix_ms, is_final, .. } = *found;
        Self {
            backup: restore.backup.clone(),
            restore: restore.id,
            created_unix_ms,
            is_final,
            snapshot: None,
        }
    }
}

/// What a standby follows, and how far it has come.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Standby {
    /// The backup that it began with, which names the series.
    pub series: BackupRef,
    /// The last backup that it has copied completely.
    pub reached: Option<Point>,
    /// The backup that it is copying.
    pub round: Option<Point>,
    /// B7: whether the volume is known to equal `reached`.
    pub is_exact: bool,
    /// Whether clients may have written what the volume contains, so that the next mark has to stay.
    pub keeps_mark: bool,
}

impl Standby {
    pub(crate) fn new(series: BackupRef, keeps_mark: bool) -> Self {
        Self { series, reached: None, round: None, is_exact: false, keeps_mark }
    }

    /// The backup that the volume reads as, or will once its mark is taken. `None` if that is not known.
    pub fn shows(&self) -> Option<&Point> {
        self.round.as_ref().or(self.reached.as_ref().filter(|_| self.is_exact))
    }
}

/// Why a volume that is no standby admits no clients.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Demotion {
    /// The names of the repositories that were sent a final backup.
    pub repositories: BTreeSet<String>,
}

/// Writes the notice that a standby was promoted (rule B9).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AnnounceTask {
    /// The backup that it was promoted to.
    pub backup: BackupRef,
    /// Random. It tells the notices of this job's attempts from those of other promotions.
    pub notice: u64,
    /// The promoted volume.
    pub volume_id: VolumeId,
    /// Its name.
    pub volume: String,
    /// When it was promoted.
    pub created_unix_ms: u64,
}

impl Volume {
    /// Whether it is neither a standby nor demoted.
    pub fn is_primary(&self) -> bool {
        self.standby.is_none() && self.demotion.is_none()
    }

    /// B6: refuses a standby, and a demoted volume.
    pub fn check_primary(&self) -> Result<(), Refusal> {
        match (&self.standby, &self.demotion) {
            (Some(_), _) => Err(Refusal::Standby(self.name.clone())),
            (None, Some(_)) => Err(Refusal::Demoted(self.name.clone())),
            (None, None) => Ok(()),
        }
    }

    /// Refuses a volume that is no standby.
    pub fn as_standby(&self) -> Result<&Standby, Refusal> {
        self.standby.as_ref().ok_or_else(|| Refusal::NoStandby(self.name.clone()))
    }

    /// Its round, if all of that is filled.
    pub fn filled_round(&self) -> Option<&Point> {
        self.standby.as_ref()?.round.as_ref().filter(|_| !self.needs_sources())
    }

    /// Whether a point's snapshot is ready, and whole.
    pub fn has_snapshot_of(&self, point: &Point) -> bool {
        let snapshot = point.snapshot.and_then(|id| self.snapshot(id));
        snapshot.is_some_and(|snapshot| snapshot.state == SnapshotState::Ready && !snapshot.incomplete)
    }

    /// The newest backup that this standby has completely, so that it can be promoted without the repository.
    pub fn fallback(&self) -> Option<&Point> {
        let reached = self.standby.as_ref()?.reached.as_ref();
        self.filled_round().or(reached.filter(|point| self.has_snapshot_of(point)))
    }

    /// B7: its data may have changed by other means than a round, so it is no longer known to equal any backup.
    pub(crate) fn doubt_contents(&mut self) {
        self.restores.iter_mut().for_each(|restore| restore.base = None);
        if let Some(standby) = &mut self.standby {
            (standby.round, standby.is_exact) = (None, false);
        }
    }

    /// The lost managers may have finished further rounds, or have promoted it.
    pub(crate) fn recover_standby(&mut self) {
        self.doubt_contents();
        let Some(standby) = &mut self.standby else { return };
        match &mut self.rollback {
            Some(rollback) if rollback.mark_name.is_empty() => {
                rollback.mark_name = "before-recovery".to_owned();
            }
            Some(_) => {}
            None => standby.keeps_mark = true,
        }
    }

    pub(crate) fn dismiss(&mut self, notices: u64) {
        if notices != 0 && !self.dismissed_notices.contains(&notices) {
            self.dismissed_notices.insert(0, notices);
            self.dismissed_notices.truncate(DISMISSED_MAX);
        }
    }
}

impl State {
    /// All standbys.
    pub fn standbys(&self) -> impl Iterator<Item = (&Volume, &Standby)> {
        let volumes = self.index.standbys.iter().filter_map(|id| self.volumes.get(id));
        volumes.filter_map(|volume| Some((volume, volume.standby.as_ref()?)))
    }
}

codec!(Point <=> v1::StandbyPoint { backup, restore, created_unix_ms, is_final, snapshot });
codec!(Standby <=> v1::Standby { series, reached, round, is_exact, keeps_mark });
codec!(Demotion <=> v1::Demotion { repositories });
codec!(AnnounceTask <=> v1::AnnounceTask { backup, notice, volume_id, volume, created_unix_ms });
