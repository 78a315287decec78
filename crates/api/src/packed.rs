//! Shortens gateways' reports. Nearly all replicas are in sync, and those of one volume mostly have consecutive ids.

use crate::v1::{AttachmentReport, IdRange, ReplicaHealth};

impl AttachmentReport {
    /// The same report in its packed form.
    #[must_use]
    pub fn packed(mut self) -> Self {
        if !self.in_sync.is_empty() || !self.settled.is_empty() {
            return self;
        }
        let in_sync = self.replicas.extract_if(.., |report| report.health() == ReplicaHealth::InSync);
        let mut in_sync: Vec<(u64, bool)> = in_sync.map(|report| (report.replica, report.whole)).collect();
        in_sync.sort_unstable();
        self.in_sync = ranges(in_sync.iter().map(|(id, _)| *id));
        self.whole = ranges(in_sync.iter().filter(|(_, whole)| *whole).map(|(id, _)| *id));
        self.settled = vec![0; self.segments.len()];
        self.segments.retain(|report| match self.settled.get_mut(report.index as usize) {
            Some(generation) if report.settled => {
                *generation = report.generation;
                false
            }
            _ => true,
        });
        self
    }
}

impl IdRange {
    /// Whether an id is in one of these ranges, which are in order.
    pub fn contain(ranges: &[Self], id: u64) -> bool {
        let found = ranges.get(ranges.partition_point(|range| range.last < id));
        found.is_some_and(|range| (range.first..=range.last).contains(&id))
    }
}

fn ranges(ids: impl Iterator<Item = u64>) -> Vec<IdRange> {
    let mut ranges: Vec<IdRange> = Vec::new();
    for id in ids {
        match ranges.last_mut() {
            Some(range) if id - range.last <= 1 => range.last = id,
            _ => ranges.push(IdRange { first: id, last: id }),
        }
    }
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::{ReplicaReport, SegmentReport};

    #[test]
    fn only_what_is_unusual_stays_in_the_lists() {
        let replica = |replica| {
            let health = if replica == 4 { ReplicaHealth::Missing } else { ReplicaHealth::InSync };
            ReplicaReport { replica, health: health.into(), whole: replica != 2, ..ReplicaReport::default() }
        };
        let segment = |index| SegmentReport { index, generation: 7, settled: index != 1 };
        let (replicas, segments) =
            ([9, 1, 2, 3, 4, 5].map(replica).into(), [0, 1, u32::MAX].map(segment).into());
        let packed = AttachmentReport { replicas, segments, ..AttachmentReport::default() }.packed();
        let ids = |ranges| (0..12).filter(|id| IdRange::contain(ranges, *id)).collect::<Vec<_>>();
        assert_eq!((ids(&packed.in_sync), ids(&packed.whole)), (vec![1, 2, 3, 5, 9], vec![1, 3, 5, 9]));
        assert_eq!((packed.in_sync.len(), &packed.replicas), (3, &vec![replica(4)]));
        assert_eq!(
            (&packed.settled, &packed.segments),
            (&vec![7, 0, 0], &vec![segment(1), segment(u32::MAX)])
        );
        assert_eq!(packed.clone().packed(), packed);
    }
}
