//! Outdated copies and salvages, as encoded in commands and in the state.

use super::CodecError;
use super::change::{at_from_message, at_to_message};
use crate::amendment::{Readmit, Salvage};
use crate::command::SegmentAt;
use crate::volume::Salvaged;
use quoin_api::v1;
use quoin_api::v1::amend_volume_command as command;
use quoin_types::{Epoch, ReplicaId, SnapshotId};

fn at(message: Option<v1::SegmentAt>) -> Result<SegmentAt, CodecError> {
    Ok(at_from_message(&message.ok_or(CodecError::Field("segment"))?))
}

impl From<Readmit> for command::ReadmitSegment {
    fn from(Readmit { at, add, remove }: Readmit) -> Self {
        let ids = |replicas: Vec<ReplicaId>| replicas.into_iter().map(|id| id.0).collect();
        Self { at: Some(at_to_message(at)), add: ids(add), remove: ids(remove) }
    }
}

impl TryFrom<command::ReadmitSegment> for Readmit {
    type Error = CodecError;

    fn try_from(m: command::ReadmitSegment) -> Result<Self, CodecError> {
        let ids = |replicas: Vec<u64>| replicas.into_iter().map(ReplicaId).collect();
        Ok(Self { at: at(m.at)?, add: ids(m.add), remove: ids(m.remove) })
    }
}

impl From<Salvage> for command::Salvage {
    fn from(wanted: Salvage) -> Self {
        let copy =
            |(at, id): (_, ReplicaId)| command::SalvageSegment { at: Some(at_to_message(at)), replica: id.0 };
        Self {
            expected_epoch: wanted.expected_epoch.0,
            segments: wanted.copies.into_iter().map(copy).collect(),
            lost_snapshots: wanted.lost_snapshots.iter().map(|id| id.0).collect(),
            lossy: wanted.lossy,
        }
    }
}

impl TryFrom<command::Salvage> for Salvage {
    type Error = CodecError;

    fn try_from(m: command::Salvage) -> Result<Self, CodecError> {
        let copy = |m: command::SalvageSegment| Ok((at(m.at)?, ReplicaId(m.replica)));
        Ok(Self {
            expected_epoch: Epoch(m.expected_epoch),
            copies: m.segments.into_iter().map(copy).collect::<Result<_, CodecError>>()?,
            lost_snapshots: m.lost_snapshots.into_iter().map(SnapshotId).collect(),
            lossy: m.lossy,
        })
    }
}

impl From<Salvaged> for v1::Salvaged {
    fn from(Salvaged { unix_ms, reopened_in }: Salvaged) -> Self {
        Self { unix_ms, reopened_in: reopened_in.map(|epoch| epoch.0) }
    }
}

impl From<v1::Salvaged> for Salvaged {
    fn from(v1::Salvaged { unix_ms, reopened_in }: v1::Salvaged) -> Self {
        Self { unix_ms, reopened_in: reopened_in.map(Epoch) }
    }
}
