//! Policies: what is refused, when volumes are due, and which snapshots are kept.

use crate::support::founded;
use proptest::prelude::*;
use quoin_cluster::commands::SetPolicy;
use quoin_cluster::planner::policies::{
    Obstacle, Standing, expired, next_run, snapshot_name, standing, to_delete,
};
use quoin_cluster::policy::{DAY_SECONDS, Keep, Policy};
use quoin_cluster::{Snapshot, State, Volume, apply};
use quoin_types::{Epoch, SnapshotId, VolumeId};

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;
/// 2027-01-04, 00:00 UTC.
const MONDAY: u64 = 1_799_020_800_000;

fn hourly(keep: Keep) -> Policy {
    Policy { name: "hourly".to_owned(), every_seconds: 3600, at_seconds: Some(0), keep, ..Policy::default() }
}

fn last(last: u32) -> Keep {
    Keep { last, ..Keep::default() }
}

/// A volume with snapshots of the policy `hourly`.
fn taken_at(times: impl IntoIterator<Item = u64>) -> Volume {
    let snapshot = |(id, created_unix_ms)| Snapshot {
        id: SnapshotId(id),
        name: format!("s{id}"),
        state: quoin_cluster::SnapshotState::Ready,
        epoch: Some(Epoch(1)),
        created_unix_ms,
        policy: "hourly".to_owned(),
        ..Snapshot::default()
    };
    let snapshots = (1..).zip(times).map(snapshot).collect();
    Volume { id: VolumeId(1), segment_bytes: 1, epoch: Epoch(1), snapshots, ..Volume::default() }
}

fn stands(volume: &Volume, unix_ms: u64) -> Standing {
    standing(&founded(), &hourly(last(1)), &[volume], unix_ms, |_| None)
}

#[test]
fn a_policy_that_cannot_be_followed_is_refused_and_changes_nothing() {
    let good = || hourly(last(1000));
    let mut state = founded();
    for (policy, code) in [
        (hourly(Keep::default()), "policy_keeps_nothing"),
        (hourly(Keep { daily: 1, ..last(1000) }), "policy_keeps_too_many"),
        (hourly(Keep { within_seconds: u64::MAX, ..last(u32::MAX) }), "policy_keeps_too_many"),
        (hourly(Keep { within_seconds: 999 * 3600 + 1, ..Keep::default() }), "policy_keeps_too_many"),
        (Policy { every_seconds: 0, ..good() }, "invalid"),
        (Policy { every_seconds: 59, at_seconds: None, ..good() }, "invalid"),
        (Policy { every_seconds: 7 * 3600, ..good() }, "invalid"),
        (Policy { at_seconds: Some(DAY_SECONDS), ..good() }, "invalid"),
        (Policy { name: String::new(), ..good() }, "invalid"),
        (Policy { name: "n".repeat(41), ..good() }, "invalid"),
        (Policy { prefix: Some("a?".to_owned()), ..good() }, "invalid"),
    ] {
        assert_eq!(apply(&mut state, &SetPolicy { policy }.into()).unwrap_err().code(), code);
    }
    assert_eq!(state, founded());
    apply(&mut state, &SetPolicy { policy: good() }.into()).unwrap();
    assert_eq!(State::decode(&state.encode()).unwrap().policies()["hourly"], good());
}

#[test]
fn the_longest_span_that_is_accepted_just_fits_if_the_first_snapshot_is_off_schedule() {
    let policy = hourly(Keep { within_seconds: 999 * 3600, ..Keep::default() });
    policy.check().unwrap();
    let times = [MONDAY - MINUTE].into_iter().chain((0..999).map(|hour| MONDAY + hour * HOUR));
    let volume = taken_at(times);
    assert_eq!((volume.snapshots.len(), to_delete(&policy, &volume).len()), (1000, 0));
    assert_eq!(stands(&volume, MONDAY + 999 * HOUR), Standing::Due);
}

#[test]
fn a_label_counts_for_more_than_the_prefix() {
    let policy = Policy { prefix: Some("db/".to_owned()), ..hourly(last(1)) };
    let applies =
        |name, key: &str, value: &str| policy.applies_to(name, &[(key.into(), value.into())].into());
    assert!(applies("db/a", "policy/daily", "false") && !applies("db/a", "policy/hourly", "false"));
    assert!(applies("web", "policy/hourly", "true") && !applies("web", "policy/hourly2", "true"));
}

