//! Describes and lists volumes.

use super::read_only;
use super::source::Source;
use crate::v1::*;
use crate::{HoldHandle, TOPOLOGY_ATTACH, VolumeHandle};
use futures_util::TryStreamExt;
use quoin_api::v1 as api;
use quoin_rpc::Managers;
use tonic::{Result, Status};

const TOKEN_PREFIX: &str = "after-";
/// The most entries in an answer, which keeps it below the 4 MiB that gRPC clients accept.
const ENTRIES_MAX: usize = 2000;

/// The part of a list that a request asks for. Ids only rise, so a token stays valid whatever is created or deleted.
#[derive(Clone, Copy)]
pub(super) struct Page {
    pub(super) after: u64,
    pub(super) size: usize,
}

impl Page {
    pub(super) fn read(max_entries: i32, token: &str) -> Result<Self> {
        let size = usize::try_from(max_entries)
            .map_err(|_| Status::invalid_argument("`max_entries` is negative"))?;
        let after = if token.is_empty() {
            Some(0)
        } else {
            token.strip_prefix(TOKEN_PREFIX).and_then(|id| id.parse().ok())
        };
        let after =
            after.ok_or_else(|| Status::aborted("`starting_token` is not valid: start again without one"))?;
        Ok(Self { after, size: if size == 0 { ENTRIES_MAX } else { size.min(ENTRIES_MAX) } })
    }

    /// The token of the page after this id; none for 0.
    pub(super) fn token(after: u64) -> String {
        if after == 0 { String::new() } else { format!("{TOKEN_PREFIX}{after}") }
    }

    /// Maps the volumes that are not being deleted with `entry`. Also returns the next token.
    pub(super) async fn of_volumes<T>(
        self,
        managers: &Managers,
        query: api::ListVolumesRequest,
        entry: impl Fn(&api::Volume) -> Option<T>,
    ) -> Result<(Vec<T>, String)> {
        let mut volumes =
            managers.volumes(api::ListVolumesRequest { page_size: u32::MAX, after: self.after, ..query });
        let mut entries = Vec::new();
        while let Some(volume) = volumes.try_next().await? {
            match Some(&volume).filter(|one| one.state() != api::VolumeState::Deleting).and_then(&entry) {
                Some(_) if entries.len() == self.size => return Ok((entries, Self::token(volume.id - 1))),
                found => entries.extend(found),
            }
        }
        Ok((entries, String::new()))
    }
}

pub(super) fn describe(volume: &api::Volume) -> Volume {
    Volume {
        volume_id: VolumeHandle::from(volume.reference()).to_string(),
        capacity_bytes: volume.size_bytes.cast_signed(),
        content_source: Source::of_volume(volume).map(Into::into),
        accessible_topology: vec![crate::attach_topology()],
        ..Volume::default()
    }
}

/// A node without `nbd` has an empty topology, and capacity that is published for that one applies to all nodes.
pub(super) fn can_attach(topology: &Topology) -> bool {
    let segments = &topology.segments;
    !segments.is_empty() && segments.get(TOPOLOGY_ATTACH).is_none_or(|value| value == "true")
}

/// Includes a node that does not answer, because the attacher would publish an unlisted volume again.
fn published_to(volume: &api::Volume) -> Vec<String> {
    volume.all_publications().iter().map(|known| known.gateway.clone()).collect()
}

pub(super) async fn volumes(managers: &Managers, request: ListVolumesRequest) -> Result<ListVolumesResponse> {
    let entry = |volume: &api::Volume| {
        let status = list_volumes_response::VolumeStatus { published_node_ids: published_to(volume) };
        Some(list_volumes_response::Entry { volume: Some(describe(volume)), status: Some(status) })
    };
    let brief = api::ListVolumesRequest { without_segments: true, ..Default::default() };
    let (entries, next_token) =
        Page::read(request.max_entries, &request.starting_token)?.of_volumes(managers, brief, entry).await?;
    Ok(ListVolumesResponse { entries, next_token })
}

pub(super) async fn volume(
    managers: &Managers,
    request: ControllerGetVolumeRequest,
) -> Result<ControllerGetVolumeResponse> {
    if let Some(hold) = HoldHandle::parse(&request.volume_id) {
        let volume = read_only::describe(&hold, &hold.get(managers).await?);
        return Ok(ControllerGetVolumeResponse { volume: Some(volume), status: Some(Default::default()) });
    }
    let volume = VolumeHandle::of_request(&request.volume_id)?.get(managers).await?;
    let status = controller_get_volume_response::VolumeStatus { published_node_ids: published_to(&volume) };
    Ok(ControllerGetVolumeResponse { volume: Some(describe(&volume)), status: Some(status) })
}
