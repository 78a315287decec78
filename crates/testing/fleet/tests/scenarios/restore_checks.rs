//! What a restore and its dry run find out before a volume is created or changed.

use crate::SECOND;
use crate::lineage::named;
use crate::movers::Site;
use crate::restores::{call, fill, in_place, pin_jobs, pinning, pins, to_new, with_backup};
use quoin_api::v1;
use quoin_cluster::backups::JobStage;
use quoin_cluster_manager::member::{Method, Refused, Request};
use quoin_types::{DataKeyId, KeyId, WrappedKey};

const NO_PIN: Option<v1::RestoreRisks> = Some(v1::RestoreRisks { no_pin: true, incomplete: false });

fn dry(request: &v1::RestoreVolumeRequest) -> v1::PlanRestoreRequest {
    v1::PlanRestoreRequest { restore: Some(request.clone()) }
}

/// Why a restore is refused: to a new volume and in place, each also as a dry run.
fn refusals(site: &mut Site) -> [&'static str; 4] {
    let new = to_new(site, "new");
    let over = in_place(site, "db");
    [
        pinning(site, dry(&new)).unwrap_err().code,
        pinning(site, new).unwrap_err().code,
        pinning(site, v1::RollBackRequest { plan_only: true, is_dry_run: true, ..over.clone() })
            .unwrap_err()
            .code,
        pinning(site, over).unwrap_err().code,
    ]
}

/// Like [`pinning`], but the mover describes a backup that this model cannot make.
fn as_if<M: Method + Clone>(
    site: &mut Site,
    request: &M,
    change: impl Fn(&mut v1::PinnedBackup),
) -> Result<M::Reply, Refused> {
    assert_eq!(call(site, request.clone()).err().map(|refused| refused.code), Some("pin_pending"));
    site.report(0);
    site.work(0, usize::MAX, false);
    let mut heartbeat = site.movers[0].heartbeat();
    let found = heartbeat.attempts.iter_mut().find_map(|attempt| attempt.result.as_mut()?.pinned.as_mut());
    change(found.expect("the job has ended"));
    let heartbeat: Request = heartbeat.into();
    // Gateways are asked for one key after another, which may take longer than a request has.
    let answers = std::iter::repeat_with(|| site.fleet.call_beside(request.clone(), &heartbeat));
    answers.take(10).find(|answer| !matches!(answer, Err(refused) if refused.code == "key_pending")).unwrap()
}

#[test]
fn b4_a_repository_that_takes_no_pin_is_refused_without_retries_until_the_operator_does_without() {
    let mut site = with_backup(1);
    site.movers[0].is_read_only = true;
    assert_eq!(refusals(&mut site), ["pin_refused"; 4]);

    // What was described without a pin is of no use to a request that wants one.
    let plan = v1::RollBackRequest { plan_only: true, risks: NO_PIN, ..in_place(&site, "db") };
    pinning(&mut site, plan).unwrap();
    let request = in_place(&site, "db");
    assert!(pinning(&mut site, request).unwrap_err().hint.contains("--no-pin"));

    let request = v1::RestoreVolumeRequest { risks: NO_PIN, ..to_new(&site, "new") };
    let standby = v1::CreateStandbyRequest { restore: Some(request.clone()) };
    assert_eq!(call(&mut site, standby).unwrap_err().code, "invalid");
    pinning(&mut site, request).unwrap();
    fill(&mut site, "new");
    assert!(pins(&mut site).is_empty());
    let state = site.fleet.state();
    assert!(state.backups().ended().all(|job| !job.task.is_about_pin() || job.stage == JobStage::Done));
}

#[test]
fn a_mover_that_may_write_pins_for_one_that_may_not() {
    for reader in 0..2 {
        let mut site = with_backup(2);
        site.movers[reader].is_read_only = true;
        // The second one is silent for now, so the first one gets the job.
        site.fleet.run(10 * SECOND);
        let request = to_new(&site, "new");
        assert_eq!(call(&mut site, request.clone()).unwrap_err().code, "pin_pending");
        site.report(1);
        site.until(&[0, 1], false, |site| pin_jobs(site) == 0);
        call(&mut site, request).unwrap();
    }
}

#[test]
fn a_backup_that_lacks_an_object_is_refused_until_that_is_back_or_the_operator_wants_the_rest() {
    let mut site = with_backup(1);
    let whole = site.objects.objects.clone();
    site.objects.objects.retain(|name, _| !name.starts_with("data/"));
    assert_eq!(refusals(&mut site), ["backup_incomplete"; 4]);
    let risks = Some(v1::RestoreRisks { no_pin: false, incomplete: true });
    let request = v1::RestoreVolumeRequest { risks, ..to_new(&site, "rest") };
    pinning(&mut site, request).unwrap();
    site.objects.objects.extend(whole);
    let request = to_new(&site, "new");
    pinning(&mut site, request).unwrap();
    assert_eq!(pins(&mut site).len(), 2);
}

#[test]
fn a_dry_run_leaves_no_volume_and_no_pin() {
    let mut site = with_backup(1);
    let request = dry(&to_new(&site, "new"));
    let plan = pinning(&mut site, request).unwrap();
    assert_eq!((plan.size_bytes, plan.replicas, plan.space_bytes), (3 << 16, 3, 9 << 16));
    let request = v1::RollBackRequest { plan_only: true, is_dry_run: true, ..in_place(&site, "db") };
    pinning(&mut site, request).unwrap();
    assert!(!site.objects.objects.keys().any(|name| name.starts_with("pins/")));
    assert!(site.fleet.state().volume_named("new").is_none());
}

#[test]
fn a_backup_whose_data_does_not_fit_needs_the_operators_word() {
    let mut site = with_backup(1);
    let large = |found: &mut v1::PinnedBackup| {
        found.size_bytes = 639 << 30;
        found.data_bytes = 639 << 30;
    };
    let request = to_new(&site, "new");
    assert_eq!(as_if(&mut site, &dry(&request), large).unwrap_err().code, "no_room");
    assert_eq!(as_if(&mut site, &request, large).unwrap_err().code, "no_room");
    call(&mut site, v1::RestoreVolumeRequest { despite_space: true, ..request }).unwrap();
}

#[test]
fn a_restore_takes_the_newest_of_the_backups_keys_that_a_gateway_has() {
    let mut site = with_backup(1);
    let key =
        |name: &str| WrappedKey::new(1, DataKeyId([9; 16]), KeyId::default(), name.parse().unwrap(), vec![0]);
    let rewrapped = |found: &mut v1::PinnedBackup| {
        found.wrapped_key = key("c").to_bytes();
        found.other_keys = vec![key("b").to_bytes(), key("a").to_bytes()];
    };
    let request = to_new(&site, "new");
    let refused = as_if(&mut site, &dry(&request), rewrapped).unwrap_err();
    assert!(refused.code == "key_unavailable" && refused.hint.contains("`b` or `a`"), "{refused:?}");

    site.fleet.gateways[1].keys.names = ["a", "b", "other"].into();
    assert_eq!(as_if(&mut site, &request, rewrapped).unwrap().key(), Some(key("b")));
    let mut request = to_new(&site, "rekeyed");
    request.volume.as_mut().unwrap().encrypt = "other".to_owned();
    as_if(&mut site, &request, rewrapped).unwrap();
    assert_eq!(named(&site.fleet, "rekeyed").rekeying.unwrap().source_key, Some(key("b")));
}
