//! The figures of the last two minutes by the second, and of the last three hours by the minute.
//!
//! Periods in which nothing happened take no memory, and the others are kept encoded, in about 200 bytes each.

use quoin_api::measured::Period;
use quoin_types::Moment;
use std::collections::VecDeque;
use std::time::Duration;

/// How far back a history goes.
pub const KEPT_MAX: Duration = Duration::from_secs(3 * HOUR);
const SECONDS_KEPT: u64 = 120;
const MINUTE: u64 = 60;
const HOUR: u64 = 3600;
/// The most steps of a chart.
const STEPS_MAX: u64 = 60;

/// Finished periods, each with the second at which it began.
type Periods = VecDeque<(u64, Box<[u8]>)>;

/// The history of a volume or a disk. Its owner counts the current second by itself, and passes that as `current`.
#[derive(Debug)]
pub struct History<T> {
    began: Moment,
    /// The second that the owner is counting, and when that ends.
    second: u64,
    ends: Moment,
    seconds: Periods,
    minutes: Periods,
    /// The finished seconds of the last minute in which something happened.
    minute: Option<(u64, T)>,
}

fn second_of(moment: Moment) -> u64 {
    moment.since(Moment::ZERO).as_secs()
}

fn moment_of(second: u64) -> Moment {
    Moment::ZERO + Duration::from_secs(second)
}

impl<T: Period> History<T> {
    /// A history that begins now.
    pub fn new(now: Moment) -> Self {
        let (second, seconds, minutes) = (second_of(now), Periods::new(), Periods::new());
        Self { began: now, second, ends: moment_of(second + 1), seconds, minutes, minute: None }
    }

    /// Whether the owner has to call [`History::finish`].
    pub fn is_due(&self, now: Moment) -> bool {
        now >= self.ends
    }

    /// Takes the figures of the second that has ended, if anything happened in it.
    pub fn finish(&mut self, current: Option<&T>, now: Moment) {
        let second = std::mem::replace(&mut self.second, second_of(now));
        self.ends = moment_of(self.second + 1);
        if let Some(current) = current {
            self.seconds.push_back((second, current.encode_to_vec().into()));
            let minute = second / MINUTE * MINUTE;
            if let Some((start, figures)) = self.minute.take_if(|(start, _)| *start != minute) {
                self.minutes.push_back((start, figures.encode_to_vec().into()));
            }
            self.minute.get_or_insert_with(|| (minute, T::default())).1.add(current);
        }
        let now = self.second;
        while self.seconds.pop_front_if(|(start, _)| *start + SECONDS_KEPT < now).is_some() {}
        while self.minutes.pop_front_if(|(start, _)| *start + KEPT_MAX.as_secs() + MINUTE < now).is_some() {}
    }

    /// The second at which the last stretch of this length begins, and the length of the periods that cover it.
    fn window(&self, last: Duration, now: Moment) -> (u64, u64) {
        let last = last.min(KEPT_MAX).as_secs();
        let unit = if last <= SECONDS_KEPT { 1 } else { MINUTE };
        (second_of(now).saturating_sub(last) / unit * unit, unit)
    }

    /// The finished periods of this length that begin at or after a second.
    fn periods(&self, from: u64, unit: u64) -> impl Iterator<Item = (u64, T)> {
        let (encoded, open) =
            if unit == 1 { (&self.seconds, None) } else { (&self.minutes, self.minute.clone()) };
        let encoded = encoded.iter().filter(move |(start, _)| *start >= from);
        let decoded =
            encoded.map(|(start, bytes)| (*start, T::decode(&**bytes).expect("it was encoded here")));
        decoded.chain(open.filter(|(start, _)| *start >= from))
    }

    /// How much of the time between two moments this history has seen, in milliseconds.
    fn seen_ms(&self, from: Moment, to: Moment) -> u64 {
        to.since(from.max(self.began)).as_millis() as u64
    }

