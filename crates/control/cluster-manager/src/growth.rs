//! How fast the pools fill. Their hourly samples are kept and copied like those of the [usage](crate::usage), but for a week.

use quoin_api::v1::PoolSample;
use quoin_types::Moment;
use std::collections::BTreeMap;

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;
/// A week, and some hours in case the sample of that time is missing.
const KEPT_MS: u64 = 7 * DAY_MS + 6 * HOUR_MS;
/// With fewer, one copy or restore would pass for a trend.
const HOURS_MIN: usize = 6;
const DAYS_MIN: usize = 2;

/// The bytes that a pool used, by the [`position`] of the time.
type Series = BTreeMap<u64, u64>;

/// The samples that one manager has, by pool.
#[derive(Debug, Default)]
pub(crate) struct Growth(BTreeMap<String, Series>);

/// Milliseconds since long before this machine's clock began, because samples can be older than that clock.
fn position(moment: Moment) -> u64 {
    2 * KEPT_MS + moment.since(Moment::ZERO).as_millis() as u64
}

impl Growth {
    /// Adds a sample, unless its pool has one within an hour of it.
    pub(crate) fn add(&mut self, sample: &PoolSample, now: Moment) {
        let now = position(now);
        let at = now - sample.age_ms.min(KEPT_MS + 1);
        let series = self.0.entry(sample.pool.clone()).or_default();
        // The margin admits copied samples, whose ages are a little off.
        let apart = if sample.age_ms == 0 { HOUR_MS } else { HOUR_MS / 2 };
        if series.range(at - apart + 1..at + apart).next().is_none() {
            series.insert(at, sample.used_bytes);
        }
        self.0.retain(|_, series| {
            *series = series.split_off(&(now - KEPT_MS));
            !series.is_empty()
        });
    }

    /// The samples of the last time.
    pub(crate) fn samples(&self, last_ms: u64, now: Moment) -> Vec<PoolSample> {
        let now = position(now);
        let from = now - if last_ms < DAY_MS { last_ms } else { KEPT_MS };
        let of_pool = |(pool, series): (&String, &Series)| {
            let sample = |(at, used): (&u64, &u64)| PoolSample {
                age_ms: now - at,
                pool: pool.clone(),
                used_bytes: *used,
            };
            Vec::from_iter(series.range(from..=now).map(sample))
        };
        self.0.iter().flat_map(of_pool).collect()
    }

    /// By how many bytes each pool grows in a day, if that can be told.
    ///
    /// Medians ignore what happens once, such as an import or a disk that is away. That of the last day's hours sees a
    /// steady growth soon, and that of the week's days sees one that comes only at night, or during office hours.
    pub(crate) fn per_day(&self) -> BTreeMap<String, i64> {
        let of = |series: &Series| {
            let hourly = median(rates(series, HOUR_MS / 2).take(24).collect(), HOURS_MIN);
            hourly.max(median(rates(series, DAY_MS - HOUR_MS / 2).collect(), DAYS_MIN))
        };
        self.0.iter().filter_map(|(pool, series)| Some((pool.clone(), of(series)?))).collect()
    }
}

/// The growth in bytes a day, in consecutive steps of at least this length, the last one first.
fn rates(series: &Series, step_ms: u64) -> impl Iterator<Item = i64> {
    let mut end = series.last_key_value();
    std::iter::from_fn(move || {
        let (until, after) = end?;
        end = series.range(..=until - step_ms).next_back();
        let (from, before) = end?;
        let rate = (i128::from(*after) - i128::from(*before)) * i128::from(DAY_MS) / i128::from(until - from);
        Some(rate.clamp(i64::MIN.into(), i64::MAX.into()) as i64)
    })
}

/// The lower one, if there are enough rates.
fn median(mut rates: Vec<i64>, fewest: usize) -> Option<i64> {
    rates.sort_unstable();
    (rates.len() >= fewest).then(|| rates[(rates.len() - 1) / 2])
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn at(minute: u64) -> Moment {
        Moment::ZERO + Duration::from_secs(60 * minute)
    }

    /// A pool that is offered a sample every ten minutes, and grows by so much at the start of each hour.
    fn sampled(hours: u64, growth_in: impl Fn(u64) -> i64) -> Growth {
        let (mut growth, mut used_bytes) = (Growth::default(), 1_u64 << 40);
        for minute in (0..=60 * hours).step_by(10) {
            if minute % 60 == 0 {
                used_bytes = used_bytes.strict_add_signed(growth_in(minute / 60));
            }
            growth.add(&PoolSample { age_ms: 0, pool: "ssd".to_owned(), used_bytes }, at(minute));
        }
        growth
    }

    fn per_day(hours: u64, growth_in: impl Fn(u64) -> i64) -> Option<i64> {
        sampled(hours, growth_in).per_day().get("ssd").copied()
    }

    #[test]
    fn steady_growth_is_seen_after_six_hours_and_nightly_growth_after_two_days() {
        assert_eq!([5, 6, 500].map(|hours| per_day(hours, |_| 10)), [None, Some(240), Some(240)]);
        assert_eq!(per_day(100, |_| -10), Some(-240));
        let nightly = |hour| if hour % 24 == 3 { 1000 } else { 0 };
        assert_eq!([47, 48, 500].map(|hours| per_day(hours, nightly)), [Some(0), Some(1000), Some(1000)]);
    }

    #[test]
    fn what_happens_once_is_no_trend_but_a_new_trend_shows_within_a_day() {
        for hours in [6, 24, 50, 200] {
            assert_eq!(per_day(hours, |hour| if hour + 3 > hours { 1 << 30 } else { 0 }), Some(0), "{hours}");
        }
        assert_eq!(per_day(200, |hour| if hour > 187 { 10 } else { 0 }), Some(240));
    }

    #[test]
    fn a_manager_that_has_just_booted_copies_a_week_once() {
        let theirs = sampled(500, |_| 10);
        let (samples, mut own) = (theirs.samples(DAY_MS, at(30_001)), Growth::default());
        for minute in [1, 2] {
            samples.iter().for_each(|sample| own.add(sample, at(minute)));
        }
        own.add(&PoolSample { age_ms: u64::MAX, ..PoolSample::default() }, at(2));
        assert_eq!((own.0["ssd"].len(), own.per_day()), (174, theirs.per_day()));
        assert_eq!(theirs.samples(HOUR_MS, at(30_001)).len(), 1);
    }
}
