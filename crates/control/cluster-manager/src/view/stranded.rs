//! The clients that wait for a gateway to come back.

use super::View;
use quoin_cluster::Volume;
use quoin_types::{GatewayId, VolumeId};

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
