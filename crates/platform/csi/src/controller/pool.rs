//! Moves a volume to the pool that its VolumeAttributesClass names.

use super::{ask, capacity, refused_with};
use crate::{Deadline, VolumeHandle};
use quoin_api::v1 as api;
use quoin_cluster::Placement;
use quoin_cluster::codec::Codec;
use quoin_rpc::Managers;
use tonic::{Code, Result, Status};

/// Refuses a pool that cannot take the volume with this many copies. The managers see only one change at a time, so
/// a misspelt pool would otherwise be noticed after a copy is gone.
pub(super) async fn check(
    managers: &Managers,
    volume: &api::Volume,
    pool: &str,
    replicas: u32,
) -> Result<()> {
    if volume.pool() == pool {
        return Ok(());
    }
    let mut placement = Placement::from_message(volume.placement.clone()).unwrap_or_default();
    placement.set_pool(pool);
    let query = api::GetCapacityRequest { replicas, placement: placement.to_message(), ..Default::default() };
    let obstacle = capacity::obstacle(managers, query, volume.size_bytes).await?;
    obstacle.map_or(Ok(()), |why| Err(Status::invalid_argument(why)))
}

/// Returns the volume once all its copies are in the pool.
///
/// Until then, it fails with `FAILED_PRECONDITION`. The resizer repeats that like `ABORTED`, but does not insist on this
/// class meanwhile. So a move that takes hours, or is stuck, can be taken back.
pub(super) async fn move_to(managers: &Managers, mut volume: api::Volume, pool: &str) -> Result<api::Volume> {
    let handle = VolumeHandle::from(volume.reference());
    if volume.pool() != pool {
        let change = api::ModifyVolumeRequest {
            volume: Some(handle.into()),
            pool: Some(pool.to_owned()),
            ..Default::default()
        };
        volume = ask!(managers, modify_volume, change).await.map_err(refused_with(Code::InvalidArgument))?;
    }
    let deadline = Deadline::start();
    while let Some(relocation) = &volume.relocation {
        let reason = match relocation.obstacle.as_str() {
            "" => format!("copies are moving to pool `{pool}`; `quoin volume show` shows the progress"),
            obstacle => format!("copies cannot move to pool `{pool}` now: {obstacle}"),
        };
        deadline.pause(&reason).await.map_err(|status| Status::failed_precondition(status.message()))?;
        volume = handle.get(managers).await?;
    }
    if volume.pool() != pool {
        return Err(Status::failed_precondition(format!(
            "the volume is in pool `{}`: somebody has moved it there",
            volume.pool()
        )));
    }
    Ok(volume)
}
