//! Takes the next step of rollbacks, fills and trims from what gateways report (rules F4, F7), and gives up the
//! snapshots of clones that were never made.

use super::Duty;
use crate::live::AttachmentReport;
use crate::view::View;
use quoin_cluster::commands::{AbandonClone, FinishFill, FinishRollback, MarkTrimmed};
use quoin_cluster::{Attachment, ClusterTime, Command, Retained, Volume};
use quoin_types::SnapshotId;
use std::collections::BTreeMap;

/// For how many heartbeats a request may take to clone its snapshot. One that is repeated later takes another.
const CLONE_WITHIN: u32 = 60;

/// The next step of a volume whose gateway reports on it.
pub(super) fn next_step(
    volume: &Volume,
    attachment: &Attachment,
    report: &AttachmentReport,
) -> Option<Command> {
    let (id, epoch) = (volume.id, attachment.epoch);
    if volume.rollback.is_some() {
        let mark = volume.snapshots.iter().find(|mark| volume.is_mark(mark.id))?.id;
        // Until the leases of earlier gateways have ended, they could show what the rollback has undone.
        let mark_bytes = report.size_of(mark).filter(|_| report.exclusive)?;
        return Some(FinishRollback { volume: id, epoch, mark, mark_bytes }.into());
    }
    if volume.retained == Some(Retained::Untrimmed) && report.trimmed {
        return Some(MarkTrimmed { volume: id }.into());
    }
    let source = volume.source?;
    let is_filled = report.fill_of(volume)?.durable;
    is_filled.then(|| FinishFill { volume: id, epoch, snapshot: source.snapshot, mark: source.mark }.into())
}

/// Since when this leader has seen each snapshot that waits for its clone.
#[derive(Debug, Default)]
pub(crate) struct AbandonedClones(BTreeMap<SnapshotId, ClusterTime>);

impl Duty for AbandonedClones {
    fn run(&mut self, view: View<'_>) -> Vec<Command> {
        let (known, mut commands) = (std::mem::take(&mut self.0), Vec::new());
        for volume in view.state.volumes_being_cloned() {
            for snapshot in volume.snapshots.iter().filter(|snapshot| snapshot.for_clone.is_some()) {
                let since = known.get(&snapshot.id).copied().unwrap_or(view.now());
                self.0.insert(snapshot.id, since);
                if view.now().since(since) >= view.live.interval() * CLONE_WITHIN {
                    commands.push(AbandonClone { volume: volume.id, snapshot: snapshot.id }.into());
                }
            }
        }
        commands
    }
}
