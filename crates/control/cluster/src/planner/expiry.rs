//! When the backups that a policy has made of a deleted volume expire.
//!
//! Only the command that deletes a volume starts this. A volume that is merely missing, as after a rebuild of the managers,
//! needs its backups more than any other. Only [elapsed time](State::elapsed_ms) counts, so no wall clock can hasten it or
//! hold it up.

use crate::State;
use crate::backups::Task;
use crate::codec::codec;
use crate::policy::DAY_SECONDS;
use crate::series::Record;
use quoin_api::v1;
use std::collections::BTreeMap;

/// Before format 9, the most time that counts from one of a series' daily collections to the next.
const STEP_MS_MAX: u64 = (DAY_SECONDS + 3600) * 1000;
/// The pause after an expiry that has failed, or has met a pin.
const RETRY_AFTER_MS: u64 = DAY_SECONDS * 1000;

/// The deletion of a series' volume. Moments are in milliseconds since 1970.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Deletion {
    /// When it happened.
    pub unix_ms: u64,
    /// How much time was counted by the wall clock, before format 9.
    pub counted_ms: u64,
    /// Up to when.
    pub counted_unix_ms: u64,
    /// The elapsed time from which the count continues.
    pub since_ms: u64,
    /// The policies that the volume was under, and whose backups are left. Each has the end of its last try, or 0.
    pub policies: BTreeMap<String, u64>,
}

codec!(Deletion <=> v1::StateDeletion { unix_ms, counted_ms, counted_unix_ms, since_ms, policies });

impl Deletion {
    /// One at this moment of the wall clock and of elapsed time, without any policy yet.
    pub(crate) const fn at(unix_ms: u64, since_ms: u64) -> Self {
        Self { unix_ms, counted_ms: 0, counted_unix_ms: unix_ms, since_ms, policies: BTreeMap::new() }
    }

    /// Counts the time up to now, by the count or by the clock, whichever says less.
    pub(crate) fn count(&mut self, unix_ms: u64) {
        let step = unix_ms.saturating_sub(self.counted_unix_ms).min(STEP_MS_MAX);
        self.counted_ms = self.counted_ms.saturating_add(step).min(unix_ms.saturating_sub(self.unix_ms));
        self.counted_unix_ms = unix_ms;
    }
}

/// Whether a policy, as it is now, no longer keeps its backups in a series.
pub fn has_expired(state: &State, record: &Record, policy: &str, elapsed_ms: Option<u64>) -> bool {
    let policy = state.policies().get(policy).filter(|policy| record.runs_of(policy).is_some());
    let seconds = policy.and_then(|policy| policy.keep_deleted_seconds);
    let age_ms = record.deletion.as_ref().zip(elapsed_ms).map(|(deletion, elapsed_ms)| {
        deletion.counted_ms.saturating_add(elapsed_ms.saturating_sub(deletion.since_ms))
    });
    age_ms.zip(seconds).is_some_and(|(age_ms, seconds)| age_ms / 1000 >= seconds)
}

/// The job that deletes such backups, if it is time for one.
pub fn due(state: &State, record: &Record, unix_ms: u64, elapsed_ms: Option<u64>) -> Option<Task> {
    // The last backup of a deleted claim would come after its expiry, and stay for good.
    if state.living(record.volume_id).is_ok_and(|volume| state.owes_last_backup(volume)) {
        return None;
    }
    let (policy, _) = record.deletion.as_ref()?.policies.iter().find(|(policy, tried)| {
        (**tried == 0 || unix_ms.abs_diff(**tried) >= RETRY_AFTER_MS)
            && has_expired(state, record, policy, elapsed_ms)
    })?;
    Some(Task::Expire { policy: policy.clone() })
}
