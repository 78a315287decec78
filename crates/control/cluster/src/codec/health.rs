//! The health of a storage node, as encoded in commands and snapshots.

use super::CodecError;
use crate::health::Cause;
use quoin_api::v1::StoredHealth;

/// Encodes why a node is absent; `None` if it is online.
pub(super) fn to_message(absent: Option<Cause>) -> StoredHealth {
    match absent {
        None => StoredHealth::Online,
        Some(Cause::Silent) => StoredHealth::Silent,
        Some(Cause::Left) => StoredHealth::Left,
    }
}

/// Decodes why a node is absent. Snapshots from before health was stored count all nodes as online; the leader soon
/// finds out.
pub(super) fn from_message(value: i32) -> Result<Option<Cause>, CodecError> {
    match StoredHealth::try_from(value).map_err(|_| CodecError::Unknown("health of a node"))? {
        StoredHealth::Unspecified | StoredHealth::Online => Ok(None),
        StoredHealth::Silent => Ok(Some(Cause::Silent)),
        StoredHealth::Left => Ok(Some(Cause::Left)),
    }
}
