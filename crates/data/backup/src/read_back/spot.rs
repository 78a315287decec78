//! Reads one extent of the backup that a job builds on. If a whole repository has been overwritten, that shows at the
//! next backup, and not only when its series is read back.

use super::Damage;
use crate::error::Error;
use crate::format::index::{self, Entry, Level, Place};
use crate::job::Order;
use crate::pieces;
use crate::repository::Repository;
use quoin_types::random::Random;

/// Follows the index of the accepted head's newest backup to a random extent. Only damage is a result: the job will meet
/// any other trouble itself.
pub async fn spot_check(repository: &Repository, order: Order) -> Option<Damage> {
    let head = repository.head_of(order.series, order.accepted?.0).await.ok()?;
    // A long backup has many parts, and one look is enough.
    let backup = head.backups.last().filter(|backup| !backup.is_damaged && head.partial.is_none())?.id;
    let directories = repository.manifest(order.series, backup).await.ok()?.directories;
    let place = |number| Place { level: Level::Directory, number };
    let mut choices =
        Vec::from_iter((0..).zip(directories).filter_map(|(at, entry)| Some((place(at), entry?))));
    let mut random = Random::new(u128::from_le_bytes(order.job.random) as u64);
    while !choices.is_empty() {
        let (place, entry) = random.pick(&choices);
        let read = || below(repository, order, place, entry);
        let mut found = read().await;
        // It may only have been damaged on its way here.
        if found.as_ref().is_err_and(Error::is_damage) {
            found = read().await;
        }
        match found {
            Ok(children) => choices = children,
            Err(error) => {
                return error.is_damage().then(|| Damage {
                    backups: [backup.number].into(),
                    packs: [entry.pack].into(),
                    has_more_packs: false,
                    examined: backup.number,
                    cause: error.to_string(),
                });
            }
        }
    }
    None
}

/// Verifies a piece, and returns its children.
async fn below(
    repository: &Repository,
    order: Order,
    place: Place,
    entry: Entry,
) -> Result<Vec<(Place, Entry)>, Error> {
    let piece = pieces::fetch(repository, order.series, vec![(place, entry)]).remove(0);
    match place.level {
        Level::Extent => piece.content().await.map(|_| Vec::new()),
        Level::Page | Level::Directory => Ok(index::children(place, &piece.node().await?).collect()),
    }
}
