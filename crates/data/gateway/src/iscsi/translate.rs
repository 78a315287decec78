//! Translates between the types of iSCSI, the logical unit and the core.

use crate::core::{ClientOperation, Reply, StatusExtent};
use quoin_iscsi::Command;
use quoin_replication::writer::Failure;
use quoin_scsi::{Extent, Operation, Outcome, Request};
use quoin_types::block::BlockState;

pub(super) fn request(command: &Command) -> Request<'_> {
    Request { lun: command.lun.0, cdb: &command.cdb, data_out_bytes: command.data_out_bytes }
}

pub(super) fn operation(operation: Operation) -> ClientOperation {
    match operation {
        Operation::Read { offset, length } => ClientOperation::Read { offset, length },
        Operation::Write { offset, data, durable } => ClientOperation::Write { offset, data, durable },
        Operation::Zero { offset, length, durable, allocate } => {
            ClientOperation::Zero { offset, length, durable, allocate }
        }
        Operation::Cache { offset, length } => ClientOperation::Cache { offset, length },
        Operation::Flush => ClientOperation::Flush,
        Operation::Status { offset, length } => ClientOperation::Status { offset, length, about: vec![None] },
        Operation::CompareAndWrite { offset, expected, data } => {
            ClientOperation::CompareAndWrite { offset, expected, data }
        }
    }
}

/// `None` if no status would be true. The session ends then, and the initiator repeats the command: an error would
/// reach its users, and a broken connection does not.
pub(super) fn outcome(reply: Result<Reply, Failure>) -> Option<Result<Outcome, quoin_scsi::Failure>> {
    Some(match reply {
        Ok(Reply::Done) => Ok(Outcome::Done),
        Ok(Reply::Read(pieces)) => Ok(Outcome::Read(pieces)),
        Ok(Reply::Status(answers)) => {
            Ok(Outcome::Status(answers.into_iter().flatten().map(extent).collect()))
        }
        Ok(Reply::Differs { at }) => Ok(Outcome::Differs { at }),
        Err(Failure::NoSpace) => Err(quoin_scsi::Failure::NoSpace),
        Err(Failure::Damaged) => Err(quoin_scsi::Failure::Damaged),
        Err(Failure::DamagedInReach) => Err(quoin_scsi::Failure::Busy),
        Ok(Reply::Withdrawn) | Err(Failure::Fenced | Failure::NoSnapshot | Failure::SnapshotDeleted) => {
            return None;
        }
    })
}

/// Zeros that take space are mapped: a write to them cannot run out of it.
fn extent(extent: StatusExtent) -> Extent {
    Extent { length: extent.length, mapped: extent.state != BlockState::Hole }
}
