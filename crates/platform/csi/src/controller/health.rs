//! The health of volumes, as the managers see it.

use super::lists::Page;
use crate::v1::volume_health::VolumeHealthEntry;
use crate::v1::*;
use crate::{HoldHandle, VolumeHandle};
use quoin_api::v1::{self as api, ReplicaHealth};
use quoin_cluster::majority::Tally;
use quoin_rpc::Managers;
use tonic::Result;

pub(super) async fn get(
    managers: &Managers,
    request: ControllerGetVolumeHealthRequest,
) -> Result<ControllerGetVolumeHealthResponse> {
    if let Some(hold) = HoldHandle::parse(&request.volume_id) {
        let snapshot = hold.get(managers).await?;
        let volume = hold.snapshot.volume.get_even_if_retained(managers).await?;
        let health_statuses = copies_of_snapshot(&volume, snapshot.size_bytes)
            .into_iter()
            .chain(source_of_snapshot(&volume, &snapshot))
            .collect();
        let health = VolumeHealth { volume_id: request.volume_id, health_statuses };
        return Ok(ControllerGetVolumeHealthResponse { volume_health: Some(health) });
    }
    let volume = VolumeHandle::of_request(&request.volume_id)?.get(managers).await?;
    Ok(ControllerGetVolumeHealthResponse { volume_health: Some(health(&volume)) })
}

/// Lists only the volumes that have a problem.
pub(super) async fn list(
    managers: &Managers,
    request: ControllerListVolumeHealthRequest,
) -> Result<ControllerListVolumeHealthResponse> {
    let unhealthy =
        |volume: &api::Volume| Some(health(volume)).filter(|health| !health.health_statuses.is_empty());
    let (entries, next_token) = Page::read(request.max_entries, &request.starting_token)?
        .of_volumes(managers, Default::default(), unhealthy)
        .await?;
    Ok(ControllerListVolumeHealthResponse { entries, next_token })
}

/// What is wrong with a volume, which must have been read with its segments.
pub fn health(volume: &api::Volume) -> VolumeHealth {
    let lossy = volume.attachment.as_ref().filter(|attachment| attachment.lossy).map(|_| {
        let message =
            "a majority of the copies lost power at once: writes that were never flushed may be missing";
        entry(VolumeHealthErrorType::DataLoss, "UnflushedWritesLost", message.to_owned())
    });
    VolumeHealth {
        volume_id: VolumeHandle::from(volume.reference()).to_string(),
        health_statuses: copies(volume).into_iter().chain(source(volume)).chain(lossy).collect(),
    }
}

fn source(volume: &api::Volume) -> Option<VolumeHealthEntry> {
    let trouble = Some(&volume.source_trouble).filter(|trouble| !trouble.is_empty())?;
    Some(entry(VolumeHealthErrorType::Inaccessible, "SourceUnavailable", trouble.clone()))
}

/// The managers only say whether a source is offline while the volume itself still has it.
fn source_of_snapshot(volume: &api::Volume, snapshot: &api::Snapshot) -> Option<VolumeHealthEntry> {
    if snapshot.incomplete {
        let message = "a part of the snapshot or of its source is lost".to_owned();
        return Some(entry(VolumeHealthErrorType::DataLoss, "SnapshotIncomplete", message));
    }
    source(volume)
        .filter(|_| snapshot.source.map(|its| its.snapshot) == volume.source.map(|its| its.snapshot))
}

fn is_usable(copy: &api::Replica) -> bool {
    matches!(copy.health(), ReplicaHealth::InSync | ReplicaHealth::Unknown)
}

/// A snapshot needs no majority, only one copy of each of its segments.
fn copies_of_snapshot(volume: &api::Volume, size_bytes: u64) -> Option<VolumeHealthEntry> {
    let segments =
        volume.segments.iter().filter(|segment| u64::from(segment.index) * volume.segment_bytes < size_bytes);
    let good = segments.flat_map(api::Segment::halves).map(|half| Tally::of(half, is_usable).good).min()?;
    let status =
        if good == 0 { VolumeHealthErrorType::Inaccessible } else { VolumeHealthErrorType::Degraded };
    let message =
        format!("{good} of {} copies are usable: see `quoin volume show {}`", volume.replicas, volume.name);
    (good < volume.replicas as usize).then(|| entry(status, "CopiesMissing", message))
}

fn copies(volume: &api::Volume) -> Option<VolumeHealthEntry> {
    let tallies =
        volume.segments.iter().flat_map(api::Segment::halves).map(|half| Tally::of(half, is_usable));
    let worst @ Tally { good, .. } = tallies.min_by_key(|tally| (tally.has_majority(), tally.good))?;
    let message =
        format!("{good} of {} copies are usable: see `quoin volume show {}`", volume.replicas, volume.name);
    if !worst.has_majority() && !volume.continues_on_demand {
        return Some(entry(VolumeHealthErrorType::Inaccessible, "NoMajority", message));
    }
    if let Some(stalled) =
        volume.attachment.as_ref().filter(|attachment| !attachment.steward && !attachment.available)
    {
        // A gateway that is only cut off from the managers still serves its clients.
        let (status, reason) = match stalled.silent {
            true => (VolumeHealthErrorType::Degraded, "GatewaySilent"),
            false => (VolumeHealthErrorType::Inaccessible, "GatewayNotServing"),
        };
        return Some(entry(status, reason, stalled.detail.clone()));
    }
    (good < volume.replicas as usize)
        .then(|| entry(VolumeHealthErrorType::Degraded, "CopiesMissing", message))
}

fn entry(status: VolumeHealthErrorType, reason: &str, message: String) -> VolumeHealthEntry {
    VolumeHealthEntry { status: status.into(), reason: reason.to_owned(), message }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_cannot_read_its_source_is_not_healthy() {
        let source = Some(api::Source { snapshot: 1, ..Default::default() });
        let mut volume = api::Volume { source, ..Default::default() };
        assert_eq!(health(&volume).health_statuses, []);
        volume.source_trouble = "no copy is online".to_owned();
        let expected =
            entry(VolumeHealthErrorType::Inaccessible, "SourceUnavailable", volume.source_trouble.clone());
        assert_eq!(health(&volume).health_statuses, [expected]);

        let reason = |source, incomplete| {
            let snapshot = api::Snapshot { source, incomplete, ..Default::default() };
            source_of_snapshot(&volume, &snapshot).unwrap_or_default().reason
        };
        let reasons = [reason(None, false), reason(source, false), reason(source, true)];
        assert_eq!(reasons, ["", "SourceUnavailable", "SnapshotIncomplete"]);
    }
}
