//! Policies that make backups. The tests move the wall clocks instead of waiting for hours.

use crate::lineage::*;
use crate::movers::Site;
use crate::policies::{HOUR_MS, MONDAY_MS, hourly, move_clocks, set, status};
use crate::*;
use quoin_backup::{Backup, Series};
use quoin_cluster::backups::{JOBS_MAX, JobStage, RepositoryId, Task};
use quoin_cluster::commands::BeginBackupJob;

/// With one mover.
pub(crate) fn on_monday() -> Site {
    let mut site = Site::new(1, 1, 60 * MINUTE);
    site.fleet.managers.network.wall_clocks = (1..=3).map(|machine| (machine, MONDAY_MS)).collect();
    site
}

pub(crate) fn to_main(last: u32) -> v1::Policy {
    v1::Policy { repository: Some("main".to_owned()), ..hourly(last) }
}

/// Lets the mover report for so long, and also work unless it is `idle`.
pub(crate) fn pass(site: &mut Site, time: Duration, idle: bool) {
    let end = site.fleet.managers.now() + time;
    site.until(&[0], idle, |site| site.fleet.managers.now() >= end);
}

/// Moves the clocks, and lets the mover do all that is due then.
pub(crate) fn after_hours(site: &mut Site, hours: i64) {
    move_clocks(&mut site.fleet, hours * HOUR_MS);
    pass(site, 15 * SECOND, false);
    site.until(&[0], false, |site| site.fleet.state().backups().pending().len() == 0);
}

/// Like [`after_hours`], but that time really passes.
pub(crate) fn hours_later(site: &mut Site, hours: u32) {
    site.fleet.managers.suspend(hours * 60 * MINUTE);
    after_hours(site, 0);
}

pub(crate) fn objects(site: &Site, folder: &str) -> Vec<String> {
    site.objects.objects.keys().filter(|name| name.starts_with(folder)).cloned().collect()
}

#[track_caller]
pub(crate) fn assert_no_problem(site: &Site) {
    assert_eq!(site.fleet.status(true).problems, [""; 0]);
}

/// Their names without the minutes, which depend on how long the test has run.
fn hours(site: &mut Site) -> Vec<String> {
    site.names().iter().map(|name| name.chars().take("hourly-20270104-00".len()).collect()).collect()
}

#[test]
fn a_policy_rotates_its_own_backups_frees_their_space_and_keeps_no_snapshots() {
    let mut site = on_monday();
    // What it has taken before it made backups is no longer its business.
    set(&mut site.fleet, hourly(1));
    after_hours(&mut site, 0);
    let snapshots = everything(&site.fleet);
    assert_eq!(snapshots.len(), 3);
    site.back_up("db", "mine");
    set(&mut site.fleet, to_main(2));
    for _ in 0..4 {
        after_hours(&mut site, 1);
        next_leader(&mut site.fleet);
    }
    assert_eq!(hours(&mut site), ["hourly-20270104-03", "hourly-20270104-04", "mine"]);
    assert_eq!(everything(&site.fleet), snapshots);
    assert!(objects(&site, "manifests/").len() <= 4, "at most the last one to expire waits for a collection");

    // A wrong clock costs two backups at most, and a run that was missed is made up once.
    set(&mut site.fleet, to_main(9));
    (0..2).for_each(|_| after_hours(&mut site, 1));
    let keep = Some(v1::Keep { within_seconds: 86_400, ..Default::default() });
    set(&mut site.fleet, v1::Policy { keep, ..to_main(0) });
    after_hours(&mut site, 48);
    assert_eq!(hours(&mut site), ["hourly-20270104-05", "hourly-20270104-06", "hourly-20270106-06", "mine"]);

    site.fleet.call(v1::DeletePolicyRequest { name: "hourly".to_owned() }).unwrap();
    after_hours(&mut site, 2);
    assert_eq!(["heads/", "manifests/", "data/"].map(|folder| objects(&site, folder).len()), [1, 4, 4]);
    assert_no_problem(&site);
    let stored = site.fleet.state().encode();
    assert_eq!(quoin_cluster::State::decode(&stored).unwrap().backups(), site.fleet.state().backups());
}

