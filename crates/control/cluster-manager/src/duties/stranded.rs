//! H4: records which gateways were stopped with clients, until they are back or the clients have moved. Such a gateway
//! gives its volumes back, so nothing else in the state shows that somebody waits for it.

use super::Duty;
use crate::view::View;
use quoin_cluster::commands::RecordStranded;
use quoin_cluster::{Command, Feature, Volume};
use quoin_types::{GatewayId, VolumeId};
use std::collections::BTreeMap;

/// The most gateways that are recorded in one run.
const AT_ONCE: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct StrandedClients;

impl Duty for StrandedClients {
    fn run(&mut self, view: View<'_>) -> Vec<Command> {
        if !view.state.supports(Feature::StrandedClients) || view.live.surroundings().are_managers_full {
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

impl<'a> View<'a> {
    /// The gateways for which clients wait, each with the volumes of those. Any report is newer than the record.
    pub(crate) fn stranded(&self) -> Vec<(&'a GatewayId, Vec<VolumeId>)> {
        let reports = self.live.gateways();
        let reported = reports.iter().map(|(gateway, report)| (gateway, &report.stranded));
        let recorded = self.state.stranded().iter().filter(|(gateway, _)| !reports.contains_key(*gateway));
        let waiting = reported.chain(recorded).map(|(gateway, volumes)| {
            let waits =
                |id: &VolumeId| self.state.living(*id).is_ok_and(|volume| belongs_to(volume, gateway));
            (gateway, volumes.iter().copied().filter(waits).collect::<Vec<_>>())
        });
        waiting.filter(|(_, volumes)| !volumes.is_empty()).collect()
    }
}

/// Whether a volume has been neither opened elsewhere nor taken from a gateway.
fn belongs_to(volume: &Volume, gateway: &GatewayId) -> bool {
    volume.access.admits(gateway)
        && (volume.settings.shared || volume.run.as_ref().is_some_and(|run| run.gateway == *gateway))
}
