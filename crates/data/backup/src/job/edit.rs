//! A job that only writes a head: to delete backups, to note damage, or to begin a collection.

use super::Order;
use crate::check::Findings;
use crate::error::Error;
use crate::format::head::{Backup, Head};
use crate::format::names::JobId;
use crate::repository::Repository;
use quoin_types::WrappedKey;

/// The next head. Nothing can be added to it, because it may only name what the highest head does (B1).
#[derive(Debug)]
pub struct Draft {
    head: Head,
    job: JobId,
}

impl Draft {
    /// The backups, oldest first.
    pub fn backups(&self) -> &[Backup] {
        &self.head.backups
    }

    /// Deletes the other backups. A later collection frees their space.
    pub fn retain(&mut self, keep: impl FnMut(&Backup) -> bool) {
        self.head.backups.retain(keep);
    }

    /// Gives up an unfinished backup.
    pub fn drop_partial(&mut self) {
        self.head.partial = None;
    }

    /// Marks these backups as damaged.
    pub(crate) fn mark(&mut self, is_damaged: impl Fn(&Backup) -> bool) {
        self.head.backups.iter_mut().for_each(|backup| backup.is_damaged |= is_damaged(backup));
    }

    /// Marks a backup as damaged if a check has found it so, and keeps later backups from using the packs at fault.
    pub fn note(&mut self, findings: &Findings) {
        let checked = self.head.backups.iter_mut().filter(|backup| backup.id == findings.backup);
        checked.for_each(|backup| backup.is_damaged |= !findings.is_sound());
        findings.packs.iter().for_each(|pack| self.head.note_damage(*pack, self.job));
        if findings.has_more_packs {
            self.head.damaged_below = self.job.number;
        }
    }

    /// Puts this key into all backups that have the same data key, whatever wraps it there. Manifests and pins keep
    /// their copies.
    pub fn rewrap(&mut self, new: &WrappedKey) {
        let keys = self.head.backups.iter_mut().filter_map(|backup| backup.about.volume.data_key.as_mut());
        keys.filter(|key| key.parse().is_some_and(|key| key.id() == new.id()))
            .for_each(|key| *key = new.into());
    }
}

/// Writes a head that differs from the highest one as `change` says, and returns it.
///
/// # Errors
/// B1 forbids it, or the store fails. The head may have been written all the same.
pub async fn edit(
    repository: &Repository,
    order: Order,
    change: impl FnOnce(&mut Draft),
) -> Result<Head, Error> {
    let mut draft = Draft { head: order.begin(repository).await?, job: order.job };
    change(&mut draft);
    draft.head.backups.iter().try_for_each(|backup| backup.about.check()).map_err(Error::Refused)?;
    order.finish(repository, &mut draft.head).await?;
    Ok(draft.head)
}
