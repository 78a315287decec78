//! Creates and drops the replicas on this disk, each only once (rule C2).

use super::effects::Effect;
use super::snapshots::KeptSnapshots;
use super::{Fatal, Node, Output};
use quoin_replication::replica::{Replica, ReplicaMeta};
use quoin_types::collections::HashSet;
use quoin_types::{Epoch, Generation, Moment, ReplicaId, SegmentId};
use std::collections::BTreeSet;

/// What the cluster managers want for one replica on this disk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Assignment {
    /// The replica.
    pub replica: ReplicaId,
    /// The segment that it holds.
    pub segment: SegmentId,
    /// The generation of the segment's configuration.
    pub generation: Generation,
    /// An epoch that the volume has reached.
    pub epoch: Epoch,
    /// The size of the volume's segments, in bytes.
    pub segment_bytes: u64,
    /// The size of the volume, if the managers have said it.
    pub volume_bytes: Option<u64>,
    /// What to do with the replica.
    pub wanted: Wanted,
    /// Which of its snapshots to keep.
    pub snapshots: KeptSnapshots,
}

impl Assignment {
    /// The offset in the segment at which the volume ends, unless it fills the segment.
    fn end_of_volume(&self) -> Option<u64> {
        let before = u64::from(self.segment.index).saturating_mul(self.segment_bytes);
        Some(self.volume_bytes?.saturating_sub(before)).filter(|end| *end < self.segment_bytes)
    }
}

/// What to do with a replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Wanted {
    /// Create it, unless it exists.
    Created,
    /// Keep it. This disk has reported that it exists, so it is never created again.
    Kept,
    /// Drop it, if it exists.
    Dropped,
}

impl Node {
    /// The ids of the volumes that have replicas here, whether or not the cluster managers know them.
    pub fn volumes_on_disk(&self) -> BTreeSet<u64> {
        self.replicas.values().map(|replica| replica.meta().segment.volume.0).collect()
    }

    /// Applies the cluster managers' list for this disk. Replicas that are not on it are reported and kept until the
    /// managers say that they are unwanted ([`Node::on_unwanted`]), because the list may be older than the replica.
    ///
    /// # Errors
    /// The disk failed.
    pub fn on_assignments(&mut self, assignments: &[Assignment], now: Moment) -> Result<(), Fatal> {
        self.uncreated.clear();
        self.find_unchecked(assignments);
        self.ends = assignments.iter().filter_map(|it| Some((it.replica, it.end_of_volume()?))).collect();
        for assignment in assignments {
            let id = assignment.replica;
            if assignment.wanted != Wanted::Dropped {
                self.keep_snapshots(id, &assignment.snapshots)?;
            }
            let exists = self.replicas.contains_key(&id);
            match assignment.wanted {
                Wanted::Created if exists => self.report_again(Effect::Created(id), Output::Created(id)),
                Wanted::Created => self.create(assignment)?,
                Wanted::Dropped if exists => self.remove(id)?,
                Wanted::Dropped => self.report_again(Effect::Dropped(id), Output::Dropped(id)),
                Wanted::Kept if exists => {}
                Wanted::Kept => {
                    tracing::error!(replica = %id, segment = %assignment.segment,
                        "this disk has lost a copy that it once had, and will not answer for it");
                }
            }
        }
        if !self.uncreated.is_empty() {
            tracing::warn!(
                replicas = self.uncreated.len(),
                "no space to create copies, or the node has as many as it can hold; trying again later"
            );
        }
        let listed: HashSet<ReplicaId> = assignments.iter().map(|assignment| assignment.replica).collect();
        let mut unlisted: Vec<ReplicaId> = self.replicas.keys().copied().collect();
        unlisted.retain(|id| !listed.contains(id));
        unlisted.sort_unstable();
        unlisted.into_iter().for_each(|id| self.report_again(Effect::Created(id), Output::Created(id)));
        self.end_batch(now)
    }

    /// The cluster managers will never want these replicas, which were reported with [`Output::Created`]. They had
    /// already been dropped, and an outdated list has brought them back (rule C2).
    ///
    /// # Errors
    /// The disk failed.
    pub fn on_unwanted(&mut self, unwanted: &[ReplicaId], now: Moment) -> Result<(), Fatal> {
        for id in unwanted {
            if self.replicas.contains_key(id) {
                tracing::info!(replica = %id, "dropping a copy that the cluster managers no longer know");
                self.remove(*id)?;
            }
        }
        self.end_batch(now)
    }

    /// Tries again to create replicas that had no space, until one still has none. The next list may be long in coming.
    pub(super) fn create_again(&mut self) -> Result<(), Fatal> {
        while let Some(assignment) = self.uncreated.pop() {
            self.create(&assignment)?;
            if !self.replicas.contains_key(&assignment.replica) {
                break;
            }
        }
        Ok(())
    }

    fn create(&mut self, assignment: &Assignment) -> Result<(), Fatal> {
        let meta = ReplicaMeta::new(assignment.segment, assignment.generation);
        let id = assignment.replica;
        match self.engine.create_replica(id, assignment.segment_bytes, meta.encode()) {
            Ok(lsn) => {
                self.replicas.insert(id, Replica::create(id, meta, self.timing));
                self.effects.at(lsn, Effect::Created(id));
                Ok(())
            }
            Err(quoin_store::Error::NoSpace) => {
                self.uncreated.push(assignment.clone());
                Ok(())
            }
            Err(quoin_store::Error::ReplicaExists(_)) => {
                // It is not in `replicas`, so it was dropped, and only its remains are left. No current list wants it.
                tracing::debug!(replica = %id, "an outdated list has a copy that is being dropped");
                Ok(())
            }
            Err(error) => Err(error.into()),
        }
    }

    fn remove(&mut self, id: ReplicaId) -> Result<(), Fatal> {
        self.drop_pull(id);
        let former = self.replicas.remove(&id).and_then(|replica| replica.session());
        self.replica_released(former);
        self.damages.forget(id);
        self.kept.remove(&id);
        self.lacking_room.remove(&id);
        self.scans.remove(&id);
        self.bypass.forget(id);
        let lsn = self.engine.drop_replica(id)?;
        self.effects.at(lsn, Effect::Dropped(id));
        Ok(())
    }
}