#[test]
fn a_volume_is_due_once_after_each_run_and_whenever_its_clock_was_far_off() {
    let volume = taken_at([MONDAY + MINUTE]);
    for (now, expected) in [
        (MONDAY + HOUR - 1, Standing::Current),
        (MONDAY + HOUR, Standing::Due),
        (MONDAY + 400 * DAY, Standing::Due),
        (MONDAY - MINUTE, Standing::Current),
        (MONDAY - HOUR, Standing::Due),
        (0, Standing::Due),
    ] {
        assert_eq!(stands(&volume, now), expected, "{now}");
        assert_eq!(stands(&taken_at([MONDAY + MINUTE, now]), now), Standing::Current);
    }
    assert_eq!(stands(&taken_at([]), MONDAY), Standing::Due);
    assert_eq!(stands(&taken_at(0..1000), MONDAY), Standing::Due);
    assert_eq!(stands(&taken_at(0..1001), MONDAY), Standing::Blocked(Obstacle::TooMany));
}

#[test]
fn a_volume_that_takes_no_more_snapshots_is_still_backed_up() {
    let policy = Policy { repository: Some("main".to_owned()), ..hourly(last(1)) };
    let with = |state: &State, count: u64| standing(state, &policy, &[&taken_at(0..count)], MONDAY, |_| None);
    let edge = [Standing::Due, Standing::Blocked(Obstacle::TooMany)];
    let state = founded();
    assert_eq!([with(&state, 1039), with(&state, 1040)], edge);
}

#[test]
fn a_volume_is_only_skipped_if_the_policys_own_snapshot_has_its_last_write() {
    let (policy, volume) = (hourly(last(1)), taken_at([0]));
    let unused = |epoch| Volume { unused_since: Some(Epoch(epoch)), ..volume.clone() };
    assert_eq!([1, 2].map(|epoch| stands(&unused(epoch), MONDAY)), [Standing::Unused, Standing::Due]);
    let idle = |since| standing(&founded(), &policy, &[&volume], MONDAY, |_| Some(SnapshotId(since)));
    assert_eq!([1, 2].map(idle), [Standing::Unused, Standing::Due]);
    assert_eq!(
        standing(&founded(), &policy, &[&unused(1), &volume], MONDAY, |_| None),
        Standing::Due,
        "a group stays whole"
    );
}

#[test]
fn runs_keep_to_their_time_or_are_spread_over_the_interval() {
    let at_seconds = Some(6 * DAY_SECONDS + 7200);
    let weekly = Policy { every_seconds: 7 * DAY_SECONDS, at_seconds, ..hourly(last(1)) };
    let sunday = next_run(&weekly, 1, MONDAY);
    assert_eq!(snapshot_name(&weekly, &[], sunday), "hourly-20270110-0200");
    assert_eq!(next_run(&weekly, 2, sunday), sunday + 7 * DAY);

    let (spread, mut per_minute) = (Policy { at_seconds: None, ..hourly(last(1)) }, [0; 61]);
    (1..=6000)
        .for_each(|volume| per_minute[((next_run(&spread, volume, MONDAY) - MONDAY) / MINUTE) as usize] += 1);
    assert!(per_minute[..60].iter().all(|count| (60..150).contains(count)), "{per_minute:?}");
    let group = Policy { group: true, ..spread };
    assert_eq!(next_run(&group, 1, MONDAY), next_run(&group, 2, MONDAY));
}

#[test]
fn the_last_snapshot_of_each_period_is_kept() {
    // Noon of every day, up to Tuesday, 5 January 2027.
    let times: Vec<u64> = (0..400).rev().map(|ago| MONDAY + DAY + 12 * HOUR - ago * DAY).collect();
    let kept = |keep| {
        let gone = expired(keep, &times);
        (0..400).filter(|ago| !gone.contains(&(399 - ago))).collect::<Vec<usize>>()
    };
    let none = Keep::default();
    assert_eq!(kept(Keep { daily: 3, ..last(2) }), [0, 1, 2]);
    assert_eq!(kept(Keep { weekly: 3, ..none }), [0, 2, 9], "the week around New Year is one week");
    assert_eq!(kept(Keep { monthly: 3, ..none }), [0, 5, 36]);
    assert_eq!(kept(Keep { yearly: 9, ..none }), [0, 5, 370]);
    assert_eq!(kept(Keep { within_seconds: 2 * DAY_SECONDS + 1, ..none }), [0, 1, 2]);
    assert_eq!(expired(Keep { hourly: 2, ..none }, &[0, HOUR, HOUR + MINUTE, 2 * HOUR]), [0, 1]);
}

#[test]
fn a_wrong_clock_costs_two_snapshots_at_most_and_never_those_of_others() {
    let policy = hourly(Keep { within_seconds: DAY_SECONDS, ..Keep::default() });
    let after = |now| {
        let mut volume = taken_at((0..10).map(|hour| MONDAY + hour * HOUR).chain([now]));
        volume.snapshots[0].policy.clear();
        to_delete(&policy, &volume).iter().map(|snapshot| snapshot.id.0).collect::<Vec<_>>()
    };
    assert_eq!([MONDAY + 3650 * DAY, u64::MAX, 0].map(after), [vec![2, 3], vec![2, 3], vec![]]);
}

