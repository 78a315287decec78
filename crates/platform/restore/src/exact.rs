//! The backup that a CSI handle names. Nobody reads warnings there, so it is that backup or none.

use crate::{Obstacle, Question};
use quoin_backup::Backup;
use quoin_mover::Listed;

/// What a repository says about a backup.
#[derive(Debug)]
pub struct Entry {
    /// The backup, if it was found.
    pub backup: Option<Backup>,
    /// Whether the series' head says so. Otherwise the answer may be wrong either way.
    pub is_certain: bool,
}

impl Entry {
    /// Looks for the backup with this name.
    pub fn of(listed: Listed, name: &str) -> Self {
        let named = |all: Vec<Backup>| all.into_iter().rfind(|backup| backup.about.name == name);
        match (named(listed.backups), named(listed.unconfirmed)) {
            (None, Some(backup)) => Self { backup: Some(backup), is_certain: false },
            (backup, _) => Self { backup, is_certain: listed.damage.is_none() },
        }
    }

    /// The backup, or `None` only if it is sure not to exist.
    ///
    /// One that no head lists may have been deleted. The cluster that made it can repair the series, so it waits for
    /// that. Any other cannot, and may be all that is left. There, the job that pins the backup checks that it is whole.
    ///
    /// # Errors
    /// The series is damaged.
    pub fn offered(self, is_ours: bool) -> Result<Option<Backup>, Question> {
        match self.backup {
            None if !self.is_certain => Err(Question::new(
                Obstacle::Unreadable,
                "the list of the volume's backups is damaged: see `quoin backup list`",
            )),
            Some(backup) if is_ours && !self.is_certain => {
                let volume = &backup.about.volume.name;
                Err(Question::new(
                    Obstacle::Other,
                    format!(
                        "backup {volume}@{} may have been deleted, because the list of the volume's backups is damaged: \
                     to use it anyway, run `quoin backup repair {volume}`",
                        backup.about.name
                    ),
                ))
            }
            backup => Ok(backup),
        }
    }

    /// Like [`Entry::offered`], for a new volume.
    ///
    /// # Errors
    /// The series or the backup is damaged.
    pub fn restorable(self, is_ours: bool) -> Result<Option<Backup>, Question> {
        match self.offered(is_ours)? {
            Some(Backup { is_damaged: true, about, .. }) => Err(Question::new(
                Obstacle::Other,
                format!(
                    "backup {}@{} is damaged: use another, or restore what is left with `quoin backup restore`",
                    about.volume.name, about.name
                ),
            )),
            backup => Ok(backup),
        }
    }
}
