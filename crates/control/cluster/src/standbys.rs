//! Standbys, which follow the backups of another volume, and volumes that were demoted in favour of one (rules B6 to B9).
//!
//! A *round* restores a newer backup in place, and ends with a snapshot that equals it. This module does not say when one
//! begins: the leader does.

use crate::backups::{Head, Job, Task};
use crate::codec::codec;
use crate::restores::{BackupRef, PinPrefix, PinnedBackup, Restore};
use crate::{Refusal, SnapshotState, State, Volume};
use quoin_api::v1;
use quoin_types::{SnapshotId, VolumeId};
use std::collections::BTreeSet;

/// The most standbys in a cluster. Movers report on each of them in every heartbeat.
pub const STANDBYS_MAX: usize = 4096;
/// Among the settings that a backup records: how often a policy backs its volume up to that repository.
pub const EVERY_SECONDS_KEY: &str = "backup_every_seconds";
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
    /// The id of the snapshot that was backed up, in its own cluster.
    pub origin_snapshot: u64,
    /// The volumes there that were backed up at the same instant.
    pub group: Vec<VolumeId>,
    /// How often a policy backed its volume up then; 0 if none did.
    pub every_seconds: u64,
}

impl Point {
    pub(crate) fn new(restore: &Restore, found: &PinnedBackup) -> Self {
        let PinnedBackup { created_unix_ms, is_final, .. } = *found;
        let every = found.settings.get(EVERY_SECONDS_KEY).and_then(|text| text.parse().ok());
        Self {
            backup: restore.backup.clone(),
            restore: restore.id,
            created_unix_ms,
            is_final,
            snapshot: None,
            origin_snapshot: found.snapshot,
            group: found.group.clone(),
            every_seconds: every.unwrap_or(0),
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
    /// B7: at most two that it had reached before and keeps for its group, newest first. They have no pins any more.
    pub earlier: Vec<Point>,
    /// The backup that it is copying.
    pub round: Option<Point>,
    /// B7: whether the volume is known to equal `reached`.
    pub is_exact: bool,
    /// Whether clients may have written what the volume contains, so that the next mark has to stay.
    pub keeps_mark: bool,
    /// B8: random. It tells the notices of its attempts at a planned promotion from those of all other promotions.
    pub notice: u64,
}

impl Standby {
    pub(crate) fn new(series: BackupRef, pin: PinPrefix, keeps_mark: bool) -> Self {
        let notice = u64::from_le_bytes(*pin.first_chunk().expect("it begins with 8 random bytes"));
        Self { series, reached: None, earlier: Vec::new(), round: None, is_exact: false, keeps_mark, notice }
    }

    /// B7: whether a backup of its series is worth a round. Deleting the newer ones does not take it back.
    pub fn is_news(&self, id: Head, snapshot: u64, created_unix_ms: u64) -> bool {
        self.round.as_ref().or(self.reached.as_ref()).is_none_or(|point| {
            // A clock can go back, and so can the ids after a rebuild, so one of them alone does not show old data.
            let is_older = snapshot < point.origin_snapshot && created_unix_ms <= point.created_unix_ms;
            let is_later = point.backup.id.is_none_or(|own| id.number > own.number);
            (is_later && !is_older) || (point.backup.id == Some(id) && self.shows().is_none())
        })
    }

    /// The backups whose snapshots it keeps, newest first.
    pub fn kept(&self) -> impl Iterator<Item = &Point> {
        self.reached.iter().chain(&self.earlier)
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
    /// Those of them in which it was withdrawn since.
    pub withdrawn: BTreeSet<String>,
}

/// B8: makes a backup take the place of a final one. Its job fails if a standby was promoted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Withdrawal {
    /// The volume's, when the job began.
    pub dismissed_notices: Vec<u64>,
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
    /// B8: whether the promotion waits for it. It then fails unless the backup is still final afterwards.
    pub is_planned: bool,
}

impl AnnounceTask {
    /// Whether a job writes the same notice.
    pub fn is_task_of(&self, job: &Job) -> bool {
        matches!(&job.task, Task::Announce(other) if (other.notice, other.backup.id) == (self.notice, self.backup.id))
    }
}

impl Volume {
    /// Whether it is not a standby, demoted, or being imported.
    pub fn is_primary(&self) -> bool {
        self.standby.is_none() && self.demotion.is_none() && self.import.is_none()
    }

    /// B6: refuses all other volumes.
    pub fn check_primary(&self) -> Result<(), Refusal> {
        match (&self.standby, &self.demotion) {
            (Some(_), _) => Err(Refusal::Standby(self.name.clone())),
            (None, Some(_)) => Err(Refusal::Demoted(self.name.clone())),
            (None, None) => self.check_not_importing(),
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
        self.filled_round().or_else(|| self.whole_points().next())
    }

    /// The backups that this standby keeps, unless their snapshots are lost. The newest comes first.
    pub(crate) fn whole_points(&self) -> impl Iterator<Item = &Point> {
        self.standby
            .iter()
            .flat_map(|standby| standby.kept())
            .filter(move |point| self.has_snapshot_of(point))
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

codec!(Point <=> v1::StandbyPoint {
    backup, restore, created_unix_ms, is_final, snapshot, origin_snapshot, group, every_seconds
});
codec!(Standby <=> v1::Standby { series, reached, earlier, round, is_exact, keeps_mark, notice });
codec!(Demotion <=> v1::Demotion { repositories, withdrawn });
codec!(Withdrawal <=> v1::Withdrawal { dismissed_notices });
codec!(AnnounceTask <=> v1::AnnounceTask { backup, notice, volume_id, volume, created_unix_ms, is_planned });
