//! What a round has found out about each policy, for `quoin status`, the metrics and the events.

use crate::live::Live;
use quoin_cluster::planner::policies::{self, Obstacle, Standing};
use quoin_cluster::policy::{self, Policy};
use quoin_cluster::rules::GROUP_MEMBERS_MAX;
use quoin_cluster::{State, Volume};
use quoin_types::{NodeId, VolumeId};
use std::collections::BTreeMap;
use std::time::Duration;

/// By how much a snapshot's age may exceed the interval before its volume is late, unless the interval is shorter.
const GRACE: Duration = Duration::from_secs(10 * 60);
/// The same while a backup is being uploaded.
const UPLOAD_GRACE: Duration = Duration::from_secs(6 * 3600);
/// For how long a volume must have been due to be late. Its snapshot can be old through nobody's fault: it has just come
/// under the policy, or is used again after months, or the clock has jumped.
pub(crate) const WAITED_MIN: Duration = Duration::from_secs(30);
/// How many late volumes of a policy are named, and how many labels that have no effect.
const NAMED_MAX: usize = 20;

/// What a volume that is due waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Delay {
    Queued,
    Taking,
    /// The last attempt came to nothing.
    Failed,
    Blocked(Obstacle),
    GroupTooLarge,
    ManagersFull,
    NoGateway,
    NodeMemory(NodeId),
    Uploading,
    BackupFailed,
    /// Only some volumes of its group were backed up.
    GroupIncomplete,
    NoMover,
    MoversBusy,
}

/// What was found about one policy.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    pub(crate) volumes: u64,
    /// Those that are skipped, because no client has had them since their newest snapshot.
    pub(crate) unused: u64,
    pub(crate) late: u64,
    /// The first few of those.
    pub(crate) named: Vec<(VolumeId, Delay)>,
    /// The longest time since a volume that is not skipped got a snapshot.
    pub(crate) age: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct Survey {
    pub(crate) policies: BTreeMap<String, Findings>,
    /// A volume for each policy that some label names to no effect: it does not exist, or the value means nothing.
    pub(crate) idle_labels: BTreeMap<String, VolumeId>,
    /// The volumes of each policy for a group; one too many if it is too large.
    pub(crate) members: BTreeMap<String, Vec<VolumeId>>,
    /// How many more it has.
    surplus: BTreeMap<String, u64>,
}

impl Survey {
    pub(crate) fn check_labels(&mut self, state: &State, volume: &Volume) {
        for (name, value) in policy::named_in(&volume.settings.labels) {
            let is_known = state.policies().contains_key(name);
            let is_idle = if is_known { !matches!(value, "true" | "false") } else { value == "true" };
            if is_idle && self.idle_labels.len() < NAMED_MAX {
                self.idle_labels.entry(name.to_owned()).or_insert(volume.id);
            }
        }
    }

    pub(crate) fn add_member(&mut self, policy: &Policy, volume: VolumeId) {
        let members = self.members.entry(policy.name.clone()).or_default();
        if members.len() <= GROUP_MEMBERS_MAX {
            members.push(volume);
        } else {
            *self.surplus.entry(policy.name.clone()).or_default() += 1;
        }
    }

    /// Counts the volumes that groups had too many. They are late when the others are.
    pub(crate) fn add_surplus(&mut self) {
        for (policy, count) in std::mem::take(&mut self.surplus) {
            let findings = self.policies.entry(policy).or_default();
            findings.volumes += count;
            findings.late += if findings.late > 0 { count } else { 0 };
        }
    }

    /// Counts a volume. If it is due, `wait` says what it waits for, and since how long.
    pub(crate) fn add(
        &mut self,
        state: &State,
        live: &Live,
        policy: &Policy,
        volume: &Volume,
        standing: Standing,
        wait: Option<(Delay, Duration)>,
    ) {
        let findings = self.policies.entry(policy.name.clone()).or_default();
        findings.volumes += 1;
        if standing == Standing::Unused {
            findings.unused += 1;
            return;
        }
        let begun = policy.created_unix_ms.max(volume.created_unix_ms);
        let last = match policies::last_taken(state, policy, volume) {
            Some(taken) => taken,
            // A first backup takes long, and may be due because an old volume has just come under an old policy.
            None if standing == Standing::Uploading => u64::MAX,
            None => begun,
        };
        let mut age = Duration::from_millis(live.surroundings().unix_ms.saturating_sub(last));
        let every = Duration::from_secs(policy.every_seconds);
        match wait.filter(|(_, waited)| *waited >= WAITED_MIN) {
            None => age = age.min(every),
            Some((delay, waited)) => {
                // The wait is measured without the wall clock, so one that was set back hides nothing.
                age = age.max(waited);
                let grace = every.min(if delay == Delay::Uploading { UPLOAD_GRACE } else { GRACE });
                if age > every + grace || waited > grace {
                    findings.late += 1;
                    findings.named.extend((findings.named.len() < NAMED_MAX).then_some((volume.id, delay)));
                }
            }
        }
        findings.age = findings.age.max(age);
    }
}
