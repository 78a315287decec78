//! The operator lets the commands' planner choose backups. The listing is fresh, but may be outdated when its requests arrive.
//! No object is ever lost here, so nobody waits for their answers; `fleet` tests the fallback.

use super::World;
use crate::checker::backups_are_whole::{inspect, note_listed};
use futures_util::FutureExt;
use quoin_api::v1;
use quoin_backup::{Backup, Description, Series};
use quoin_mover::Listed;
use quoin_mover::current::IfDamaged;
use quoin_restore::{Caller, Obstacle, Question, follow, one, promote};
use quoin_types::mark;

/// Somebody who gives `--yes`.
struct Operator;

impl Caller for Operator {
    type Error = Question;

    fn lacking(_: &Question) -> Option<&str> {
        None
    }

    fn warn(&self, _: &str) {}

    async fn confirm(&self, _: &str, _: &str) -> Result<(), Question> {
        Ok(())
    }
}

fn all_backups(listed: &[Listed]) -> impl Iterator<Item = (Series, &Backup)> {
    listed
        .iter()
        .flat_map(|one| one.backups.iter().chain(&one.unconfirmed).map(|backup| (one.series, backup)))
}

impl World {
    fn listing(&mut self) -> Vec<Listed> {
        let (listed, _) = inspect(self, async |repository| quoin_mover::list(repository, None, None).await);
        let listed = listed.expect("nothing damages the repository");
        if let Err(problem) =
            all_backups(&listed).try_for_each(|(series, backup)| note_listed(self, series, backup))
        {
            self.fail(problem);
        }
        listed
    }

    /// What `VOLUME@latest` restores.
    pub(super) fn latest_backup(&mut self, volume: &str) -> Option<(Series, Backup)> {
        let listed = self.listing();
        let (series, backup) =
            one::choose(&Operator, &listed, volume, Description::LATEST, IfDamaged::PassOver).ok()?;
        Some((series, backup.clone()))
    }

    /// The backup that a standby of this series would begin with at another site.
    pub(super) fn first_backup(&mut self, series: Series) -> Option<Backup> {
        let mut first = None;
        let wish = follow::Wish::default();
        let planning = follow::carry_out(
            &Operator,
            self.listing(),
            &[],
            &wish,
            async |_| Ok(()),
            async |plan| {
                if plan.series == series {
                    first = Some(plan.backup.clone());
                }
                Ok(())
            },
        );
        planning.now_or_never().expect("it waits for nothing").expect("the operator confirms");
        first
    }

    /// Promotes all standbys. Now and then, the operator answers a question with the flag that its hint names.
    pub(super) fn promote_as_planned(&mut self, all: &[v1::StandbyStatus]) {
        let listed =
            if self.now < self.bucket.away_until { Err("it is away".to_owned()) } else { Ok(self.listing()) };
        let mut wish = promote::Wish::default();
        loop {
            let planning = promote::carry_out(
                &Operator,
                all,
                &wish,
                async |_| listed.clone(),
                async |request| {
                    self.check_instants(&request, listed.as_deref().unwrap_or_default());
                    self.promote_all(request);
                    Ok(())
                },
            );
            let Ok(ended) = planning.now_or_never().expect("it waits for nothing") else { return };
            let unanswered = ended.failures.first().filter(|_| ended.promoted.is_empty());
            // While a volume is demoted, the operator waits for its final backup.
            let is_moving = self.managers.volumes().any(|volume| volume.demotion.is_some());
            let flag = match unanswered.map(|(_, question)| question.obstacle) {
                Some(Obstacle::NotFinal | Obstacle::Unreadable) if !is_moving => &mut wish.force,
                Some(Obstacle::Group) => &mut wish.ignore_groups,
                Some(Obstacle::Replaced) => &mut wish.ignore_replacement,
                _ => return,
            };
            if std::mem::replace(flag, true) || self.fault_random.one_in(4) {
                return;
            }
            wish.offline = wish.force && self.fault_random.one_in(4);
        }
    }

    /// Standbys that are promoted together get backups of one run of their policy.
    fn check_instants(&mut self, request: &v1::PromoteStandbysRequest, listed: &[Listed]) {
        let runs = Vec::from_iter(request.choices.iter().map(|choice| {
            let id = choice.backup.as_ref()?.id.as_ref()?;
            let found = all_backups(listed).find(|(_, backup)| quoin_mover::head_of(backup.id) == *id);
            // A standby may have a backup that was deleted since.
            let backup = found.map(|(_, backup)| backup.clone()).or_else(|| Some(self.backup_of(choice)?.1));
            Some(backup?.about.group?.id)
        }));
        if runs.len() > 1 {
            mark!("standbys.group_is_promoted");
            if runs.iter().any(|run| run.is_none() || *run != runs[0]) {
                self.fail(format!("a group is promoted to different instants: {request:?}"));
            }
        }
    }
}
