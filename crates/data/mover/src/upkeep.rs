//! The jobs that look after a series: pruning, expiry, collection, checks, its deletion, and its repair.

use quoin_api::v1::{self, AttemptEnd};
use quoin_backup::{Accepted, Backup, Collected, Damage, Error, Findings, JobId, Order, Repository, Sample};
use quoin_retention::{DELETED_PER_TAKEN, Keep};

/// One of those jobs.
#[derive(Clone, Debug)]
pub(crate) enum Upkeep {
    Prune { policy: String, keep: Keep },
    Expire { policy: String },
    Collect,
    Check { per_million: u32 },
    DeleteSeries { is_own: bool },
    Repair,
    Mark(Damage),
}

impl Upkeep {
    pub(crate) fn prune(v1::PruneTask { policy, keep }: v1::PruneTask) -> Option<Self> {
        let v1::Keep { last, hourly, daily, weekly, monthly, yearly, within_seconds } = keep?;
        Some(Self::Prune {
            policy,
            keep: Keep { last, hourly, daily, weekly, monthly, yearly, within_seconds },
        })
    }

    pub(crate) async fn run(self, repository: &Repository, order: Order) -> Result<v1::AttemptResult, Error> {
        let written = v1::AttemptResult { head: order.job.random.to_vec(), ..done() };
        match self {
            Self::Prune { policy, keep } => {
                let edited = quoin_backup::edit(repository, order, |draft| {
                    let doomed = expired(draft.backups(), &policy, keep).into_iter().take(DELETED_PER_TAKEN);
                    let doomed: Vec<JobId> = doomed.map(|backup| backup.id).collect();
                    draft.retain(|backup| !doomed.contains(&backup.id));
                });
                edited.await.map(|_| written)
            }
            Self::Expire { policy } => {
                // A pin keeps its data in any case (B3). But a standby can only be promoted to a backup that is listed.
                if !quoin_backup::pins(repository, order.series).await?.is_empty() {
                    let trouble = "a restore or a standby has pinned a backup".to_owned();
                    return Ok(v1::AttemptResult { trouble, ..done() });
                }
                let edited = quoin_backup::edit(repository, order, |draft| {
                    draft.retain(|backup| backup.about.policy.as_ref() != Some(&policy));
                    draft.drop_partial();
                });
                edited.await.map(|_| written)
            }
            Self::Collect => collect(repository, order).await,
            Self::Check { per_million } => Ok(match check(repository, order, per_million).await? {
                Some(trouble) => v1::AttemptResult { trouble, ..written },
                None => done(),
            }),
            Self::DeleteSeries { is_own: true } => {
                quoin_backup::clear(repository, order).await.map(|()| written)
            }
            // B2: no managers accept the heads of a dead cluster. But its only jobs are like this one, and write heads
            // that name nothing, so none can be building on what is deleted here.
            Self::DeleteSeries { is_own: false } => {
                quoin_backup::clear(repository, order).await?;
                quoin_backup::collect(repository, order.series, Accepted(order.job)).await.map(result_of)
            }
            Self::Repair => quoin_backup::repair(repository, order).await.map(|_| written),
            Self::Mark(damage) => quoin_backup::mark(repository, order, &damage).await.map(|()| written),
        }
    }
}

/// The backups of a policy that its rules no longer keep, oldest first. A damaged one never displaces a sound one.
pub fn expired<'a>(backups: &'a [Backup], policy: &str, keep: Keep) -> Vec<&'a Backup> {
    let among = |backups: &[&'a Backup]| -> Vec<&'a Backup> {
        let times: Vec<u64> = backups.iter().map(|backup| backup.about.created_unix_ms).collect();
        quoin_retention::expired(keep, &times).into_iter().map(|index| backups[index]).collect()
    };
    let mut own: Vec<_> =
        backups.iter().filter(|backup| backup.about.policy.as_deref() == Some(policy)).collect();
    let mut doomed = among(&own);
    own.retain(|backup| !backup.is_damaged);
    let sound = among(&own);
    doomed.retain(|backup| backup.is_damaged || sound.iter().any(|other| other.id == backup.id));
    doomed
}

