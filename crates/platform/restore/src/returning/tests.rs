use super::*;
use crate::all::restored_from;
use crate::all::tests::{claimed, series};
use quoin_api::v1::{Ancestor, Bin, Snapshot, SnapshotState, Standby, Volume};
use quoin_backup::{NoticeId, Series};
use quoin_cluster::claims::FOLLOWED_LABEL;
use quoin_cluster::rules;
use quoin_types::ClusterId;

const DAY: u64 = 24 * 3600 * 1000;

pub(super) fn claim(name: &str) -> Claim {
    let [namespace, name, repository, site] = ["shop", name, "offsite", "production"].map(str::to_owned);
    Claim { namespace, name, is_block: true, repository, site }
}

/// The series of a claim, with the times of its backups and their groups.
fn backed_up(name: &str, id: u64, backups: &[(u64, &[u64])]) -> Listed {
    labelled(claimed(series(id, backups), "shop", name, Some(id)), SITE_LABEL, Some("production"))
}

fn db(id: u64, times: &[u64]) -> Listed {
    backed_up("db", id, &Vec::from_iter(times.iter().map(|time| (*time, &[][..]))))
}

fn labelled(mut listed: Listed, key: &str, value: Option<&str>) -> Listed {
    for labels in listed.backups.iter_mut().map(|backup| &mut backup.about.volume.labels) {
        labels.remove(key);
        labels.extend(value.map(|value| (key.to_owned(), value.to_owned())));
    }
    listed
}

/// In a cluster of its own, which has restored the other's last backup.
fn continuing(mut listed: Listed, former: &Listed) -> Listed {
    let until_unix_ms = listed.backups[0].about.created_unix_ms;
    let ancestor = Ancestor { series: former.series.to_string(), volume: "former".into(), until_unix_ms };
    listed.series.cluster = ClusterId([listed.series.volume.0 as u8; 16]);
    listed.backups.iter_mut().for_each(|backup| backup.about.volume.settings.extend([ancestor.to_setting()]));
    listed
}

fn volume(id: u64) -> Volume {
    let labels = db(id, &[1]).backups.remove(0).about.volume.labels;
    Volume { id, name: format!("v{id}"), labels, cluster_id: vec![1; 16], ..Volume::default() }
}

fn in_bin(id: u64, deleted_unix_ms: u64) -> Volume {
    Volume { retained: true, bin: Some(Bin { deleted_unix_ms, ..Bin::default() }), ..volume(id) }
}

fn deleted(id: u64, unix_ms: u64) -> Volume {
    let (name, state) = (deletion_snapshot_name(unix_ms), SnapshotState::Ready.into());
    let snapshots =
        vec![Snapshot { id: unix_ms, name, state, created_unix_ms: unix_ms, ..Snapshot::default() }];
    Volume { retained: true, snapshots, ..volume(id) }
}

fn backups_of(claim: &Claim, listed: &[Listed]) -> Backups {
    match Search::default().note(claim, None, Ok(listed)).unwrap() {
        Finding::Backups(backups) => backups,
        other => panic!("{other:?}"),
    }
}

fn in_words(chosen: &Chosen<'_>) -> String {
    let newer = chosen.passed_over.map(|newer| format!(", not {}", newer.about.name)).unwrap_or_default();
    format!("{}@{}{newer}", chosen.backup.about.volume.name, chosen.backup.about.name)
}

/// What the claim `db` gets if every listing is the same. `Err` is why it waits.
fn outcome(listed: &[Listed], volumes: &[Volume]) -> Result<String, String> {
    let (claim, mut search) = (claim("db"), Search::default());
    let mut decide = || -> Result<String, Question> {
        let deleted = deleted_volume(&claim, volumes)?;
        loop {
            match search.note(&claim, deleted, Ok(listed))? {
                Finding::Unsure => {}
                Finding::Nothing => return Ok("empty".to_owned()),
                Finding::Deleted(one) => return Ok(format!("snapshot of {}", one.volume.name)),
                Finding::Backups(backups) => return Ok(in_words(&backups.choose(&claim, &[])?)),
            }
        }
    };
    decide().map_err(|Question { message, hint, .. }| format!("{message}: {}", hint.unwrap()))
}

#[track_caller]
fn assert_waits(listed: &[Listed], volumes: &[Volume], words: &[&str]) {
    let why = outcome(listed, volumes).unwrap_err();
    assert!(words.iter().all(|word| why.contains(word)), "{why}");
}

