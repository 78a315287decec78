//! Compares the copies of a volume when the cluster managers want that, one segment after the other (rule V1).

use super::Volume;
use quoin_replication::writer::Comparison;
use quoin_types::{EXTENT_BYTES, ExtentIndex, Moment, SnapshotId};

/// The most extents that are named as undecided.
const UNDECIDED_MAX: usize = 64;

/// A comparison that the cluster managers want.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ComparisonOrder {
    /// It differs from that of every earlier one of the volume.
    pub id: u64,
    /// Whether every block is also checked against its checksum.
    pub checks_data: bool,
    /// The offsets of the extents that the last one has left undecided.
    pub disputed: Vec<u64>,
}

/// What a comparison has found in the segments that are done.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ComparisonReport {
    /// The order.
    pub order: ComparisonOrder,
    /// The segment that is being compared; `None` when all are done.
    pub segment: Option<usize>,
    /// How far it has come, in thousandths.
    pub permille: u32,
    /// Whether some copy was left out for a while.
    pub is_partial: bool,
    /// How many extents were damaged, counted once for each copy.
    pub damaged: u64,
    /// The same for those that were wrong.
    pub wrong: u64,
    /// The first extents on which the copies differ without evidence: their snapshot, and their offset in the volume.
    pub undecided: Vec<(Option<SnapshotId>, u64)>,
}

impl Volume {
    pub(super) fn is_comparing(&self) -> bool {
        self.comparison.as_ref().is_some_and(|report| report.segment.is_some())
    }

    /// Begins or drops the comparison as the description says, and goes on to the next segment when one is done.
    pub(super) fn continue_comparison(&mut self, now: Moment) {
        if self.comparison.as_ref().map(|report| &report.order) != self.spec.comparison.as_ref() {
            self.segments.iter_mut().for_each(|segment| segment.end_comparison());
            self.comparison = self.spec.comparison.clone().map(|order| {
                let undecided = Vec::new();
                Box::new(ComparisonReport {
                    order,
                    segment: Some(0),
                    permille: 0,
                    is_partial: false,
                    damaged: 0,
                    wrong: 0,
                    undecided,
                })
            });
        }
        let Some(report) = &mut self.comparison else { return };
        while let Some(index) = report.segment {
            let (start, count) = (index as u64 * self.spec.segment_bytes, self.segments.len());
            let Some(segment) = self.segments.get_mut(index) else {
                (report.segment, report.permille) = (None, 1000);
                return;
            };
            let Some(findings) = segment.findings() else {
                let bytes = self.spec.size_bytes.saturating_sub(start).min(self.spec.segment_bytes);
                let snapshots = self.spec.snapshots.iter().filter(|snapshot| start < snapshot.size_bytes);
                let disputed =
                    report.order.disputed.iter().filter(|offset| (start..start + bytes).contains(offset));
                let comparison = Comparison {
                    disputed: disputed
                        .map(|offset| ExtentIndex(((offset - start) / EXTENT_BYTES) as u32))
                        .collect(),
                    snapshots: snapshots.map(|snapshot| snapshot.id).collect(),
                    extents: bytes.div_ceil(EXTENT_BYTES) as u32,
                    checks_data: report.order.checks_data,
                    is_partial: report.is_partial,
                };
                segment.compare(comparison, now);
                self.agenda.active.insert(index);
                return;
            };
            report.permille = ((1000 * index + findings.permille as usize) / count) as u32;
            if !findings.is_done {
                return;
            }
            report.is_partial |= findings.is_partial;
            report.damaged += findings.damaged;
            report.wrong += findings.wrong;
            report.undecided.extend(
                findings.undecided.iter().map(|(view, extent)| (*view, start + extent.byte_offset())),
            );
            report.undecided.truncate(UNDECIDED_MAX);
            report.segment = Some(index + 1);
            segment.end_comparison();
        }
    }
}
