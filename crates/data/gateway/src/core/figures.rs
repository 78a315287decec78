//! Answers questions about the speed of a gateway's volumes, and sums up their requests for its metrics.

use super::Core;
use quoin_api::measured::Period;
use quoin_api::v1::{MeasureRequest, Measured, VolumeFigures};
use quoin_types::{Moment, VolumeId};
use std::time::Duration;

impl Core {
    /// The figures of those volumes in a request that are attached for clients.
    pub fn figures(&self, request: &MeasureRequest, now: Moment) -> Vec<VolumeFigures> {
        let last = Duration::from_millis(request.last_ms);
        let is_wanted =
            |id: &VolumeId| self.is_attached(*id) && (request.leading > 0 || request.volumes.contains(&id.0));
        let wanted = self.volumes.iter().filter(|(id, _)| is_wanted(id));
        let mut all: Vec<_> = wanted.map(|(_, volume)| volume.figures(last, request.detailed, now)).collect();
        if request.leading > 0 {
            VolumeFigures::keep_leading(&mut all, request.order(), request.leading as usize);
        }
        all
    }

    /// The requests that a volume has answered in its attachment for clients, or in all its turns.
    pub fn totals_of(&self, id: VolumeId) -> Option<Measured> {
        self.totals_of_attachment(id).or_else(|| self.shared.get(&id).map(|shared| shared.meter.totals()))
    }

    pub(super) fn totals_of_attachment(&self, id: VolumeId) -> Option<Measured> {
        self.volumes.get(&id).filter(|_| self.is_attached(id)).map(super::Volume::totals)
    }

    /// The requests that all volumes have answered, including those that are no longer attached.
    pub fn totals(&self) -> Measured {
        let mut all = self.former_totals.clone();
        self.volumes
            .keys()
            .filter_map(|id| self.totals_of_attachment(*id))
            .for_each(|totals| all.add(&totals));
        self.shared.values().for_each(|shared| all.add(&shared.meter.totals()));
        all
    }
}
