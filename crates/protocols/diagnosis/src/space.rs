//! The room that pools have left, in words.

use crate::states::count;
use quoin_api::usage::FULL_WARNING;
use quoin_api::v1::Pool;
use quoin_types::units::size::Size;
use std::time::Duration;

const HOUR: u64 = 3600;
const DAY: u64 = 24 * HOUR;

/// The time until a pool is full. It is an estimate, so it has few digits, and is rounded down.
pub fn time_left(time: Duration) -> String {
    let about = |number: u64, one, many| format!("about {}", count(number as usize, one, many));
    match time.as_secs() {
        ..HOUR => "less than an hour".to_owned(),
        seconds if seconds < 2 * DAY => about(seconds / HOUR, "hour", "hours"),
        seconds if seconds < 90 * DAY => about(seconds / DAY, "day", "days"),
        seconds if seconds < 730 * DAY => about(seconds / (30 * DAY), "month", "months"),
        _ => "more than two years".to_owned(),
    }
}

/// When a pool will be full, if it grows.
pub fn full_in(pool: &Pool) -> Option<String> {
    pool.full_in_ms.map(|ms| time_left(Duration::from_millis(ms)))
}

/// Whether that is so soon that the status warns of it.
pub fn is_full_soon(pool: &Pool) -> bool {
    pool.full_in_ms.is_some_and(|ms| Duration::from_millis(ms) < FULL_WARNING)
}

/// How a pool's used space changes, if that is known.
pub fn growth(pool: &Pool) -> Option<String> {
    pool.growth_bytes_per_day.map(|bytes| match bytes {
        0 => "none".to_owned(),
        _ => format!("{}{} a day", if bytes < 0 { "-" } else { "+" }, Size(bytes.unsigned_abs())),
    })
}

/// Whether a pool could hold all its volumes if they were full. Only what is used or free counts, because the capacity
/// of disks may be reserved, offline, or taken by others on the same filesystem.
pub fn overcommitment(pool: &Pool) -> String {
    let room_bytes = pool.used_bytes.saturating_add(pool.free_bytes);
    let (promised, room) = (Size(pool.provisioned_bytes), Size(room_bytes));
    match pool.provisioned_bytes.checked_sub(room_bytes).filter(|lacking| *lacking > 0) {
        None => format!(
            "If all volumes were full, their copies would take {promised} of the {room} that the disks have for them."
        ),
        Some(lacking) => format!(
            "If all volumes were full, their copies would take {promised}, which is {} more than the disks have for them.",
            Size(lacking)
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_left_is_rounded_down() {
        let times = [HOUR - 1, HOUR, 7 * DAY - 1, 100 * DAY, u64::MAX].map(Duration::from_secs);
        let words =
            ["less than an hour", "about 1 hour", "about 6 days", "about 3 months", "more than two years"];
        assert_eq!(times.map(time_left), words);
    }

    #[test]
    fn capacity_that_nobody_can_use_does_not_count() {
        let pool = Pool {
            capacity_bytes: 136 << 30,
            used_bytes: 3 << 30,
            free_bytes: 37 << 30,
            provisioned_bytes: 60 << 30,
            ..Pool::default()
        };
        assert!(
            overcommitment(&pool).ends_with("60 GiB, which is 20 GiB more than the disks have for them.")
        );
        assert!(
            overcommitment(&Pool { provisioned_bytes: 40 << 30, ..pool }).contains("40 GiB of the 40 GiB")
        );
    }
}
