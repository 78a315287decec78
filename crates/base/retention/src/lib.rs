//! Which of a volume's snapshots or backups a policy keeps. The managers apply these rules to snapshots, and movers to
//! backups. The present time plays no part, so nothing expires while none is taken.

use jiff::civil::DateTime;
use jiff::tz::Offset;

/// The most that are deleted for each one that is taken. Two work off a surplus in time, but a wrong clock cannot wipe
/// out the history at once.
pub const DELETED_PER_TAKEN: usize = 2;

/// Which snapshots a policy keeps: all that any of these asks for. Hours, days and so on are those of UTC, and only
/// count if they have a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Keep {
    /// The newest so many.
    pub last: u32,
    /// The last one of each of so many hours.
    pub hourly: u32,
    /// The same for days.
    pub daily: u32,
    /// The same for weeks, which begin on Monday.
    pub weekly: u32,
    /// The same for months.
    pub monthly: u32,
    /// The same for years.
    pub yearly: u32,
    /// All that are at most this much older than the newest.
    pub within_seconds: u64,
}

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

/// The date and time in UTC, or the last that there is if a clock is beyond that.
pub fn utc(unix_ms: u64) -> DateTime {
    let time = i64::try_from(unix_ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    Offset::UTC.to_datetime(time.unwrap_or(jiff::Timestamp::MAX))
}
