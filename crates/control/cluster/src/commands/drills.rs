//! The results of drills.

use super::Outcome;
use super::backups::{begin, check_room};
use crate::backups::Task;
use crate::codec::codec;
use crate::series::Record;
use crate::{Refusal, State};
use quoin_api::v1;
use quoin_types::VolumeId;

/// Records that a drill has passed or failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecordDrill {
    /// The name of the backup's repository.
    pub repository: String,
    /// The volume of its series.
    pub volume_id: VolumeId,
    /// That volume's name.
    pub volume: String,
    /// Whether it was the newest backup of a series of this cluster. Any other drill is only an event.
    pub counts: bool,
    /// Whether it has passed.
    pub has_passed: bool,
    /// Whether it has found damage that no check has found yet.
    pub found_damage: bool,
    /// The result, in a sentence.
    pub text: String,
}

codec!(RecordDrill <=> v1::RecordDrillCommand {
    repository, volume_id, volume, counts, has_passed, found_damage, text
});

impl RecordDrill {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let kind = if self.has_passed { "drill_passed" } else { "drill_failed" };
        state.record(kind, &self.volume, self.text.clone());
        let is_meant = |record: &&Record| {
            let mut names = record.runs.values().map(|runs| &runs.repository).chain([&record.repository]);
            self.counts && names.any(|name| *name == self.repository) && record.volume_in(state).is_some()
        };
        let Some(series) = state.backups.records_of(self.volume_id).find(is_meant).map(Record::series) else {
            return Ok(Outcome::Done);
        };
        let now = state.unix_ms();
        if let Some(record) = state.backups.records.get_mut(&(self.volume_id, series.0)) {
            match self.has_passed {
                true => (record.drilled_unix_ms, record.drill_trouble) = (now, String::new()),
                false => record.drill_trouble.clone_from(&self.text),
            }
        }
        // Only a check marks damage. Later backups would inherit it, and the next sample might miss it.
        let check = Task::Check { per_million: 1_000_000 };
        let is_pending = state.backups.pending().any(|job| job.series() == series && job.task == check);
        if self.found_damage && !is_pending && check_room(state).is_ok() {
            begin(state, series, &self.repository, &self.volume, check);
        }
        Ok(Outcome::Done)
    }
}
