//! Creates, grows, modifies and deletes volumes.

use super::order::Order;
use super::parameters::{Parameters, sizes, valid};
use super::returning::{self, Returns};
use super::source::Source;
use super::{ask, capacity, if_found, lists, names, pool, read_only, refused_with};
use crate::v1::*;
use crate::{Access, Claim, DELETED_LABEL, Deadline, HoldHandle, READAHEAD_LABEL, VolumeHandle, required};
use quoin_api::v1 as api;
use quoin_cluster::{Labels, rules};
use quoin_restore::returning::PROVISIONED_LABEL;
use quoin_rpc::{Managers, Refusal};
use quoin_types::IoLimits;
use std::sync::Arc;
use tonic::{Code, Result, Status};

/// The size of a volume whose request gives none.
const SIZE_DEFAULT: u64 = 1 << 30;
/// The smallest devices on which `mkfs` makes a filesystem with a journal.
const EXT4_BYTES_MIN: u64 = 8 << 20;
const XFS_BYTES_MIN: u64 = 300 << 20;

pub(super) async fn create(
    managers: Managers,
    returns: Arc<Returns>,
    request: CreateVolumeRequest,
) -> Result<CreateVolumeResponse> {
    let parameters = Parameters::read(&request.parameters, &request.mutable_parameters)?;
    let source = Source::of_request(request.volume_content_source.as_ref())?;
    if let (Some(Source::Snapshot(snapshot)), true) =
        (&source, read_only::is_wanted(&request.volume_capabilities))
    {
        check_topology(&request)?;
        return Ok(CreateVolumeResponse {
            volume: Some(read_only::create(&managers, &request, *snapshot).await?),
        });
    }
    if matches!(source, Some(Source::Backup(_))) && read_only::is_wanted(&request.volume_capabilities) {
        return Err(Status::invalid_argument(
            "a backup cannot be read as ReadOnlyMany: restore it as ReadWriteOnce, and take a snapshot of that claim",
        ));
    }
    let mut wanted = wanted(&request, &parameters)?;
    let is_block = accesses(&request.volume_capabilities)?.iter().all(|access| access.mount.is_none());
    let claim = returning::claim(&request.parameters, is_block)?;
    wanted.labels.extend(claim.iter().flat_map(|claim| claim.labels()));
    let shared = wanted.shared;
    let order = Order { managers: &managers, wanted, range: request.capacity_range.unwrap_or_default() };
    let create = async {
        match (&source, &claim) {
            (Some(source), _) => order.copy_of(source, parameters.flatten).await,
            (None, Some(claim)) => returns.create(claim, &order).await,
            (None, None) => order.create(Labels::new(), None).await,
        }
    };
    let mut volume = find_or(&managers, order.wanted.name.clone(), create).await?;
    let has_size = sizes(order.range)?.contains(&volume.size_bytes);
    if !has_size || !parameters.match_with_defaults(&volume) || !volume.guarded || volume.shared != shared {
        return Err(Status::already_exists(format!(
            "volume `{}` already exists, with a different size or different settings",
            volume.name
        )));
    }
    if Source::of_volume(&volume) != source {
        return Err(Status::already_exists(format!(
            "volume `{}` already exists, with another source",
            volume.name
        )));
    }
    if let (None, Some(claim)) = (&source, &claim) {
        returns.confirm(&managers, claim, &volume).await?;
    }
    let deadline = Deadline::start();
    while volume.state() != api::VolumeState::Ready {
        deadline.pause("storage nodes have not created all copies yet").await?;
        volume = VolumeHandle::from(volume.reference()).get(&managers).await?;
    }
    returning::release_snapshot(&managers, &volume).await?;
    Ok(CreateVolumeResponse { volume: Some(lists::describe(&volume)) })
}