/// The times that are left if all that has expired is deleted after each snapshot.
fn left_of(keep: Keep, times: impl IntoIterator<Item = u64>) -> Vec<u64> {
    let mut left = Vec::new();
    for time in times {
        left.push(time);
        for index in expired(keep, &left).into_iter().rev() {
            left.remove(index);
        }
    }
    left
}

#[test]
fn snapshots_of_a_wrong_clock_displace_none_and_expire_in_the_end() {
    let month = |number: u64| MONDAY + number * 31 * DAY;
    let keep = Keep { monthly: 6, ..Keep::default() };
    let (history, later) = ((0..6).map(month), (6..12).map(month));
    let in_1970 = [MINUTE; 3];
    let random = [40 * DAY, 4000 * DAY, 9000 * DAY];
    let in_the_history = [month(0) + HOUR, month(2) + HOUR, month(4) + HOUR];
    for wrong in [in_1970, random, in_the_history] {
        let flapping = wrong.into_iter().zip(1..).flat_map(|(wrong, hours)| [wrong, month(5) + hours * HOUR]);
        let times = history.clone().chain(flapping);
        let left = left_of(keep, times.clone());
        assert!(history.clone().take(5).all(|time| left.contains(&time)), "{wrong:?}: {left:?}");
        assert_eq!(left_of(keep, times.chain(later.clone())), Vec::from_iter(later.clone()), "{wrong:?}");
    }

    // Nothing is pruned while such a clock is disputed.
    let times = Vec::from_iter(history.chain([month(100), month(101), month(5) + HOUR]));
    assert_eq!(expired(keep, &times), [0; 0]);
    assert_eq!(left_of(keep, times.into_iter().chain(later.clone())), Vec::from_iter(later));
    let within = Keep { within_seconds: 2 * DAY_SECONDS, ..Keep::default() };
    assert_eq!(expired(within, &[month(100), MONDAY, MONDAY + DAY]), [0; 0]);
    assert_eq!(expired(within, &[month(100), MONDAY, MONDAY + 2 * DAY]), [0, 1]);
}

#[test]
fn snapshots_from_the_future_do_not_fill_a_volume_for_good() {
    let policy = hourly(Keep { hourly: 1000, ..Keep::default() });
    let times = (0..999).map(|hour| MONDAY + hour * HOUR).chain([u64::MAX, MONDAY + 999 * HOUR]);
    let volume = taken_at(times);
    assert_eq!(to_delete(&policy, &volume), [&volume.snapshots[999]]);
}

proptest! {
    /// A clock that is set back only adds to what is kept, whatever it shows.
    #[test]
    fn a_clock_that_is_set_back_costs_no_snapshot(
        gaps in prop::collection::vec(prop_oneof![1..2 * HOUR, 1..20 * DAY], 1..40),
        [hourly, daily, weekly, monthly, yearly] in prop::array::uniform5(0..4_u32),
        within_seconds in prop_oneof![Just(0), 0..30 * DAY_SECONDS],
        back in prop_oneof![DAY * 400..DAY * 800, DAY * 400..MONDAY],
    ) {
        let keep = Keep { last: 0, hourly, daily, weekly, monthly, yearly, within_seconds };
        let right = Vec::from_iter(gaps.iter().scan(MONDAY, |now, gap| { *now += gap; Some(*now) }));
        let (kept, newest) = (left_of(keep, right.clone()), right[right.len() - 1]);
        let left = left_of(keep, right.into_iter().chain([newest - back, newest]));
        prop_assert!(kept.iter().all(|time| left.contains(time)), "{kept:?}, but {left:?}");
    }

    /// Deleting as time goes by must not lose what a later decision would have kept.
    #[test]
    fn deleting_after_every_snapshot_keeps_the_same_as_deleting_once(
        gaps in prop::collection::vec(prop_oneof![0..2 * HOUR, 0..20 * DAY], 1..80),
        [last, hourly, daily, weekly, monthly, yearly] in prop::array::uniform6(0..4_u32),
        within_seconds in prop_oneof![Just(0), 0..30 * DAY_SECONDS],
    ) {
        let keep = Keep { last, hourly, daily, weekly, monthly, yearly, within_seconds };
        let prune = |times: &mut Vec<u64>| {
            for index in expired(keep, times).into_iter().rev() {
                times.remove(index);
            }
        };
        let (mut now, mut all, mut kept) = (MONDAY, Vec::new(), Vec::new());
        for gap in gaps {
            now += gap;
            all.push(now);
            kept.push(now);
            prune(&mut kept);
            prop_assert_eq!(kept.last(), Some(&now));
        }
        prune(&mut all);
        prop_assert_eq!(kept, all);
    }
}
