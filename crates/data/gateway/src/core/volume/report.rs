//! What a volume reports to the cluster managers.

use super::{Trim, Volume};
use crate::core::report::{ReplicaStatus, SegmentStatus, VolumeReport};
use quoin_replication::writer::{Segment, Statistics, VoterHealth};
use std::collections::BTreeSet;
use std::time::Duration;

impl Volume {
    pub(in crate::core) fn report(&self) -> VolumeReport {
        let mut replicas = Vec::new();
        let mut statistics = Statistics::default();
        for segment in &self.segments {
            let own = segment.statistics();
            statistics.hedged_reads += own.hedged_reads;
            statistics.damaged_reads += own.damaged_reads;
            statistics.resends += own.resends;
            statistics.resyncs += own.resyncs;
            replicas.extend(segment.status().into_iter().map(|status| ReplicaStatus {
                replica: status.replica,
                node: status.name,
                health: status.health,
                whole: status.whole,
                shaken: status.shaken,
            }));
        }
        let segments = self
            .segments
            .iter()
            .map(|segment| SegmentStatus { generation: segment.generation(), settled: segment.is_settled() });
        VolumeReport {
            volume: self.spec.id,
            epoch: self.attachment.epoch,
            lossy: self.segments.iter().any(Segment::is_lossy),
            available: self.segments.iter().all(Segment::is_available),
            exclusive: self.exclusive,
            held_back: self.throttle.held_back(),
            detail: self.detail(),
            segments: segments.collect(),
            snapshots: self.snapshots.durable(&self.segments),
            unchanged_since: self.snapshots.unchanged_since(&self.segments, self.spec.size_bytes),
            pauses: self.snapshots.pauses.report(),
            delays_snapshots: self.segments.iter().any(|segment| segment.delays_snapshot(Duration::ZERO)),
            freeze: self.snapshots.freezes.report(),
            fill: self.fill_report(),
            trimmed: self.trim == Trim::Done,
            replicas,
            retained_bytes: self.segments.iter().map(Segment::retained_bytes).sum(),
            statistics,
        }
    }

    pub(super) fn detail(&self) -> String {
        let missing: BTreeSet<String> = self
            .segments
            .iter()
            .filter(|segment| !segment.is_available())
            .flat_map(Segment::status)
            .filter(|status| !matches!(status.health, VoterHealth::InSync | VoterHealth::CatchingUp { .. }))
            .map(|status| status.name)
            .collect();
        if missing.is_empty() {
            let is_available = self.segments.iter().all(Segment::is_available);
            return if is_available { "" } else { "no majority of copies is in sync yet" }.to_owned();
        }
        let missing: Vec<String> = missing.into_iter().collect();
        format!("no majority of copies: those on {} are missing", missing.join(", "))
    }
}
