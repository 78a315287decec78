//! What operators want of a storage node, as encoded in commands, snapshots and answers.

use super::CodecError;
use crate::node::Mode;
use quoin_api::v1::NodeMode;

/// Encodes a mode.
pub fn mode_to_message(mode: Mode) -> NodeMode {
    match mode {
        Mode::Open => NodeMode::Open,
        Mode::Cordoned => NodeMode::Cordoned,
        Mode::Draining => NodeMode::Draining,
    }
}

/// Decodes a mode. Snapshots from before modes were stored have none, and their nodes are open.
pub fn mode_from_message(value: i32) -> Result<Mode, CodecError> {
    match NodeMode::try_from(value).map_err(|_| CodecError::Unknown("mode of a node"))? {
        NodeMode::Unspecified | NodeMode::Open => Ok(Mode::Open),
        NodeMode::Cordoned => Ok(Mode::Cordoned),
        NodeMode::Draining => Ok(Mode::Draining),
    }
}
