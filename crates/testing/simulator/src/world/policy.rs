//! A policy takes and prunes snapshots or backups of all volumes while the faults go on. The wall clock runs fast for that.

use super::mover::REPOSITORY;
use super::{Process, World};
use crate::queue::{MILLISECOND, Nanos};
use quoin_api::v1;
use quoin_cluster::{SnapshotState, Volume};
use quoin_cluster_manager::member::Request;
use quoin_types::{SnapshotId, VolumeId, mark};
use std::cell::Cell;
use std::collections::BTreeMap;

const NAME: &str = "often";
/// How long a minute of the wall clock takes, which is the shortest interval of a policy.
const MINUTE: Nanos = 300 * MILLISECOND;

thread_local! {
    /// Managers get their wall clock as a plain function.
    static WALL_CLOCK_MS: Cell<u64> = const { Cell::new(0) };
}

pub(super) fn wall_clock() -> u64 {
    WALL_CLOCK_MS.get()
}

/// The policy's ready snapshots of a volume, oldest first.
fn kept(volume: &Volume) -> Vec<SnapshotId> {
    let own = volume.snapshots.iter().filter(|one| one.policy == NAME && one.state == SnapshotState::Ready);
    own.map(|snapshot| snapshot.id).collect()
}

impl World {
    /// It stands still unless a policy, a backup or a comparison needs it.
    pub(super) fn set_wall_clock(&self) {
        let is_needed = self.setup.has_policy || self.setup.has_backups() || self.setup.compares_regularly();
        WALL_CLOCK_MS.set(if is_needed { self.now / (MINUTE / 60_000) } else { 0 });
    }

    /// Creates the policy, or changes it.
    pub(crate) fn set_policy(&mut self) {
        let random = &mut self.fault_random;
        let backs_up = self.setup.has_backups() && (random.permille(900) || self.setup.backs_up_groups);
        let policy = v1::Policy {
            name: NAME.to_owned(),
            every_seconds: 60 * random.between(1, 2),
            keep: Some(v1::Keep { last: random.between(1, 3) as u32, ..Default::default() }),
            prefix: Some(String::new()),
            group: random.permille(300) || self.setup.backs_up_groups,
            repository: backs_up.then(|| REPOSITORY.to_owned()),
            check: backs_up.then_some(v1::Sampling { every_seconds: 300, per_million: 1_000_000 }),
            ..Default::default()
        };
        self.operate(Request::SetPolicy(v1::SetPolicyRequest { policy: Some(policy) }));
    }

    /// Deletes the policy, so that the cluster can come to rest; `true` once it is gone.
    pub(crate) fn delete_policy(&mut self) -> bool {
        let is_answered = !self.managers.is_called_by(Process::Operator);
        if is_answered && self.managers.has_policy {
            self.operate(Request::DeletePolicy(v1::DeletePolicyRequest { name: NAME.to_owned() }));
        }
        is_answered && !self.managers.has_policy
    }

    /// The managers' state has changed. A snapshot may only have been pruned if a newer one is ready. Among clones the
    /// operator deletes any, too, and those of backups go with their jobs.
    pub(super) fn follow_policy(&mut self, before: &BTreeMap<VolumeId, Volume>) {
        if !self.managers.has_policy || self.setup.has_sources || self.setup.has_backups() {
            return;
        }
        for (id, former) in before {
            let (then, now) = (kept(former), self.managers.volume(*id).map(kept).unwrap_or_default());
            if now.last() < then.last() {
                self.fail(format!(
                    "the policy's snapshots of volume {id} were {then:?}, and are now {now:?}"
                ));
            } else if then.iter().any(|snapshot| !now.contains(snapshot)) {
                mark!("policy.snapshot_pruned");
            }
        }
    }
}
