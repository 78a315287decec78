//! F4: when a gateway reports that a clone no longer needs its source, all its fills are durable on a majority.

use super::acknowledged_is_on_a_majority::Positions;
use super::{Configurations, Sent};
use quoin_types::collections::HashMap;
use quoin_types::{Epoch, SegmentId, Seq, VolumeId, joint};

/// The last fill of each segment in each epoch.
#[derive(Default)]
pub(super) struct Fills(HashMap<(SegmentId, Epoch), Seq>);

impl Fills {
    pub(super) fn sent(&mut self, fill: Sent) {
        let last = self.0.entry((fill.segment, fill.epoch)).or_default();
        *last = fill.seq.max(*last);
    }

    pub(super) fn reported(
        &self,
        (volume, epoch): (VolumeId, Epoch),
        positions: &Positions,
        configurations: &Configurations,
    ) -> Result<(), String> {
        for ((segment, _), seq) in self.0.iter().filter(|((of, at), _)| (of.volume, *at) == (volume, epoch)) {
            let fill = Sent { segment: *segment, epoch, seq: *seq };
            let is_durable = configurations.get(segment).into_iter().flatten().any(|(_, members)| {
                joint::is_majority(members, |(_, role)| *role, |(id, _)| positions.has(*id, &fill, true))
            });
            if !is_durable {
                return Err(format!(
                    "a volume is reported as filled, but {fill:?} is not durable on a majority"
                ));
            }
        }
        Ok(())
    }
}
