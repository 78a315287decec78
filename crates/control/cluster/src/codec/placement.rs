//! Where copies are wanted and why they were made, as encoded in commands, snapshots and answers.

use super::CodecError;
use crate::labels::Placement;
use crate::segment::Reason;
use quoin_api::v1::{self, ReplicaReason};

/// Encodes a placement. The default is left out, so that older managers meet no field that they do not know.
pub fn to_message(placement: &Placement) -> Option<v1::Placement> {
    (*placement != Placement::default())
        .then(|| v1::Placement { on: placement.on.clone(), local: placement.local })
}

/// Decodes a placement.
pub fn from_message(message: Option<v1::Placement>) -> Placement {
    message.map(|v1::Placement { on, local }| Placement { on, local }).unwrap_or_default()
}

/// Encodes why a replica was made.
pub fn reason_to_message(reason: Reason) -> ReplicaReason {
    match reason {
        Reason::Unknown => ReplicaReason::Unspecified,
        Reason::Created => ReplicaReason::Created,
        Reason::Requested => ReplicaReason::Requested,
        Reason::Repair => ReplicaReason::Repair,
        Reason::Drain => ReplicaReason::Drain,
        Reason::Balance => ReplicaReason::Balance,
        Reason::Local => ReplicaReason::Local,
        Reason::Found => ReplicaReason::Found,
        Reason::Outdated => ReplicaReason::Outdated,
        Reason::GivenUp => ReplicaReason::GivenUp,
        Reason::Salvaged => ReplicaReason::Salvaged,
    }
}

pub(super) fn reason_from_message(value: i32) -> Result<Reason, CodecError> {
    Ok(match ReplicaReason::try_from(value).map_err(|_| CodecError::Unknown("reason for a replica"))? {
        ReplicaReason::Unspecified => Reason::Unknown,
        ReplicaReason::Created => Reason::Created,
        ReplicaReason::Requested => Reason::Requested,
        ReplicaReason::Repair => Reason::Repair,
        ReplicaReason::Drain => Reason::Drain,
        ReplicaReason::Balance => Reason::Balance,
        ReplicaReason::Local => Reason::Local,
        ReplicaReason::Found => Reason::Found,
        ReplicaReason::Outdated => Reason::Outdated,
        ReplicaReason::GivenUp => Reason::GivenUp,
        ReplicaReason::Salvaged => Reason::Salvaged,
    })
}
