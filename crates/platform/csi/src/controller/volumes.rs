//! Creates, grows, modifies and deletes volumes.

use super::parameters::{Parameters, sizes, valid};
use super::{ask, capacity, if_found, lists, names, refused_with};
use crate::v1::*;
use crate::{Access, Deadline, VolumeHandle, required};
use quoin_api::v1 as api;
use quoin_cluster::rules;
use quoin_rpc::Managers;
use tonic::{Code, Result, Status};

/// The size of a volume whose request gives none.
const SIZE_DEFAULT: u64 = 1 << 30;
/// The smallest devices on which `mkfs` makes a filesystem with a journal.
const EXT4_BYTES_MIN: u64 = 8 << 20;
const XFS_BYTES_MIN: u64 = 300 << 20;

pub(super) async fn create(managers: Managers, request: CreateVolumeRequest) -> Result<CreateVolumeResponse> {
    let parameters = Parameters::read(&request.parameters, &request.mutable_parameters)?;
    let wanted = wanted(&request, &parameters)?;
    let mut volume = find_or_create(&managers, wanted).await?;
    let has_size = sizes(request.capacity_range.unwrap_or_default())?.contains(&volume.size_bytes);
    if !has_size || !parameters.match_with_defaults(&volume) || !volume.guarded {
        return Err(Status::already_exists(format!(
            "volume `{}` already exists, with a different size or different settings",
            volume.name
        )));
    }
    let deadline = Deadline::start();
    while volume.state() != api::VolumeState::Ready {
        deadline.pause("storage nodes have not created all copies yet").await?;
        volume = VolumeHandle::from(volume.reference()).get(&managers).await?;
    }
    Ok(CreateVolumeResponse { volume: Some(lists::describe(&volume)) })
}

fn wanted(request: &CreateVolumeRequest, parameters: &Parameters) -> Result<api::CreateVolumeRequest> {
    let name = names::name(&request.name, rules::check_volume_name)?;
    let size_bytes = size(request)?;
    if request.volume_content_source.is_some() {
        return Err(Status::invalid_argument(
            "Quoin cannot create a volume from a snapshot or another volume: remove `dataSource`",
        ));
    }
    let requisite = request.accessibility_requirements.as_ref().map_or(&[][..], |wanted| &wanted.requisite);
    if !requisite.is_empty() && !requisite.iter().any(lists::can_attach) {
        return Err(Status::resource_exhausted(
            "none of the requested nodes can attach volumes: they need the kernel module nbd",
        ));
    }
    Ok(api::CreateVolumeRequest {
        name,
        size_bytes,
        replicas: parameters.replicas.unwrap_or_default(),
        durability: parameters.durability.map(api::Durability::from).unwrap_or_default().into(),
        segment_bytes: 0,
        min_replicas: parameters.min_replicas.unwrap_or_default(),
        placement: parameters.placement.clone(),
        labels: names::labels(&request.parameters),
        guarded: true,
    })
}

/// The smallest size that the request and its filesystems allow.
fn size(request: &CreateVolumeRequest) -> Result<u64> {
    let mounts = accesses(&request.volume_capabilities)?.into_iter().filter_map(|access| access.mount);
    let needed = mounts
        .map(|mount| if mount.filesystem == "xfs" { XFS_BYTES_MIN } else { EXT4_BYTES_MIN })
        .max()
        .unwrap_or(0);
    let range = request.capacity_range.unwrap_or_default();
    let (least, most) = sizes(range)?.into_inner();
    if needed > most {
        return Err(Status::out_of_range(format!("this filesystem needs at least {} MiB", needed >> 20)));
    }
    Ok(if range.required_bytes == 0 { SIZE_DEFAULT.min(most) } else { least.max(needed) })
}

fn accesses(capabilities: &[VolumeCapability]) -> Result<Vec<Access>> {
    if capabilities.is_empty() {
        return Err(Status::invalid_argument("`volume_capabilities` is missing"));
    }
    capabilities.iter().map(|capability| Access::of(Some(capability))).collect()
}

/// Looks the volume up first, so that a retry finds it even if the cluster is full by now.
async fn find_or_create(managers: &Managers, wanted: api::CreateVolumeRequest) -> Result<api::Volume> {
    let named = api::GetVolumeRequest { name: wanted.name.clone(), volume: None };
    if let Some(volume) = if_found(ask!(managers, get_volume, named.clone()).await)? {
        return Ok(volume);
    }
    let query = api::GetCapacityRequest {
        replicas: wanted.replicas,
        placement: wanted.placement.clone(),
        name: wanted.name.clone(),
        volume: None,
    };
    if let Some(why) = capacity::obstacle(managers, query, wanted.size_bytes).await? {
        return Err(Status::resource_exhausted(why));
    }
    match ask!(managers, create_volume, wanted).await {
        Err(status) if status.code() == Code::AlreadyExists => ask!(managers, get_volume, named).await,
        created => created.map_err(refused_with(Code::ResourceExhausted)),
    }
}

pub(super) async fn delete(managers: Managers, request: DeleteVolumeRequest) -> Result<DeleteVolumeResponse> {
    if let Some(handle) = VolumeHandle::parse(required(&request.volume_id, "volume_id")?) {
        let unused = api::DeleteVolumeRequest { unused: Some(handle.into()), ..Default::default() };
        if_found(ask!(managers, delete_volume, unused).await)?;
    }
    Ok(DeleteVolumeResponse {})
}

