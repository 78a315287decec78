//! Decides which detached volumes are worth a steward for a fill or a trim. Nobody waits for those, so a fill that does
//! not advance makes way for others, and is tried again later.

use crate::live::AttachmentReport;
use crate::view::View;
use quoin_cluster::{ClusterTime, State, Volume};
use quoin_types::{Epoch, VolumeId};
use std::collections::BTreeMap;

/// For how many heartbeats a fill may stand still, and how many it then has to wait.
const PATIENCE: u32 = 60;

/// The last progress of each fill that a steward has had.
#[derive(Debug, Default)]
pub(super) struct Background(BTreeMap<VolumeId, Progress>);

#[derive(Clone, Copy, Debug)]
struct Progress {
    /// The steward's epoch, and the bytes done and in all.
    figures: (Epoch, u64, u64),
    since: ClusterTime,
}

impl Background {
    /// Forgets the volumes that are filled.
    pub(super) fn tidy(&mut self, state: &State) {
        self.0.retain(|id, _| state.volumes().get(id).is_some_and(Volume::is_filling));
    }

    /// Notes what a steward reports.
    pub(super) fn observe(&mut self, view: View<'_>, volume: &Volume, report: &AttachmentReport) {
        let (done, total) = report.fill_of(volume).map_or((0, 0), |fill| (fill.done_bytes, fill.total_bytes));
        let figures = (report.epoch, done, total);
        if volume.is_filling() && self.0.get(&volume.id).is_none_or(|known| known.figures != figures) {
            self.0.insert(volume.id, Progress { figures, since: view.now() });
        }
    }

    /// Whether the volume has such work, and a steward can be expected to get on with it.
    pub(super) fn is_promising(&self, view: View<'_>, volume: &Volume) -> bool {
        let patience = view.live.interval() * PATIENCE;
        let known = self.0.get(&volume.id).filter(|known| known.figures.0 == volume.epoch);
        let rests = known.is_some_and(|known| {
            let still = view.now().since(known.since);
            still >= patience && (volume.attachment.is_some() || still < patience * 2)
        });
        volume.has_background_work() && !rests && view.source_trouble(volume).is_none()
    }
}