#[test]
fn only_two_complete_listings_in_a_row_let_a_claim_start_empty() {
    let (claim, mut search, with_it) = (claim("db"), Search::default(), [db(1, &[10])]);
    let mut note = |listing| search.note(&claim, None, listing);
    assert!(matches!(note(Ok(&[])), Ok(Finding::Unsure)));
    assert!(note(Err("no key")).is_err_and(|question| question.message.ends_with("no key")));
    assert!(matches!(note(Ok(&[])), Ok(Finding::Unsure)));
    assert!(matches!(note(Ok(&with_it)), Ok(Finding::Backups(_))));
    assert!(matches!(note(Ok(&[])), Ok(Finding::Unsure)));
    assert!(matches!(note(Ok(&[])), Ok(Finding::Nothing)));
}

#[test]
fn no_claim_gets_the_data_of_another_name_namespace_or_site() {
    let others = [
        labelled(db(1, &[10]), CLAIM_LABEL, Some("db2")),
        labelled(db(2, &[10]), NAMESPACE_LABEL, Some("test")),
        labelled(db(3, &[10]), SITE_LABEL, Some("staging")),
        series(4, &[(10, &[])]),
        // All its backups were deleted.
        series(5, &[]),
    ];
    let elsewhere = |key: &str, mut volume: Volume| {
        volume.labels.insert(key.to_owned(), "other".to_owned());
        volume
    };
    let here = [CLAIM_LABEL, NAMESPACE_LABEL, SITE_LABEL]
        .map(|key| [volume(6), deleted(7, 20)].map(|one| elsewhere(key, one)));
    assert_eq!(outcome(&others, here.as_flattened()).unwrap(), "empty");
    assert_eq!(outcome(&[&others[..], &[db(8, &[5])]].concat(), &[]).unwrap(), "v8@5");
}

#[test]
fn the_latest_sound_backup_is_used_even_if_its_head_is_late() {
    let mut listed = [db(1, &[10, 20, 30])];
    assert_eq!(outcome(&listed, &[]).unwrap(), "v1@30");
    listed[0].backups[2].is_damaged = true;
    assert_eq!(outcome(&listed, &[]).unwrap(), "v1@20, not 30");
    listed[0].backups.iter_mut().for_each(|backup| backup.is_damaged = true);
    assert_waits(&listed, &[], &["all backups of v1 are damaged", "backup restore"]);

    let mut late = [db(1, &[10])];
    late[0].unconfirmed = std::mem::take(&mut late[0].backups);
    assert_eq!(outcome(&late, &[]).unwrap(), "v1@10");
}

#[test]
fn a_claim_waits_for_damage_that_may_hide_its_backups() {
    let damaged = |listed| Listed { damage: Some("the head is lost".to_owned()), ..listed };
    for known in [vec![], vec![db(1, &[10])]] {
        assert_waits(
            &[known, vec![damaged(series(2, &[]))]].concat(),
            &[],
            &["claim is unknown", "backup repair"],
        );
    }
    assert_waits(&[damaged(db(1, &[10]))], &[], &["the head is lost", "backup repair", "--prefix v1"]);
    assert_eq!(outcome(&[damaged(backed_up("other", 2, &[(10, &[])])), db(1, &[10])], &[]).unwrap(), "v1@10");
}

#[test]
fn a_claim_waits_for_a_choice_among_unrelated_series_and_for_one_without_a_site() {
    let (first, second) = (db(1, &[10]), db(2, &[20]));
    let ids = [&first, &second].map(|one| one.series.to_string());
    assert_waits(&[first.clone(), second.clone()], &[], &["2 unrelated", "--choose", &ids[0], &ids[1]]);
    let unsited = labelled(first, SITE_LABEL, None);
    assert_waits(std::slice::from_ref(&unsited), &[], &["site production", &format!("--choose {}", ids[0])]);
    assert_waits(&[unsited.clone(), second.clone()], &[], &["2 unrelated"]);
    assert_eq!(outcome(&[continuing(second, &unsited), unsited], &[]).unwrap(), "v2@20");
}

#[test]
fn each_generation_continues_the_last_that_was_backed_up_unless_that_went_on() {
    let first = db(1, &[10]);
    // The second was lost before its first backup.
    let third = continuing(db(3, &[30]), &first);
    let fourth = continuing(db(4, &[40]), &third);
    assert_eq!(outcome(&[first.clone(), third.clone()], &[]).unwrap(), "v3@30");
    assert_eq!(outcome(&[fourth.clone(), first, third.clone()], &[]).unwrap(), "v4@40");
    assert_waits(&[db(1, &[10, 35]), third, fourth], &[], &["2 unrelated"]);
}

