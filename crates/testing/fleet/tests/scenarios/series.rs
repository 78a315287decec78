//! Collections (rules B2, B3), and what operators do to a whole series of backups.

use crate::backup_policies::{after_hours, assert_no_problem, objects, on_monday, to_main};
use crate::lineage::*;
use crate::movers::Site;
use crate::policies::{HOUR_MS, move_clocks, set};
use crate::*;
use quoin_backup::{Image, JobId, Notice, Order, Pin, PinId, announce, edit, pin, unpin};
use quoin_cluster::backups::{Job, JobStage};
use quoin_mover::{Mover, Profile};
use quoin_types::{ClusterId, InstanceId, VolumeId};

fn with_backups(names: &[&str]) -> Site {
    let mut site = on_monday();
    for name in names {
        let job = site.back_up("db", name);
        site.finish(&[0], job);
    }
    site
}

fn named_series(site: &Site) -> Option<v1::SeriesRef> {
    let (cluster_id, volume_id) = (site.series.cluster.0.to_vec(), site.series.volume.0);
    Some(v1::SeriesRef { repository: String::new(), cluster_id, volume_id, volume: "db".to_owned() })
}

/// Waits for a job, and for those that follow it.
fn complete(site: &mut Site, begun: Result<v1::BackupJobStatus, Refused>) -> Job {
    let job = site.finish(&[0], begun.unwrap().job.unwrap().id);
    after_hours(site, 0);
    job
}

fn delete_backup(site: &mut Site, name: &str) -> Job {
    let request = site.deleting(name);
    let begun = site.fleet.call(request);
    complete(site, begun)
}

fn delete_series(site: &mut Site) -> JobStage {
    let series = named_series(site);
    let begun = site.fleet.call(v1::DeleteSeriesRequest { series });
    complete(site, begun).stage
}

pub(crate) fn pin_first(site: &mut Site) -> PinId {
    let backup = site.head().1.backups.remove(0);
    let content = Pin { owner: "somebody".to_owned(), created_unix_ms: 1, backup };
    site.operate(async |repository, series| pin(repository, series, &content, [5; 16]).await.unwrap())
}

#[test]
fn pins_and_notices_that_cannot_be_read_do_not_hide_the_backups() {
    let mut site = with_backups(&["a"]);
    let id = pin_first(&mut site);
    let notice = Notice { series: site.series.to_string(), volume: "db".to_owned(), created_unix_ms: 1 };
    site.operate(async |repository, series| announce(repository, series, id, &notice).await.unwrap());
    let folder = format!("pins/{}", site.series);

    let listed = site.list_without("promotions/").unwrap().remove(0);
    assert_eq!((listed.backups.len(), listed.notices), (1, vec![(id, None)]));
    let listed = site.list_without(&format!("{folder}/")).unwrap().remove(0);
    assert_eq!((listed.backups.len(), listed.pins), (1, vec![(id, None)]));
    let listed = site.list_without(&folder).unwrap().remove(0);
    assert_eq!((listed.backups.len(), listed.pins.len()), (1, 0));
    assert!(listed.stray_pin.unwrap().starts_with(&folder));
    assert!(site.list_without("").is_err());
}

#[test]
pub(crate) fn a_deletion_frees_space_at_once_unless_the_collection_is_blocked() {
    let mut site = with_backups(&["a", "b", "c"]);
    delete_backup(&mut site, "a");
    assert_eq!((site.names().len(), objects(&site, "data/").len()), (2, 2));

    let stray = format!("pins/{}/stray", site.series);
    site.objects.objects.insert(stray.clone(), Default::default());
    assert_eq!(delete_backup(&mut site, "b").stage, JobStage::Done);
    assert_eq!(objects(&site, "data/").len(), 2);
    assert_says(
        &site.fleet,
        "the collection of unused data in the backups of db in repository main has failed",
    );
    site.objects.objects.remove(&stray);
    after_hours(&mut site, 25);
    assert_eq!((site.names(), objects(&site, "data/").len()), (vec!["c".to_owned()], 1));
    assert_no_problem(&site);
}

#[test]
pub(crate) fn the_series_of_a_deleted_volume_goes_except_for_what_is_pinned_and_is_then_forgotten() {
    let mut site = with_backups(&["a", "b"]);
    let (id, series) = (pin_first(&mut site), named_series(&site));
    assert_eq!(refusal(&mut site.fleet, v1::DeleteSeriesRequest { series }), "series_in_use");
    assert_eq!(refusal(&mut site.fleet, v1::DeleteSeriesRequest { series: None }), "invalid");
    delete(&mut site.fleet, "db");
    after_hours(&mut site, 25);
    assert_eq!(site.names(), ["a", "b"]);

    assert_eq!(delete_series(&mut site), JobStage::Done);
    assert_eq!((site.names().len(), objects(&site, "data/").len()), (0, 1));
    site.operate(async |repository, series| {
        Image::open(repository, series, id.backup, 0).await.unwrap().read(0..4096).await.unwrap();
        unpin(repository, series, id).await.unwrap();
    });
    after_hours(&mut site, 25);
    assert_eq!(
        ["data/", "index/", "manifests/", "heads/"].map(|folder| objects(&site, folder).len()),
        [0, 0, 0, 1]
    );
    assert_eq!(site.fleet.state().backups().records_from(VolumeId(0)).count(), 0);
    let backups = site.fleet.state().backups().clone();
    assert_eq!(backups.accepted(backups.ended().next().unwrap().series()), None);
}

