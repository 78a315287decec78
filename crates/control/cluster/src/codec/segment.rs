//! Segments, as encoded in snapshots of the state.

use super::{CodecError, disk, placement};
use crate::segment::{Change, ChangeStage, Reason, Replica, ReplicaState, Segment};
use quoin_api::v1;
use quoin_types::{Generation, NodeId, ReplicaId};
use std::collections::BTreeMap;

/// Encodes a segment in format 4.
pub(super) fn to_message(segment: &Segment) -> v1::StateSegment {
    let replica = |replica: &Replica| v1::StateReplica {
        id: replica.id.0,
        node: replica.node.0,
        disk: replica.disk.0.to_vec(),
        state: replica_state(replica.state).into(),
    };
    v1::StateSegment {
        generation: segment.generation.0,
        replicas: segment.replicas.iter().map(replica).collect(),
        change: segment.change.as_ref().map(change_to_message),
    }
}

pub(super) fn from_message(m: &v1::StateSegment) -> Result<Segment, CodecError> {
    let replica = |m: &v1::StateReplica| {
        Ok(Replica {
            id: ReplicaId(m.id),
            node: NodeId(m.node),
            disk: disk(&m.disk)?,
            state: state_from_message(m.state)?,
            reason: Reason::Unknown,
        })
    };
    Ok(Segment {
        generation: Generation(m.generation),
        replicas: m.replicas.iter().map(replica).collect::<Result<_, CodecError>>()?,
        change: m.change.as_ref().map(change_from_message).transpose()?,
    })
}

/// Encodes all segments of a volume, from format 5 on.
pub(super) fn pack(segments: &[Segment]) -> v1::PackedSegments {
    let (mut packed, mut places) = (v1::PackedSegments::default(), BTreeMap::new());
    for (index, segment) in (0..).zip(segments) {
        packed.generations.push(segment.generation.0);
        packed.replica_counts.push(segment.replicas.len() as u32);
        packed.changes.extend(segment.change.as_ref().map(|change| (index, change_to_message(change))));
        for replica in &segment.replicas {
            let place = places.entry((replica.node, replica.disk)).or_insert_with(|| {
                packed.nodes.push(replica.node.0);
                packed.disks.push(replica.disk.0.to_vec());
                packed.nodes.len() as u32 - 1
            });
            packed.ids.push(replica.id.0);
            packed.places.push(*place);
            packed.push_states(replica_state(replica.state));
            packed.push_reasons(placement::reason_to_message(replica.reason));
        }
    }
    packed
}

pub(super) fn unpack(m: &v1::PackedSegments) -> Result<Vec<Segment>, CodecError> {
    let total: usize = m.replica_counts.iter().map(|count| *count as usize).sum();
    let fits = [m.ids.len(), m.places.len(), m.states.len(), m.reasons.len()] == [total; 4]
        && m.generations.len() == m.replica_counts.len()
        && m.nodes.len() == m.disks.len()
        && m.places.iter().all(|place| (*place as usize) < m.nodes.len());
    if !fits {
        return Err(CodecError::Field("packed"));
    }
    let (mut segments, mut next) = (Vec::with_capacity(m.generations.len()), 0..total);
    for (index, (generation, count)) in (0..).zip(m.generations.iter().zip(&m.replica_counts)) {
        let mut replicas = Vec::with_capacity(*count as usize);
        for at in next.by_ref().take(*count as usize) {
            let place = m.places[at] as usize;
            replicas.push(Replica {
                id: ReplicaId(m.ids[at]),
                node: NodeId(m.nodes[place]),
                disk: disk(&m.disks[place])?,
                state: state_from_message(m.states[at])?,
                reason: placement::reason_from_message(m.reasons[at])?,
            });
        }
        let change = m.changes.get(&index).map(change_from_message).transpose()?;
        segments.push(Segment { generation: Generation(*generation), replicas, change });
    }
    Ok(segments)
}

fn state_from_message(value: i32) -> Result<ReplicaState, CodecError> {
    match v1::ReplicaState::try_from(value) {
        Ok(v1::ReplicaState::Creating) => Ok(ReplicaState::Creating),
        Ok(v1::ReplicaState::Ready) => Ok(ReplicaState::Ready),
        Ok(v1::ReplicaState::Dropping) => Ok(ReplicaState::Dropping),
        Ok(v1::ReplicaState::Unspecified) => Err(CodecError::Field("state of a replica")),
        Err(_) => Err(CodecError::Unknown("state of a replica")),
    }
}

fn change_to_message(change: &Change) -> v1::StateChange {
    let stage = match change.stage {
        ChangeStage::Filling => v1::ChangeStage::Filling,
        ChangeStage::Joint => v1::ChangeStage::Joint,
    };
    v1::StateChange {
        add: change.add.iter().map(|id| id.0).collect(),
        remove: change.remove.iter().map(|id| id.0).collect(),
        stage: stage.into(),
    }
}

fn change_from_message(m: &v1::StateChange) -> Result<Change, CodecError> {
    Ok(Change {
        add: m.add.iter().copied().map(ReplicaId).collect(),
        remove: m.remove.iter().copied().map(ReplicaId).collect(),
        stage: match v1::ChangeStage::try_from(m.stage) {
            Ok(v1::ChangeStage::Filling) => ChangeStage::Filling,
            Ok(v1::ChangeStage::Joint) => ChangeStage::Joint,
            Ok(v1::ChangeStage::Unspecified) => return Err(CodecError::Field("stage of a change")),
            Err(_) => return Err(CodecError::Unknown("stage of a change")),
        },
    })
}

/// Encodes a replica's state, for all messages that contain one.
pub fn replica_state(state: ReplicaState) -> v1::ReplicaState {
    match state {
        ReplicaState::Creating => v1::ReplicaState::Creating,
        ReplicaState::Ready => v1::ReplicaState::Ready,
        ReplicaState::Dropping => v1::ReplicaState::Dropping,
    }
}
