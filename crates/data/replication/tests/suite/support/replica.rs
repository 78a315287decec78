//! Replicas of the storage node's side, and what a gateway tells them.

use super::{at, report};
use quoin_replication::Timing;
use quoin_replication::replica::{Replica, ReplicaMeta};
use quoin_types::*;
use quoin_wire::*;

/// Replica 0 after a start of its node. It had promised epoch 1.
pub(crate) fn replica(history: &[(u64, u64)], last: u64, power_was_lost: bool) -> Replica {
    let mut meta = ReplicaMeta::new(SegmentId::default(), Generation(1));
    meta.history = report(history, last).history;
    meta.promise = LeaseHolder { instance: InstanceId([1; 16]), epoch: Epoch(1) };
    Replica::restore(ReplicaId(0), meta, Seq(last), power_was_lost, at(0), Timing::default()).0
}

pub(crate) fn open(epoch: u64) -> Open {
    Open {
        replica: ReplicaId(0),
        segment: SegmentId::default(),
        epoch: Epoch(epoch),
        generation: Generation(1),
        instance: InstanceId([1; 16]),
        void: None,
    }
}

/// An order to join after pulling from replica 1, with which epoch 1 is shared up to `common`.
pub(crate) fn resync(epoch: u64, common: u64, join_at: u64) -> Resync {
    Resync {
        replica: ReplicaId(0),
        epoch: Epoch(epoch),
        mode: ResyncMode::Join,
        common: Point { epoch: Epoch(1), seq: Seq(common) },
        history: report(&[(1, 1)], 0).history,
        join_at: Seq(join_at),
        source_mixed: false,
        source: Source { node: NodeId(1), address: String::new(), replica: ReplicaId(1) },
        accepts_loss: false,
    }
}
