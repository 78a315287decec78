//! The backup that `VOLUME@BACKUP` stands for.

use crate::fallback::until_whole;
use crate::listing::{LIST_HINT, for_restore, offer, outdated};
use crate::{Caller, Obstacle, Question};
use quoin_backup::{Backup, Description, Series};
use quoin_mover::Listed;
use quoin_mover::current::{self, IfDamaged, Undecided};

/// What [`current::choose`] decides.
///
/// # Errors
/// There is no such backup, or it is not clear which one is meant.
pub fn choose<'a>(
    caller: &impl Caller,
    all: &'a [Listed],
    volume: &str,
    name: &str,
    if_damaged: IfDamaged,
) -> Result<(Series, &'a Backup), Question> {
    let none = |what: String| {
        Question::new(Obstacle::NotFound, format!("the repository has no backup {what}")).hint(LIST_HINT)
    };
    let chosen = current::choose(all, volume, name, if_damaged).map_err(|undecided| match undecided {
        Undecided::NoVolume => none(format!("of a volume {volume}")),
        Undecided::NoBackup => none(format!("{volume}@{name}")),
        Undecided::Several(all) => {
            Question::new(Obstacle::Ambiguous, format!("{} volumes have had the name {volume}", all.len()))
                .hint(format!("choose one: {}", offer("--series", all.into_iter())))
        }
        Undecided::Outdated(one, successor) => outdated("--series", one, successor),
    })?;
    chosen.warnings.iter().for_each(|warning| caller.warn(warning));
    Ok((chosen.listed.series, chosen.backup))
}

/// Chooses a backup, and passes it to `attempt`. That is also told whether an earlier one would be tried if this one lacked
/// objects.
///
/// # Errors
/// Those of [`choose`], and that of the last attempt.
pub async fn carry_out<C: Caller, T>(
    caller: &C,
    listed: &mut [Listed],
    (volume, name): (&str, &str),
    if_damaged: IfDamaged,
    mut attempt: impl AsyncFnMut(Series, &Backup, bool) -> Result<T, C::Error>,
) -> Result<T, C::Error> {
    for_restore(caller, listed);
    // Whoever names a backup gets no other.
    let may_fall_back = name == Description::LATEST && if_damaged == IfDamaged::PassOver;
    until_whole(caller, listed, async |listed, passes| {
        let (series, backup) = choose(caller, listed, volume, name, if_damaged)?;
        let ended = attempt(series, backup, may_fall_back && passes.may_pass(series, backup)).await;
        passes.note::<C>(vec![(series, backup.id)], ended.as_ref().err().filter(|_| may_fall_back));
        ended
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::all::tests::series;
    use crate::caller::Agreeing;
    use crate::fallback::PASSES_MAX;
    use futures_util::FutureExt;

    /// Backups with these volume names and times. Each is named after its snapshot.
    fn listed(backups: &[(&str, u64)]) -> [Listed; 1] {
        let mut listed = series(1, &Vec::from_iter((1..=backups.len() as u64).map(|at| (at, &[][..]))));
        for (backup, (volume, time)) in listed.backups.iter_mut().zip(backups) {
            backup.about.volume.name = (*volume).to_owned();
            backup.about.created_unix_ms = *time;
        }
        [listed]
    }

    #[test]
    fn only_incomplete_backups_are_passed_over_each_once_and_up_to_a_limit() {
        let tried = |count: usize, name: &str, obstacle: Obstacle| {
            let mut all = listed(&vec![("db", 0); count]);
            let mut tried = Vec::new();
            let ended =
                carry_out(&Agreeing, &mut all, ("db", name), IfDamaged::PassOver, async |_, backup, _| {
                    tried.push(backup.snapshot);
                    Err::<(), _>(Question::new(obstacle, "no"))
                });
            assert_eq!(ended.now_or_never().unwrap().unwrap_err().message, "no");
            tried
        };
        assert_eq!(tried(3, "2", Obstacle::Other), [2]);
        assert_eq!(tried(3, "latest", Obstacle::Unreadable), [3]);
        assert_eq!(tried(3, "latest", Obstacle::Other), [3, 2, 1, 3], "the error is about the newest");
        assert_eq!(tried(2 * PASSES_MAX, "latest", Obstacle::Other).len(), PASSES_MAX + 1);
    }

    fn chosen(series: &[(&str, u64)], volume: &str, name: &str) -> Option<u64> {
        choose(&Agreeing, &listed(series), volume, name, IfDamaged::Take)
            .ok()
            .map(|(_, backup)| backup.snapshot)
    }

    #[test]
    fn a_name_does_not_reach_the_backups_that_its_volume_got_after_a_rename() {
        let series = [("db", 10), ("db-old", 20)];
        assert_eq!(["latest", "1", "2"].map(|name| chosen(&series, "db", name)), [Some(1), Some(1), None]);
        assert_eq!(chosen(&series, "db-old", "latest"), Some(2));
    }

    #[test]
    fn the_latest_backup_is_that_of_the_newest_snapshot_even_if_the_clock_went_back_or_its_time_is_unknown() {
        for times in [[20, 10], [10, 0], [0, 10]] {
            assert_eq!(chosen(&times.map(|time| ("db", time)), "db", "latest"), Some(2), "{times:?}");
        }
    }
}
