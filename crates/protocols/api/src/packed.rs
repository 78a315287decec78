//! Shortens gateways' reports. Nearly all replicas are in sync, and those of one volume mostly have consecutive ids.

use crate::v1::{AttachmentReport, PackedState, ReplicaHealth, ReplicaReport};
use std::ops::Range;

impl AttachmentReport {
    /// Whether it is in its packed form.
    pub fn is_packed(&self) -> bool {
        !self.runs.is_empty() || !self.settled.is_empty()
    }

    /// The same report in its packed form.
    #[must_use]
    pub fn packed(mut self) -> Self {
        if self.is_packed() {
            return self;
        }
        self.replicas.sort_unstable_by_key(|report| report.replica);
        self.states.clear();
        let mut next = 0;
        self.replicas.retain(|report| {
            let Some(state) = state_of(report).filter(|_| (next..u64::MAX).contains(&report.replica)) else {
                return true;
            };
            match self.runs.last_mut() {
                Some(count) if report.replica == next => *count += 1,
                _ => self.runs.extend([report.replica - next, 1]),
            }
            next = report.replica + 1;
            self.states.push(state as u8);
            false
        });
        if self.states.iter().all(|state| *state == PackedState::Whole as u8) {
            self.states.clear();
        }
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

fn state_of(report: &ReplicaReport) -> Option<PackedState> {
    match (report.health(), report.whole) {
        (ReplicaHealth::InSync, true) => Some(PackedState::Whole),
        (ReplicaHealth::InSync, false) => Some(PackedState::InSync),
        // Any other cause has to reach the managers.
        (ReplicaHealth::Missing, false) if report.detail.is_empty() => Some(PackedState::Missing),
        _ => None,
    }
}

/// The replicas of a packed report, ready to be looked up.
#[derive(Clone, Debug)]
pub struct Replicas {
    /// Each run of ids, and how many ids come before it.
    runs: Vec<(Range<u64>, u64)>,
    states: Vec<u8>,
}

impl Replicas {
    /// From the fields `runs` and `states`.
    pub fn new(runs: &[u64], states: Vec<u8>) -> Self {
        let (mut end, mut count) = (0_u64, 0);
        let runs = runs.chunks_exact(2).map(|run| {
            let (start, before) = (end.saturating_add(run[0]), count);
            end = start.saturating_add(run[1]);
            count += end - start;
            (start..end, before)
        });
        Self { runs: runs.collect(), states }
    }

    /// The state of a replica, if it is among them.
    pub fn get(&self, id: u64) -> Option<PackedState> {
        let (ids, before) = self.runs.get(self.runs.partition_point(|(ids, _)| ids.end <= id))?;
        let index = usize::try_from(before + id.checked_sub(ids.start)?).ok()?;
        if self.states.is_empty() {
            return Some(PackedState::Whole);
        }
        PackedState::try_from(i32::from(*self.states.get(index)?)).ok()
    }

    /// Whether any of them is missing.
    pub fn has_missing(&self) -> bool {
        self.states.contains(&(PackedState::Missing as u8))
    }

    /// How many of them are in sync.
    pub fn in_sync(&self) -> u64 {
        match self.states.is_empty() {
            true => self.runs.last().map_or(0, |(ids, before)| before + (ids.end - ids.start)),
            false => self.states.iter().filter(|state| **state <= PackedState::InSync as u8).count() as u64,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::SegmentReport;

    #[test]
    fn only_what_is_unusual_stays_in_the_lists() {
        let replica = |replica| {
            let health =
                if replica == 4 || replica == 7 { ReplicaHealth::Missing } else { ReplicaHealth::InSync };
            ReplicaReport {
                replica,
                health: health.into(),
                whole: replica != 2 && replica != 7,
                ..ReplicaReport::default()
            }
        };
        let segment = |index| SegmentReport { index, generation: 7, settled: index != 1 };
        let (replicas, segments) =
            ([9, 1, 2, 3, 4, 5, 7].map(replica).into(), [0, 1, u32::MAX].map(segment).into());
        let packed = AttachmentReport { replicas, segments, ..AttachmentReport::default() }.packed();
        let found = Replicas::new(&packed.runs, packed.states.clone());
        let ids = |state| (0..12).filter(|id| found.get(*id) == Some(state)).collect::<Vec<_>>();
        assert_eq!(
            [PackedState::Whole, PackedState::InSync, PackedState::Missing].map(ids),
            [vec![1, 3, 5, 9], vec![2], vec![7]]
        );
        assert_eq!((found.in_sync(), &packed.replicas), (5, &vec![replica(4)]));
        assert_eq!(Replicas::new(&[1, u64::MAX, 9, 9, 9], vec![0]).get(5), None);
        assert_eq!(
            (&packed.settled, &packed.segments),
            (&vec![7, 0, 0], &vec![segment(1), segment(u32::MAX)])
        );

        assert_eq!(packed.clone().packed(), packed);
    }

    #[test]
    fn the_cause_of_a_missing_replica_is_kept_unless_it_is_the_usual_one() {
        let missing = |replica, detail: &str| ReplicaReport {
            replica,
            health: ReplicaHealth::Missing.into(),
            detail: detail.into(),
            ..ReplicaReport::default()
        };
        let hangs = missing(2, "its disk hangs on reads");
        let replicas = vec![missing(1, ""), hangs.clone()];
        assert_eq!(AttachmentReport { replicas, ..AttachmentReport::default() }.packed().replicas, [hangs]);
    }
}
