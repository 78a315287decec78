//! What a gateway's identity may do so that its machine can mount snapshots and backups: make a temporary volume from one
//! of a volume that it could attach anyway, and delete that again. No other gateway may open that volume.

use super::request::Request;
use crate::refused::Refused;
use quoin_api::v1;
use quoin_cluster::rules::{MOUNT_PREFIX, MOUNTED_BY_LABEL, TEMPORARY_LABEL};
use quoin_cluster::{RefusalKind, State, Volume};
use quoin_types::{GatewayId, VolumeId};

/// The most temporary volumes of one gateway.
const MOUNTS_MAX: usize = 256;

/// Volumes are named by their ids, so that a request cannot mean another one by the time it is carried out.
pub(super) fn check(request: &Request, gateway: &str, state: &State) -> Result<(), Refused> {
    let is_own =
        |volume: &Volume| volume.settings.labels.get(MOUNTED_BY_LABEL).is_some_and(|by| by == gateway);
    let (wanted, cluster_id, volume_id) = match request {
        Request::DeleteVolume(delete) => {
            let plain = v1::DeleteVolumeRequest {
                name: delete.name.clone(),
                id: delete.id,
                now: true,
                ..Default::default()
            };
            // A repeated request finds the volume deleted.
            let may_go = |volume: &Volume| is_own(volume) && volume.is_temporary();
            let is_given_out = (1..=state.counters().volume).contains(&delete.id);
            let is_allowed =
                *delete == plain && is_given_out && state.living(VolumeId(delete.id)).map_or(true, may_go);
            return if is_allowed {
                Ok(())
            } else {
                Err(denied(gateway, "delete the temporary volumes of its own mounts"))
            };
        }
        Request::CloneVolume(v1::CloneVolumeRequest {
            volume: Some(wanted),
            from: Some(v1::SnapshotRef { volume: Some(of), id: 1.., .. }),
            flatten: false,
            ..
        }) => (wanted, &of.cluster_id, of.id),
        Request::RestoreVolume(
            restore @ v1::RestoreVolumeRequest { volume: Some(wanted), backup: Some(backup), .. },
        ) if !restore.despite_space => (wanted, &backup.cluster_id, backup.volume_id),
        _ => return Err(denied(gateway, "mount snapshots and backups")),
    };
    let labels = [(TEMPORARY_LABEL, "true"), (MOUNTED_BY_LABEL, gateway)]
        .map(|(key, value)| (key.to_owned(), value.to_owned()));
    let plain = v1::CreateVolumeRequest {
        name: wanted.name.clone(),
        replicas: wanted.replicas.min(1),
        placement: wanted.placement.as_ref().map(|_| v1::Placement::default()),
        labels: labels.into(),
        ..Default::default()
    };
    if *wanted != plain || !wanted.name.starts_with(MOUNT_PREFIX) {
        return Err(denied(gateway, "mount snapshots and backups"));
    }
    let source =
        state.living(VolumeId(volume_id)).ok().filter(|_| *cluster_id == crate::view::cluster_id(state));
    if !source.is_some_and(|one| one.retained.is_none() && one.access.admits(&GatewayId(gateway.to_owned())))
    {
        return Err(denied(gateway, "mount the snapshots and backups of volumes that it may mount too"));
    }
    if state.volumes().values().filter(|volume| !volume.deleting && is_own(volume)).count() >= MOUNTS_MAX {
        let message = format!("gateway {gateway} already has {MOUNTS_MAX} temporary volumes");
        return Err(Refused::new(
            RefusalKind::Exhausted,
            "too_many_mounts",
            message,
            "unmount some snapshots or backups",
        ));
    }
    Ok(())
}

/// A temporary volume may show the data of a guarded one, so it opens only at the gateway for which it was made.
pub(super) fn check_opener(volume: &Volume, gateway: &GatewayId) -> Result<(), Refused> {
    match volume.settings.labels.get(MOUNTED_BY_LABEL) {
        Some(own) if *own != gateway.0 && volume.is_temporary() => Err(Refused::precondition(
            "not_published",
            format!("volume `{}` was made for gateway {own}, and not for {gateway}", volume.name),
            "mount the snapshot or backup on this machine; if you are doing that, give --gateway-name",
        )),
        _ => Ok(()),
    }
}

fn denied(gateway: &str, what: &str) -> Refused {
    let hint = "use a manager's machine, or log in with the role admin or controller";
    Refused::new(RefusalKind::Denied, "not_allowed", format!("gateway/{gateway} may only {what}"), hint)
}
