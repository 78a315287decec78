//! P2, T7: once a publication has ended, no read or write that is sent afterwards succeeds under its attachments.

use crate::queue::Nanos;
use quoin_cluster::{Access, Volume};
use quoin_types::GatewayId;
use std::collections::BTreeMap;

/// Since when attachments are said to be shut out.
#[derive(Default)]
pub(crate) struct Fences {
    /// All up to each epoch.
    up_to: BTreeMap<u64, Nanos>,
    /// Single turns on a shared volume.
    turns: BTreeMap<u64, Nanos>,
    /// The turns whose publications have not ended.
    holders: BTreeMap<u64, GatewayId>,
}

impl Fences {
    pub(super) fn volume_is(&mut self, volume: &Volume, now: Nanos) {
        // A deletion by force ends a publication without a fence.
        let is_fenced = volume.access == Access::Guarded && volume.retained.is_none();
        if is_fenced && !self.up_to.contains_key(&volume.epoch.0) {
            if volume.attachment.as_ref().is_some_and(|attachment| attachment.purpose.is_steward()) {
                quoin_types::mark!("steward.completes_fence");
            }
            self.up_to.insert(volume.epoch.0, now);
        }
        if volume.settings.shared && volume.retained.is_none() {
            self.holders.extend(volume.serving().map(|turn| (turn.epoch.0, turn.gateway.clone())));
            let ended =
                self.holders.extract_if(.., |_, gateway| volume.access.publication_of(gateway).is_none());
            self.turns.extend(ended.map(|(epoch, _)| (epoch, now)));
        }
    }

    pub(crate) fn served(&self, epoch: u64, sent: Nanos) -> Result<(), String> {
        match self.turns.get_key_value(&epoch).or(self.up_to.range(epoch..).next()) {
            Some((_, fenced)) if *fenced < sent => Err(format!(
                "epoch {epoch} served a request that was sent {} ns after its fence",
                sent - fenced
            )),
            _ => Ok(()),
        }
    }
}
