//! The instant that the volumes of a group have in common.
//!
//! A standby is in the group of its newest backup, so a final backup, which has none, lets it move alone. A restore of all
//! volumes goes by each policy's last run instead, so that a backup made by hand does not take a volume from its group.

use quoin_api::v1::{StandbyPoint, StandbyStatus};
use quoin_backup::Backup;
use quoin_mover::{Listed, newest};

/// No volume goes back further than this for its group's sake without being asked.
pub(crate) const SETBACK_MS_MAX: u64 = 24 * 3600 * 1000;

/// One item of each member, all of the newest instant that they share. `items` gives a member's, newest first, each with
/// its instant.
fn common<M: Copy, T, I: Iterator<Item = (u64, T)>>(members: &[M], items: impl Fn(M) -> I) -> Option<Vec<T>> {
    items(*members.first()?).find_map(|(instant, _)| {
        members.iter().map(|member| Some(items(*member).find(|(other, _)| *other == instant)?.1)).collect()
    })
}

/// One sound backup of each series.
pub(crate) fn common_backups<'a>(members: &[&'a [Backup]]) -> Option<Vec<&'a Backup>> {
    common(members, |backups: &'a [Backup]| {
        let sound = backups.iter().rev().filter(|backup| !backup.is_damaged);
        sound.filter_map(|backup| Some((backup.about.group.as_ref()?.id, backup)))
    })
}

/// The sound backup of this instant.
pub(crate) fn backup_at(backups: &[Backup], instant: u64) -> Option<&Backup> {
    let is_at = |one: &Backup| one.about.group.as_ref().is_some_and(|group| group.id == instant);
    backups.iter().rfind(|one| is_at(one) && !one.is_damaged)
}

/// One backup that each standby has completely.
pub(crate) fn common_points<'a>(members: &[&'a StandbyStatus]) -> Option<Vec<&'a StandbyPoint>> {
    common(members, |status: &'a StandbyStatus| {
        status.fallback.iter().chain(&status.earlier).map(|point| (point.created_unix_ms, point))
    })
}

/// A followed volume, as of its newest backup.
#[derive(Clone, Copy)]
pub(crate) struct Member<'a> {
    pub(crate) volume: u64,
    pub(crate) created_unix_ms: u64,
    /// The volumes that it was backed up with, itself included. Empty if it was taken alone.
    pub(crate) group: &'a [u64],
}

impl<'a> Member<'a> {
    pub(crate) fn of(volume: u64, newest: Option<&'a Backup>) -> Self {
        let group = newest.and_then(|backup| backup.about.group.as_ref());
        let created_unix_ms = newest.map_or(0, |backup| backup.about.created_unix_ms);
        Self { volume, created_unix_ms, group: group.map_or(&[], |group| &group.volumes) }
    }

    /// Whether another volume of its cluster must get the same instant.
    pub(crate) fn is_with(self, other: Self) -> bool {
        // The last backup of a volume that was deleted, or has left its group, still names the others.
        let has_moved_on = other.created_unix_ms > self.created_unix_ms
            && !other.group.is_empty()
            && !other.group.contains(&self.volume);
        other.volume != self.volume && self.group.contains(&other.volume) && !has_moved_on
    }
}

/// The backup that a new standby begins with: the `last` one, unless others of its group have no sound one of that instant.
pub(crate) fn first_backup<'a>(all: &'a [Listed], own: &'a Listed, last: &'a Backup) -> &'a Backup {
    let Some(group) = &last.about.group else { return last };
    let together = |group: &'a [u64]| {
        let member = Member { group, ..Member::of(own.series.volume.0, Some(last)) };
        let named = all
            .iter()
            .filter(|one| one.series.cluster == own.series.cluster && group.contains(&one.series.volume.0));
        let others =
            named.filter(|one| member.is_with(Member::of(one.series.volume.0, newest(&one.backups))));
        let members = Vec::from_iter(std::iter::once(own).chain(others).map(|one| one.backups.as_slice()));
        common_backups(&members).map(|backups| backups[0])
    };
    // A volume that has just joined has no earlier instant, which must not keep the others from going back together.
    let earlier = own.backups.iter().rev().filter_map(|one| one.about.group.as_ref());
    let mut memberships =
        Vec::from_iter(std::iter::once(group).chain(earlier).map(|one| one.volumes.as_slice()));
    memberships.dedup();
    memberships.into_iter().find_map(together).unwrap_or(last)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_types::ClusterId;

    /// Backups of these instants of the group of the volumes 1 and 2.
    fn series(cluster: u8, volume: u64, instants: &[u64]) -> Listed {
        let mut listed =
            crate::all::tests::series(volume, &Vec::from_iter(instants.iter().map(|at| (*at, &[1, 2][..]))));
        listed.series.cluster = ClusterId([cluster; 16]);
        listed
    }

    #[test]
    fn a_group_goes_back_to_the_newest_instant_that_all_members_have() {
        let chosen = |one: &[Backup], other: &[Backup]| {
            common_backups(&[one, other]).map(|all| Vec::from_iter(all.iter().map(|backup| backup.snapshot)))
        };
        let data = series(1, 1, &[1, 2, 3, 5]).backups;
        let mut log = series(1, 2, &[1, 3, 4]).backups;
        assert_eq!(chosen(&data, &log), Some(vec![3, 3]));
        log[1].is_damaged = true;
        assert_eq!(chosen(&data, &log), Some(vec![1, 1]));
        assert_eq!(chosen(&data, &log[1..]), None);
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
