//! What the managers do for drills: their schedule, their results, and their volumes.

use crate::backup_policies::{after_hours, assert_no_problem, on_monday, to_main};
use crate::lineage::*;
use crate::movers::Site;
use crate::policies::{hourly, set};
use crate::restores::{pinning, pins, to_new, with_backup};
use crate::*;
use quoin_cluster::backups::Task;
use quoin_cluster::rules::TEMPORARY_LABEL;

const DAY_SECONDS: u64 = 86_400;

fn asking() -> v1::ListDueDrillsRequest {
    v1::ListDueDrillsRequest { policy: "hourly".to_owned() }
}

fn due(site: &mut Site) -> Vec<v1::SeriesRef> {
    site.fleet.call(asking()).unwrap().series
}

/// With a daily drill that is due, and the request that says that it has passed.
fn with_policy() -> (Site, v1::RecordDrillRequest) {
    let mut site = on_monday();
    set(&mut site.fleet, v1::Policy { drill_every_seconds: Some(DAY_SECONDS), ..to_main(2) });
    assert_eq!(due(&mut site), [], "there is no backup yet");
    after_hours(&mut site, 0);
    let series = due(&mut site).pop();
    (site, v1::RecordDrillRequest { series, backup: "b".to_owned(), is_newest: true, ..Default::default() })
}

#[test]
fn a_drill_is_due_a_little_early_and_late_unless_one_of_the_newest_backup_passes() {
    let (mut site, passed) = with_policy();
    site.fleet.call(passed.clone()).unwrap();
    next_leader(&mut site.fleet);
    after_hours(&mut site, 21);
    assert_eq!(due(&mut site), []);
    after_hours(&mut site, 2);
    assert_eq!(due(&mut site).len(), 1);
    assert_no_problem(&site);

    // The movers' checks have passed meanwhile, and so do drills of other backups.
    after_hours(&mut site, 26);
    let mut foreign = passed.clone();
    foreign.series.as_mut().unwrap().cluster_id = vec![9; 16];
    site.fleet.call(foreign).unwrap();
    site.fleet.call(v1::RecordDrillRequest { is_newest: false, ..passed.clone() }).unwrap();
    assert_says(&site.fleet, "the drill of the backups of db is overdue");
    site.fleet.call(passed).unwrap();
    assert_no_problem(&site);

    set(&mut site.fleet, to_main(2));
    after_hours(&mut site, 72);
    assert_no_problem(&site);
    assert_eq!(refusal(&mut site.fleet, asking()), "no_drills");
    for (every, policy) in [(DAY_SECONDS, hourly(1)), (0, to_main(1)), (u64::MAX, to_main(1))] {
        let policy = Some(v1::Policy { drill_every_seconds: Some(every), ..policy });
        assert_eq!(refusal(&mut site.fleet, v1::SetPolicyRequest { policy }), "invalid");
    }
}

#[test]
fn a_failure_shows_until_a_drill_passes_or_the_volume_goes_and_damage_begins_one_check() {
    let (mut site, passed) = with_policy();
    let failed = |trouble: &str| v1::RecordDrillRequest { trouble: trouble.to_owned(), ..passed.clone() };
    for trouble in ["two\nlines", &"long".repeat(300)] {
        assert_eq!(site.fleet.call(failed(trouble)).unwrap_err().code, "invalid");
    }
    site.fleet.call(passed.clone()).unwrap();
    site.fleet.call(failed("no key")).unwrap();
    assert_eq!((due(&mut site).len(), site.fleet.state().backups().pending().len()), (1, 0));
    after_hours(&mut site, 1);
    assert_says(&site.fleet, "the drill of backup db@b in repository main has failed: no key");
    let stored = site.fleet.state().encode();
    assert_eq!(quoin_cluster::State::decode(&stored).unwrap().backups(), site.fleet.state().backups());
    site.fleet.call(passed.clone()).unwrap();
    assert_no_problem(&site);

    for _ in 0..2 {
        site.fleet.call(v1::RecordDrillRequest { found_damage: true, ..failed("lost") }).unwrap();
    }
    let tasks: Vec<_> = site.fleet.state().backups().pending().map(|job| job.task.clone()).collect();
    assert_eq!(tasks, [Task::Check { per_million: 1_000_000 }]);
    delete(&mut site.fleet, "db");
    after_hours(&mut site, 0);
    assert_no_problem(&site);
}

#[test]
pub(crate) fn a_drills_volume_is_not_filled_has_none_of_the_backups_labels_and_goes_with_its_pin_when_it_is_left()
 {
    let mut site = with_backup(1);
    let mut request = to_new(&site, "drill");
    request.volume.as_mut().unwrap().labels = [(TEMPORARY_LABEL.into(), "true".into())].into();
    let volume = pinning(&mut site, request).unwrap();
    assert_eq!((volume.temporary, volume.fill, volume.labels.len()), (true, None, 1));
    let mut exists_after = |time| {
        let end = site.fleet.managers.now() + time;
        site.until(&[0], false, |site| site.fleet.managers.now() >= end);
        site.fleet.state().volume_named("drill").is_some()
    };
    assert_eq!([9, 4].map(|minutes| exists_after(minutes * MINUTE)), [true, false]);
    assert_eq!(pins(&mut site), []);
}
