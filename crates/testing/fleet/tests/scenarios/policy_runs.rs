//! Runs of a policy beside its schedule: those that somebody asks for, and the last backups of deleted claims (rule B14).

use crate::backup_policies::{after_hours, hours_later, on_monday, pass, to_main};
use crate::bin::to_bin;
use crate::lineage::*;
use crate::movers::Site;
use crate::policies::{MONDAY_MS, hourly, set};
use crate::*;
use quoin_cluster::claims::{BORN_LABEL, CLAIM_LABEL, FOLLOWED_LABEL, NAMESPACE_LABEL, RETURNS_LABEL};

/// Returns how many volumes are done, and why others have failed.
fn run(site: &mut Site) -> (u64, Vec<String>) {
    let name = "hourly".to_owned();
    let run = Some(site.fleet.call(v1::RunPolicyRequest { name: name.clone() }).unwrap());
    next_leader(&mut site.fleet);
    for _ in 0..120 {
        let status = site.fleet.call(v1::GetPolicyRunRequest { name: name.clone(), run }).unwrap();
        if status.done + status.failed == status.volumes {
            return (status.done, status.first_failed.into_iter().map(|one| one.detail).collect());
        }
        pass(site, SECOND, false);
    }
    panic!("{:#?}", site.fleet.status(true).problems);
}

fn claim(site: &mut Site, volume: &str, more: &[(&str, &str)]) {
    let own = [(NAMESPACE_LABEL, "shop"), (CLAIM_LABEL, "db")];
    let labels = own.iter().chain(more).map(|(key, value)| (key.to_string(), value.to_string())).collect();
    let request = v1::CreateVolumeRequest {
        name: volume.to_owned(),
        size_bytes: 3 << 16,
        labels,
        ..Default::default()
    };
    site.series.volume.0 = site.fleet.call(request).unwrap().id;
    rest(&mut site.fleet);
}

fn nightly(site: &mut Site) {
    set(&mut site.fleet, v1::Policy { every_seconds: 86_400, prefix: Some("pvc-".to_owned()), ..to_main(9) });
    after_hours(site, 3);
}

#[test]
fn a_run_makes_new_snapshots_or_backups_also_of_young_and_unused_volumes() {
    let mut site = on_monday();
    set(&mut site.fleet, hourly(9));
    after_hours(&mut site, 0);
    let before = everything(&site.fleet).len();
    assert_eq!((run(&mut site), everything(&site.fleet).len()), ((1, vec![]), before + 1));

    set(&mut site.fleet, to_main(9));
    after_hours(&mut site, 0);
    create(&mut site.fleet, "db-new", 3, None).unwrap();
    for backups in [2, 3] {
        assert_eq!((run(&mut site), site.names().len()), ((2, vec![]), backups));
    }
    after_hours(&mut site, 0);
    assert_eq!(site.names().len(), 3, "a request is good for one run");
}

#[test]
fn a_run_reports_a_backup_that_fails_and_is_refused_without_a_mover() {
    let mut site = on_monday();
    set(&mut site.fleet, to_main(9));
    after_hours(&mut site, 0);
    site.movers[0].is_read_only = true;
    site.movers[0].core.on_write_trial("main", v1::WriteTrial { trouble: "no".to_owned(), is_denied: true });
    let (done, failures) = run(&mut site);
    assert!(done == 0 && failures[0].starts_with("its backup has failed"), "{failures:?}");
    site.movers[0].is_read_only = false;
    assert_eq!(run(&mut site), (1, vec![]));
    site.fleet.run(MINUTE);
    assert!(site.fleet.call(v1::RunPolicyRequest { name: "hourly".to_owned() }).is_err());
}

#[test]
fn a_returned_volume_is_as_old_as_its_first_life() {
    let mut site = on_monday();
    nightly(&mut site);
    let born = (MONDAY_MS + 3_600_000).to_string();
    for (volume, labels, backups) in
        [("pvc-new", &[][..], 0), ("pvc-returned", &[(BORN_LABEL, born.as_str())], 1)]
    {
        claim(&mut site, volume, labels);
        after_hours(&mut site, 0);
        assert_eq!(site.names().len(), backups, "{volume}");
    }
}

#[test]
fn a_deleted_claim_stays_in_the_bin_until_it_has_its_last_backup() {
    let mut site = on_monday();
    nightly(&mut site);
    claim(&mut site, "pvc-1", &[(RETURNS_LABEL, "true")]);
    site.fleet.run(MINUTE);
    let name = to_bin(&mut site.fleet, "pvc-1");
    let deleted_unix_ms = named(&site.fleet, &name).bin().unwrap().deleted_unix_ms;
    site.fleet.managers.suspend(48 * 60 * MINUTE);
    site.fleet.run(MINUTE);
    assert!(named(&site.fleet, &name).is_in_bin(), "no mover has been there");

    hours_later(&mut site, 0);
    after_hours(&mut site, 0);
    let [last] = &site.head().1.backups[..] else { panic!("{:?}", site.head()) };
    assert_eq!((last.about.volume.name.as_str(), last.about.created_unix_ms), ("pvc-1", deleted_unix_ms));
    assert_eq!(
        (everything(&site.fleet), last_event(&site.fleet, "last_backup_missed")),
        (vec!["db".to_owned(), "db@monday".to_owned()], None)
    );
}

#[test]
fn a_claim_of_another_class_gets_none_but_can_be_cloned_from_the_bin_and_tells_the_earlier_lives() {
    let mut site = on_monday();
    nightly(&mut site);
    let lives = ["pvc-1", "pvc-2"].map(|volume| {
        claim(&mut site, volume, &[]);
        to_bin(&mut site.fleet, volume)
    });
    assert_eq!(
        lives.each_ref().map(|name| named(&site.fleet, name).settings.labels.contains_key(FOLLOWED_LABEL)),
        [true, false]
    );
    after_hours(&mut site, 2);
    assert_eq!(site.names(), [""; 0]);
    assert!(snapshot(&mut site.fleet, &lives[1], "by-hand").is_err());
    site.fleet.call(v1::CloneVolumeRequest { flatten: true, ..cloning("pvc-3", &lives[1]) }).unwrap();
    site.fleet.until(MINUTE, |fleet| named(fleet, "pvc-3").source.is_none());
}
