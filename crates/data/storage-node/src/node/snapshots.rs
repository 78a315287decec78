//! Snapshots of replicas, which are taken in the stream and kept as the cluster managers say (rules N1–N3, N6).

use super::damage::Site;
use super::{Fatal, Node};
use quoin_store::{Engine, View};
use quoin_types::{ReplicaId, Seq, SessionId, SnapshotId};
use quoin_wire::{Refusal, Snapshot, SnapshotPoint};
use std::collections::BTreeSet;

/// Which snapshots of a replica the cluster managers want.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct KeptSnapshots {
    /// The snapshots to keep.
    pub ids: BTreeSet<SnapshotId>,
    /// All others up to this id are deleted. Those above it are newer than this list.
    pub up_to: SnapshotId,
}

impl KeptSnapshots {
    /// Whether a snapshot is wanted, as far as known.
    pub fn wants(&self, snapshot: SnapshotId) -> bool {
        snapshot > self.up_to || self.ids.contains(&snapshot)
    }
}

/// The state that a peer asks for.
pub(super) fn view(snapshot: Option<SnapshotId>) -> View {
    snapshot.map_or(View::Live, View::Snapshot)
}

impl Node {
    /// Takes a snapshot in the stream, like a write, if the replica is complete (rule N3).
    pub(super) fn on_snapshot(&mut self, session: SessionId, message: Snapshot) -> Result<(), Fatal> {
        let Snapshot { replica: id, epoch, seq, snapshot } = message;
        let replica = self.replicas.get(&id).ok_or(Refusal::UnknownReplica);
        let may_take = replica.and_then(|replica| replica.take_snapshot(session, epoch, seq));
        let make = |engine: &mut Engine| engine.create_snapshot(id, snapshot, seq);
        if self.append(session, (id, epoch, seq), may_take, make)? {
            self.took(id, seq, 0, 0)?;
            self.ask_for_sync(id, self.stopwatch.at);
            // It may have been deleted before it arrived.
            self.prune_snapshots(id)?;
        }
        Ok(())
    }

    /// A replica's snapshots, from the oldest to the newest. Empty if the replica is not here.
    pub(super) fn snapshots_of(&self, id: ReplicaId) -> Vec<SnapshotPoint> {
        let snapshots = self.engine.snapshots(id).unwrap_or_default();
        snapshots.into_iter().map(|snapshot| SnapshotPoint { id: snapshot.id, seq: snapshot.seq }).collect()
    }

    /// N6: sets which snapshots of a replica are wanted, including those that arrive later.
    pub(super) fn keep_snapshots(&mut self, id: ReplicaId, kept: &KeptSnapshots) -> Result<(), Fatal> {
        if self.kept.get(&id) == Some(kept) {
            return Ok(());
        }
        self.kept.insert(id, kept.clone());
        self.prune_snapshots(id)
    }

    /// Deletes snapshots that are not wanted.
    pub(super) fn prune_snapshots(&mut self, id: ReplicaId) -> Result<(), Fatal> {
        let Some(kept) = self.kept.get(&id) else { return Ok(()) };
        let unwanted = self.snapshots_of(id).into_iter().filter(|snapshot| !kept.wants(snapshot.id));
        let unwanted: Vec<SnapshotId> = unwanted.map(|snapshot| snapshot.id).collect();
        self.delete_snapshots(id, unwanted)
    }

    /// N4: deletes snapshots beyond the state from which an epoch starts. If that state is mixed, a resync may have
    /// left some there, but their seqs will be given again.
    pub(super) fn delete_snapshots_beyond(&mut self, id: ReplicaId, end: Seq) -> Result<(), Fatal> {
        let beyond = self.snapshots_of(id).into_iter().filter(|snapshot| snapshot.seq > end);
        self.delete_snapshots(id, beyond.map(|snapshot| snapshot.id))
    }

    pub(super) fn delete_snapshots(
        &mut self,
        id: ReplicaId,
        snapshots: impl IntoIterator<Item = SnapshotId>,
    ) -> Result<(), Fatal> {
        for snapshot in snapshots {
            self.engine.delete_snapshot(id, snapshot)?;
            let snapshot = Some(snapshot);
            for extent in self.damages.of(id, snapshot).collect::<Vec<_>>() {
                self.pass_on_damage(Site { replica: id, snapshot, extent });
            }
        }
        Ok(())
    }
}