fn wanted(request: &CreateVolumeRequest, parameters: &Parameters) -> Result<api::CreateVolumeRequest> {
    let name = names::name(&request.name, rules::check_volume_name)?;
    let size_bytes = size(request)?;
    let accesses = accesses(&request.volume_capabilities)?;
    let shared = accesses.iter().any(Access::is_shared);
    check_sharing(&accesses, shared)?;
    check_topology(request)?;
    let mut labels = names::labels(&request.parameters);
    if !labels.is_empty() {
        labels.insert(PROVISIONED_LABEL.to_owned(), (quoin_os::clock::unix_ms() / 1000).to_string());
    }
    labels.extend(parameters.readahead.map(|size| (READAHEAD_LABEL.to_owned(), size.to_string())));
    // The defaults are spelled out, because a clone would otherwise get the settings of its source.
    Ok(api::CreateVolumeRequest {
        name,
        size_bytes,
        replicas: parameters.replicas.unwrap_or(rules::REPLICAS_DEFAULT),
        durability: api::Durability::from(parameters.durability.unwrap_or_default()).into(),
        segment_bytes: 0,
        min_replicas: parameters.min_replicas.unwrap_or_default(),
        placement: parameters.placement.clone(),
        limits: api::IoLimits::of(parameters.limits_after(IoLimits::default())?),
        labels,
        guarded: true,
        shared,
        encrypt: parameters.encrypt.as_ref().map(ToString::to_string).unwrap_or_default(),
        wrapped_key: Vec::new(),
    })
}

