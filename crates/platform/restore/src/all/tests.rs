use super::*;
use crate::ClaimRecord;
use quoin_backup::{Description, Group, JobId};
use quoin_types::VolumeId;

const OLD: ClusterId = ClusterId([1; 16]);
const NEW: ClusterId = ClusterId([2; 16]);

/// The volume `vID` of the old cluster. Its backups are named after their times, and made with these volumes.
pub(crate) fn series(id: u64, backups: &[(u64, &[u64])]) -> Listed {
    let backup = |&(time, volumes): &(u64, &[u64])| {
        let group = (!volumes.is_empty()).then(|| Group { id: time, volumes: volumes.to_vec() });
        let about = Description {
            name: time.to_string(),
            created_unix_ms: time,
            policy: group.as_ref().map(|_| "nightly".to_owned()),
            group,
            is_final: false,
            volume: quoin_backup::Volume { name: format!("v{id}"), ..Default::default() },
        };
        let id = JobId { number: time, random: [0; 16] };
        Backup {
            id,
            snapshot: time,
            size_bytes: 0,
            data_bytes: 0,
            uploaded_bytes: 0,
            is_damaged: false,
            about,
        }
    };
    let (series, backups) =
        (Series { cluster: OLD, volume: VolumeId(id) }, backups.iter().map(backup).collect());
    Listed {
        series,
        backups,
        unconfirmed: Vec::new(),
        damage: None,
        pins: Vec::new(),
        stray_pin: None,
        notices: Vec::new(),
    }
}

/// Without a time, the operator has not recorded the claim.
pub(crate) fn claimed(mut listed: Listed, namespace: &str, name: &str, created: Option<u64>) -> Listed {
    let record = ClaimRecord {
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        created: created.unwrap_or(0),
        access_modes: vec!["ReadWriteOnce".to_owned()],
        volume_mode: "Block".to_owned(),
        reclaim_policy: "Delete".to_owned(),
        ..ClaimRecord::default()
    };
    let mut labels = record.changes(&Labels::new()).0;
    labels.retain(|key, _| created.is_some() || !key.contains('/'));
    listed.backups.iter_mut().for_each(|backup| backup.about.volume.labels = labels.clone());
    listed
}

/// A volume of the new cluster.
fn volume(id: u64, name: &str, restored_from: &str) -> Volume {
    let labels = [(RESTORED_FROM.to_owned(), format!("{OLD}.{restored_from}"))].into();
    Volume { id, name: name.to_owned(), cluster_id: NEW.0.to_vec(), labels, ..Volume::default() }
}

fn shop() -> Wish {
    Wish { namespace: Some("shop".to_owned()), ..Wish::default() }
}

fn steps(listed: &[Listed], volumes: &[Volume], wish: &Wish) -> Vec<String> {
    let step = |choice: &Choice<'_>| match &choice.step {
        Ok(Step::Restore(backup)) => format!("{}@{}", choice.name(), backup.about.name),
        Ok(Step::Keep(backup)) => format!("keep {}@{backup}", choice.name()),
        Ok(Step::Leave) => format!("leave {}", choice.name()),
        Err(_) => format!("refuse {}", choice.name()),
    };
    make(listed, volumes, wish).unwrap().choices.iter().map(step).collect()
}

#[test]
fn a_group_gets_the_newest_instant_that_all_its_members_have_even_in_other_namespaces() {
    let listed = [
        claimed(
            series(1, &[(10, &[1, 2, 3]), (20, &[1, 2]), (30, &[1, 2]), (35, &[])]),
            "shop",
            "db",
            Some(1),
        ),
        claimed(series(2, &[(10, &[1, 2, 3]), (20, &[1, 2])]), "other", "db", Some(1)),
        // It has left the group.
        series(3, &[(10, &[1, 2, 3]), (25, &[])]),
    ];
    assert_eq!(steps(&listed, &[], &Wish::default()), ["v1@20", "v2@20", "v3@25"]);
    let warnings = make(&listed, &[], &Wish::default()).unwrap().warnings;
    assert!(warnings.iter().any(|warning| warning.contains("v3 has left its group")), "{warnings:?}");
    assert_eq!(steps(&listed, &[], &shop()), ["v1@20"]);
    assert!(make(&listed, &[], &shop()).unwrap().warnings[0].contains("v1@35 is not used"));
    assert_eq!(steps(&listed, &[], &Wish { ignore_groups: true, ..shop() }), ["v1@35"]);

    let apart = [series(1, &[(10, &[1, 2])]), series(2, &[(20, &[1, 2])])];
    assert_eq!(steps(&apart, &[], &Wish::default()), ["refuse v1", "refuse v2"]);
    assert!(make(&apart[..1], &[], &Wish::default()).unwrap().warnings[0].contains("not backed up all"));
}

