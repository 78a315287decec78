//! Stands in for the cluster managers, which change the configuration on the word of the current gateway (rules C1, C3, C8).
//!
//! They act on a report at once. A late report would be the same as a late answer, because it counts only while its epoch
//! and generation are current.

use crate::state::{Bounds, NODES, State};
use quoin_replication::writer::{Segment, VoterConfig, VoterHealth};
use quoin_types::{Generation, NodeId, ReplicaId, ReplicaRole};

/// The role of each node's replica, if it is a member.
pub(crate) type Members = [Option<ReplicaRole>; NODES];

pub(crate) fn voters(members: Members) -> Vec<VoterConfig> {
    let voter = |(index, role): (u64, Option<ReplicaRole>)| {
        let (node, replica) = (NodeId(index), ReplicaId(index));
        Some(VoterConfig { node, name: String::new(), address: String::new(), replica, role: role? })
    };
    (0..).zip(members).filter_map(voter).collect()
}

/// Whether the nodes that `counts` accepts are a majority of the former voters and of the next.
pub(crate) fn is_majority(members: Members, counts: impl Fn(usize) -> bool) -> bool {
    [ReplicaRole::Outgoing, ReplicaRole::Incoming].into_iter().all(|half| {
        let voters =
            || (0..NODES).filter(|node| [Some(ReplicaRole::Voter), Some(half)].contains(&members[*node]));
        2 * voters().filter(|node| counts(*node)).count() > voters().count()
    })
}

/// The segment of the gateway with the newest epoch, if it uses the newest configuration.
pub(crate) fn reporter(state: &State) -> Option<&Segment> {
    let segment = &state.gateways.iter().flatten().last()?.get().segment;
    let (generation, _) = state.seen.get().configuration();
    (segment.generation() == generation && !segment.is_fenced()).then_some(segment)
}

/// The next planned configuration, if the gateway's report allows it.
pub(crate) fn next_step(state: &State, bounds: &Bounds) -> Option<Members> {
    let (Generation(generation), members) = state.seen.get().configuration();
    let next = *bounds.configurations.get(generation as usize + 1)?;
    let segment = reporter(state)?;
    let is_joint =
        members.iter().flatten().any(|role| matches!(role, ReplicaRole::Incoming | ReplicaRole::Outgoing));
    let is_learner = |replica: ReplicaId| members[replica.0 as usize] == Some(ReplicaRole::Learner);
    let are_filled =
        || segment.status().iter().all(|it| !is_learner(it.replica) || it.health == VoterHealth::InSync);
    (if is_joint { segment.is_settled() } else { are_filled() }).then_some(next)
}

/// C3: the one of two voters that may go on alone now.
pub(crate) fn survivor(state: &State, bounds: &Bounds) -> Option<usize> {
    let status =
        reporter(state).filter(|it| bounds.may_go_alone && it.generation() == Generation(0))?.status();
    let mut pairs = [(&status[0], &status[1]), (&status[1], &status[0])].into_iter();
    let (left, _) = pairs.find(|(left, gone)| left.whole && gone.health != VoterHealth::InSync)?;
    Some(left.replica.0 as usize)
}
