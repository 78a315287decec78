//! Lets one of two voters continue alone (rule C3). Clients wait until then.

use super::reached;
use crate::live::AttachmentReport;
use crate::view::View;
use crate::view::standing::{Loss, Standing};
use quoin_cluster::commands::Shrink;
use quoin_cluster::{ClusterTime, Command, Replica, Segment, Volume};
use quoin_types::{ReplicaId, VolumeId};
use std::collections::BTreeMap;

/// For the voters that a gateway has missed, and that have not been in sync since: when it first did.
type Missed = BTreeMap<ReplicaId, ClusterTime>;

#[derive(Debug, Default)]
pub(super) struct Pairs {
    missed: BTreeMap<VolumeId, Missed>,
}

impl Pairs {
    /// Forgets the other volumes.
    pub(super) fn retain(&mut self, has_work: impl Fn(VolumeId) -> bool) {
        self.missed.retain(|id, _| has_work(*id));
    }

    /// The commands for all segments of a volume that may continue with one voter now.
    pub(super) fn shrink(&mut self, view: View<'_>, volume: &Volume) -> Vec<Command> {
        let before = self.missed.remove(&volume.id).unwrap_or_default();
        let Some(report) = view.live.current_report(volume).filter(|_| volume.fewest_replicas() == 1) else {
            return Vec::new();
        };
        let missed = self.missed.entry(volume.id).or_default();
        // After a gateway has missed both voters, the second gets its time to answer, too.
        let reached = volume.segments.iter().filter(|it| it.voters().any(|voter| !report.misses(voter)));
        for voter in reached.flat_map(Segment::voters).filter(|voter| !report.in_sync(voter)) {
            let since = before.get(&voter.id).copied().or(report.misses(voter).then(|| view.now()));
            missed.extend(since.map(|since| (voter.id, since)));
        }
        if !view.is_in_demand(volume) {
            return Vec::new();
        }
        let is_gone = |voter: &Replica| match view.standing(volume, voter) {
            // A gateway misses a silent node only after seconds. One more heartbeat tells a cut link from a connection that is
            // just being made.
            Standing::Gone(Loss::Missed) => {
                missed.get(&voter.id).is_some_and(|since| view.now().since(*since) >= view.live.interval())
            }
            Standing::Gone(Loss::Wiped | Loss::Absent | Loss::FaultyNode) => true,
            // The last copy must not be one that only its gateway hears.
            _ => !view.state.is_there(voter),
        };
        let shrinks =
            volume.segments_at().filter(|(at, _)| report.is_current(*at)).filter_map(|(at, segment)| {
                let remove = dispensable(view, segment, report, is_gone)?;
                Some(Command::Shrink(Shrink { volume: volume.id, epoch: report.epoch, segment: at, remove }))
            });
        let shrinks: Vec<Command> = shrinks.collect();
        // C8: first the point at which it goes on alone.
        let is_shrunk =
            |at| shrinks.iter().any(|it| matches!(it, Command::Shrink(shrink) if shrink.segment == at));
        let record = (!shrinks.is_empty())
            .then(|| reached::record(view, volume, report, |at, _| is_shrunk(at)))
            .flatten();
        record.into_iter().chain(shrinks).collect()
    }
}

/// The one of two voters that is gone, if the other one is whole. The gateway must have lost the one that is gone,
/// too: then nothing was acknowledged since, because that would have taken both.
fn dispensable(
    view: View<'_>,
    segment: &Segment,
    report: &AttachmentReport,
    is_gone: impl Fn(&Replica) -> bool,
) -> Option<ReplicaId> {
    let (gone, left): (Vec<_>, Vec<_>) = segment.voters().partition(|voter| is_gone(voter));
    let (&[gone], &[left]) = (gone.as_slice(), left.as_slice()) else { return None };
    let is_safe = view.may_be_left_alone(segment, left) && report.is_whole(left) && !report.in_sync(gone);
    is_safe.then_some(gone.id)
}
