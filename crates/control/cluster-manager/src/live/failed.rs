//! Failed replicas, as gateways report them.
//!
//! A gateway calls a replica failed if it has lost what it said was durable (rule W3), reports something impossible, or
//! no longer exists. Nothing that it says counts again, and it is not resynced: its id dies with what it has lost (rule
//! C2). Another replica takes its place as in any other change, learner first, so a mistake costs a copy and nothing
//! else.

use super::report::Health;
use super::{AttachmentReport, Live};
use quoin_cluster::{Replica, State, Volume, VolumeStage};
use quoin_types::{Moment, ReplicaId, SegmentId, VolumeId, quorum};
use std::collections::{BTreeMap, BTreeSet};

/// The volumes with failed replicas.
#[derive(Debug, Default)]
pub(super) struct Failures(BTreeSet<VolumeId>);

impl Failures {
    /// A gateway has reported on a volume.
    pub(super) fn heard(&mut self, volume: VolumeId, report: &AttachmentReport) {
        if report.others.values().any(|replica| replica.health == Health::Failed) {
            self.0.insert(volume);
        } else {
            self.0.remove(&volume);
        }
    }

    /// Forgets deleted volumes.
    pub(super) fn tidy(&mut self, state: &State) {
        self.0.retain(|id| state.volumes().contains_key(id));
    }
}

impl Live {
    /// Whether a volume's gateway has last reported that a replica has failed.
    pub(crate) fn has_failed(&self, volume: &Volume, replica: &Replica) -> bool {
        self.attachment_report(volume).is_some_and(|report| report.has_failed(replica))
    }

    /// The failed replicas whose nodes are there. Only of segments with a majority in sync: new replicas are filled from
    /// that majority, and nobody waits for them in the joint configuration.
    pub(super) fn failed_replicas(
        &self,
        state: &State,
        now: Moment,
    ) -> BTreeMap<SegmentId, BTreeSet<ReplicaId>> {
        let volumes = self.failures.0.iter().filter_map(|id| state.volumes().get(id));
        let ready = volumes.filter(|volume| volume.stage() == VolumeStage::Ready);
        ready.flat_map(|volume| self.failed_in(state, volume, now)).collect()
    }

    fn failed_in(
        &self,
        state: &State,
        volume: &Volume,
        now: Moment,
    ) -> BTreeMap<SegmentId, BTreeSet<ReplicaId>> {
        let attachment = volume.attachment.as_ref();
        let report = attachment.and_then(|attachment| self.word_of(volume, attachment, now));
        let Some(report) = report else { return BTreeMap::new() };
        let current = volume.segments_at().filter(|(at, segment)| {
            let in_sync = segment.voters().filter(|replica| report.in_sync(replica)).count();
            report.is_current(*at) && in_sync >= quorum::majority(segment.voters().count())
        });
        let failed = current.map(|(at, segment)| {
            let members = segment.members().map(|(replica, _)| replica);
            let failed = members.filter(|replica| report.has_failed(replica) && state.is_there(replica));
            (SegmentId { volume: volume.id, index: at.index }, failed.map(|replica| replica.id).collect())
        });
        failed.filter(|(_, failed): &(_, BTreeSet<ReplicaId>)| !failed.is_empty()).collect()
    }
}