#[test]
fn the_backups_of_a_group_show_one_instant_and_policies_do_not_prune_each_others() {
    let mut site = on_monday();
    create(&mut site.fleet, "db-log", 3, None).unwrap();
    set(&mut site.fleet, v1::Policy { group: true, ..to_main(1) });
    set(&mut site.fleet, v1::Policy { name: "other".to_owned(), ..to_main(2) });
    (0..3).for_each(|_| after_hours(&mut site, 1));
    let volumes = ["db", "db-log"].map(|name| named(&site.fleet, name).id);
    let [one, other]: [Backup; 2] = volumes.map(|volume| {
        site.series.volume = volume;
        assert_eq!(hours(&mut site).len(), 3);
        let mut all = site.head().1.backups;
        all.retain(|backup| backup.about.group.is_some());
        assert_eq!((all.len(), all[0].about.policy.as_deref()), (1, Some("hourly")));
        all.remove(0)
    });
    assert_eq!(one.about.group.as_ref().unwrap().volumes, volumes.map(|volume| volume.0));
    assert_eq!(
        (one.about.group, one.about.created_unix_ms),
        (other.about.group, other.about.created_unix_ms)
    );
    assert_eq!(everything(&site.fleet), ["db", "db@monday", "db-log"]);
}

#[test]
fn runs_are_skipped_while_the_last_one_lasts_or_no_mover_is_there_and_that_is_late() {
    let mut site = on_monday();
    set(&mut site.fleet, to_main(9));
    after_hours(&mut site, 0);
    move_clocks(&mut site.fleet, HOUR_MS);
    pass(&mut site, MINUTE, true);
    move_clocks(&mut site.fleet, HOUR_MS / 2);
    pass(&mut site, 5 * SECOND, true);
    assert_eq!(status(&mut site.fleet).late, 0, "an upload may take its time");
    move_clocks(&mut site.fleet, 3 * HOUR_MS / 2);
    pass(&mut site, 15 * SECOND, true);
    assert_says(&site.fleet, "policy hourly is late for volume db: its last backup is not complete");
    assert!(
        status(&mut site.fleet).age_seconds > 3 * 3600 && last_event(&site.fleet, "policy_late").is_some()
    );
    let makes = |task: &Task| matches!(task, Task::BackUp { .. });
    assert_eq!(site.fleet.state().backups().pending().filter(|job| makes(&job.task)).count(), 1);
    after_hours(&mut site, 0);
    assert_eq!(hours(&mut site), ["hourly-20270104-00", "hourly-20270104-01", "hourly-20270104-03"]);
    assert_no_problem(&site);

    site.fleet.run(10 * SECOND);
    move_clocks(&mut site.fleet, 2 * HOUR_MS);
    site.fleet.run(MINUTE);
    assert_says(&site.fleet, "policy hourly is late for volume db: no mover can use");
    assert_eq!(everything(&site.fleet), ["db", "db@monday"]);
    after_hours(&mut site, 0);
    assert_eq!(site.names().len(), 4);
}

#[test]
fn a_run_whose_job_has_come_to_nothing_is_repeated_under_another_name() {
    let mut site = on_monday();
    set(&mut site.fleet, to_main(9));
    site.until(&[0], true, |site| site.is_busy(0));
    // The head is written, but the managers never hear of it.
    site.work(0, usize::MAX, false);
    let id = site.fleet.state().backups().pending().next().unwrap().id;
    site.fleet.call(v1::CancelBackupJobRequest { id }).unwrap();
    after_hours(&mut site, 0);
    assert_eq!(hours(&mut site), ["hourly-20270104-00"; 2]);
    assert_eq!(last_event(&site.fleet, "backup_failed"), None);
}

