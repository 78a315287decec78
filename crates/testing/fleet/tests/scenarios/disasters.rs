//! The planner of restores with real managers and movers, and a bucket that loses objects at random. A policy backs up `db`
//! and `db-log` as a group. What should come back follows from the list of losses alone.

use crate::backup_policies::{after_hours, objects, on_monday, to_main};
use crate::lineage::{delete, named};
use crate::movers::Site;
use crate::policies::set;
use crate::restores::{call, pinning, stall_fills, to_new};
use crate::standby_groups::slow_down;
use crate::*;
use quoin_backup::{Backup, JobId, Series, Task};
use quoin_cluster_manager::member::Method;
use quoin_mover::Listed;
use quoin_mover::current::IfDamaged;
use quoin_restore::all::Step;
use quoin_restore::listing::reference;
use quoin_restore::{Caller, Obstacle, Question, all, follow, one, promote};
use quoin_types::random::Random;
use std::cell::RefCell;

const SEEDS: u64 = 12;
const GROUP: [&str; 2] = ["db", "db-log"];
const STANDBYS: [&str; 2] = ["copy-db", "copy-db-log"];

#[derive(Clone, PartialEq, Debug)]
enum Stop {
    Asked(Obstacle),
    Refused(&'static str),
}

impl From<Question> for Stop {
    fn from(question: Question) -> Self {
        Self::Asked(question.obstacle)
    }
}

struct Operator {
    site: RefCell<Site>,
    /// The backups that have lost an object. No two share one, because every snapshot has other data.
    torn: BTreeSet<JobId>,
}

impl Caller for Operator {
    type Error = Stop;

    fn lacking(error: &Stop) -> Option<&str> {
        (*error == Stop::Refused("backup_incomplete")).then_some("it is incomplete")
    }

    fn warn(&self, _: &str) {}

    fn confirm(&self, _: &str, _: &str) -> Result<(), Stop> {
        Ok(())
    }
}

fn run<T>(work: impl Future<Output = T>) -> T {
    let mut task = Task::new(work);
    (0..100).find_map(|_| task.poll()).expect("all its requests are answered at once")
}

impl Operator {
    /// After so many runs of the policy.
    fn new(seed: u64, runs: i64) -> Self {
        let mut site = on_monday();
        site.random = Random::new(100 + seed);
        create(&mut site.fleet, "db-log", 3, None).unwrap();
        set(&mut site.fleet, v1::Policy { group: true, ..to_main(9) });
        (0..runs).for_each(|run| after_hours(&mut site, run.min(1)));
        Self { site: RefCell::new(site), torn: BTreeSet::new() }
    }

    fn ask<M: Method + Clone>(&self, request: M) -> Result<M::Reply, Stop> {
        pinning(&mut self.site.borrow_mut(), request).map_err(|refused| Stop::Refused(refused.code))
    }

    fn list(&self) -> Vec<Listed> {
        self.site
            .borrow_mut()
            .operate(async |repository, _| quoin_mover::list(repository, None, None).await.unwrap())
    }

    fn lose_objects(&mut self) {
        for listed in self.list() {
            let site = self.site.get_mut();
            for backup in listed.backups {
                let kind = site.random.pick(&["data", "index", "manifests"]);
                let name = objects(site, &format!("{kind}/{}/{}", listed.series, backup.id)).remove(0);
                if site.random.one_in(2) {
                    site.objects.objects.remove(&name);
                    self.torn.insert(backup.id);
                }
            }
        }
    }

    /// The last name that each of these volumes has a whole backup of. The backups of one run have the same.
    fn last_whole(&self, volumes: &[&str]) -> Option<String> {
        let mut whole = Vec::from_iter(self.list().into_iter().flat_map(|listed| listed.backups));
        whole.retain(|one| volumes.contains(&one.about.volume.name.as_str()) && !self.torn.contains(&one.id));
        let names = whole.iter().map(|one| &one.about.name);
        names
            .clone()
            .filter(|name| names.clone().filter(|other| other == name).count() == volumes.len())
            .max()
            .cloned()
    }

    fn restoring(&self, name: &str, series: Series, backup: &Backup) -> v1::RestoreVolumeRequest {
        v1::RestoreVolumeRequest {
            backup: Some(reference("main", series, backup)),
            ..to_new(&self.site.borrow(), name)
        }
    }

    /// The backup that a volume is being filled from, if there is such a volume.
    fn source_of(&self, name: &str) -> Option<String> {
        Some(self.site.borrow().fleet.state().volume_named(name)?.restoring()?.backup.name.clone())
    }

    /// Returns the obstacles.
    fn restore_all(&self, wish: &all::Wish) -> Vec<Obstacle> {
        let mut listed = self.list();
        let volumes = self.ask(v1::ListVolumesRequest::default()).unwrap().volumes;
        let plan = run(all::rehearse(self, &mut listed, &volumes, wish, async |choice, backup| {
            let restore = Some(self.restoring(choice.name(), choice.series, backup));
            self.ask(v1::PlanRestoreRequest { restore })
        }));
        let mut obstacles = Vec::new();
        for (choice, _) in plan.unwrap().choices {
            if let Ok(Step::Restore(backup)) = choice.step {
                let mut request = self.restoring(choice.name(), choice.series, backup);
                request.volume.as_mut().unwrap().labels.extend([choice.label_for(backup)]);
                self.ask(request).unwrap();
            }
            obstacles.extend(choice.step.err().map(|question| question.obstacle));
        }
        obstacles
    }

