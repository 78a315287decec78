//! H4: records which gateways were stopped with clients, until they are back or the clients have moved. Such a gateway
//! gives its volumes back, so nothing else in the state shows that somebody waits for it.

use super::Duty;
use crate::view::View;
use quoin_cluster::Command;
use quoin_cluster::commands::RecordStranded;
use std::collections::BTreeMap;

/// The most gateways that are recorded in one run.
const AT_ONCE: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct StrandedClients;

impl Duty for StrandedClients {
    fn run(&mut self, view: View<'_>) -> Vec<Command> {
        if view.live.surroundings().are_managers_full {
            return Vec::new();
        }
        let recorded = view.state.stranded();
        let mut wanted: BTreeMap<_, _> = recorded.keys().map(|gateway| (gateway, Vec::new())).collect();
        wanted.extend(view.stranded());
        let changed = wanted.into_iter().filter(|(gateway, volumes)| recorded.get(*gateway) != Some(volumes));
        changed
            .take(AT_ONCE)
            .map(|(id, volumes)| RecordStranded { gateway: id.clone(), volumes }.into())
            .collect()
    }
}
