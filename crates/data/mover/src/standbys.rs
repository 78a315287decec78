//! What standbys need of a repository: which backup to follow, and the notices of promotions (rules B7 to B9).

use crate::pins::{head_of, id_of, series_of};
use quoin_api::v1;
use quoin_backup::{Backup, Error, JobId, KeyState, Notice, NoticeId, Outcome, Repository, Series};
use quoin_types::limits::GROUPED_MAX;
use quoin_types::{ClusterId, VolumeId, hex};
use std::collections::BTreeSet;

/// For how many runs of a group its standbys wait for a volume that has no backup of them.
const RUNS_AWAITED: usize = 2;
/// The most keys that a sighting names.
const LINGERING_MAX: usize = 16;

/// The sound backup with the newest data, among those of one series in the order of their jobs.
pub fn newest(backups: &[Backup]) -> Option<&Backup> {
    latest(backups.iter().filter(|backup| !backup.is_damaged))
}

/// The same, whether it is damaged or not.
pub fn latest<'a>(backups: impl IntoIterator<Item = &'a Backup>) -> Option<&'a Backup> {
    backups.into_iter().reduce(|best, later| {
        if predates(later, best.snapshot, best.about.created_unix_ms) { best } else { later }
    })
}

/// Whether a backup has older data than the snapshot with this id and time, although its job may have been later.
pub fn predates(backup: &Backup, snapshot: u64, created_unix_ms: u64) -> bool {
    // A clock can go back, and so can the ids after a rebuild, so one of them alone does not show that. A rebuild may
    // also leave a snapshot's time unknown, which is 0.
    backup.snapshot < snapshot && (created_unix_ms == 0 || backup.about.created_unix_ms <= created_unix_ms)
}

/// The first half of the random part of a notice's name. See [`announce`].
fn promotion(id: NoticeId) -> u64 {
    u64::from_le_bytes(*id.random.first_chunk().expect("it has 16 bytes"))
}

/// Its second half, which each attempt draws.
fn attempt(random: [u8; 16]) -> u64 {
    u64::from_le_bytes(*random.last_chunk().expect("it has 16 bytes"))
}

/// B8: whether a notice is that of another promotion than `own`, to this backup or a later one. Clients may have written
/// to that volume since.
pub fn is_rival(id: NoticeId, backup: JobId, own: u64) -> bool {
    // Movers up to 0.4.0 do not mix in the attempt.
    id.backup >= backup && ![own, own ^ attempt(id.random)].contains(&promotion(id))
}

/// A number that changes with every promotion, but not if a forced one repeats its notice. 0 if there is none.
pub fn summary(notices: impl IntoIterator<Item = NoticeId>) -> u64 {
    let promotions: BTreeSet<u64> = notices.into_iter().map(|id| promotion(id) ^ id.backup.number).collect();
    promotions.into_iter().reduce(u64::wrapping_add).map_or(0, |sum| sum.max(1))
}

/// Writes the notice of a promotion in this cluster. `random` must be fresh.
pub(crate) async fn announce(
    repository: &Repository,
    cluster: ClusterId,
    task: v1::AnnounceTask,
    mut random: [u8; 16],
) -> Result<(), Error> {
    let parsed =
        task.backup.as_ref().and_then(|backup| Some((series_of(backup)?, id_of(backup.id.as_ref()?)?)));
    let (series, backup) =
        parsed.ok_or_else(|| Error::Refused("the mover does not understand its order".to_owned()))?;
    // B8: each attempt at a planned promotion must change the summary, because the earlier ones may have been dismissed.
    let number = if task.is_planned { task.notice ^ attempt(random) } else { task.notice };
    random[..8].copy_from_slice(&number.to_le_bytes());
    let own = Series { cluster, volume: VolumeId(task.volume_id) }.to_string();
    let notice = Notice { series: own, volume: task.volume, created_unix_ms: task.created_unix_ms };
    let id = NoticeId { backup, random };
    // B8: only the second check counts. The first spares the other site a notice of what will not happen.
    if task.is_planned {
        check_final(repository, series, backup, task.notice).await?;
    }
    quoin_backup::announce(repository, series, id, &notice).await?;
    if task.is_planned { check_final(repository, series, backup, task.notice).await } else { Ok(()) }
}

