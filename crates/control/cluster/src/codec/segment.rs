//! Segments, as encoded in snapshots of the state.

use super::{Codec, CodecError, codec};
use crate::segment::{Change, Reason, Replica, Segment};
use quoin_api::v1;
use quoin_types::{DiskId, Generation, NodeId, ReplicaId};
use std::collections::BTreeMap;

codec!(Change <=> v1::StateChange { add, remove, stage });
codec!(Segment <=> v1::StateSegment { generation, replicas, change });

/// Format 4, which does not store the reason.
impl Codec<v1::StateReplica> for Replica {
    fn to_message(&self) -> v1::StateReplica {
        let Self { id, node, disk, state, reason: _ } = self;
        v1::StateReplica { id: id.0, node: node.0, disk: disk.to_message(), state: state.to_message() }
    }

    fn from_message(m: v1::StateReplica) -> Result<Self, CodecError> {
        let (disk, state) = (Codec::from_message(m.disk)?, Codec::from_message(m.state)?);
        Ok(Self { id: ReplicaId(m.id), node: NodeId(m.node), disk, state, reason: Reason::Unknown })
    }
}

/// Encodes all segments of a volume, from format 5 on.
pub(super) fn pack(segments: &[Segment]) -> v1::PackedSegments {
    let (mut packed, mut places) = (v1::PackedSegments::default(), BTreeMap::new());
    for (index, segment) in (0..).zip(segments) {
        packed.generations.push(segment.generation.0);
        packed.replica_counts.push(segment.replicas.len() as u32);
        packed.changes.extend(segment.change.as_ref().map(|change| (index, change.to_message())));
        for replica in &segment.replicas {
            let place = places.entry((replica.node, replica.disk)).or_insert_with(|| {
                packed.nodes.push(replica.node.0);
                packed.disks.push(replica.disk.0.to_vec());
                packed.nodes.len() as u32 - 1
            });
            packed.ids.push(replica.id.0);
            packed.places.push(*place);
            packed.states.push(replica.state.to_message());
            packed.reasons.push(replica.reason.to_message());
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
    let disks = m.disks.iter().cloned().map(DiskId::from_message).collect::<Result<Vec<_>, _>>()?;
    let (mut segments, mut next) = (Vec::with_capacity(m.generations.len()), 0..total);
    for (index, (generation, count)) in (0..).zip(m.generations.iter().zip(&m.replica_counts)) {
        let mut replicas = Vec::with_capacity(*count as usize);
        for at in next.by_ref().take(*count as usize) {
            let place = m.places[at] as usize;
            replicas.push(Replica {
                id: ReplicaId(m.ids[at]),
                node: NodeId(m.nodes[place]),
                disk: disks[place],
                state: Codec::from_message(m.states[at])?,
                reason: Codec::from_message(m.reasons[at])?,
            });
        }
        let change = Codec::from_message(m.changes.get(&index).cloned())?;
        segments.push(Segment { generation: Generation(*generation), replicas, change });
    }
    Ok(segments)
}
