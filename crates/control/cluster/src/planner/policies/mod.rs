//! What a policy asks for: when its volumes are due, and which of their snapshots it no longer keeps.
//!
//! Runs are not recorded anywhere. A volume is due if its newest snapshot is from before the last scheduled run, so any
//! leader comes to the same conclusion, and a run that was missed is made up once. For a policy that makes backups,
//! the [record](crate::series) of the last complete one stands in for that snapshot.

mod young;

pub use quoin_retention::expired;
pub use young::next_run_by_age;

use crate::backups::Task;
use crate::claims::born_unix_ms;
use crate::policy::{DAY_SECONDS, KEPT_MAX, Policy};
use crate::series::Record;
use crate::snapshot_names::{unused_name, utc};
use crate::{Snapshot, SnapshotState, State, Volume, VolumeStage};
use quoin_api::v1;
use quoin_retention::{DELETED_PER_TAKEN, misdated};
use quoin_types::SnapshotId;
use quoin_types::random::mix;

/// A snapshot that seems to be from further in the future was taken under a wrong clock, or the present one is wrong.
/// Waiting for that time would leave the volume without snapshots.
const SKEW_MS_MAX: u64 = 5 * 60_000;
/// The first Monday of 1970.
const MONDAY_SECONDS: u64 = 4 * DAY_SECONDS;

/// Where a volume or a group stands with a policy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Standing {
    /// It has the snapshot of the last run, or is too new for its first backup.
    Current,
    /// No client has had it since its newest snapshot, so it needs no other.
    Unused,
    /// A snapshot is to be begun.
    Due,
    /// One is being taken.
    Taking,
    /// The job that backs up the last one is still pending, so no further run begins.
    Uploading,
    /// It is due, but cannot take a snapshot now.
    Blocked(Obstacle),
}

/// Why a volume takes no snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Obstacle {
    /// Some of its copies do not exist yet.
    Creating,
    /// Its source is lost, at least in part.
    SourceLost,
    /// It is being filled from a backup (rule F8).
    Restoring,
    /// It is in the middle of a rollback (rule F5).
    RollingBack,
    /// It is a clone that is still being encrypted with its own key (rule K3).
    Rekeying,
    /// It has [too many](has_too_many) snapshots.
    TooMany,
}

/// Whether a policy takes snapshots of a volume. A standby has nothing of its own to keep, and a demoted volume's final
/// backup has to stay its newest (rule B8). A deleted claim is covered until it has its last backup.
pub fn covers(state: &State, policy: &Policy, volume: &Volume) -> bool {
    match volume.retained {
        None => {
            !volume.deleting
                && volume.is_primary()
                && policy.applies_to(&volume.name, &volume.settings.labels)
        }
        Some(_) => state.awaits_last_backup(policy, volume),
    }
}

/// Whether a volume is part of a run that somebody has asked for, and has no snapshot or backup from that or a later one.
pub fn lacks_run(state: &State, policy: &Policy, volume: &Volume, run: v1::PolicyRun) -> bool {
    let last = match policy.repository {
        Some(_) => {
            state.backups().records_of(volume.id).filter_map(|one| one.runs_of(policy)?.snapshot).max()
        }
        None => newest(policy, volume).map(|snapshot| snapshot.id),
    };
    volume.id.0 <= run.last_volume && last.is_none_or(|last| last.0 <= run.after_snapshot)
}

/// Where `volumes` stand, which are one volume that the policy [`covers`], or all of a group. A gateway keeps a volume after
/// its clients have left, so `idle_since` names a snapshot after which the gateway has written nothing, if it has no clients
/// now.
pub fn standing(
    state: &State,
    policy: &Policy,
    volumes: &[&Volume],
    unix_ms: u64,
    idle_since: impl Fn(&Volume) -> Option<SnapshotId>,
) -> Standing {
    if volumes.iter().any(|volume| is_taking(policy, volume)) {
        return Standing::Taking;
    }
    if volumes.iter().any(|volume| state.backups().is_running(policy, volume.id)) {
        return Standing::Uploading;
    }
    let run = state.requested_run(&policy.name);
    let is_asked_for = |volume: &&Volume| run.is_some_and(|run| lacks_run(state, policy, volume, run));
    if volumes.iter().any(|volume| volume.is_in_bin() || is_asked_for(volume)) {
        return due_unless_blocked(state, policy, volumes);
    }
    // A backup also records the volume's labels and key, which change without clients.
    if policy.repository.is_none()
        && volumes.iter().all(|volume| is_unused(policy, volume, idle_since(volume)))
    {
        return Standing::Unused;
    }
    let created_unix_ms = volumes
        .iter()
        .map(|one| born_unix_ms(one.created_unix_ms, &one.settings.labels))
        .min()
        .unwrap_or_default();
    if !volumes.iter().any(|volume| is_due(state, policy, volume, created_unix_ms, unix_ms)) {
        return Standing::Current;
    }
    due_unless_blocked(state, policy, volumes)
}

/// Where volumes stand that need a run.
pub fn due_unless_blocked(state: &State, policy: &Policy, volumes: &[&Volume]) -> Standing {
    volumes.iter().find_map(|volume| obstacle(state, policy, volume)).map_or(Standing::Due, Standing::Blocked)
}

/// Whether a snapshot of this policy is being taken.
pub fn is_taking(policy: &Policy, volume: &Volume) -> bool {
    own(policy, volume).next_back().is_some_and(|snapshot| snapshot.state == SnapshotState::Taking)
}

