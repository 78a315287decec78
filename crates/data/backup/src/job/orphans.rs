//! B1: takes over the backups whose manifests are newer than any head.
//!
//! A job that knows no accepted head cannot tell whether their jobs have died before writing one, or whether their heads
//! were lost. If it left them out of its own, the next collection would delete them.

use super::Order;
use crate::error::Error;
use crate::format::Kind;
use crate::format::head::{BACKUPS_MAX, Head};
use crate::format::names::JobId;
use crate::objects::check_objects;
use crate::repository::{MANIFESTS_MAX, Repository};
use std::collections::BTreeSet;

/// Adds them to the highest head, which is empty unless it was `written_by` a job.
pub(super) async fn adopt(
    repository: &Repository,
    order: Order,
    written_by: Option<JobId>,
    head: &mut Head,
) -> Result<(), Error> {
    let mut manifests = repository.jobs(order.series, Kind::Manifest).await?;
    manifests.retain(|manifest| written_by.is_none_or(|job| manifest.number > job.number));
    if let Some(&by) = manifests.last().filter(|last| last.number >= order.job.number) {
        return Err(Error::Superseded { by });
    }
    if manifests.len() > MANIFESTS_MAX {
        return Err(too_many());
    }
    let (orphans, unread) = repository.completed_by(order.series, &manifests).await?;
    // A refused manifest may be that of a sound backup.
    if let Some(error) = unread.filter(|error| !error.is_damage()) {
        return Err(error);
    }
    if orphans.is_empty() {
        return Ok(());
    }
    // A collection that could not delete a manifest has still deleted its packs.
    let ids: Vec<JobId> = orphans.iter().map(|orphan| orphan.id).collect();
    let lacking = check_objects(repository, order.series, &ids, &BTreeSet::new()).await?;
    for mut orphan in orphans {
        orphan.is_damaged = lacking.iter().any(|findings| findings.backup == orphan.id);
        // A name is only given again after its backup was deleted, or to repeat an attempt.
        head.backups
            .retain(|older| older.about.name != orphan.about.name && older.id.number < orphan.id.number);
        head.backups.push(orphan);
    }
    // A lost head may have noted damage, and a collection that started from it may still be running.
    (head.partial, head.damaged_below) = (None, order.job.number);
    if head.backups.len() > BACKUPS_MAX { Err(too_many()) } else { Ok(()) }
}

fn too_many() -> Error {
    Error::Refused(format!(
        "the series has lost its head, and has more manifests than the {BACKUPS_MAX} that one can list"
    ))
}