fn check_topology(request: &CreateVolumeRequest) -> Result<()> {
    let requisite = request.accessibility_requirements.as_ref().map_or(&[][..], |wanted| &wanted.requisite);
    if !requisite.is_empty() && !requisite.iter().any(lists::can_attach) {
        return Err(Status::resource_exhausted(
            "none of the requested nodes can attach volumes: they need the kernel module nbd",
        ));
    }
    Ok(())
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

fn check_sharing(accesses: &[Access], is_shared: bool) -> Result<()> {
    let conflict = accesses.iter().find_map(|access| access.conflict(is_shared));
    conflict.map_or(Ok(()), |why| Err(Status::invalid_argument(why)))
}

/// Looks the volume up first, so that a retry finds it even if the cluster is full or the source is deleted by now.
async fn find_or(
    managers: &Managers,
    name: String,
    create: impl Future<Output = Result<api::Volume>>,
) -> Result<api::Volume> {
    let named = api::GetVolumeRequest { name, volume: None };
    if let Some(volume) = if_found(ask!(managers, get_volume, named.clone()).await)? {
        return Ok(volume);
    }
    match create.await {
        Err(status) if status.code() == Code::AlreadyExists => ask!(managers, get_volume, named).await,
        created => created,
    }
}

pub(super) async fn delete(managers: Managers, request: DeleteVolumeRequest) -> Result<DeleteVolumeResponse> {
    match Claim::parse(required(&request.volume_id, "volume_id")?) {
        Some(Claim::Volume(handle)) => if_found(delete_unused(&managers, handle).await).map(drop)?,
        Some(Claim::ReadOnly(hold)) => read_only::delete(&managers, &hold).await?,
        None => {}
    }
    Ok(DeleteVolumeResponse {})
}

/// Snapshots outlive their volume.
async fn delete_unused(managers: &Managers, handle: VolumeHandle) -> Result<api::DeleteVolumeReply> {
    returning::take_last_snapshot(managers, handle).await?;
    let unused = api::DeleteVolumeRequest { unused: Some(handle.into()), ..Default::default() };
    match ask!(managers, delete_volume, unused.clone()).await {
        Err(status) if Refusal::from(&status).code == "has_snapshots" => {
            mark_as_deleted(managers, handle).await?;
            ask!(managers, retain_volume, api::RetainVolumeRequest { delete: Some(unused) }).await
        }
        deleted => deleted,
    }
}

/// Tells the operator that it may clean up. If the label is refused, the snapshots just stay.
async fn mark_as_deleted(managers: &Managers, handle: VolumeHandle) -> Result<()> {
    let set_labels = [(DELETED_LABEL.to_owned(), handle.to_string())].into();
    let request = api::ModifyVolumeRequest { volume: Some(handle.into()), set_labels, ..Default::default() };
    match ask!(managers, modify_volume, request).await {
        Err(status) if quoin_rpc::is_unreachable(&status) => Err(status),
        _ => Ok(()),
    }
}

pub(super) async fn expand(
    managers: Managers,
    request: ControllerExpandVolumeRequest,
) -> Result<ControllerExpandVolumeResponse> {
    read_only::refuse_change(&request.volume_id, Code::OutOfRange)?;
    let range =
        request.capacity_range.ok_or_else(|| Status::invalid_argument("`capacity_range` is missing"))?;
    request.volume_capability.as_ref().map(|capability| Access::of(Some(capability))).transpose()?;
    let (handle, size_bytes) = (VolumeHandle::of_request(&request.volume_id)?, *sizes(range)?.start());
    let mut volume = handle.get(&managers).await?;
    if volume.size_bytes < size_bytes {
        let api::Volume { name, replicas, placement, .. } = volume;
        let query = api::GetCapacityRequest {
            replicas,
            placement,
            name: name.clone(),
            volume: Some(handle.into()),
            ..Default::default()
        };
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
    let grown = volume.revision;
    while volume.gateway_behind(grown).is_some() && volume.silent_gateway().is_none() {
        deadline.pause("the volume's gateway has not reported that it knows the new size").await?;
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
    read_only::refuse_change(&request.volume_id, Code::InvalidArgument)?;
    let handle = VolumeHandle::of_request(&request.volume_id)?;
    let mut volume = handle.get(&managers).await?;
    let wanted = Parameters::read_for(volume.replicas, &Default::default(), &request.mutable_parameters)?;
    let limits = wanted.limits_after(volume.io_limits())?;
    if let Some(pool) = &wanted.pool {
        let other_number = wanted.replicas.filter(|replicas| !has_reached(&volume, *replicas));
        if let Some(replicas) = other_number {
            pool::check(&managers, &volume, pool, replicas).await?;
        }
        // It moves with the lower number of copies, for which both pools have enough machines.
        if other_number.is_none_or(|replicas| replicas > volume.replicas) {
            volume = pool::move_to(&managers, volume, pool).await?;
        }
    }
    if let Some(replicas) = wanted.replicas.filter(|replicas| !is_heading_for(&volume, *replicas)) {
        let min = wanted.min_replicas.unwrap_or(volume.min_replicas);
        valid(rules::check_min_replicas(Some(min).filter(|min| *min > 0), replicas))?;
        if volume.segments.iter().any(|segment| segment.change.is_some()) {
            return Err(Status::aborted(
                "the volume's copies are being moved or rebuilt, which has to finish first",
            ));
        }
        let set =
            ask!(managers, set_replicas, api::SetReplicasRequest { volume: volume.name, replicas }).await;
        volume = set.map_err(refused_with(Code::InvalidArgument))?;
    }
    if let Some(min) = wanted.min_replicas.filter(|min| *min != volume.min_replicas) {
        let change = api::ModifyVolumeRequest {
            volume: Some(handle.into()),
            min_replicas: Some(min),
            ..Default::default()
        };
        volume = ask!(managers, modify_volume, change).await?;
    }
    if let Some(durability) =
        wanted.durability.map(api::Durability::from).filter(|new| *new != volume.durability())
    {
        let change = api::ModifyVolumeRequest {
            volume: Some(handle.into()),
            durability: durability.into(),
            ..Default::default()
        };
        volume = ask!(managers, modify_volume, change).await?;
    }
    if limits != volume.io_limits() {
        let change =
            api::LimitVolumeRequest { volume: Some(handle.into()), change: Some(wanted.limits.into()) };
        volume = ask!(managers, limit_volume, change).await?;
    }
    let deadline = Deadline::start();
    while wanted.replicas.is_some_and(|replicas| !has_reached(&volume, replicas)) {
        deadline.pause("copies are being added or removed; `quoin volume show` shows the progress").await?;
        volume = handle.get(&managers).await?;
    }
    let concerns_gateway = wanted.durability.is_some() || wanted.limits != Default::default();
    let changed = volume.revision;
    while concerns_gateway && volume.gateway_behind(changed).is_some() {
        deadline.pause("the volume's gateway has not reported that it uses the new settings").await?;
        volume = handle.get(&managers).await?;
    }
    if let Some(pool) = &wanted.pool {
        pool::move_to(&managers, volume, pool).await?;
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
        checked => checked,
    };
    let refusal = if let Some(hold) = HoldHandle::parse(&volume_id) {
        hold.get(managers).await?;
        volume_capabilities.iter().find_map(|one| Access::of_snapshot(Some(one)).err())
    } else {
        let volume = VolumeHandle::of_request(&volume_id)?.get(managers).await?;
        let differs = || Status::invalid_argument(format!("volume `{}` has different settings", volume.name));
        supported
            .and_then(|accesses| check_sharing(&accesses, volume.shared))
            .and_then(|()| Parameters::read_for(volume.replicas, &parameters, &mutable_parameters))
            .map_or_else(Some, |wanted| (!wanted.match_given(&volume)).then(differs))
    };
    let message = refusal.map_or_else(String::new, |status| status.message().to_owned());
    let confirmed = validate_volume_capabilities_response::Confirmed {
        volume_context,
        volume_capabilities,
        parameters,
        mutable_parameters,
    };
    Ok(ValidateVolumeCapabilitiesResponse { confirmed: message.is_empty().then_some(confirmed), message })
}
