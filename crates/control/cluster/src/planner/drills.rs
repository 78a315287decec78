//! When the backups of a volume are due for a drill. The managers only keep the schedule: `quoin backup drill` makes
//! the drills, so that no role ever runs a user's command.

use crate::State;
use crate::policy::{DAY_SECONDS, Policy};
use crate::series::Record;
use quoin_types::VolumeId;

/// The least time by which a drill is overdue before it counts as late.
const GRACE_SECONDS_MIN: u64 = 3600;

/// The series that need a drill of this policy now, beginning with those whose last one is oldest.
pub fn due<'a>(state: &'a State, policy: &Policy, unix_ms: u64) -> Vec<&'a Record> {
    let Some(every_seconds) = policy.drill_every_seconds else { return Vec::new() };
    // A drill is recorded when it ends. Without the margin, a daily timer would find it due only every other day.
    let due_after_ms = every_seconds * 900;
    let is_due = |record: &&Record| {
        let is_old = unix_ms.abs_diff(record.drilled_unix_ms) >= due_after_ms;
        (is_old || !record.drill_trouble.is_empty())
            && record.policies(state).any(|own| own.name == policy.name)
    };
    let mut records: Vec<_> = state.backups().records_from(VolumeId(0)).filter(is_due).collect();
    records.sort_by_key(|record| record.drilled_unix_ms);
    records
}

/// A policy whose drill of a series is overdue by its interval, or by a day if that is less.
pub fn late<'a>(state: &'a State, record: &'a Record, unix_ms: u64) -> Option<&'a Policy> {
    let age_seconds = unix_ms.saturating_sub(record.drilled_unix_ms.max(record.created_unix_ms)) / 1000;
    let is_late = |every: u64| age_seconds > every + every.clamp(GRACE_SECONDS_MIN, DAY_SECONDS);
    record.policies(state).find(|policy| policy.drill_every_seconds.is_some_and(is_late))
}
