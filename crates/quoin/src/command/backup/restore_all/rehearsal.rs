//! Tries all restores before any volume is created. A backup that lacks objects takes its whole group back to an earlier
//! instant, and only the sum shows whether there is enough space.

use super::plan::{self, Choice, Step};
use super::{AT_ONCE, request};
use crate::client::Client;
use crate::command::backup::passes::Passes;
use crate::command::backup::restore::{RestoreArgs, rehearse};
use crate::command::wait::Progress;
use crate::failure::Failure;
use crate::units::size::Size;
use futures_util::{StreamExt, stream};
use quoin_api::v1::{RestorePlan, Volume};
use quoin_backup::{JobId, Series};
use quoin_mover::Listed;
use std::collections::BTreeMap;
use tonic::{Code, Status};

/// `None` if the managers are too old to try a restore.
type Tried = Result<Option<RestorePlan>, Failure>;

/// What the managers have said about each backup.
#[derive(Default)]
pub(super) struct Rehearsed(BTreeMap<(Series, JobId), Tried>);

impl Rehearsed {
    pub(super) fn of(&self, choice: &Choice<'_>) -> Option<&Tried> {
        let Ok(Step::Restore(backup)) = &choice.step else { return None };
        self.0.get(&(choice.series, backup.id))
    }
}

/// Marks incomplete backups as damaged, until the plan has none. All that the plan then restores has been tried.
pub(super) async fn run(
    client: &Client,
    args: &RestoreArgs,
    repository: &str,
    listed: &mut [Listed],
    volumes: &[Volume],
) -> Result<Rehearsed, Failure> {
    let mut rehearsed = Rehearsed::default();
    let mut passes = Passes::allowed_if(true);
    loop {
        let tried: Vec<_> = {
            let mut choices = plan::make(listed, volumes, &args.which)?.choices;
            choices.retain(|choice| rehearsed.of(choice).is_none());
            let each = stream::iter(&choices).map(|choice| try_one(client, args, repository, choice));
            let all = each.buffered(AT_ONCE).collect::<Vec<_>>();
            Progress::spinner(client.output).during("checking the backups".to_owned(), all).await
        };
        let mut is_settled = true;
        for (series, id, tried) in tried.into_iter().flatten() {
            if let Err(failure) = &tried
                && passes.pass_over(listed.iter_mut(), &[(series, id)], failure.clone()).is_ok()
            {
                is_settled = false;
            }
            rehearsed.0.insert((series, id), tried);
        }
        if is_settled {
            break;
        }
    }
    if rehearsed.0.values().any(|tried| matches!(tried, Ok(None))) {
        eprintln!("warning: the managers are too old to check objects, keys, pins and space beforehand");
    }
    Ok(rehearsed)
}

fn unless_too_old(answer: Result<RestorePlan, Status>) -> Tried {
    match answer {
        Err(status) if status.code() == Code::Unimplemented => Ok(None),
        answer => Ok(Some(answer?)),
    }
}

async fn try_one(
    client: &Client,
    args: &RestoreArgs,
    repository: &str,
    choice: &Choice<'_>,
) -> Option<(Series, JobId, Tried)> {
    let Ok(Step::Restore(backup)) = &choice.step else { return None };
    let tried = match request(client, args, repository, choice, backup).await {
        Ok((wanted, backup)) => unless_too_old(rehearse(client, args, wanted, backup).await),
        Err(failure) => Err(failure),
    };
    Some((choice.series, backup.id, tried))
}

/// Refuses volumes that fit one by one, but not together.
pub(super) fn check_room<'a>(plans: impl Iterator<Item = &'a RestorePlan>) -> Result<(), Failure> {
    let (needed, free) = plans.fold((0_u64, 0_u64), |(needed, free), plan| {
        (needed.saturating_add(plan.space_bytes), free.max(plan.free_bytes))
    });
    if needed <= free {
        return Ok(());
    }
    Err(Failure::failed(format!(
        "the copies of all volumes need {}, but only {} are free",
        Size(needed),
        Size(free)
    ))
    .hint("add space, ask for fewer copies, or restore a part with --prefix; --ignore-space begins anyway"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn managers_that_cannot_try_a_restore_do_not_fail_it() {
        assert!(matches!(unless_too_old(Err(Status::unimplemented(""))), Ok(None)));
        assert!(unless_too_old(Err(Status::failed_precondition("no key"))).is_err());
    }

    #[test]
    fn volumes_that_fit_one_by_one_may_not_fit_together() {
        let plans =
            [60, 40, 1].map(|space_bytes| RestorePlan { space_bytes, free_bytes: 100, ..Default::default() });
        assert!(check_room(plans[..2].iter()).is_ok());
        assert!(check_room(plans.iter()).is_err());
    }
}
