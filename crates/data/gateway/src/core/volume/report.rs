//! What a volume reports to the cluster managers.

use super::{Reached, Trim, Volume};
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
        let begun = self.requests.open.values().filter(|open| !open.is_long).map(|open| open.arrival.begun);
        VolumeReport {
            volume: self.spec.id,
            epoch: self.attachment.epoch,
            lossy: self.segments.iter().any(Segment::is_lossy),
            available: self.segments.iter().all(Segment::is_available),
            waiting: begun.min().map_or(Duration::ZERO, |first| self.meter.now.since(first)),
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
            reached: (0..)
                .zip(&self.segments)
                .filter_map(|(index, segment)| Some((index, self.news_of(index, segment)?)))
                .collect(),
            comparison: self.comparison.as_deref().cloned(),
            replicas,
            retained_bytes: self.segments.iter().map(Segment::retained_bytes).sum(),
            statistics,
        }
    }

    /// C8: how far a segment has come, if the managers do not know that yet and may need it. With three or more copies in sync,
    /// one that is set back does no harm.
    fn news_of(&self, index: u32, segment: &Segment) -> Option<Reached> {
        let known = self.spec.reached.get(&index).copied().unwrap_or_default();
        if segment.is_behind() {
            return Some(Reached { is_missing: true, ..known });
        }
        let members = segment.voters().count();
        let may_matter = known.is_missing || members == 2 || (members > 2 && !segment.is_whole());
        let point =
            segment.reached().filter(|point| may_matter && (*point > known.point || known.is_missing))?;
        Some(Reached { point, is_missing: false })
    }

    pub(super) fn detail(&self) -> String {
        if self.segments.iter().any(Segment::is_behind) {
            return "its copies lack writes that were durable".to_owned();
        }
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