#[test]
fn a_claim_waits_if_another_site_may_have_taken_over() {
    let mut promoted = db(1, &[10]);
    promoted.notices.push((NoticeId { backup: promoted.backups[0].id, random: [0; 16] }, None));
    assert_waits(&[promoted], &[], &["was promoted", "anyway"]);
    let mut demoted = db(1, &[10]);
    demoted.backups[0].about.is_final = true;
    assert_waits(&[demoted], &[], &["was demoted", "anyway"]);
}

#[test]
fn a_claim_waits_for_its_former_volume_mode() {
    assert_waits(&[labelled(db(1, &[10]), VOLUME_MODE, Some("Filesystem"))], &[], &["volumeMode Filesystem"]);
    let as_filesystem = Claim { is_block: false, ..claim("db") };
    assert!(
        deleted_volume(&as_filesystem, &[deleted(1, 10)]).unwrap_err().message.contains("volumeMode Block")
    );
}

#[test]
fn what_is_still_here_is_newer_than_any_backup() {
    let listed = [db(1, &[10])];
    assert_waits(&listed, &[volume(1)], &["still exists", "quoin csi manifest v1"]);
    assert_waits(&listed, &[deleted(1, 20), volume(2)], &["quoin csi manifest v2"]);
    let standby = Volume { id: 2, standby: Some(Standby::default()), ..volume(1) };
    assert_waits(&listed, &[deleted(1, 20), standby], &["quoin standby promote v1"]);

    let copy = Volume { id: 2, ..volume(1) };
    assert_eq!(outcome(&listed, &[deleted(1, 20), copy]).unwrap(), "snapshot of v1");
    assert_eq!(
        outcome(&listed, &[deleted(1, 30), deleted(2, 20)]).unwrap(),
        "snapshot of v2",
        "v1 has outlasted its claim"
    );
    let mut drill = volume(3);
    drill.labels.insert(rules::TEMPORARY_LABEL.to_owned(), "true".to_owned());
    let mut only_retained = deleted(2, 20);
    only_retained.snapshots[0].name = "deleted-by-hand".to_owned();
    assert_eq!(outcome(&listed, &[only_retained, drill]).unwrap(), "v1@10");
}

#[test]
fn a_snapshot_that_was_kept_for_long_gives_way_to_a_newer_backup() {
    let volumes = [deleted(1, 20)];
    let kept = deleted_volume(&claim("db"), &volumes).unwrap().unwrap();
    assert_eq!([20, 19 + DAY, 20 + DAY].map(|now| kept.is_certainly_last(now)), [true, true, false]);
    assert_eq!(outcome(&[], &volumes).unwrap(), "snapshot of v1");
    assert_eq!(outcome(&[db(2, &[30])], &volumes).unwrap(), "v2@30");
}

#[test]
fn a_recent_deletion_gives_way_to_a_later_life_of_any_class() {
    assert_eq!(outcome(&[db(2, &[25])], &[deleted(1, 20), in_bin(2, 30)]).unwrap(), "snapshot of v2");
    let mut followed = [deleted(1, 20)];
    followed[0].labels.insert(FOLLOWED_LABEL.to_owned(), "true".to_owned());
    assert!(!deleted_volume(&claim("db"), &followed).unwrap().unwrap().is_certainly_last(21));
    assert_eq!(outcome(&[db(1, &[10]), db(2, &[25])], &followed).unwrap(), "v2@25");
}

#[test]
fn a_claim_of_another_class_returns_from_the_bin_unless_it_may_have_started_empty_by_mistake() {
    assert_eq!(outcome(&[db(1, &[10])], &[in_bin(1, 20)]).unwrap(), "snapshot of v1");
    let rebuilt = Volume { cluster_id: vec![2; 16], ..in_bin(2, 20) };
    assert_waits(
        &[db(1, &[10])],
        &[rebuilt],
        &["both the deleted volume v2", "--choose", "volume delete v2 --now", "undelete"],
    );
}

#[test]
fn a_last_backup_wins_over_the_instant_of_its_group_and_binds_no_other_member() {
    const BOTH: &[u64] = &[1, 2];
    let mut listed = [backed_up("db", 1, &[(10, BOTH), (15, &[])]), backed_up("log", 2, &[(10, BOTH)])];
    let handle = listed[0].series.to_string();
    listed[0].backups[1].about.volume.labels.insert(rules::DELETED_LABEL.to_owned(), handle);
    assert_eq!(outcome(&listed, &[]).unwrap(), "v1@15");
    let mut labels = claim("db").labels();
    labels.extend([restored_from(listed[0].series, &listed[0].backups[1])]);
    let returned = [Volume { name: "new".to_owned(), labels, ..Volume::default() }];
    assert_eq!(
        in_words(&backups_of(&claim("log"), &listed).choose(&claim("log"), &returned).unwrap()),
        "v2@10"
    );
}

