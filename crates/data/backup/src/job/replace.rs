//! Jobs that write a head without starting from the last one, because an operator has asked for that.

use super::{Order, orphans};
use crate::error::Error;
use crate::format::head::Head;
use crate::repository::Repository;

/// Writes a head without any backups, whatever has become of the others. It names nothing, so it descends from all (B1).
///
/// # Errors
/// A later job has written a head, or the store fails. The head may have been written all the same.
pub async fn clear(repository: &Repository, order: Order) -> Result<(), Error> {
    intact_head(repository, order).await?;
    order.finish(repository, &mut Head::default()).await
}

/// Writes a head from the manifests if the last one is lost or damaged, and otherwise a copy of it. Backups that were
/// deleted but not yet collected come back, and those that lack objects are marked as damaged.
///
/// # Errors
/// As for [`clear`].
pub async fn repair(repository: &Repository, order: Order) -> Result<Head, Error> {
    let mut head = match intact_head(repository, order).await? {
        Some(head) => head,
        None => {
            let mut head = Head::default();
            orphans::adopt(repository, order, None, &mut head).await?;
            head
        }
    };
    order.finish(repository, &mut head).await?;
    Ok(head)
}

async fn intact_head(repository: &Repository, order: Order) -> Result<Option<Head>, Error> {
    match order.begin(repository).await {
        Err(Error::HeadLost { .. }) => Ok(None),
        Err(error) if error.is_damage() => Ok(None),
        head => head.map(Some),
    }
}