#[test]
fn checks_find_damage_and_the_next_backup_follows_at_once_and_is_sound() {
    let mut site = on_monday();
    let weekly = v1::Policy { every_seconds: 7 * 86_400, ..to_main(1) };
    set(&mut site.fleet, weekly.clone());
    after_hours(&mut site, 0);
    let (first, pack) = (site.names(), objects(&site, "data/").remove(0));
    let mut bytes = site.objects.objects[&pack].to_vec();
    bytes[20] ^= 1;
    site.objects.objects.insert(pack.clone(), bytes.into());
    after_hours(&mut site, 25);
    assert_no_problem(&site);

    let check = Some(v1::Sampling { every_seconds: 3600, per_million: 1_000_000 });
    assert_eq!(
        refusal(&mut site.fleet, v1::SetPolicyRequest { policy: Some(v1::Policy { check, ..hourly(1) }) }),
        "invalid"
    );
    set(&mut site.fleet, v1::Policy { check, ..weekly.clone() });
    after_hours(&mut site, 0);
    let found = format!("in backup {}, the object {pack} is damaged", first[0]);
    assert!(last_event(&site.fleet, "series_damaged").unwrap().contains(&found));
    after_hours(&mut site, 0);
    assert!(site.names().len() == 1 && site.names() != first);
    after_hours(&mut site, 2);
    assert_no_problem(&site);

    // A missing pack is found without samples.
    set(&mut site.fleet, weekly);
    site.objects.objects.retain(|name, _| !name.starts_with("data/"));
    after_hours(&mut site, 25);
    assert!(last_event(&site.fleet, "series_damaged").unwrap().ends_with("is missing"));
    assert!(site.names()[0].starts_with("hourly-20270106"));

    after_hours(&mut site, 25);
    site.fleet.run(10 * SECOND);
    move_clocks(&mut site.fleet, 49 * HOUR_MS);
    site.fleet.run(5 * SECOND);
    assert_says(&site.fleet, "the check of the backups of db in repository main is overdue");
}

#[test]
fn a_volume_whose_backups_keep_failing_does_not_cost_its_group_the_history() {
    for runs_before in [0, 2] {
        let (mut site, policy) = (on_monday(), v1::Policy { group: true, ..to_main(2) });
        create(&mut site.fleet, "db-log", 3, None).unwrap();
        let job = site.back_up("db-log", "mine");
        site.finish(&[0], job);
        for hours in 0..runs_before {
            set(&mut site.fleet, policy.clone());
            after_hours(&mut site, hours);
        }
        let log = Series { volume: named(&site.fleet, "db-log").id, ..site.series };
        let (before, head) = (site.names(), objects(&site, &format!("heads/{log}/")).pop().unwrap());
        let intact = site.objects.objects.insert(head.clone(), Default::default()).unwrap();

        move_clocks(&mut site.fleet, HOUR_MS);
        set(&mut site.fleet, policy);
        pass(&mut site, MINUTE, false);
        let names = site.names();
        assert!(names.starts_with(&before) && names.len() == before.len() + 2, "{before:?} became {names:?}");
        after_hours(&mut site, 1);
        assert_eq!(site.names().len(), before.len() + 3);
        move_clocks(&mut site.fleet, HOUR_MS / 4);
        pass(&mut site, 5 * SECOND, false);
        assert_says(&site.fleet, "a backup in its group keeps failing");
        assert!(status(&mut site.fleet).age_seconds > 3600);

        site.objects.objects.insert(head, intact);
        pass(&mut site, 30 * SECOND, false);
        after_hours(&mut site, 1);
        assert_eq!(site.names().len(), before.len() + 2, "one was made, and two have expired");
        assert_no_problem(&site);
    }
}

