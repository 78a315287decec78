//! Policies, and the snapshots that they take.

use super::{BeginGroup, BeginSnapshot, Outcome, series};
use crate::backups::RepositoryId;
use crate::codec::codec;
use crate::planner::policies;
use crate::policy::{POLICIES_MAX, Policy};
use crate::{Refusal, State};
use quoin_api::v1;
use quoin_types::VolumeId;

/// Creates a policy, or replaces the one with its name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SetPolicy {
    /// The policy. Its time of creation is ignored.
    pub policy: Policy,
}

codec!(SetPolicy <=> v1::SetPolicyCommand { policy });

impl SetPolicy {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        self.policy.check()?;
        let name = &self.policy.name;
        let known = state.policies.get(name);
        let created_unix_ms = known.map_or(state.unix_ms(), |known| known.created_unix_ms);
        let policy = Policy { created_unix_ms, ..self.policy.clone() };
        let (kind, what) = match known {
            Some(known) if *known == policy => return Ok(Outcome::Done),
            Some(_) => ("policy_changed", "changed"),
            None if state.policies.len() < POLICIES_MAX => ("policy_created", "created"),
            None => {
                let message = format!("there are already {POLICIES_MAX} policies");
                return Err(Refusal::Invalid(message, "one policy can serve any number of volumes"));
            }
        };
        state.policies.insert(name.clone(), policy);
        state.roster_changed(None);
        state.record(kind, name, format!("policy {name} was {what}"));
        Ok(Outcome::Done)
    }
}

/// Deletes a policy. Its snapshots or backups stay, and a new policy of the same name takes them over.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeletePolicy {
    /// Its name.
    pub name: String,
}

codec!(DeletePolicy <=> v1::DeletePolicyCommand { name });

impl DeletePolicy {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let name = &self.name;
        state.policies.remove(name).ok_or_else(|| Refusal::PolicyUnknown(name.clone()))?;
        state.requested_runs.remove(name);
        state.roster_changed(None);
        state.record("policy_deleted", name, format!("policy {name} was deleted"));
        Ok(Outcome::Done)
    }
}

/// Makes all volumes of a policy due. Ids tell which snapshots come later, whatever the clocks say.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RequestRun {
    /// The policy's name.
    pub policy: String,
}

codec!(RequestRun <=> v1::RequestRunCommand { policy });

impl RequestRun {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let name = &self.policy;
        state.policies.get(name).ok_or_else(|| Refusal::PolicyUnknown(name.clone()))?;
        let run =
            v1::PolicyRun { after_snapshot: state.counters.snapshot, last_volume: state.counters.volume };
        state.requested_runs.insert(name.clone(), run);
        state.record("policy_run_requested", name, format!("a run of policy {name} was requested"));
        Ok(Outcome::Done)
    }
}

impl State {
    /// The last run of a policy that somebody has asked for.
    pub fn requested_run(&self, policy: &str) -> Option<v1::PolicyRun> {
        self.requested_runs.get(policy).copied()
    }
}

/// Begins a policy's snapshot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BeginScheduled {
    /// The policy's name.
    pub policy: String,
    /// One volume, or all of a group.
    pub volumes: Vec<VolumeId>,
    /// The snapshot's name.
    pub name: String,
    /// If the policy makes backups, its repository. The snapshot is hidden and backed up as soon as it is ready.
    pub repository_id: Option<RepositoryId>,
}

codec!(BeginScheduled <=> v1::BeginScheduledCommand { policy, volumes, name, repository_id });

impl BeginScheduled {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let Self { policy, volumes, name, repository_id } = self;
        let known = state.policies.get(policy).ok_or_else(|| Refusal::PolicyUnknown(policy.clone()))?.clone();
        if known.repository.is_some() != repository_id.is_some() {
            return Err(Refusal::BackupJobChanged);
        }
        for id in volumes {
            let volume = state.living(*id)?;
            if policies::is_taking(&known, volume) {
                return Err(Refusal::SnapshotInProgress(volume.name.clone()));
            }
        }
        let outcome = match volumes[..] {
            [id] => {
                BeginSnapshot { volume: state.volumes[&id].name.clone(), name: name.clone() }.begin(state)?
            }
            _ => BeginGroup { volumes: volumes.clone(), name: name.clone() }.begin(state)?,
        };
        for id in volumes {
            state.change_volume(*id, |volume| {
                volume.snapshots.last_mut().expect("it was just begun").policy.clone_from(policy);
            });
            series::await_snapshot(state, &known, *id, *repository_id);
        }
        Ok(outcome)
    }
}
