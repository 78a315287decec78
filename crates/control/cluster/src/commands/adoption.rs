//! Ends a recovery with what the disks know, and says which commands have to wait for that (rule C10).

use super::{Command, Outcome, series};
use crate::codec::codec;
use crate::policy::Policy;
use crate::rebuild::drop_needless;
use crate::recovery::JUMP;
use crate::{Refusal, State, Volume};
use quoin_api::v1;

/// How many volumes an event names.
const NAMED_MAX: usize = 10;

/// Takes over what the lost managers have left on the disks. [`crate::rebuild::adoption::plan`] makes it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Adopt {
    /// The revision of the state that it was planned from.
    pub(crate) revision: u64,
    /// The volumes that are new, or replace those with their ids.
    pub(crate) volumes: Vec<Volume>,
    /// All policies.
    pub(crate) policies: Vec<Policy>,
    /// The highest ids on the disks.
    pub(crate) last_volume: u64,
    pub(crate) last_replica: u64,
    pub(crate) last_snapshot: u64,
    pub(crate) has_all_disks: bool,
    /// The volumes that stay on the disks unknown, because a part of them was not found.
    pub(crate) left_out: Vec<String>,
}

codec!(Adopt <=> v1::AdoptCommand {
    revision, volumes, policies, last_volume, last_replica, last_snapshot, has_all_disks, left_out
});

impl Adopt {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        if state.adoption.is_none() || state.revision - 1 != self.revision {
            return Err(Refusal::Invalid(
                "the state has changed since the disks were examined".to_owned(),
                "",
            ));
        }
        state.adoption = None;
        self.skip_ids(state);
        state.replace_volumes(&self.volumes);
        self.settle_bin(state);
        state.policies = self.policies.iter().map(|policy| (policy.name.clone(), policy.clone())).collect();
        state.roster_changed(None);
        // D1: a volume that is left out or on a missing disk may still need a hidden snapshot.
        state.index.released.clear();
        if self.has_all_disks && self.left_out.is_empty() {
            drop_needless(state);
        }
        let adopted: Vec<String> = self.volumes.iter().map(|volume| volume.name.clone()).collect();
        record(state, "volumes_adopted", "these volumes were brought up to date from the disks", &adopted);
        let text = "these volumes were found only in part, and stay on the disks unlisted";
        record(state, "volumes_left_out", text, &self.left_out);
        Ok(Outcome::Done)
    }

    /// D4: the lost managers may have moved these volumes into the bin, or out of it.
    fn settle_bin(&self, state: &mut State) {
        let elapsed_ms = state.elapsed_ms;
        for volume in &self.volumes {
            if volume.is_in_bin() {
                state.change_volume(volume.id, |volume| volume.recover_bin(elapsed_ms));
            } else if volume.retained.is_none() {
                series::cancel_expiry(state, volume.id);
            }
        }
    }

    /// After an earlier recovery from the same state, the disks may have ids beyond those that this one has skipped.
    fn skip_ids(&self, State { counters, recoveries, .. }: &mut State) {
        let pairs = [
            (&mut counters.volume, self.last_volume),
            (&mut counters.replica, self.last_replica),
            (&mut counters.snapshot, self.last_snapshot),
        ];
        for (counter, found) in pairs {
            *counter = (*counter).max(found + JUMP);
        }
        if let Some(recovery) = recoveries.last_mut() {
            recovery.replicas_to = counters.replica;
            // As after a rebuild, no copy is dropped from a missing disk that turns up.
            if !self.has_all_disks {
                recovery.replicas_after = 0;
            }
        }
    }
}

fn record(state: &mut State, kind: &str, text: &str, volumes: &[String]) {
    let (named, others) = volumes.split_at(volumes.len().min(NAMED_MAX));
    let others = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
    if !named.is_empty() {
        state.record(kind, "", format!("{text}: {}{others}", named.join(", ")));
    }
}

impl Command {
    /// Whether it may be proposed before an adoption. That holds only for what it takes to get the storage nodes running,
    /// and to stop a gateway from writing.
    pub fn may_precede_adoption(&self) -> bool {
        matches!(
            self,
            Self::Adopt(_)
                | Self::Note(_)
                | Self::RelocateManager(_)
                | Self::RenameCluster(_)
                | Self::RegisterNode(_)
                | Self::ChangeHealth(_)
                | Self::SetNodeMode(_)
                | Self::AnnounceMaintenance(_)
                | Self::Detach(_)
                | Self::RecordAuthority(_)
                | Self::CreateToken(_)
                | Self::DeleteToken(_)
                | Self::AdmitMachine(_)
                | Self::AdmitRole(_)
                | Self::AdmitMember(_)
                | Self::ConfirmMember(_)
                | Self::RecordMember(_)
                | Self::Revoke(_)
        )
    }
}
