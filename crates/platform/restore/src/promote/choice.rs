//! The standbys that are promoted together, and the backup of each.

use super::{Choice, followed, names, origin};
use crate::groups::{Member, common_backups, common_points};
use crate::listing::{last_promotion, reference};
use crate::{Obstacle, Question};
use quoin_api::v1::{self, StandbyStatus};
use quoin_backup::Backup;
use quoin_diagnosis::standbys::{age, name_of};
use quoin_mover::{Listed, is_rival, newest, predates};
use std::collections::BTreeMap;
use std::ops::Range;

const FORCE_HINT: &str =
    "run `quoin volume demote` at the other site first; if that site is lost, use --force";

/// What each repository holds, or why that is not known.
#[derive(Default)]
pub(super) struct Listings {
    all: Vec<Listed>,
    parts: BTreeMap<String, Result<Range<usize>, String>>,
}

impl Listings {
    pub(super) fn add(&mut self, repository: String, listing: Result<Vec<Listed>, String>) {
        let start = self.all.len();
        let part = listing.map(|listed| self.all.extend(listed)).map(|()| start..self.all.len());
        self.parts.insert(repository, part);
    }

    /// That of a standby's repository.
    pub(super) fn of(&self, status: &StandbyStatus) -> Result<&[Listed], String> {
        let part = self.parts.get(&origin(status).repository).ok_or("its repository was not read")?;
        Ok(&self.all[part.clone()?])
    }
}

impl AsMut<[Listed]> for Listings {
    fn as_mut(&mut self) -> &mut [Listed] {
        &mut self.all
    }
}

/// A standby's series and its newest backup, or why the repository has nothing better than the standby itself.
pub(super) fn series_of<'a>(
    status: &StandbyStatus,
    listings: &'a Listings,
) -> Result<(&'a Listed, &'a Backup), String> {
    let listing = listings.of(status)?;
    let listed =
        listing.iter().find(|one| Some(one.series) == followed(status)).ok_or("its series is gone")?;
    if let Some(damage) = &listed.damage {
        return Err(damage.clone());
    }
    let backup = newest(&listed.backups).filter(|backup| {
        !status.fallback.iter().any(|own| predates(backup, own.origin_snapshot, own.created_unix_ms))
    });
    Ok((listed, backup.ok_or("the last backups of its series are deleted or damaged")?))
}

/// The volume that a standby follows, as of the newest backup that it can get.
pub(super) fn member_of<'a>(status: &'a StandbyStatus, listings: &'a Listings) -> Member<'a> {
    let volume = origin(status).volume_id;
    match (series_of(status, listings), &status.fallback) {
        (Err(_), Some(point)) => {
            Member { volume, created_unix_ms: point.created_unix_ms, group: &point.group }
        }
        (found, _) => Member::of(volume, found.ok().map(|(_, backup)| backup)),
    }
}

/// A standby, and the others of its group.
pub(super) fn members<'a>(
    first: &'a StandbyStatus,
    all: &'a [StandbyStatus],
    listings: &Listings,
) -> Vec<&'a StandbyStatus> {
    let own = origin(first);
    let member = member_of(first, listings);
    let is_named = |other: v1::BackupRef| {
        (&other.repository_id, &other.cluster_id) == (&own.repository_id, &own.cluster_id)
            && member.group.contains(&other.volume_id)
    };
    let others =
        all.iter().filter(|other| is_named(origin(other)) && member.is_with(member_of(other, listings)));
    [first].into_iter().chain(others).collect()
}