/// Refuses unless nobody can have written since a backup. `own` is the number of the standby that asks.
async fn check_final(repository: &Repository, series: Series, backup: JobId, own: u64) -> Result<(), Error> {
    // A later backup ends the demotion even if it is damaged.
    let backups = backups_in(repository, series).await?;
    if !latest(&backups).is_some_and(|last| last.id == backup && last.about.is_final) {
        let text =
            "the final backup is no longer the last, so the volume at the other site may be in use again";
        return Err(Error::Refused(text.to_owned()));
    }
    let notices = notices_in(repository, series).await?;
    if notices.into_iter().any(|id| is_rival(id, backup, own)) {
        return Err(Error::Refused("another standby was promoted to the final backup".to_owned()));
    }
    Ok(())
}

async fn backups_in(repository: &Repository, series: Series) -> Result<Vec<Backup>, Error> {
    Ok(repository.head(series).await?.map(|(_, head)| head.backups).unwrap_or_default())
}

async fn notices_in(repository: &Repository, series: Series) -> Result<Vec<NoticeId>, Error> {
    Ok(quoin_backup::notices(repository).await?.remove(&series).unwrap_or_default())
}

/// B8: makes a backup that is not final, and then looks for notices. A planned promotion writes its notice, and then looks
/// for such a backup, so one of the two sees the other.
pub(crate) async fn withdraw(
    repository: &Repository,
    series: Series,
    terms: &v1::Withdrawal,
    back_up: impl Future<Output = Result<Outcome, Error>>,
) -> Result<Outcome, Error> {
    // Only the second look counts. Without the first, a series that has moved would seem to have gone on by itself (B10).
    check_not_promoted(repository, series, terms).await?;
    let outcome = back_up.await?;
    if let Outcome::Complete(_) = outcome {
        // After a rebuild with a wrong clock, the new backup may seem to have the older data.
        let backups = backups_in(repository, series).await?;
        if latest(&backups).is_none_or(|last| last.about.is_final) {
            return Err(Error::Refused(
                "the volume stays demoted, because its newest backup is still final".to_owned(),
            ));
        }
        check_not_promoted(repository, series, terms).await?;
    }
    Ok(outcome)
}

async fn check_not_promoted(
    repository: &Repository,
    series: Series,
    terms: &v1::Withdrawal,
) -> Result<(), Error> {
    let notices = summary(notices_in(repository, series).await?);
    if notices == 0 || terms.dismissed_notices.contains(&notices) {
        return Ok(());
    }
    Err(Error::Refused("the volume stays demoted, because a standby was promoted".to_owned()))
}

/// Looks up what an order asks for.
pub async fn look(repository: &Repository, order: v1::LookOrder) -> v1::Sighting {
    if !order.followed.is_empty() {
        return crate::survey::survey(repository, order).await;
    }
    let seen = match ClusterId::from_slice(&order.cluster_id) {
        Some(cluster) if order.volume_id == 0 => notices_of(repository, cluster).await,
        Some(cluster) => {
            newest_of(repository, Series { cluster, volume: VolumeId(order.volume_id) }, order.poll_ms).await
        }
        None => Err(Error::Refused("the mover does not understand its order".to_owned())),
    };
    let seen = seen.unwrap_or_else(|error| v1::Sighting { trouble: error.to_string(), ..Default::default() });
    v1::Sighting { order: Some(order), ..seen }
}

async fn notices_of(repository: &Repository, cluster: ClusterId) -> Result<v1::Sighting, Error> {
    let own =
        quoin_backup::notices(repository).await?.into_iter().filter(|(series, _)| series.cluster == cluster);
    let notices = own.map(|(series, ids)| (series.volume.0, summary(ids))).collect();
    let keys = repository.key_files().await?;
    let lingering = keys.iter().filter(|(_, state)| **state == KeyState::Lingering);
    let lingering_keys = lingering.take(LINGERING_MAX).map(|(id, _)| hex::encode(id)).collect();
    Ok(v1::Sighting { notices, lingering_keys, ..Default::default() })
}