#[test]
fn the_series_of_a_dead_cluster_goes_without_touching_that_of_the_volume_with_the_same_id() {
    let mut site = with_backups(&["a"]);
    let (own, before) = (site.series, (site.objects.objects.clone(), site.fleet.state().backups().clone()));
    site.series.cluster = ClusterId([9; 16]);
    let last = JobId { number: 1 << 40, random: [7; 16] };
    site.operate(async |repository, series| {
        edit(repository, Order { series, job: last, accepted: None }, |_| {}).await.unwrap();
    });
    let pack = objects(&site, "data/")[0].replace(&own.to_string(), &site.series.to_string());
    site.objects.objects.insert(pack, Default::default());
    let series = named_series(&site);
    assert_eq!(refusal(&mut site.fleet, v1::RepairSeriesRequest { series }), "backup_of_other_cluster");

    assert_eq!(delete_series(&mut site), JobStage::Done);
    assert!(site.head().0.number > last.number);
    site.objects.objects.retain(|name, _| !name.starts_with(&format!("heads/{}", site.series)));
    assert_eq!(site.objects.objects, before.0);
    let record = before.1.records_of(own.volume).next().unwrap();
    assert_eq!(site.fleet.state().backups().accepted(record.series()), before.1.accepted(record.series()));
}

#[test]
pub(crate) fn a_head_that_is_lost_or_damaged_stops_all_jobs_until_it_is_repaired() {
    for is_lost in [true, false] {
        let mut site = with_backups(&["a", "b", "c"]);
        let (highest, pack) = (objects(&site, "heads/").pop().unwrap(), objects(&site, "data/").remove(0));
        site.objects.objects.remove(&pack);
        match is_lost {
            true => site.objects.objects.remove(&highest),
            false => site.objects.objects.insert(highest, Default::default()),
        };
        let job = site.back_up("db", "d");
        assert_eq!(site.finish(&[0], job).stage, JobStage::Failed);
        assert_says(&site.fleet, "or run `quoin backup repair`");
        let before = site.objects.objects.clone();
        after_hours(&mut site, 25);
        assert_eq!(site.objects.objects, before);

        let series = named_series(&site);
        let begun = site.fleet.call(v1::RepairSeriesRequest { series });
        assert_eq!(complete(&mut site, begun).stage, JobStage::Done);
        let states: Vec<_> =
            site.head().1.backups.into_iter().map(|one| (one.about.name, one.is_damaged)).collect();
        assert_eq!(states, [("a".into(), true), ("b".into(), false), ("c".into(), false)]);
        site.back_up("db", "d");
        delete_backup(&mut site, "a");
        assert_eq!(site.names(), ["b", "c", "d"]);
        assert_no_problem(&site);
    }
}

#[test]
fn the_daily_check_notices_what_an_older_backup_has_lost_and_a_repair_that_it_is_back() {
    let mut site = with_backups(&["a", "b", "c"]);
    let marks = |site: &mut Site| Vec::from_iter(site.head().1.backups.iter().map(|one| one.is_damaged));
    let pack = objects(&site, "data/").remove(0);
    let content = site.objects.objects.remove(&pack).unwrap();
    after_hours(&mut site, 25);
    assert_says(&site.fleet, &format!("is damaged: in backup a, the object {pack} is missing"));
    assert_eq!(marks(&mut site), [true, false, false]);

    site.objects.objects.insert(pack, content);
    let series = named_series(&site);
    let begun = site.fleet.call(v1::RepairSeriesRequest { series });
    complete(&mut site, begun);
    assert_eq!(marks(&mut site), [false; 3]);
    assert_no_problem(&site);
}

#[test]
fn what_a_cancelled_backup_has_uploaded_is_collected_even_if_no_other_follows() {
    for names in [&[][..], &["a"]] {
        let mut site = with_backups(names);
        let (before, id) = (objects(&site, "data/"), site.back_up("db", "cancelled"));
        site.until(&[0], true, |site| site.is_busy(0));
        while objects(&site, "data/") == before {
            site.work(0, 1, false);
        }
        site.fleet.call(v1::CancelBackupJobRequest { id }).unwrap();
        after_hours(&mut site, 25);
        assert_eq!(objects(&site, "data/"), before);
        assert_eq!(site.names(), names);
        assert_no_problem(&site);
    }
}

#[test]
fn a_long_backup_does_not_hold_up_the_upkeep_of_other_volumes() {
    let mut site = with_backups(&["a"]);
    create(&mut site.fleet, "other", 3, None).unwrap();
    let job = site.back_up("other", "a");
    site.finish(&[0], job);
    let long = site.back_up("db", "long");
    site.until(&[0], true, |site| site.is_busy(0));
    move_clocks(&mut site.fleet, 25 * HOUR_MS);
    site.until(&[0], true, |site| site.fleet.state().backups().pending().any(|job| job.volume == "other"));
    assert_eq!(site.job(long).failures, 0);
}

#[test]
fn the_checks_in_a_repository_that_is_no_longer_used_are_not_overdue() {
    let mut site = with_backups(&["a"]);
    let (name, address, instance) = ("mover-0".to_owned(), "mover-0:1".to_owned(), InstanceId([9; 16]));
    let profile = Profile { name, address, instance, jobs_max: 2, wrap_up_after: MINUTE };
    site.movers[0].core = Mover::new(profile, ["new".to_owned()]);
    after_hours(&mut site, 0);
    after_hours(&mut site, 49);
    assert_no_problem(&site);

    set(&mut site.fleet, v1::Policy { prefix: None, ..to_main(1) });
    after_hours(&mut site, 0);
    assert_says(&site.fleet, "the check of the backups of db in repository main is overdue");
}
