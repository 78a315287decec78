//! H2: finds the copies that may lack writes after a start. Nobody else would look at those of a detached volume before
//! they are needed.

use super::{Assignment, Node, Wanted};
use quoin_types::{Epoch, ReplicaId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

/// The most volumes that a heartbeat names.
const NAMED_MAX: usize = 4096;

/// The copies that were in doubt at the last list from the managers, each with its volume and the epoch that it should
/// have promised before this start.
pub(super) type Unchecked = BTreeMap<ReplicaId, (VolumeId, Epoch)>;

impl Node {
    /// The volumes whose copies here a gateway has to check, and whether there may be more.
    pub fn unchecked_volumes(&self) -> (Vec<u64>, bool) {
        let Some(unchecked) = &self.unchecked else { return (Vec::new(), true) };
        let left = unchecked.iter().filter(|(id, (_, epoch))| self.may_lack_writes(**id, *epoch));
        let volumes: BTreeSet<u64> = left.map(|(_, (volume, _))| volume.0).collect();
        (volumes.iter().copied().take(NAMED_MAX).collect(), volumes.len() > NAMED_MAX)
    }

    /// Only the first list adds copies. Whatever one misses while this process runs, its gateway reports.
    pub(super) fn find_unchecked(&mut self, assignments: &[Assignment]) {
        let before = self.unchecked.take();
        let kept = assignments.iter().filter(|assignment| assignment.wanted == Wanted::Kept);
        let in_doubt = kept.filter_map(|Assignment { replica, segment, epoch, .. }| {
            let epoch = match &before {
                Some(known) => known.get(replica)?.1,
                None => *epoch,
            };
            self.may_lack_writes(*replica, epoch).then_some((*replica, (segment.volume, epoch)))
        });
        self.unchecked = Some(in_doubt.collect());
    }

    /// Whether a copy is gone, has lost power in use, or has missed an epoch, as on a disk that was set back.
    fn may_lack_writes(&self, id: ReplicaId, epoch: Epoch) -> bool {
        self.replicas.get(&id).is_none_or(|replica| {
            let meta = replica.meta();
            // A volume can grow while it is detached.
            let was_added = meta.promise.epoch == Epoch::ZERO && meta.segment.index > 0;
            meta.shaken || (meta.promise.epoch < epoch && !was_added)
        })
    }
}
