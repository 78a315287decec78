//! A disk's catalog: the names and settings of the volumes on this disk, and the list of all storage nodes.
//!
//! It is only needed if all cluster managers are lost. It may be behind, so it does not say which replicas count.

use quoin_api::v1::{Catalog, ReplicaAssignments, UnlistedVolume, Volume};
use std::collections::BTreeSet;

/// Brings a catalog up to date with the managers' whole list, and returns whether it has changed. A manager that lags
/// must not set it back.
///
/// A volume stays in it while it is `on_disk` and not deleted. Recovered or rebuilt managers may not know it, and the next
/// rebuild needs its size, source and key (rules D3 and K4).
pub fn update(catalog: &mut Catalog, list: &ReplicaAssignments, mut on_disk: BTreeSet<u64>) -> bool {
    let ReplicaAssignments { revision, roster, volumes, deleted, .. } = list;
    let is_news = roster.is_some()
        && *revision > catalog.revision
        && (roster, volumes, deleted) != (&catalog.roster, &catalog.volumes, &catalog.deleted);
    if is_news {
        for id in volumes.iter().map(|volume| &volume.id).chain(deleted) {
            on_disk.remove(id);
        }
        let unlisted = catalog
            .descriptions()
            .filter(|(_, volume)| on_disk.contains(&volume.id))
            .map(|(revision, volume)| UnlistedVolume { revision, volume: Some(volume.clone()) })
            .collect();
        *catalog = Catalog {
            revision: *revision,
            roster: roster.clone(),
            volumes: volumes.clone(),
            deleted: deleted.clone(),
            unlisted,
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
        assert_eq!(
            lists.map(|list| update(&mut catalog, &list, BTreeSet::new())),
            [true, false, false, false, true]
        );
    }

    #[test]
    fn an_unlisted_volume_stays_until_it_is_listed_deleted_or_gone_from_the_disk() {
        let mut catalog = Catalog::default();
        let mut after = |revision, listed: &[u64], deleted: &[u64], on_disk: &[u64]| {
            let list = ReplicaAssignments {
                revision,
                roster: Some(Roster::default()),
                volumes: listed.iter().map(|id| Volume { id: *id, ..Volume::default() }).collect(),
                deleted: deleted.to_vec(),
                ..ReplicaAssignments::default()
            };
            update(&mut catalog, &list, on_disk.iter().copied().collect());
            Vec::from_iter(catalog.descriptions().map(|(revision, volume)| (volume.id, revision)))
        };
        after(10, &[1, 2, 3, 4, 5], &[], &[]);
        assert_eq!(after(20, &[], &[], &[1, 2, 3, 4]), [(1, 10), (2, 10), (3, 10), (4, 10)]);
        assert_eq!(after(30, &[1], &[2], &[1, 2, 3]), [(1, 30), (3, 10)]);
    }
}
