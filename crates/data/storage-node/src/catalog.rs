//! A disk's catalog: the names and settings of the volumes on this disk, and the list of all storage nodes.
//!
//! It is only needed if all cluster managers are lost. It may be behind, so it does not say which replicas count.

use quoin_api::v1::{Catalog, ReplicaAssignments, Volume};
use std::collections::BTreeSet;

/// Brings a catalog up to date with the managers' whole list, and returns whether it has changed. Older managers send
/// nothing for it, and one that lags must not set it back.
pub fn update(catalog: &mut Catalog, list: &ReplicaAssignments) -> bool {
    let ReplicaAssignments { revision, roster, volumes, deleted, .. } = list;
    let is_news = roster.is_some()
        && *revision > catalog.revision
        && (roster, volumes, deleted) != (&catalog.roster, &catalog.volumes, &catalog.deleted);
    if is_news {
        *catalog = Catalog {
            revision: *revision,
            roster: roster.clone(),
            volumes: volumes.clone(),
            deleted: deleted.clone(),
        };
    }
    is_news
}

/// The volumes that cannot be read from their replicas alone. A node reports no new replica before a catalog with all
/// of these is durable. Without one, a rebuild would take what they inherit for holes (rule D3), or lose their keys
/// (rule K4).
pub fn needing_catalog(catalog: &Catalog) -> BTreeSet<u64> {
    let inherits =
        |volume: &Volume| volume.source.is_some() || volume.snapshots.iter().any(|one| one.source.is_some());
    let needing = catalog.volumes.iter().filter(|volume| inherits(volume) || !volume.wrapped_key.is_empty());
    needing.map(|volume| volume.id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_api::v1::Roster;

    #[test]
    fn only_newer_lists_that_differ_change_it() {
        let list = |revision, deleted| ReplicaAssignments {
            revision,
            roster: Some(Roster::default()),
            deleted: vec![deleted],
            ..ReplicaAssignments::default()
        };
        let mut catalog = Catalog::default();
        let lists = [
            list(5, 1),
            list(6, 1),
            list(4, 2),
            ReplicaAssignments { roster: None, ..list(7, 3) },
            list(8, 4),
        ];
        assert_eq!(lists.map(|list| update(&mut catalog, &list)), [true, false, false, false, true]);
    }
}
