//! Jobs that write a head without starting from the last one, because an operator has asked for that.

use super::{Order, orphans};
use crate::check::check_suspects;
use crate::error::{Error, unless_lost};
use crate::format::head::Head;
use crate::format::names::JobId;
use crate::objects::check_objects;
use crate::repository::Repository;
use std::collections::BTreeSet;

/// Writes a head without any backups, whatever has become of the others. It names nothing, so it descends from all (B1).
///
/// # Errors
/// A later job has written a head, or the store fails. The head may have been written all the same.
pub async fn clear(repository: &Repository, order: Order) -> Result<(), Error> {
    intact_head(repository, order).await?;
    order.finish(repository, &mut Head::default()).await
}

/// Writes a head from the manifests if the last one is lost or damaged. Backups that were deleted but not yet collected
/// then come back, and those that lack objects are marked as damaged. If the head is intact, marked backups that can be
/// read again lose their marks.
///
/// # Errors
/// As for [`clear`].
pub async fn repair(repository: &Repository, order: Order) -> Result<Head, Error> {
    let mut head = match intact_head(repository, order).await? {
        Some(head) => without_outdated_marks(repository, order, head).await?,
        None => {
            let mut head = Head::default();
            orphans::adopt(repository, order, None, &mut head).await?;
            head
        }
    };
    order.finish(repository, &mut head).await?;
    Ok(head)
}

/// The packs stay noted, so later backups still do without them.
async fn without_outdated_marks(
    repository: &Repository,
    order: Order,
    mut head: Head,
) -> Result<Head, Error> {
    let mut marked: Vec<JobId> = head.backups.iter().filter(|one| one.is_damaged).map(|one| one.id).collect();
    // This saves reading the indexes of those that cannot be sound.
    let lacking = check_objects(repository, order.series, &marked, &BTreeSet::new()).await?;
    marked.retain(|id| lacking.iter().all(|findings| findings.backup != *id));
    for id in marked {
        let findings = unless_lost(check_suspects(repository, order.series, id, &head).await)?;
        let is_sound = findings.is_some_and(|findings| findings.is_sound());
        head.backups.iter_mut().filter(|one| one.id == id).for_each(|one| one.is_damaged = !is_sound);
    }
    Ok(head)
}

async fn intact_head(repository: &Repository, order: Order) -> Result<Option<Head>, Error> {
    match order.begin(repository).await {
        Err(Error::HeadLost { .. }) => Ok(None),
        Err(error) if error.is_damage() => Ok(None),
        head => head.map(Some),
    }
}
