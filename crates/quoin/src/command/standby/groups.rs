//! The instant that the standbys of a group begin with, and the one that they have in common without the repository.

use quoin_api::v1::{StandbyPoint, StandbyStatus};
use quoin_backup::Backup;
use quoin_mover::{Listed, newest_together};

/// A standby does not go back further than this for its group's sake without being asked.
pub(super) const SETBACK_MS_MAX: u64 = 24 * 3600 * 1000;

/// The backup that a new standby begins with: its `newest`, unless others of its group have no sound one of that instant.
pub(super) fn first_backup<'a>(all: &'a [Listed], own: &'a Listed, newest: &'a Backup) -> &'a Backup {
    let Some(group) = &newest.about.group else { return newest };
    let together = |volumes: &[u64]| {
        let is_member = |one: &&Listed| {
            one.series.cluster == own.series.cluster && volumes.contains(&one.series.volume.0)
        };
        let members = std::iter::once(own).chain(all.iter().filter(is_member));
        let members: Vec<&'a [Backup]> = members.map(|one| one.backups.as_slice()).collect();
        newest_together(&members).map(|backups| backups[0])
    };
    // A volume that has just joined has no earlier instant, which must not keep the others from going back together.
    let earlier = own.backups.iter().rev().filter_map(|one| one.about.group.as_ref());
    let mut memberships =
        Vec::from_iter(std::iter::once(group).chain(earlier).map(|one| one.volumes.as_slice()));
    memberships.dedup();
    memberships.into_iter().find_map(together).unwrap_or(newest)
}

/// A backup that each standby has completely, all of the newest instant that they share.
pub(super) fn common_instant<'a>(members: &[&'a StandbyStatus]) -> Option<Vec<&'a StandbyPoint>> {
    let points = |status: &'a StandbyStatus| status.fallback.iter().chain(&status.earlier);
    points(members.first().copied()?).find_map(|first| {
        let is_same = |point: &&StandbyPoint| point.created_unix_ms == first.created_unix_ms;
        members.iter().copied().map(|status| points(status).find(is_same)).collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_backup::{Description, Group, JobId, Series};
    use quoin_types::{ClusterId, VolumeId};

    /// Backups of these instants of the group of the volumes 1 and 2.
    fn series(cluster: u8, volume: u64, instants: &[u64]) -> Listed {
        let backup = |&instant: &u64| Backup {
            id: JobId { number: instant, random: [0; 16] },
            snapshot: instant + volume,
            size_bytes: 0,
            data_bytes: 0,
            uploaded_bytes: 0,
            is_damaged: false,
            about: Description {
                group: Some(Group { id: instant, volumes: vec![1, 2] }),
                ..Description::default()
            },
        };
        let series = Series { cluster: ClusterId([cluster; 16]), volume: VolumeId(volume) };
        Listed::of(series, instants.iter().map(backup).collect())
    }

    #[test]
    fn a_standby_begins_with_the_newest_instant_that_its_whole_group_has() {
        for (other, expected, case) in [
            (series(1, 2, &[10, 20, 30]), 2, "both have the newest"),
            (series(1, 2, &[10, 20]), 1, "the other is still uploading"),
            (series(1, 2, &[5]), 2, "they have none in common"),
            (series(1, 3, &[10]), 2, "the other is no member"),
            (series(2, 2, &[10]), 2, "the other is in another cluster"),
        ] {
            let all = [other, series(1, 1, &[10, 20, 30])];
            let own = &all[1];
            assert_eq!(first_backup(&all, own, &own.backups[2]), &own.backups[expected], "{case}");
        }
    }
}
