//! The two ways out of the bin (rule D4).

use super::{deletion, quotas, series, standbys};
use crate::codec::amendment_codec;
use crate::{Refusal, State, Volume, rules};
use quoin_api::v1::amend_volume_command as stored;
use quoin_types::VolumeId;

/// Brings a volume back from the bin.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Undelete {
    /// The volume.
    pub volume: VolumeId,
    /// The name that it gets.
    pub name: String,
}

amendment_codec!(Undelete <=> String as name);

impl Undelete {
    /// Checks whether the command would be refused in this state.
    pub fn check(&self, state: &State) -> Result<(), Refusal> {
        let volume = in_bin(state, self.volume)?;
        rules::check_volume_name(&self.name)?;
        if state.volume_named(&self.name).is_some() {
            return Err(Refusal::NameReused(self.name.clone()));
        }
        if volume.standby.is_some() {
            standbys::check_count(state)?;
        }
        quotas::check_return(state, volume, &self.name)
    }

    pub(super) fn apply(&self, state: &mut State) -> Result<(), Refusal> {
        self.check(state)?;
        let (name, in_bin) = (&self.name, state.volumes[&self.volume].name.clone());
        state.change_volume(self.volume, |volume| {
            volume.name.clone_from(name);
            volume.retained = None;
            volume.settings.labels.remove(rules::DELETED_LABEL);
            // A steward knows it by its name in the bin, and without its source.
            volume.end_attachment();
        });
        series::cancel_expiry(state, self.volume);
        state.record("volume_undeleted", name, format!("volume {in_bin} was undeleted as {name}"));
        Ok(())
    }
}

/// Makes the deletion of a volume in the bin final.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Discard {
    /// The volume.
    pub volume: VolumeId,
    /// When it was deleted. Refused if it has been undeleted and deleted again since.
    pub since_ms: u64,
    /// Why it goes before its time is up; empty if it does not.
    pub early: String,
}

amendment_codec!(Discard <=> stored::Discard { since_ms, early });

impl Discard {
    pub(super) fn apply(&self, state: &mut State) -> Result<(), Refusal> {
        let volume = state.living(self.volume)?;
        let bin = volume.bin().filter(|bin| bin.since_ms == self.since_ms);
        let keeping = bin.ok_or_else(|| Refusal::NotInBin(volume.name.clone()))?.keeping;
        let (kind, what) = match self.early.as_str() {
            "" => ("volume_discarded", "has left the bin".to_owned()),
            why => ("volume_discarded_early", format!("has left the bin early, because {why}")),
        };
        // A backup that has begun keeps its snapshot.
        let is_missed = state.policies().values().any(|policy| {
            state.awaits_last_backup(policy, volume) && !state.backups().is_running(policy, volume.id)
        });
        let name = volume.name.clone();
        deletion::free(state, self.volume, keeping, kind, &what);
        if is_missed {
            let text = format!(
                "volume {name} has left the bin before its last backup, so its claim may return with older data"
            );
            state.record("last_backup_missed", &name, text);
        }
        Ok(())
    }
}

fn in_bin(state: &State, id: VolumeId) -> Result<&Volume, Refusal> {
    let volume = state.living(id)?;
    if volume.is_in_bin() { Ok(volume) } else { Err(Refusal::NotInBin(volume.name.clone())) }
}