    /// The figures of the last stretch of about this length, up to now.
    pub fn recent(&self, last: Duration, current: &T, now: Moment) -> T {
        let ((from, unit), mut all) = (self.window(last, now), current.clone());
        self.periods(from, unit).for_each(|(_, figures)| all.add(&figures));
        all.set_length_ms(self.seen_ms(moment_of(from), now));
        all
    }

    /// The figures of the whole minutes in the hour before that stretch.
    pub fn before(&self, last: Duration, now: Moment) -> T {
        let (to, mut all) = (self.window(last, now).0 / MINUTE * MINUTE, T::default());
        let from = to.saturating_sub(HOUR).max(self.second.saturating_sub(KEPT_MAX.as_secs()));
        let earlier = self.periods(from, MINUTE).take_while(|(start, _)| *start < to);
        earlier.for_each(|(_, figures)| all.add(&figures));
        all.set_length_ms(self.seen_ms(moment_of(from), moment_of(to)));
        all
    }

    /// That stretch in equal steps, without the current second. Steps from before this history have no length.
    pub fn steps(&self, last: Duration, now: Moment) -> Vec<T> {
        let (from, unit) = self.window(last, now);
        let length = self.second.saturating_sub(from).max(1);
        let step = length.div_ceil(STEPS_MAX).next_multiple_of(unit);
        let mut steps = vec![T::default(); length.div_ceil(step) as usize];
        for (start, figures) in self.periods(from, unit) {
            steps[((start - from) / step) as usize].add(&figures);
        }
        for (start, figures) in (from..).step_by(step as usize).zip(&mut steps) {
            figures.set_length_ms(self.seen_ms(moment_of(start), moment_of(self.second.min(start + step))));
        }
        steps
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_api::v1::DiskWork;

    const SECOND: Duration = Duration::from_secs(1);

    fn writes(writes: u64) -> DiskWork {
        DiskWork { writes, ..DiskWork::default() }
    }

    /// One write in each of these seconds.
    fn history(seconds: std::ops::Range<u64>) -> History<DiskWork> {
        let mut history = History::new(moment_of(seconds.start));
        seconds.for_each(|second| history.finish(Some(&writes(1)), moment_of(second + 1)));
        history
    }

    #[test]
    fn a_stretch_has_the_figures_and_the_length_of_the_same_time() {
        let (history, now) = (history(1000..20_030), moment_of(20_030));
        for (last, seconds) in [(10, 10), (120, 120), (600, 650), (99_999, 10_850)] {
            let recent = history.recent(SECOND * last, &writes(0), now);
            assert_eq!((recent.writes, recent.length_ms), (seconds, seconds * 1000), "{last}");
            let steps = history.steps(SECOND * last, now);
            assert!(
                steps.len() <= 60 && steps.iter().all(|step| step.length_ms == step.writes * 1000),
                "{last}"
            );
            assert_eq!(steps.iter().map(|step| step.writes).sum::<u64>(), seconds);
        }
        let before = history.before(SECOND * 60, now);
        assert_eq!((before.writes, before.length_ms), (3600, 3_600_000));
        assert!(history.seconds.len() <= 121 && history.minutes.len() <= 182);
    }

    #[test]
    fn the_time_before_a_history_began_is_not_counted_as_idle() {
        let (history, now) = (history(1000..1005), moment_of(1005) + SECOND / 2);
        let recent = history.recent(SECOND * 60, &writes(7), now);
        assert_eq!((recent.writes, recent.length_ms), (12, 5500));
        assert_eq!(history.before(SECOND * 60, now).length_ms, 0);
        let lengths: Vec<u64> = history.steps(SECOND * 7, now).iter().map(|step| step.length_ms).collect();
        assert_eq!(lengths, [0, 0, 1000, 1000, 1000, 1000, 1000]);
    }

    #[test]
    fn an_idle_history_forgets_and_keeps_nothing() {
        let mut history = history(0..200);
        history.finish(None, moment_of(20_000));
        assert!(history.seconds.is_empty() && history.minutes.is_empty());
        assert_eq!(history.recent(KEPT_MAX, &writes(0), moment_of(20_000)).writes, 0);
    }
}
