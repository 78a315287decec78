//! The health of volumes, as the managers see it.

use super::lists::Page;
use crate::VolumeHandle;
use crate::v1::volume_health::VolumeHealthEntry;
use crate::v1::*;
use quoin_api::v1::{self as api, ReplicaHealth, ReplicaRole};
use quoin_rpc::Managers;
use quoin_types::quorum;
use tonic::Result;

pub(super) async fn get(
    managers: &Managers,
    request: ControllerGetVolumeHealthRequest,
) -> Result<ControllerGetVolumeHealthResponse> {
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

fn health(volume: &api::Volume) -> VolumeHealth {
    let lossy = volume.attachment.as_ref().filter(|attachment| attachment.lossy).map(|_| {
        let message =
            "a majority of the copies lost power at once: writes that were never flushed may be missing";
        entry(VolumeHealthErrorType::DataLoss, "UnflushedWritesLost", message.to_owned())
    });
    VolumeHealth {
        volume_id: VolumeHandle::from(volume.reference()).to_string(),
        health_statuses: copies(volume).into_iter().chain(lossy).collect(),
    }
}

fn copies(volume: &api::Volume) -> Option<VolumeHealthEntry> {
    // Both halves of a configuration that is being changed.
    let halves = volume
        .segments
        .iter()
        .flat_map(|segment| [ReplicaRole::Outgoing, ReplicaRole::Incoming].map(|role| count(segment, role)));
    let (good, voters) = halves.min_by_key(|(good, voters)| (*good >= quorum::majority(*voters), *good))?;
    let message =
        format!("{good} of {} copies are usable: see `quoin volume show {}`", volume.replicas, volume.name);
    if good < quorum::majority(voters) {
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

/// How many voters are usable, and how many there are.
fn count(segment: &api::Segment, role: ReplicaRole) -> (usize, usize) {
    let voters =
        segment.replicas.iter().filter(|replica| [ReplicaRole::Voter, role].contains(&replica.role()));
    let good = voters
        .clone()
        .filter(|replica| matches!(replica.health(), ReplicaHealth::InSync | ReplicaHealth::Unknown));
    (good.count(), voters.count())
}

fn entry(status: VolumeHealthErrorType, reason: &str, message: String) -> VolumeHealthEntry {
    VolumeHealthEntry { status: status.into(), reason: reason.to_owned(), message }
}
