//! Which of a series of snapshots are kept. The present time plays no part, so nothing expires while none is taken.

use crate::policy::Keep;
use crate::snapshot_names::utc;
use jiff::civil::DateTime;

/// Gives all times of one hour, day, week, month or year the same value.
type Period = fn(DateTime) -> (i16, i16, i8);

/// The positions of those that `keep` does not ask for, in order, and never the last one. `times` says when each was
/// taken, in milliseconds since 1970. They are in the order in which that happened, so they fall where a clock was set
/// back.
pub fn expired(keep: Keep, times: &[u64]) -> Vec<usize> {
    let Some((newest, older)) = times.split_last() else { return Vec::new() };
    let is_recent = |time: &u64| newest.saturating_sub(*time) < keep.within_seconds.saturating_mul(1000);
    let mut kept: Vec<bool> = times.iter().map(is_recent).collect();
    kept.iter_mut().rev().take(keep.last as usize).for_each(|kept| *kept = true);
    let periods: [(u32, Period); 5] = [
        (keep.hourly, |time| (time.year(), time.day_of_year(), time.hour())),
        (keep.daily, |time| (time.year(), time.day_of_year(), 0)),
        (keep.weekly, |time| (time.iso_week_date().year(), 0, time.iso_week_date().week())),
        (keep.monthly, |time| (time.year(), 0, time.month())),
        (keep.yearly, |time| (time.year(), 0, 0)),
    ];
    for (count, period) in periods {
        let mut later = None;
        let ends_period = |index: &usize| {
            let this = period(utc(times[*index]));
            later.replace(this) != Some(this)
        };
        (0..times.len()).rev().filter(ends_period).take(count as usize).for_each(|index| kept[index] = true);
    }
    (0..older.len()).filter(|index| !kept[*index]).collect()
}