#[test]
fn a_volume_that_has_just_joined_does_not_keep_its_group_from_going_back() {
    let (before, with_it) = ((10, &[1, 2][..]), (20, &[1, 2, 3][..]));
    // The cluster was lost before the second had uploaded the last run.
    let listed = [series(1, &[before, with_it]), series(2, &[before]), series(3, &[with_it])];
    let steps_with = |volumes: &[Volume]| steps(&listed, volumes, &Wish::default());
    assert_eq!(steps_with(&[]), ["v1@10", "v2@10", "refuse v3"]);
    assert_eq!(steps_with(&[volume(1, "v1", "1/10")]), ["keep v1@10", "v2@10", "refuse v3"]);
    assert_eq!(steps_with(&[volume(1, "v1", "1/20")]), ["keep v1@20", "refuse v2", "refuse v3"]);
    assert_eq!(steps_with(&[volume(1, "v3", "3/20")]), ["refuse v1", "refuse v2", "keep v3@20"]);
}

#[test]
fn a_group_that_has_long_stopped_running_is_only_used_on_request() {
    let later = 11 + SETBACK_MS_MAX;
    let listed = [series(1, &[(10, &[1, 2]), (later, &[])]), series(2, &[(10, &[1, 2])])];
    assert_eq!(steps(&listed, &[], &Wish::default()), ["refuse v1", "v2@10"]);
    assert_eq!(steps(&listed, &[], &Wish { keep_groups: true, ..Wish::default() }), ["v1@10", "v2@10"]);
}

#[test]
fn what_only_another_cluster_has_backed_up_is_named() {
    let mut listed = [series(1, &[(10, &[])]), series(2, &[(10, &[])]), series(1, &[(20, &[])])];
    listed[2].series.cluster = NEW;
    let warnings = make(&listed, &[], &Wish { from_cluster: Some(NEW), ..Wish::default() }).unwrap().warnings;
    assert!(matches!(&warnings[..], [only] if only.starts_with("v2 ")), "{warnings:?}");
}

#[test]
fn a_second_run_keeps_what_the_first_has_restored_and_gives_the_rest_of_its_group_the_same_instant() {
    let runs: &[(u64, &[u64])] = &[(10, &[1, 2]), (20, &[1, 2])];
    let listed = [series(1, runs), series(2, runs), series(3, &[(10, &[])])];
    let volumes = [volume(1, "v1", "1/10"), volume(2, "v3", "9/10")];
    assert_eq!(steps(&listed, &volumes, &Wish::default()), ["keep v1@10", "v2@10", "refuse v3"]);
    let expired = [volume(1, "v1", "1/5")];
    assert_eq!(steps(&listed[..2], &expired, &Wish::default()), ["keep v1@5", "refuse v2"]);
}

#[test]
fn a_claim_or_a_name_that_had_several_volumes_gets_the_last_one_on_request() {
    let last = Wish { prefer_last: true, ..Wish::default() };
    let of = |id, time, created| claimed(series(id, &[(time, &[])]), "shop", "db", created);
    // The first has outlived its claim, and is still backed up.
    assert_eq!(steps(&[of(1, 30, Some(1)), of(2, 20, Some(2))], &[], &last), ["v2@20"]);
    // The first was given to a third claim.
    assert_eq!(steps(&[of(1, 30, Some(3)), of(2, 20, Some(2))], &[], &last), ["v1@30"]);
    assert_eq!(steps(&[of(1, 30, Some(1)), of(2, 20, None)], &[], &last), ["v2@20"]);
    // The second is a copy of the first, with its labels.
    assert_eq!(steps(&[of(1, 30, Some(1)), of(2, 40, Some(1))], &[], &shop()), ["v1@30"]);

    // The volume with the higher id had the name only for a while.
    let mut listed = [series(3, &[(5, &[])]), series(2, &[(10, &[]), (20, &[])])];
    listed[0].backups[0].about.volume.name = "v2".to_owned();
    listed[1].backups[1].is_damaged = true;
    assert_eq!(steps(&listed, &[], &last), ["v2@10"]);
    let warnings = make(&listed, &[], &last).unwrap().warnings;
    assert!(
        warnings[0].contains(&format!("series {OLD}.3")) && warnings[1].contains("damaged"),
        "{warnings:?}"
    );
    listed[1].backups[0].is_damaged = true;
    assert_eq!(steps(&listed, &[], &last), ["refuse v2"]);
}