/// Without a head, so that nothing is accepted.
pub(crate) fn done() -> v1::AttemptResult {
    v1::AttemptResult { end: AttemptEnd::Done.into(), ..v1::AttemptResult::default() }
}

async fn collect(repository: &Repository, order: Order) -> Result<v1::AttemptResult, Error> {
    // B2
    let Some(accepted) = order.accepted else { return write_head(repository, order).await };
    let pins = quoin_backup::pins(repository, order.series).await?;
    let head = repository.head(order.series).await?;
    let is_empty = head.is_some_and(|(id, head)| id == accepted.0 && head.backups.is_empty());
    let collected = quoin_backup::collect(repository, order.series, accepted).await?;
    if collected.refusal.is_none() && collected.next_job.is_some_and(|number| number < order.job.number) {
        return write_head(repository, order).await;
    }
    let is_series_empty = is_empty && pins.is_empty() && collected.left == 0;
    Ok(v1::AttemptResult { is_series_empty, ..result_of(collected) })
}

/// What failed attempts have uploaded can only be collected from a higher head. The next attempt starts from this one,
/// once it is accepted (B2).
async fn write_head(repository: &Repository, order: Order) -> Result<v1::AttemptResult, Error> {
    quoin_backup::edit(repository, order, |_| {}).await?;
    Ok(v1::AttemptResult { end: AttemptEnd::Partial.into(), head: order.job.random.to_vec(), ..done() })
}

/// B3: what could not be deleted is left for the next collection, so the attempt is not repeated.
fn result_of(Collected { left, refusal, .. }: Collected) -> v1::AttemptResult {
    let Some(error) = refusal else { return done() };
    let trouble =
        format!("{left} unused {} left: {error}", if left == 1 { "object is" } else { "objects are" });
    v1::AttemptResult {
        end: AttemptEnd::Refused.into(),
        ..crate::failed(&trouble, error.hint().unwrap_or_default())
    }
}

/// Checks the newest backup, and that the others have their objects. If it finds damage, it writes a head, and says what
/// is wrong. It needs no pins, because no other job of the series can delete a backup meanwhile.
async fn check(repository: &Repository, order: Order, per_million: u32) -> Result<Option<String>, Error> {
    let head = order.begin(repository).await?;
    let Some((backup, older)) = head.backups.split_last() else { return Ok(None) };
    let sample = Sample { per_million, seed: u128::from_le_bytes(order.job.random) as u64 };
    let findings = match quoin_backup::check(repository, order.series, backup.id, sample, drop).await {
        Err(error) if error.is_damage() => Findings { problems: vec![error], ..Findings::new(backup.id) },
        findings => findings?,
    };
    let unmarked: Vec<JobId> = older.iter().filter(|one| !one.is_damaged).map(|one| one.id).collect();
    let mut found = quoin_backup::check_objects(repository, order.series, &unmarked, &findings.packs).await?;
    found.extend((backup.is_damaged || !findings.is_sound()).then_some(findings));
    let Some(last) = found.last() else { return Ok(None) };
    let name = &head.backup(last.backup).unwrap_or(backup).about.name;
    let which = match found.len() - 1 {
        0 => format!("backup {name}"),
        1 => format!("backup {name} and an older one"),
        more => format!("backup {name} and {more} older ones"),
    };
    let what = last.problems.first().map_or("it was marked as damaged earlier".to_owned(), Error::to_string);
    quoin_backup::edit(repository, order, |draft| found.iter().for_each(|findings| draft.note(findings)))
        .await?;
    Ok(Some(format!("in {which}, {what}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_backup::Description;

    #[test]
    fn a_damaged_backup_never_displaces_a_sound_one() {
        let backup = |(number, is_damaged)| Backup {
            id: JobId { number, random: [0; 16] },
            snapshot: number,
            size_bytes: 0,
            data_bytes: 0,
            uploaded_bytes: 0,
            is_damaged,
            about: Description { policy: Some("p".to_owned()), ..Description::default() },
        };
        let all: Vec<_> = (1..).zip([false, true, false, false, true, true]).map(backup).collect();
        let doomed = expired(&all, "p", Keep { last: 2, ..Keep::default() });
        assert_eq!(doomed.iter().map(|backup| backup.snapshot).collect::<Vec<_>>(), [1, 2]);
    }
}
