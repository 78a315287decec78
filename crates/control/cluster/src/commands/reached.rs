//! Records how far segments have durably come, as evidence against disks that were set back (rule C8).

use super::changes::attached;
use crate::codec::amendment_codec;
use crate::{Refusal, State};
use quoin_api::v1::Reached;
use quoin_api::v1::amend_volume_command as stored;
use quoin_types::{Epoch, VolumeId};
use std::collections::BTreeMap;

/// Records what a gateway has reported about some segments. Only a salvage takes a point back.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecordReached {
    /// The volume.
    pub volume: VolumeId,
    /// The attachment whose gateway has reported it. Refused unless it is the present one.
    pub epoch: Epoch,
    /// The points, by segment.
    pub segments: BTreeMap<u32, Reached>,
}

amendment_codec!(RecordReached <=> stored::RecordReached { epoch, segments });

impl RecordReached {
    pub(super) fn apply(&self, state: &mut State) -> Result<(), Refusal> {
        let volume = attached(state, self.volume, self.epoch)?;
        let is_news = self.segments.iter().any(|(index, new)| new.missing && !volume.was_set_back(*index));
        let name = volume.name.clone();
        state.change_volume(self.volume, |volume| {
            for (index, new) in self.segments.range(..volume.segments.len() as u32) {
                let known = volume.reached.entry(*index).or_default();
                let (epoch, seq) = (known.epoch, known.seq).max((new.epoch, new.seq));
                *known = Reached { epoch, seq, missing: new.missing };
            }
        });
        if is_news {
            let text = format!(
                "volume {name} is stopped: its copies lack writes that were durable, so a disk was set back"
            );
            state.record_once("volume_set_back", &name, text);
        }
        Ok(())
    }
}