#[test]
fn the_cluster_is_not_guessed_if_this_one_has_lost_such_volumes_too() {
    let mut listed = [10, 20].map(|time| claimed(series(1, &[(time, &[])]), "shop", "db", Some(time)));
    listed[1].series.cluster = NEW;
    let (restored, own) = ([volume(1, "v1", "1/10")], Wish { from_cluster: Some(NEW), ..shop() });
    assert_eq!(steps(&listed, &restored, &shop()), ["keep v1@10"]);
    assert_eq!(steps(&listed, &restored, &own), ["leave v1"]);

    let hint = make(&listed, &[], &shop()).err().unwrap().hint.unwrap();
    assert!([OLD, NEW].iter().all(|cluster| hint.contains(&format!("--from-cluster {cluster}"))), "{hint}");
    assert_eq!(steps(&listed, &[], &own), ["v1@20"]);
    assert_eq!(steps(&listed[1..], &[], &shop()), ["v1@20"]);
    let misspelt = Wish { namespace: Some("shpo".to_owned()), ..Wish::default() };
    assert!(make(&listed, &[], &misspelt).err().unwrap().message.contains("`shpo`"));
}

#[test]
fn a_claim_that_was_created_again_is_offered_with_sizes_and_the_choice_is_remembered() {
    let mut listed = [1, 2].map(|id| claimed(series(id, &[(10 * id, &[])]), "shop", "db", Some(id)));
    listed[0].backups[0].data_bytes = 2 << 20;
    let refused = make(&listed, &[], &shop()).unwrap().choices.remove(0).step.err().unwrap();
    let hint = refused.hint.unwrap();
    for words in [format!("--choose {OLD}.1 (v1@10"), format!("--choose {OLD}.2"), Size(2 << 20).to_string()]
    {
        assert!(hint.contains(&words), "{hint}");
    }
    assert_eq!(steps(&listed, &[], &Wish { choose: vec![listed[0].series], ..shop() }), ["v1@10"]);
    assert_eq!(steps(&listed, &[volume(1, "v1", "1/10")], &shop()), ["keep v1@10"]);
    let mut earlier = listed.to_vec();
    keep_before(&mut earlier, 20);
    assert_eq!(steps(&earlier, &[], &shop()), ["v1@10"]);
    assert!(make(&listed[1..], &[], &Wish { choose: vec![listed[0].series], ..shop() }).is_err());
}

#[test]
fn a_volume_that_has_moved_is_restored_from_its_new_site() {
    let mut listed = [series(2, &[(30, &[])]), series(1, &[(10, &[])]), series(1, &[(20, &[])])];
    listed[2].series.cluster = NEW;
    let old = Wish { from_cluster: Some(OLD), ..Wish::default() };
    assert!(make(&listed, &[], &old).unwrap().warnings[0].contains("newer, but from another cluster"));
    listed[2].backups[0].about.volume.settings.insert(format!("continues.{OLD}.1"), "15 v1".to_owned());
    assert_eq!(steps(&listed, &[], &old), ["v1@20", "v2@30"]);
    assert!(make(&listed, &[], &old).unwrap().warnings[0].contains("lives on"));
    assert_eq!(steps(&listed[1..], &[], &Wish::default()), ["v1@20"]);

    // Both sites went on.
    listed[1] = series(1, &[(10, &[]), (25, &[])]);
    assert_eq!(steps(&listed, &[], &old), ["refuse v1", "v2@30"]);
    assert_eq!(steps(&listed, &[], &Wish { prefer_last: true, ..old }), ["v1@25", "v2@30"]);
}
