//! Tries all restores before any volume is created. A backup that lacks objects takes its whole group back to an earlier
//! instant, and only the sum shows whether there is enough space.

use super::{Choice, Step, Wish, keep_before, make};
use crate::fallback::until_whole;
use crate::listing::{for_restore, unreadable};
use crate::{Caller, Obstacle, Question};
use futures_util::{StreamExt, stream};
use quoin_api::v1::{RestorePlan, Volume};
use quoin_backup::Backup;
use quoin_mover::Listed;
use quoin_types::units::size::Size;
use std::collections::BTreeMap;

/// Each restore waits for a heartbeat of a mover, which pins this many backups at once.
pub const AT_ONCE: usize = 16;

/// A plan whose restores have all been tried.
#[derive(Debug)]
pub struct Rehearsed<'a, E> {
    /// By the volumes' names, each with the reason if its trial has failed.
    pub choices: Vec<(Choice<'a>, Option<E>)>,
    /// Why they may not be the expected ones.
    pub warnings: Vec<String>,
    /// Whether they fit into the cluster together.
    pub room: Result<(), Question>,
    /// The series of which nothing can be read.
    pub unreadable: Vec<(String, E)>,
}

/// Makes the plan. `trial` fails as a restore would.
///
/// # Errors
/// There is nothing to restore, or it is not clear from which cluster.
pub async fn rehearse<'a, C: Caller>(
    caller: &C,
    listed: &'a mut Vec<Listed>,
    volumes: &'a [Volume],
    wish: &Wish,
    trial: impl AsyncFn(&Choice<'_>, &Backup) -> Result<RestorePlan, C::Error>,
) -> Result<Rehearsed<'a, C::Error>, Question> {
    for_restore(caller, listed);
    let unreadable = unreadable(listed);
    if let Some(before) = wish.before {
        keep_before(listed, u64::try_from(before.as_millisecond()).unwrap_or(0));
    }
    let mut tried = BTreeMap::new();
    until_whole(caller, listed, async |listed, passes| -> Result<(), Question> {
        let choices = make(listed, volumes, wish)?.choices;
        let new = choices.iter().filter_map(|choice| Some((choice, backup_of(choice)?)));
        let new = new.filter(|(choice, backup)| !tried.contains_key(&(choice.series, backup.id)));
        let trials = stream::iter(new)
            .map(async |(choice, backup)| ((choice.series, backup.id), trial(choice, backup).await));
        let ended: Vec<_> = trials.buffered(AT_ONCE).collect().await;
        for (backup, result) in ended {
            passes.note::<C>(vec![backup], result.as_ref().err());
            tried.insert(backup, result);
        }
        Ok(())
    })
    .await?;
    let plan = make(listed, volumes, wish)?;
    let result_of = |choice: &Choice<'_>| tried.get(&(choice.series, backup_of(choice)?.id));
    let room = check_room(plan.choices.iter().filter_map(|choice| result_of(choice)?.as_ref().ok()));
    let errors = Vec::from_iter(plan.choices.iter().map(|choice| result_of(choice)?.clone().err()));
    Ok(Rehearsed {
        choices: plan.choices.into_iter().zip(errors).collect(),
        warnings: plan.warnings,
        room,
        unreadable,
    })
}

fn backup_of<'a>(choice: &Choice<'a>) -> Option<&'a Backup> {
    if let Ok(Step::Restore(backup)) = choice.step { Some(backup) } else { None }
}

/// Refuses volumes that fit one by one, but not together.
fn check_room<'a>(plans: impl Iterator<Item = &'a RestorePlan>) -> Result<(), Question> {
    let mut pools = BTreeMap::<&str, (u64, u64)>::new();
    for plan in plans {
        let (needed, free) = pools.entry(&plan.pool).or_default();
        *needed = needed.saturating_add(plan.space_bytes);
        *free = plan.free_bytes.max(*free);
    }
    let Some((pool, &(needed, free))) = pools.iter().find(|(_, (needed, free))| needed > free) else {
        return Ok(());
    };
    let place = if pools.len() > 1 { format!(" in pool {pool}") } else { String::new() };
    Err(Question::new(
        Obstacle::Other,
        format!("the copies of all volumes{place} need {}, but only {} are free", Size(needed), Size(free)),
    )
    .hint("add space, ask for fewer copies, or restore a part with --prefix; --ignore-space begins anyway"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volumes_that_fit_one_by_one_may_not_fit_together() {
        let plans =
            [60, 40, 1].map(|space_bytes| RestorePlan { space_bytes, free_bytes: 100, ..Default::default() });
        assert!(check_room(plans[..2].iter()).is_ok());
        assert!(check_room(plans.iter()).is_err());
        let elsewhere = RestorePlan { pool: "hdd".into(), ..plans[0].clone() };
        assert!(check_room(plans[..2].iter().chain([&elsewhere])).is_ok());
    }
}