async fn newest_of(repository: &Repository, series: Series, poll_ms: u64) -> Result<v1::Sighting, Error> {
    let backups = backups_in(repository, series).await?;
    let recent = recent_in_groups(&backups, poll_ms);
    let group = recent.first().and_then(|backup| backup.about.group.clone()).map(|group| group.volumes);
    Ok(v1::Sighting {
        newest: newest(&backups).map(sighted),
        grouped: recent.into_iter().map(sighted).collect(),
        group: group.unwrap_or_default(),
        ..Default::default()
    })
}

/// The last sound backups that were made in a group, newest first. They must overlap with those of the other volumes, whose
/// series may have been looked at `poll_ms` earlier, and whose uploads may be late.
fn recent_in_groups(backups: &[Backup], poll_ms: u64) -> Vec<&Backup> {
    let all = backups.iter().rev().filter(|backup| !backup.is_damaged && backup.about.group.is_some());
    let mut recent: Vec<&Backup> = all.take(GROUPED_MAX).collect();
    let since = recent.first().map_or(0, |last| last.about.created_unix_ms.saturating_sub(poll_ms));
    let within = recent.iter().take_while(|backup| backup.about.created_unix_ms >= since).count();
    recent.truncate(within + RUNS_AWAITED);
    recent
}

fn sighted(backup: &Backup) -> v1::SightedBackup {
    v1::SightedBackup {
        id: Some(head_of(backup.id)),
        name: backup.about.name.clone(),
        created_unix_ms: backup.about.created_unix_ms,
        size_bytes: backup.size_bytes,
        snapshot: backup.snapshot,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_backup::{Description, Group};

    const JOB: JobId = JobId { number: 1, random: [1; 16] };

    fn backup(snapshot: u64, created_unix_ms: u64, group: Option<u64>) -> Backup {
        let group = group.map(|id| Group { id, volumes: Vec::new() });
        let about = Description { created_unix_ms, group, ..Description::default() };
        Backup {
            id: JOB,
            snapshot,
            size_bytes: 0,
            data_bytes: 0,
            uploaded_bytes: 0,
            is_damaged: false,
            about,
        }
    }

    #[test]
    fn the_newest_backup_is_the_last_unless_that_is_damaged_or_of_an_old_snapshot() {
        let after_5_at_50 = |later: Backup| newest(&[backup(5, 50, None), later]).unwrap().snapshot;
        assert_eq!(after_5_at_50(backup(4, 40, None)), 5);
        assert_eq!(after_5_at_50(Backup { is_damaged: true, ..backup(6, 60, None) }), 5);
        assert_eq!(after_5_at_50(backup(6, 40, None)), 6, "the clock has gone back");
        assert_eq!(after_5_at_50(backup(4, 60, None)), 4, "the ids have gone back");
        assert_eq!(after_5_at_50(backup(4, 0, None)), 5, "its time is unknown");
        assert_eq!(newest(&[backup(5, 0, None), backup(4, 40, None)]).unwrap().snapshot, 5);
    }

    #[test]
    fn a_sighting_reaches_back_beyond_the_last_look() {
        let backups = Vec::from_iter((1..=10).map(|run| backup(run, run * 60, (run != 10).then_some(run))));
        let seen =
            |poll_ms| Vec::from_iter(recent_in_groups(&backups, poll_ms).iter().map(|one| one.snapshot));
        assert_eq!(seen(0), [9, 8, 7]);
        assert_eq!(seen(150), [9, 8, 7, 6, 5]);
    }

    #[test]
    fn only_another_promotion_changes_the_summary() {
        let id = |promotion: u8, attempt: u8| NoticeId {
            backup: JOB,
            random: std::array::from_fn(|at| if at < 8 { promotion } else { attempt }),
        };
        assert_eq!(summary([]), 0);
        assert_eq!(summary([id(1, 1)]), summary([id(1, 1), id(1, 2)]));
        assert_ne!(summary([id(1, 1)]), summary([id(1, 1), id(2, 1)]));
        let later = NoticeId { backup: JobId { number: 2, ..JOB }, ..id(1, 1) };
        assert_ne!(summary([id(1, 1)]), summary([id(1, 1), later]));
    }
}