#[test]
fn a_policy_continues_at_once_in_a_repository_that_replaces_a_lost_one() {
    for has_job in [false, true] {
        let mut site = on_monday();
        set(&mut site.fleet, to_main(9));
        after_hours(&mut site, 0);
        if has_job {
            move_clocks(&mut site.fleet, HOUR_MS);
            site.until(&[0], true, |site| named(&site.fleet, "db").is_taking());
        }
        site.movers[0].core.on_opened("main", Err("the bucket is gone".to_owned()));
        pass(&mut site, 2 * MINUTE, false);
        assert_eq!(site.fleet.state().backups().pending().any(|job| job.task.snapshot().is_some()), has_job);

        site.replace_repository();
        site.until(&[0], false, |site| !objects(site, "heads/").is_empty());
        after_hours(&mut site, 0);
        assert_eq!(site.names().len(), 1);
        assert_eq!(everything(&site.fleet), ["db", "db@monday"]);
        assert_no_problem(&site);
    }
}

#[test]
fn the_jobs_of_a_lost_repository_do_not_hold_up_the_policies_of_another() {
    let mut site = on_monday();
    let stranded = BeginBackupJob {
        repository_id: RepositoryId([9; 16]),
        repository: "lost".to_owned(),
        volume_id: site.series.volume,
        volume: "db".to_owned(),
        task: Task::Collect,
    };
    // So many jobs in a repository that works would stop all policies.
    let count = JOBS_MAX / 4;
    for _ in 0..count {
        site.fleet.managers.request(Request::Propose(stranded.clone().into()));
        site.fleet.managers.network.deliver_all();
    }
    site.fleet.until(MINUTE, |fleet| fleet.state().backups().pending().len() == count);
    site.report(0);
    set(&mut site.fleet, to_main(9));
    site.until(&[0], false, |site| !objects(site, "heads/").is_empty());
    assert_eq!(site.fleet.state().backups().pending().filter(|job| job.repository == "lost").count(), count);
}

#[test]
pub(crate) fn only_a_person_gives_up_the_backup_of_a_deleted_volume_to_a_replaced_repository() {
    let mut site = on_monday();
    create(&mut site.fleet, "log", 3, None).unwrap();
    site.report(0);
    let [of_deleted, of_living] = ["db", "log"].map(|volume| site.back_up(volume, "last"));
    // The mover is silent while the snapshots are taken.
    site.fleet.run(20 * SECOND);
    delete(&mut site.fleet, "db");
    site.replace_repository();
    assert_eq!(site.finish(&[0], of_living).stage, JobStage::Failed);
    pass(&mut site, 10 * SECOND, false);
    assert_eq!(site.job(of_deleted).stage, JobStage::Pending);
    assert_eq!(everything(&site.fleet), ["db~", "db~@backup~", "log"]);
    assert_says(&site.fleet, &format!("`quoin backup cancel {of_deleted}` gives it up"));

    site.fleet.call(v1::CancelBackupJobRequest { id: of_deleted }).unwrap();
    assert_eq!(everything(&site.fleet), ["log"]);
}

#[test]
fn a_new_volume_waits_an_hour_for_its_first_backup_and_not_a_day_for_its_second() {
    let mut site = on_monday();
    let nightly = v1::Policy { every_seconds: 86_400, prefix: Some("pvc-".to_owned()), ..to_main(9) };
    set(&mut site.fleet, nightly.clone());
    pass(&mut site, SECOND, false);
    for name in ["pvc-brief", "pvc-db"] {
        create(&mut site.fleet, name, 3, None).unwrap();
    }
    move_clocks(&mut site.fleet, HOUR_MS / 2);
    pass(&mut site, MINUTE, false);
    assert_eq!(objects(&site, "heads/"), [""; 0]);
    assert_no_problem(&site);
    delete(&mut site.fleet, "pvc-brief");

    site.series.volume = named(&site.fleet, "pvc-db").id;
    (0..5).for_each(|_| after_hours(&mut site, 1));
    assert_eq!(hours(&mut site), ["hourly-20270104-01", "hourly-20270104-02", "hourly-20270104-04"]);

    set(&mut site.fleet, v1::Policy { first_after_seconds: Some(0), ..nightly });
    create(&mut site.fleet, "pvc-urgent", 3, None).unwrap();
    site.series.volume = named(&site.fleet, "pvc-urgent").id;
    after_hours(&mut site, 0);
    assert_eq!(hours(&mut site), ["hourly-20270104-05"]);
}
