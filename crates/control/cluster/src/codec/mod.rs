//! Converts commands and the state to protobuf messages and back.
//!
//! Anything that this version does not know is refused. A member that skipped an unknown command would silently diverge
//! from the others; one that stops can be upgraded.

mod access;
mod change;
pub mod command;
mod health;
mod manager;
pub mod node;
pub mod placement;
mod salvage;
mod segment;
pub mod snapshot;
pub mod state;

use quoin_types::{ClusterId, DirectoryId, DiskId, HistoryId, InstanceId};

/// Why bytes of the log or of a snapshot cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    /// They are not a valid message.
    #[error("damaged: {0}")]
    Damaged(#[from] prost::DecodeError),
    /// A field has a value that no version writes.
    #[error("damaged: {0} has an impossible value")]
    Field(&'static str),
    /// They were written by a later version.
    #[error("written by a later version of quoin ({0}): upgrade this member")]
    Unknown(&'static str),
}

fn random_16(bytes: &[u8], field: &'static str) -> Result<[u8; 16], CodecError> {
    bytes.try_into().map_err(|_| CodecError::Field(field))
}

fn disk(bytes: &[u8]) -> Result<DiskId, CodecError> {
    random_16(bytes, "disk").map(DiskId)
}

fn cluster(bytes: &[u8]) -> Result<ClusterId, CodecError> {
    random_16(bytes, "cluster_id").map(ClusterId)
}

fn directory(bytes: &[u8]) -> Result<DirectoryId, CodecError> {
    random_16(bytes, "directory").map(DirectoryId)
}

fn history(bytes: &[u8]) -> Result<HistoryId, CodecError> {
    random_16(bytes, "history").map(HistoryId)
}

fn instance(bytes: &[u8]) -> Result<InstanceId, CodecError> {
    random_16(bytes, "instance").map(InstanceId)
}

fn optional_instance(bytes: &[u8]) -> Result<Option<InstanceId>, CodecError> {
    if bytes.is_empty() { Ok(None) } else { instance(bytes).map(Some) }
}

fn instance_bytes(instance: Option<InstanceId>) -> Vec<u8> {
    instance.map(|id| id.0.to_vec()).unwrap_or_default()
}

fn durability(value: i32) -> Result<quoin_types::Durability, CodecError> {
    let value = quoin_api::v1::Durability::try_from(value).map_err(|_| CodecError::Unknown("durability"))?;
    Ok(value.or_default())
}
