//! Chooses a configuration for the replicas that were found of one segment (rule C6).

use crate::recovery::JUMP;
use crate::segment::{Change, ChangeStage, Reason, Replica, ReplicaState, Segment};
use crate::volume::Volume;
use quoin_api::v1::FoundReplica;
use quoin_types::{DiskId, Generation, NodeId, ReplicaId, quorum};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// A replica, and where it was found.
#[derive(Clone, Copy)]
pub(super) struct Found<'a> {
    pub(super) node: NodeId,
    pub(super) disk: DiskId,
    pub(super) replica: &'a FoundReplica,
}

impl Found<'_> {
    /// The order in which an attach chooses its authority.
    pub(super) fn rank(&self) -> (u64, u64, bool) {
        (self.replica.epoch, self.replica.seq, !self.replica.mixed)
    }
}

/// The replicas to keep: the best first, and one from each node.
pub(super) fn best<'a>(copies: &[Found<'a>], wanted: usize) -> Vec<Found<'a>> {
    let (mut best, mut nodes) = (copies.to_vec(), BTreeSet::new());
    // Of equals, the newer one was meant to stay.
    best.sort_by_key(|copy| Reverse((copy.rank(), copy.replica.id)));
    best.retain(|copy| nodes.insert(copy.node));
    best.truncate(wanted);
    best
}

/// A configuration in which every majority has a replica with the latest state. The other `members` are added by a
/// change, and the other `copies` are dropped.
pub(super) fn configure(volume: &Volume, copies: &[Found<'_>], members: &[Found<'_>]) -> Segment {
    let latest = members.iter().take_while(|copy| copy.rank() == members[0].rank()).count();
    // Either of two voters may continue alone (rule C3), so none of them may be behind. The owner can allow that at any
    // time. A joint configuration still needs a second copy for each write, but only the latest may continue alone.
    let (voters, stage) = match latest {
        _ if volume.fewest_replicas() == 1 => (latest, ChangeStage::Filling),
        1 => (latest, ChangeStage::Joint),
        _ => (2 * latest, ChangeStage::Filling),
    };
    let add: Vec<ReplicaId> = members.iter().skip(voters).map(|copy| ReplicaId(copy.replica.id)).collect();
    let replica = |copy: &Found<'_>| {
        let is_member = members.iter().any(|member| member.replica.id == copy.replica.id);
        let state = if is_member { ReplicaState::Ready } else { ReplicaState::Dropping };
        Replica {
            id: ReplicaId(copy.replica.id),
            node: copy.node,
            disk: copy.disk,
            state,
            reason: Reason::Found,
        }
    };
    Segment {
        generation: Generation(copies.iter().map(|copy| copy.replica.generation).max().unwrap_or(0) + JUMP),
        replicas: copies.iter().map(replica).collect(),
        change: (!add.is_empty()).then(|| Change { add, remove: Vec::new(), stage }),
    }
}

/// Whether the members may lack a write that was acknowledged. A mixed one needs another copy in any case.
pub(super) fn is_doubtful(volume: &Volume, voters: usize, members: &[Found<'_>], unseen: usize) -> bool {
    let one_may_count = volume.fewest_replicas() == 1 || members[0].replica.mixed;
    quorum::may_be_unseen(voters, one_may_count, members.len(), unseen)
}