    /// As at another site, which has no volumes yet.
    fn follow_all(&self) {
        let restore = |plan: &follow::Plan<'_>| {
            Some(self.restoring(&format!("copy-{}", plan.name), plan.series, &plan.backup))
        };
        run(follow::carry_out(
            self,
            self.list(),
            &[],
            &follow::Wish::default(),
            async |plan| self.ask(v1::PlanRestoreRequest { restore: restore(plan) }).map(drop),
            async |plan| self.ask(v1::CreateStandbyRequest { restore: restore(plan) }).map(drop),
        ))
        .unwrap();
    }

    /// Returns the backups that the standbys were promoted to.
    fn promote(&self, wish: promote::Wish<'_>) -> Result<Vec<String>, Stop> {
        let all = self.ask(v1::ListStandbysRequest {})?.standbys;
        let promote = async |request| self.ask(request).map(drop);
        let mut ended = run(promote::carry_out(self, &all, &wish, async |_| Ok(self.list()), promote))?;
        let backups = ended.promoted.into_iter().map(|choice| choice.point.backup.unwrap().name).collect();
        ended.failures.pop().map_or(Ok(backups), |(_, stop)| Err(stop))
    }
}

#[test]
fn restores_bring_back_the_newest_whole_data_and_a_group_at_one_instant() {
    let mut outcomes = BTreeSet::new();
    for seed in 0..SEEDS {
        let mut operator = Operator::new(seed, 3);
        operator.lose_objects();
        let site = operator.site.get_mut();
        call(site, v1::DeletePolicyRequest { name: "hourly".into() }).unwrap();
        stall_fills(site, true);
        for name in GROUP {
            delete(&mut site.fleet, name);
        }
        site.until(&[0], false, |site| {
            GROUP.iter().all(|name| site.fleet.state().volume_named(name).is_none())
        });

        let mut listed = operator.list();
        let ended = run(one::carry_out(
            &operator,
            &mut listed,
            ("db", "latest"),
            IfDamaged::PassOver,
            async |series, backup, _| operator.ask(operator.restoring("alone", series, backup)),
        ));
        assert_eq!(operator.source_of("alone"), operator.last_whole(&["db"]), "seed {seed}: {ended:?}");

        let together = operator.last_whole(&GROUP);
        let obstacles = operator.restore_all(&all::Wish::default());
        assert_eq!(
            GROUP.map(|name| operator.source_of(name)),
            GROUP.map(|_| together.clone()),
            "seed {seed}"
        );
        assert_eq!(obstacles.is_empty(), together.is_some(), "seed {seed}");
        // What was restored stays as it is.
        operator.restore_all(&all::Wish { ignore_groups: true, ..Default::default() });
        for name in GROUP {
            assert_eq!(
                operator.source_of(name),
                together.clone().or(operator.last_whole(&[name])),
                "seed {seed}"
            );
        }
        outcomes.insert(together);
    }
    assert!(outcomes.len() > 2 && outcomes.contains(&None), "{outcomes:?}");
}

#[test]
fn the_standbys_of_a_group_begin_at_its_newest_whole_instant() {
    for seed in 0..SEEDS {
        let mut operator = Operator::new(seed, 3);
        operator.lose_objects();
        stall_fills(operator.site.get_mut(), true);
        operator.follow_all();
        for (name, standby) in GROUP.into_iter().zip(STANDBYS) {
            let expected = operator.last_whole(&GROUP).or(operator.last_whole(&[name]));
            assert_eq!(operator.source_of(standby), expected, "seed {seed}");
        }
    }
}

#[test]
fn a_group_is_promoted_only_by_force_and_to_the_newest_instant_that_is_whole_or_copied() {
    let mut outcomes = BTreeSet::new();
    for seed in 0..SEEDS {
        let mut operator = Operator::new(seed, 1);
        operator.follow_all();
        let site = operator.site.get_mut();
        site.until(&[0], false, |site| {
            STANDBYS.iter().all(|name| named(&site.fleet, name).standby.unwrap().round.is_none())
        });
        let slow = site.random.pick(&[&STANDBYS[..1], &STANDBYS[1..], &STANDBYS]);
        slow_down(site, slow);
        (0..2).for_each(|_| after_hours(site, 1));
        operator.lose_objects();
        for status in operator.ask(v1::ListStandbysRequest {}).unwrap().standbys {
            for copied in
                status.fallback.into_iter().chain(status.earlier).filter_map(|point| point.backup?.id)
            {
                operator.torn.retain(|id| id.number != copied.number);
            }
        }
        let forced = promote::Wish { force: true, ..Default::default() };
        let one = promote::Wish { names: &[STANDBYS[0].to_owned()], ..forced };
        assert_eq!(operator.promote(promote::Wish::default()), Err(Stop::Asked(Obstacle::NotFinal)));
        assert_eq!(operator.promote(one), Err(Stop::Asked(Obstacle::Group)));
        let expected = operator.last_whole(&GROUP).unwrap();
        assert_eq!(operator.promote(forced), Ok(vec![expected.clone(); 2]), "seed {seed}");
        assert_eq!(operator.site.get_mut().fleet.state().standbys().count(), 0);
        outcomes.insert(expected);
    }
    assert!(outcomes.len() > 2, "{outcomes:?}");
}
