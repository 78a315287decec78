//! What the state knows about turns on shared volumes: only who is next. A turn itself is an ordinary attachment, and
//! the leader keeps the queue.

use super::{check_admitted, check_epoch};
use crate::codec::amendment_codec;
use crate::{Refusal, State, Volume};
use quoin_api::v1::amend_volume_command as stored;
use quoin_types::{Epoch, GatewayId, VolumeId};

/// Refuses something that shared volumes do not allow. The `consequence` follows "it is shared, so".
pub fn check_unshared(volume: &Volume, consequence: &'static str) -> Result<(), Refusal> {
    if volume.settings.shared { Err(Refusal::Shared(volume.name.clone(), consequence)) } else { Ok(()) }
}

/// Names the gateway whose turn is next, which tells the holder to yield (rule T2). It records no event, because turns
/// would push out all others.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NameSuccessor {
    /// The volume.
    pub volume: VolumeId,
    /// `None` if the successor has lost its place.
    pub gateway: Option<GatewayId>,
    /// Refused unless this is still the last epoch.
    pub expected_epoch: Epoch,
}

amendment_codec!(NameSuccessor <=> stored::NameSuccessor { gateway, expected_epoch });

impl NameSuccessor {
    pub(super) fn apply(&self, state: &mut State) -> Result<(), Refusal> {
        let volume = state.living(self.volume)?;
        check_epoch(volume, self.expected_epoch)?;
        self.gateway.iter().try_for_each(|gateway| check_admitted(volume, gateway))?;
        state.change_volume(self.volume, |volume| volume.successor.clone_from(&self.gateway));
        Ok(())
    }
}