pub(super) fn choose<'a>(
    members: &[&'a StandbyStatus],
    listings: &Listings,
    force: bool,
) -> Result<Vec<Choice<'a>>, Question> {
    let found: Result<Vec<_>, _> = members.iter().map(|status| series_of(status, listings)).collect();
    let apart = || {
        Question::new(
            Obstacle::Group,
            format!("{} have no backup of the same instant", names(members.iter().copied())),
        )
        .hint("--force --ignore-groups uses the newest backup of each")
    };
    let found = match found {
        Ok(found) => found,
        Err(why) => {
            let choices = members.iter().map(|status| offline(status, why.clone(), force));
            let mut choices = choices.collect::<Result<Vec<_>, _>>()?;
            for (choice, point) in choices.iter_mut().zip(common_points(members).ok_or_else(apart)?) {
                choice.point.clone_from(point);
            }
            return Ok(choices);
        }
    };
    let backups = match found.as_slice() {
        [(_, only)] => vec![*only],
        all => common_backups(&Vec::from_iter(all.iter().map(|(one, _)| one.backups.as_slice())))
            .ok_or_else(apart)?,
    };
    let choice = |((status, (listed, _)), backup): ((&&'a StandbyStatus, (&Listed, &Backup)), &Backup)| {
        let (name, about) = (&status.volume, &backup.about);
        // B8: whoever was promoted to it has written since.
        let own = status.standby.as_ref().map_or(0, |standby| standby.notice);
        if let Some(promotion) = last_promotion(listed, |id| is_rival(id, backup.id, own)).filter(|_| !force)
        {
            return Err(Question::new(
                Obstacle::NotFinal,
                format!("backup {} of {name} is outdated: {promotion}", about.name),
            )
            .hint("demote that volume, and follow its series; --force promotes this one as well"));
        }
        if !about.is_final && !force {
            let message =
                format!("the newest backup of {name}, {}, is not final, so writes may be lost", about.name);
            return Err(Question::new(Obstacle::NotFinal, message).hint(FORCE_HINT));
        }
        let point = v1::StandbyPoint {
            backup: Some(reference(&origin(status).repository, listed.series, backup)),
            created_unix_ms: about.created_unix_ms,
            is_final: about.is_final,
            ..Default::default()
        };
        Ok(Choice { status, point, listed_as: Some((listed.series, backup.id)), offline: None, labels: None })
    };
    members.iter().zip(found).zip(backups).map(choice).collect()
}

fn offline(status: &StandbyStatus, why: String, force: bool) -> Result<Choice<'_>, Question> {
    let message = format!("cannot find the newest backup of {}: {why}", status.volume);
    match &status.fallback {
        Some(point) if force => {
            Ok(Choice { status, point: point.clone(), listed_as: None, offline: Some(why), labels: None })
        }
        Some(point) => Err(Question::new(Obstacle::Unreadable, message).hint(format!(
            "--force uses backup {}, which is {} old",
            name_of(point),
            age(status.behind_ms)
        ))),
        None => Err(Question::new(Obstacle::Unreadable, message)
            .hint("it has no complete backup, so it needs the repository")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A standby of one of the volumes 1 and 2, which are backed up together.
    fn member(volume_id: u64, created_unix_ms: u64) -> StandbyStatus {
        let series = Some(v1::BackupRef { volume_id, ..Default::default() });
        StandbyStatus {
            standby: Some(v1::Standby { series, ..Default::default() }),
            fallback: Some(v1::StandbyPoint { created_unix_ms, group: vec![1, 2], ..Default::default() }),
            ..Default::default()
        }
    }

    #[test]
    fn a_member_that_is_ahead_goes_back_unless_the_other_has_left_the_group() {
        let listings = Listings::default();
        let chosen = |all: &[StandbyStatus]| {
            let choices = choose(&members(&all[0], all, &listings), &listings, true).unwrap();
            Vec::from_iter(choices.iter().map(|one| (one.point.created_unix_ms, one.setback_ms())))
        };
        let mut all = [member(1, 50), member(2, 60)];
        all[1].earlier.extend(member(2, 50).fallback);
        assert_eq!(chosen(&all), [(50, 0), (50, 10)]);
        all[1].fallback.as_mut().unwrap().group = vec![2, 3];
        assert_eq!(chosen(&all), [(50, 0)]);
    }

    #[test]
    fn without_the_repository_a_group_is_only_promoted_to_one_instant() {
        let listings = Listings::default();
        let chosen = |all: [StandbyStatus; 2]| {
            let choices = choose(&members(&all[0], &all, &listings), &listings, true);
            choices.map(|choices| choices.len()).map_err(|question| question.message)
        };
        assert_eq!(chosen([member(1, 50), member(2, 50)]), Ok(2));
        assert!(
            chosen([member(1, 50), member(2, 60)]).unwrap_err().contains("no backup of the same instant")
        );
    }
}
