//! Durations: `500ms`, `2s`, `1h30m`, `7d`.

use std::str::FromStr;
use std::time::Duration;

/// A length of time, read from text with a unit.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Period(pub Duration);

impl Period {
    /// In milliseconds, or as many as fit.
    pub fn saturating_ms(self) -> u32 {
        self.0.as_millis().try_into().unwrap_or(u32::MAX)
    }
}

/// The text is not a duration.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PeriodError {
    /// It has no known form.
    #[error(
        "a duration is a number with a unit, or several from the largest unit down: 500ms, 2s, 1h30m, 7d"
    )]
    Unknown,
    /// A number lacks its unit.
    #[error("a duration needs a unit after each number: 500ms, 2s, 1h30m, 7d")]
    NoUnit,
    /// It counts months or years.
    #[error("months and years have no fixed length: write days (30d), or `m` for minutes")]
    Calendar,
    /// It does not fit into 64 bits of nanoseconds.
    #[error("a duration is at most 584 years")]
    TooLong,
}

const SECOND_NS: u64 = 1_000_000_000;
const DAY_NS: u64 = 86_400 * SECOND_NS;
const UNITS: [(u64, &[&str]); 7] = [
    (7 * DAY_NS, &["w", "week", "weeks"]),
    (DAY_NS, &["d", "day", "days"]),
    (3_600 * SECOND_NS, &["h", "hr", "hrs", "hour", "hours"]),
    (60 * SECOND_NS, &["m", "min", "mins", "minute", "minutes"]),
    (SECOND_NS, &["s", "sec", "secs", "second", "seconds"]),
    (1_000_000, &["ms", "msec", "millisecond", "milliseconds"]),
    // The micro sign and the Greek letter look the same.
    (1_000, &["us", "\u{b5}s", "\u{3bc}s", "usec", "microsecond", "microseconds"]),
];

impl FromStr for Period {
    type Err = PeriodError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut rest = text.trim();
        if rest == "0" {
            return Ok(Period(Duration::ZERO));
        }
        let (mut total_ns, mut former_ns) = (0_u64, u64::MAX);
        loop {
            let (number, after) = super::split_unit(rest);
            let (unit, after) =
                after.split_at(after.find(|c: char| !c.is_alphabetic()).unwrap_or(after.len()));
            super::decimal(number).ok_or(PeriodError::Unknown)?;
            if unit.is_empty() && after.is_empty() {
                return Err(PeriodError::NoUnit);
            }
            let unit_ns = unit_ns(unit)?;
            // `1m1m` is more likely a mistake than two minutes.
            if unit_ns >= former_ns {
                return Err(PeriodError::Unknown);
            }
            let sum_ns = super::scaled_up(number, unit_ns).and_then(|part_ns| total_ns.checked_add(part_ns));
            (total_ns, former_ns, rest) = (sum_ns.ok_or(PeriodError::TooLong)?, unit_ns, after);
            if rest.is_empty() {
                return Ok(Period(Duration::from_nanos(total_ns)));
            }
        }
    }
}

fn unit_ns(unit: &str) -> Result<u64, PeriodError> {
    let lower = unit.to_ascii_lowercase();
    // Many programs take a capital M for months.
    if unit == "M" || ["mo", "month", "months", "y", "year", "years"].contains(&lower.as_str()) {
        return Err(PeriodError::Calendar);
    }
    let found = UNITS.iter().find(|(_, names)| names.contains(&lower.as_str()));
    found.map(|(unit_ns, _)| *unit_ns).ok_or(PeriodError::Unknown)
}

/// A length of time in at most two units: `350 ms`, `12 s`, `2 min 10 s`, `1 h 5 min`, `3 d 4 h`.
pub fn human(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let two = |large: u64, large_unit: &str, small: u64, small_unit: &str| match small {
        0 => format!("{large} {large_unit}"),
        small => format!("{large} {large_unit} {small} {small_unit}"),
    };
    match seconds {
        0 => format!("{} ms", duration.as_millis()),
        1..60 => format!("{seconds} s"),
        60..3_600 => two(seconds / 60, "min", seconds % 60, "s"),
        3_600..86_400 => two(seconds / 3_600, "h", seconds % 3_600 / 60, "min"),
        _ => two(seconds / 86_400, "d", seconds % 86_400 / 3_600, "h"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_with_their_unit() {
        for (text, millis) in [
            ("500ms", 500),
            ("2s", 2_000),
            ("1.5s", 1_500),
            ("10m", 600_000),
            ("1h", 3_600_000),
            ("0s", 0),
            ("2 s", 2_000),
            ("0", 0),
            ("7d", 604_800_000),
            ("1w", 604_800_000),
            ("1.5 Days", 129_600_000),
            ("1h30m", 5_400_000),
            ("1 h 30 m", 5_400_000),
            ("2 minutes 10 seconds", 130_000),
        ] {
            assert_eq!(text.parse(), Ok(Period(Duration::from_millis(millis))), "{text}");
        }
        for text in ["", "s", "-1s", "5 fortnights", "1e3s", "1,500ms", "30m1h", "1h1h", "1h-5m", "1:30"] {
            assert_eq!(text.parse::<Period>(), Err(PeriodError::Unknown), "{text}");
        }
        for (text, error) in [
            ("5", PeriodError::NoUnit),
            ("1h30", PeriodError::NoUnit),
            ("1M", PeriodError::Calendar),
            ("1 year", PeriodError::Calendar),
            ("99999999999h", PeriodError::TooLong),
        ] {
            assert_eq!(text.parse::<Period>(), Err(error), "{text}");
        }
    }

    #[test]
    fn durations_are_shown_in_at_most_two_units() {
        for (seconds, text) in
            [(59, "59 s"), (60, "1 min"), (130, "2 min 10 s"), (3_900, "1 h 5 min"), (90_000, "1 d 1 h")]
        {
            assert_eq!(human(Duration::from_secs(seconds)), text);
            assert_eq!(text.parse(), Ok(Period(Duration::from_secs(seconds))));
        }
        assert_eq!(human(Duration::from_millis(350)), "350 ms");
    }
}
