//! Gives up the pins of restores that were refused, only planned, or not asked for again.

use super::Duty;
use crate::view::View;
use quoin_cluster::commands::ReleasePin;
use quoin_cluster::{ClusterTime, Command};
use std::collections::BTreeMap;

/// For how many heartbeats a pin waits for its request. One that is repeated later pins the backup again.
const CLAIM_WITHIN: u32 = 60;

/// Since when this leader has seen each unclaimed pin.
#[derive(Debug, Default)]
pub(crate) struct UnclaimedPins(BTreeMap<u64, ClusterTime>);

impl Duty for UnclaimedPins {
    fn run(&mut self, view: View<'_>) -> Vec<Command> {
        let since = |job| (job, self.0.get(&job).copied().unwrap_or(view.now()));
        self.0 = view.state.backups().unclaimed().map(|pin| since(pin.job)).collect();
        let is_late = |since: ClusterTime| view.now().since(since) >= view.live.interval() * CLAIM_WITHIN;
        self.0
            .iter()
            .filter(|(_, since)| is_late(**since))
            .map(|(job, _)| ReleasePin { job: *job }.into())
            .collect()
    }
}
