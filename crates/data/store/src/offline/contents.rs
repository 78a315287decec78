//! Lists the replicas of a disk that no engine has open, without changing it.

use crate::format::checkpoint::ReplicaState;
use crate::offline::Offline;
use crate::{Engine, Error, Identity, Report};
use bytes::Bytes;
use quoin_disk::Dir;
use quoin_types::{ReplicaId, Seq, SnapshotId};
use std::sync::Arc;

/// A disk as its next start would find it.
#[derive(Debug)]
pub struct Contents {
    /// Who the disk is.
    pub identity: Identity,
    /// How often it has been started.
    pub start_count: u64,
    /// Its replicas, by id.
    pub replicas: Vec<StoredReplica>,
}

/// A replica as the next start would find it.
#[derive(Debug)]
pub struct StoredReplica {
    /// Its id.
    pub id: ReplicaId,
    /// The size of its segment.
    pub segment_bytes: u64,
    /// The last write that it has.
    pub position: Seq,
    /// What its user stored with it.
    pub meta: Bytes,
    /// Its snapshots, from the oldest to the newest.
    pub snapshots: Vec<SnapshotId>,
}

impl StoredReplica {
    pub(super) fn of(state: &ReplicaState) -> Self {
        Self {
            id: state.id,
            segment_bytes: state.segment_bytes,
            position: state.position,
            meta: state.meta.clone(),
            snapshots: state
                .layers
                .iter()
                .filter(|layer| !layer.deleted)
                .map(|layer| layer.snapshot)
                .collect(),
        }
    }
}

/// Reads the checkpoint and the journal of a disk that no process uses.
pub fn contents(dir: &Arc<dyn Dir>) -> Result<Contents, Error> {
    let unopened = Engine::look_at(dir.clone(), None)?;
    let (identity, start_count) = (unopened.identity().clone(), unopened.last_start().count);
    drop(unopened);
    let mut report = Report::default();
    let replayed = Offline::open(dir, &mut report)?.replay(&mut report)?;
    let replicas = replayed.replicas.values().map(|found| StoredReplica::of(&found.state));
    Ok(Contents { identity, start_count, replicas: replicas.collect() })
}
