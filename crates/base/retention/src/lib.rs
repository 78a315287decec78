//! Which of a volume's snapshots or backups a policy keeps. The managers apply these rules to snapshots, and movers to
//! backups. The present time plays no part, so nothing expires while none is taken.

use jiff::civil::DateTime;
use jiff::tz::Offset;
use std::collections::BTreeSet;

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

impl Keep {
    /// Whether it keeps all that `other` does, whatever the times are.
    pub fn covers(self, other: Self) -> bool {
        let counts =
            |keep: Self| [keep.last, keep.hourly, keep.daily, keep.weekly, keep.monthly, keep.yearly];
        self.within_seconds >= other.within_seconds
            && counts(self).into_iter().zip(counts(other)).all(|(own, others)| own >= others)
    }
}

/// Gives all times of one hour, day, week, month or year the same value, and later ones a greater.
type Period = fn(DateTime) -> (i16, i16, i8);

/// The positions of those that `keep` does not ask for, in order, and never the last one. `times` says when each was
/// taken, in milliseconds since 1970. They are in the order in which that happened, so they fall where a clock was set
/// back. One that is [`misdated`] takes no other's place.
pub fn expired(keep: Keep, times: &[u64]) -> Vec<usize> {
    let Some((newest, older)) = times.split_last() else { return Vec::new() };
    let believed = believed(times);
    let is_recent = |time: &u64| newest - time < keep.within_seconds.saturating_mul(1000);
    let mut kept: Vec<bool> = believed.iter().map(is_recent).collect();
    kept.iter_mut().rev().take(keep.last as usize).for_each(|kept| *kept = true);
    let periods: [(u32, Period); 5] = [
        (keep.hourly, |time| (time.year(), time.day_of_year(), time.hour())),
        (keep.daily, |time| (time.year(), time.day_of_year(), 0)),
        (keep.weekly, |time| (time.iso_week_date().year(), 0, time.iso_week_date().week())),
        (keep.monthly, |time| (time.year(), 0, time.month())),
        (keep.yearly, |time| (time.year(), 0, 0)),
    ];
    for (count, period) in periods.into_iter().filter(|(count, _)| *count > 0) {
        let of = |times: &[u64]| Vec::from_iter(times.iter().map(|time| period(utc(*time))));
        let believed = of(&believed);
        let latest: BTreeSet<_> =
            BTreeSet::from_iter(&believed).into_iter().rev().take(count as usize).collect();
        for index in last_of_each(&of(times)) {
            kept[index] |= latest.contains(&believed[index]);
        }
    }
    (0..older.len()).filter(|index| !kept[*index]).collect()
}

/// The positions of those whose times do not fit the order: they are after the newest, or before an earlier one that fits.
/// Either their clock was wrong, or that of the newest is.
pub fn misdated(times: &[u64]) -> Vec<usize> {
    let (mut latest, newest) = (0, times.last().copied().unwrap_or_default());
    let is_misdated = |index: &usize| {
        let fits = (latest..=newest).contains(&times[*index]);
        if fits {
            latest = times[*index];
        }
        !fits
    };
    (0..times.len()).filter(is_misdated).collect()
}

/// The times by which they age. A misdated one borrows that of a later one, so it is kept at least as long as it would
/// have been with its true time, and still expires in the end.
fn believed(times: &[u64]) -> Vec<u64> {
    let mut believed = times.to_vec();
    // Those from the future may be the true history. They only age while the clock runs without being set back.
    let mut set_back_to = None;
    for index in misdated(times).into_iter().rev() {
        let next = believed[index + 1];
        let is_future = times[index] > times[times.len() - 1];
        believed[index] = if is_future { *set_back_to.get_or_insert(next) } else { next };
    }
    believed
}

/// The positions of those that end a period. If a clock returns to a period after a later one, that is another period
/// with the same name.
fn last_of_each<P: Ord>(periods: &[P]) -> Vec<usize> {
    let mut ahead: Vec<&P> = Vec::new();
    let is_last = |index: &usize| {
        let own = &periods[*index];
        while ahead.pop_if(|later| *later < own).is_some() {}
        let is_last = ahead.last() != Some(&own);
        ahead.extend(is_last.then_some(own));
        is_last
    };
    (0..periods.len()).rev().filter(is_last).collect()
}

/// The date and time in UTC, or the last that there is if a clock is beyond that.
pub fn utc(unix_ms: u64) -> DateTime {
    let time = i64::try_from(unix_ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    Offset::UTC.to_datetime(time.unwrap_or(jiff::Timestamp::MAX))
}