/// The policy's newest ready snapshot of a volume. Ids tell that, whatever the clocks said.
pub fn newest<'a>(policy: &Policy, volume: &'a Volume) -> Option<&'a Snapshot> {
    own(policy, volume).rfind(|snapshot| snapshot.state == SnapshotState::Ready)
}

/// When the policy's newest snapshot of a volume was taken, or that of its newest backup.
pub fn last_taken(state: &State, policy: &Policy, volume: &Volume) -> Option<u64> {
    match policy.repository {
        Some(_) => state.backups().last_run(policy, volume.id).map(|(taken, _)| taken),
        None => newest(policy, volume).map(|snapshot| snapshot.created_unix_ms),
    }
}

/// Whether a volume has too many snapshots to get a scheduled one. That of a backup is not kept, so it may use the reserve.
pub fn has_too_many(state: &State, policy: &Policy, volume: &Volume) -> bool {
    match policy.repository {
        Some(_) => !state.has_snapshot_room(volume),
        None => volume.snapshots.len() > KEPT_MAX,
    }
}

/// The snapshots to delete after one was taken, or to make room for one, oldest first.
pub fn to_delete<'a>(policy: &Policy, volume: &'a Volume) -> Vec<&'a Snapshot> {
    // Those from before it made backups stay, because the rules are no longer about them.
    if policy.repository.is_some() {
        return Vec::new();
    }
    let ready: Vec<_> =
        own(policy, volume).filter(|snapshot| snapshot.state == SnapshotState::Ready).collect();
    let times: Vec<u64> = ready.iter().map(|snapshot| snapshot.created_unix_ms).collect();
    let mut doomed = expired(policy.keep, &times);
    // Those of a wrong clock come on top of what the rules keep. They only age as others are taken, which needs room.
    if doomed.is_empty() && ready.len() > KEPT_MAX {
        doomed.extend(misdated(&times).last());
    }
    doomed.into_iter().take(DELETED_PER_TAKEN).map(|index| ready[index]).collect()
}

/// A name such as `hourly-20270105-0200` that none of the volumes has yet.
pub fn snapshot_name(policy: &Policy, volumes: &[&Volume], unix_ms: u64) -> String {
    unused_name(volumes, &format!("{}-{}", policy.name, utc(unix_ms).strftime("%Y%m%d-%H%M")))
}

/// Like [`snapshot_name`], with the second if a backup may already have that name.
pub fn backup_name(state: &State, policy: &Policy, volumes: &[&Volume], unix_ms: u64) -> String {
    let name = snapshot_name(policy, volumes, unix_ms);
    let is_taken = |record: &Record| {
        record.runs.get(&policy.name).is_some_and(|runs| {
            let last = state.backups().job(runs.job).map(|job| &job.task);
            runs.backed_up_unix_ms / 60_000 == unix_ms / 60_000
                || matches!(last, Some(Task::BackUp { name: last, .. }) if last.starts_with(&name))
        })
    };
    if volumes.iter().flat_map(|volume| state.backups().records_of(volume.id)).any(is_taken) {
        return unused_name(volumes, &format!("{}-{}", policy.name, utc(unix_ms).strftime("%Y%m%d-%H%M%S")));
    }
    name
}

/// When the policy's next run for the volume with this id is scheduled, in milliseconds since 1970.
pub fn next_run(policy: &Policy, volume: u64, unix_ms: u64) -> u64 {
    let every = policy.every_seconds;
    let of_name = || policy.name.bytes().fold(0, |hash, byte| mix(hash ^ u64::from(byte)));
    let spread = || mix(of_name() ^ if policy.group { 0 } else { volume });
    let offset = policy.at_seconds.map_or_else(spread, |at| MONDAY_SECONDS + at) % every;
    let seconds = unix_ms / 1000;
    (seconds + every - (seconds + every - offset) % every).saturating_mul(1000)
}

fn own<'a>(policy: &Policy, volume: &'a Volume) -> impl DoubleEndedIterator<Item = &'a Snapshot> {
    volume.snapshots.iter().filter(|snapshot| snapshot.policy == policy.name)
}

fn is_unused(policy: &Policy, volume: &Volume, idle_since: Option<SnapshotId>) -> bool {
    newest(policy, volume).is_some_and(|snapshot| volume.is_unwritten_since(snapshot, idle_since))
}

fn is_due(state: &State, policy: &Policy, volume: &Volume, created_unix_ms: u64, unix_ms: u64) -> bool {
    if state.backups().last_run(policy, volume.id).is_some_and(|(_, record)| record.needs_backup) {
        return true;
    }
    let Some(taken) = last_taken(state, policy, volume) else {
        return young::waits_until(policy, created_unix_ms, unix_ms).is_none();
    };
    let skew = SKEW_MS_MAX.min(policy.every_seconds * 1000);
    unix_ms >= young::run_after(policy, volume.id.0, created_unix_ms, taken)
        || taken.saturating_sub(unix_ms) > skew
}

/// What keeps a policy from taking a snapshot of a volume now.
pub fn obstacle(state: &State, policy: &Policy, volume: &Volume) -> Option<Obstacle> {
    if volume.stage() != VolumeStage::Ready {
        return Some(Obstacle::Creating);
    }
    if !state.is_whole(volume.source) {
        return Some(Obstacle::SourceLost);
    }
    if volume.restoring().is_some() {
        return Some(Obstacle::Restoring);
    }
    if volume.is_rolling_back() {
        return Some(Obstacle::RollingBack);
    }
    if volume.rekeying.is_some() {
        return Some(Obstacle::Rekeying);
    }
    has_too_many(state, policy, volume).then_some(Obstacle::TooMany)
}