#[test]
fn the_first_member_of_a_group_fixes_an_instant_that_is_whole_for_all() {
    const BOTH: &[u64] = &[1, 2];
    let runs = |times: &[u64]| {
        let backups = Vec::from_iter(times.iter().map(|time| (*time, BOTH)));
        [backed_up("db", 1, &backups), backed_up("log", 2, &backups)]
    };
    let (first, second, listed) = (claim("db"), claim("log"), runs(&[10, 20]));
    let mut backups = backups_of(&first, &listed);
    let chosen = backups.choose(&first, &[]).unwrap();
    let others: Vec<(Series, _)> =
        chosen.others.iter().map(|(series, backup)| (*series, backup.id)).collect();
    assert_eq!(others, [(listed[1].series, listed[1].backups[1].id)]);
    assert!(backups.pass_over(others[0].0, others[0].1));
    let chosen = backups.choose(&first, &[]).unwrap();
    assert_eq!(in_words(&chosen), "v1@10, not 20");

    let mut labels = first.labels();
    labels.extend([restored_from(chosen.series, chosen.backup)]);
    let returned = [Volume { name: "new".to_owned(), labels, ..Volume::default() }];
    let later = backups_of(&second, &runs(&[10, 20, 30]));
    let chosen = later.choose(&second, &returned).unwrap();
    assert_eq!((in_words(&chosen).as_str(), chosen.others.len()), ("v2@10, not 30", 0));
    let pruned = backups_of(&second, &runs(&[20, 30]));
    assert_eq!(pruned.choose(&second, &returned).unwrap_err().obstacle, Obstacle::Group);
}

#[test]
fn of_the_members_that_choose_an_instant_at_once_the_first_to_be_created_wins() {
    const GROUP: &[u64] = &[1, 2, 3];
    let mut listed = Vec::from_iter((1..=3).map(|id| series(id, &[(10, GROUP), (20, GROUP)])));
    listed.extend([series(4, &[(15, &[4, 5])]), series(6, &[(30, &[1, 2, 3, 6])])]);
    let chose = |id: u64, place: usize, backup: usize, seen: &[Volume]| {
        let origin = Origin::Nothing { repository: String::new() }.to_label();
        let from = restored_from(listed[place].series, &listed[place].backups[backup]);
        Volume { id, labels: [origin, from, Race::label(seen)].into(), ..Volume::default() }
    };
    let winners = |all: &[Volume], listed: &[Listed]| -> Result<Vec<Option<u64>>, Question> {
        let races = all.iter().map(|one| Race::of(one).unwrap());
        races.map(|race| Ok(race.lost_to(&race.rivals(all), listed)?.map(|winner| winner.id))).collect()
    };
    let all = [chose(1, 3, 0, &[]), chose(2, 0, 0, &[]), chose(3, 1, 1, &[]), chose(4, 2, 0, &[])];
    assert_eq!(winners(&all, &listed).unwrap(), [None, None, Some(2), None], "1 is of another group");
    assert!(winners(&all[1..3], &listed[1..]).is_err());
    assert!(Race::of(&all[2]).unwrap().lost_to(&[&all[1]], &listed[1..]).is_err());
    let joined = [chose(1, 4, 0, &[]), chose(2, 0, 0, &[])];
    assert_eq!(winners(&joined, &listed).unwrap(), [None, Some(1)], "only the newer backup names both");
    assert_eq!(winners(&[all[1].clone(), chose(3, 1, 1, &all[..2])], &listed).unwrap(), [None, None]);

    let mut bound = all[2].clone();
    bound.labels.remove(Origin::LABEL);
    assert!(Race::of(&bound).is_none());
}

#[test]
fn an_origin_fits_into_a_label_and_comes_back() {
    let long = || "a".repeat(rules::MEMBER_NAME_BYTES_MAX);
    let backup =
        |passed_over| Origin::Backup { repository: long(), name: long(), unix_ms: u64::MAX, passed_over };
    let deleted = Origin::Deleted { handle: "01.2.3".to_owned(), unix_ms: DAY };
    assert!(deleted.in_words(4 * DAY).ends_with("deleted 3 days ago"));
    for origin in [Origin::Nothing { repository: long() }, deleted, backup(long()), backup(String::new())] {
        let labels = [origin.to_label()].into();
        rules::check_labels(&labels).unwrap();
        assert_eq!(Origin::read(&labels), Some(origin));
    }
}