pub(super) async fn expand(
    managers: Managers,
    request: ControllerExpandVolumeRequest,
) -> Result<ControllerExpandVolumeResponse> {
    let range =
        request.capacity_range.ok_or_else(|| Status::invalid_argument("`capacity_range` is missing"))?;
    request.volume_capability.as_ref().map(|capability| Access::of(Some(capability))).transpose()?;
    let (handle, size_bytes) = (VolumeHandle::of_request(&request.volume_id)?, *sizes(range)?.start());
    let mut volume = handle.get(&managers).await?;
    if volume.size_bytes < size_bytes {
        let api::Volume { name, replicas, placement, .. } = volume;
        let query =
            api::GetCapacityRequest { replicas, placement, name: name.clone(), volume: Some(handle.into()) };
        if let Some(why) = capacity::obstacle(&managers, query, size_bytes).await? {
            return Err(Status::out_of_range(why));
        }
        let resized = ask!(managers, resize_volume, api::ResizeVolumeRequest { name, size_bytes }).await;
        volume = resized.map_err(refused_with(Code::OutOfRange))?;
    }
    let deadline = Deadline::start();
    while volume.size_bytes < size_bytes {
        deadline.pause("storage nodes have not created all new copies yet").await?;
        volume = handle.get(&managers).await?;
    }
    Ok(ControllerExpandVolumeResponse {
        capacity_bytes: volume.size_bytes.cast_signed(),
        node_expansion_required: true,
    })
}

/// `INVALID_ARGUMENT` promises that nothing was changed, so the step that can be refused comes first.
pub(super) async fn modify(
    managers: Managers,
    request: ControllerModifyVolumeRequest,
) -> Result<ControllerModifyVolumeResponse> {
    let handle = VolumeHandle::of_request(&request.volume_id)?;
    let mut volume = handle.get(&managers).await?;
    let wanted = Parameters::read(&Default::default(), &request.mutable_parameters)?;
    if let Some(replicas) = wanted.replicas.filter(|replicas| !is_heading_for(&volume, *replicas)) {
        valid(rules::check_min_replicas(Some(volume.min_replicas).filter(|min| *min > 0), replicas))?;
        if volume.segments.iter().any(|segment| segment.change.is_some()) {
            return Err(Status::aborted(
                "the volume's copies are being moved or rebuilt, which has to finish first",
            ));
        }
        let set =
            ask!(managers, set_replicas, api::SetReplicasRequest { volume: volume.name, replicas }).await;
        volume = set.map_err(refused_with(Code::InvalidArgument))?;
    }
    if let Some(durability) =
        wanted.durability.map(api::Durability::from).filter(|new| *new != volume.durability())
    {
        let change = api::ModifyVolumeRequest {
            volume: Some(handle.into()),
            durability: durability.into(),
            ..Default::default()
        };
        ask!(managers, modify_volume, change).await?;
    }
    let deadline = Deadline::start();
    while wanted.replicas.is_some_and(|replicas| !has_reached(&volume, replicas)) {
        deadline.pause("copies are being added or removed; `quoin volume show` shows the progress").await?;
        volume = handle.get(&managers).await?;
    }
    while wanted.durability.is_some() && volume.silent_gateway().is_some() {
        deadline
            .pause("the volume's gateway is not reporting, so it may not know the new durability")
            .await?;
        volume = handle.get(&managers).await?;
    }
    Ok(ControllerModifyVolumeResponse {})
}

/// Whether every segment has this many replicas, or will after its change. A change may have been cancelled.
fn is_heading_for(volume: &api::Volume, replicas: u32) -> bool {
    let next = |segment: &api::Segment| {
        let members =
            segment.replicas.iter().filter(|replica| replica.role() != api::ReplicaRole::Unspecified);
        members.count().saturating_sub(segment.change.as_ref().map_or(0, |change| change.remove.len()))
    };
    volume.replicas == replicas && volume.segments.iter().all(|segment| next(segment) == replicas as usize)
}

fn has_reached(volume: &api::Volume, replicas: u32) -> bool {
    let mut changes = volume.segments.iter().filter_map(|segment| segment.change.as_ref());
    is_heading_for(volume, replicas) && changes.all(|change| change.add.len() == change.remove.len())
}

pub(super) async fn validate(
    managers: &Managers,
    request: ValidateVolumeCapabilitiesRequest,
) -> Result<ValidateVolumeCapabilitiesResponse> {
    let ValidateVolumeCapabilitiesRequest {
        volume_id,
        volume_context,
        volume_capabilities,
        parameters,
        mutable_parameters,
    } = request;
    let is_incomplete = |one: &VolumeCapability| one.access_mode.is_none() || one.access_type.is_none();
    let supported = match accesses(&volume_capabilities) {
        Err(missing) if volume_capabilities.is_empty() || volume_capabilities.iter().any(is_incomplete) => {
            return Err(missing);
        }
        checked => checked.and_then(|_| Parameters::read(&parameters, &mutable_parameters)),
    };
    let volume = VolumeHandle::of_request(&volume_id)?.get(managers).await?;
    let message = match supported {
        Ok(wanted) if wanted.match_given(&volume) => String::new(),
        Ok(_) => format!("volume `{}` has different settings", volume.name),
        Err(status) => status.message().to_owned(),
    };
    let confirmed = validate_volume_capabilities_response::Confirmed {
        volume_context,
        volume_capabilities,
        parameters,
        mutable_parameters,
    };
    Ok(ValidateVolumeCapabilitiesResponse { confirmed: message.is_empty().then_some(confirmed), message })
}
