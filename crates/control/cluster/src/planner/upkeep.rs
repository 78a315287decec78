//! When a series of backups is collected and checked. A clock that jumps, in either direction, only makes that happen
//! once more.

use crate::State;
use crate::backups::Task;
use crate::policy::{DAY_SECONDS, Sampling};
use crate::series::Record;

/// How long expired backups keep their space, and the pause after a check that has failed. A collection lists the whole
/// series, which would cost too much after each of a policy's runs.
const SOON_SECONDS: u64 = 3600;
/// Jobs do not notice a missing pack, so every backup after it would be damaged too. Finding one reads no data.
const INDEX_ONLY: Sampling = Sampling { every_seconds: DAY_SECONDS, per_million: 0 };

/// The job that a series needs now.
pub fn due(state: &State, record: &Record, unix_ms: u64) -> Option<Task> {
    let has_passed = |since: u64, seconds: u64| unix_ms.abs_diff(since) >= seconds * 1000;
    let check = checks(state, record).find(|(check, last)| {
        // The first sample is read at once, which shows early whether backups can be read at all.
        let last = if check.per_million == 0 { record.created_unix_ms.max(*last) } else { *last };
        let is_pausing = record.check_ended_unix_ms != record.checked_unix_ms
            && !has_passed(record.check_ended_unix_ms, check.every_seconds.min(SOON_SECONDS));
        has_passed(last, check.every_seconds) && !is_pausing
    });
    let is_collection_due = match record.has_garbage {
        true => has_passed(record.collected_unix_ms, SOON_SECONDS),
        false => has_passed(record.collected_unix_ms.max(record.created_unix_ms), DAY_SECONDS),
    };
    // This comes first, because checks may be due all the time.
    is_collection_due
        .then_some(Task::Collect)
        .or(check.map(|(check, _)| Task::Check { per_million: check.per_million }))
}

/// Whether a check is overdue by its whole interval, and at least by an hour.
pub fn is_check_late(state: &State, record: &Record, unix_ms: u64) -> bool {
    checks(state, record).any(|(check, last)| {
        let age_seconds = unix_ms.saturating_sub(last.max(record.created_unix_ms)) / 1000;
        age_seconds > check.every_seconds + check.every_seconds.max(SOON_SECONDS)
    })
}

/// The checks that a series gets, the thorough one first, each with the time of the last. If several policies ask for
/// samples, it gets the most frequent and the largest.
fn checks(state: &State, record: &Record) -> impl Iterator<Item = (Sampling, u64)> {
    let volume = record.volume_in(state).filter(|_| record.backed_up_unix_ms > 0);
    let sampling = record.policies(state).filter_map(|policy| policy.check).reduce(|one, other| Sampling {
        every_seconds: one.every_seconds.min(other.every_seconds),
        per_million: one.per_million.max(other.per_million),
    });
    let sampled = sampling.map(|sampling| (sampling, record.sampled_unix_ms));
    sampled.into_iter().chain(volume.map(|_| (INDEX_ONLY, record.checked_unix_ms)))
}
