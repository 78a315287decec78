//! Clients that are *stranded*: their gateway was stopped while they were connected, so they wait for it.

use super::Outcome;
use crate::codec::codec;
use crate::{Refusal, State};
use quoin_api::v1;
use quoin_types::{GatewayId, VolumeId};
use std::collections::BTreeMap;

/// Records which volumes have clients that wait for a gateway.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecordStranded {
    /// The gateway.
    pub gateway: GatewayId,
    /// They replace the recorded ones.
    pub volumes: Vec<VolumeId>,
}

codec!(RecordStranded <=> v1::StrandedClients { gateway, volumes });

impl RecordStranded {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        state.put_stranded(self.clone());
        Ok(Outcome::Done)
    }
}

impl State {
    /// The gateways that were stopped with clients and have not come back, each with the volumes of those clients.
    pub fn stranded(&self) -> &BTreeMap<GatewayId, Vec<VolumeId>> {
        &self.stranded
    }

    pub(crate) fn put_stranded(&mut self, RecordStranded { gateway, volumes }: RecordStranded) {
        match volumes.is_empty() {
            true => self.stranded.remove(&gateway),
            false => self.stranded.insert(gateway, volumes),
        };
    }
}
