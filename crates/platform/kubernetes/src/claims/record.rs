//! Records a claim in its volume's labels, so that its backups can be restored for the same claim in another cluster.

use super::{Claim, persistent_volume};
use crate::api::REPEAT_EVENT_AFTER;
use crate::{Operator, Result};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeSpec};
use kube::ResourceExt;
use quoin_csi::ClaimRecord;
use quoin_os::clock;

pub(super) const FAILED: &str = "ClaimNotRecorded";

pub(super) async fn apply(operator: &Operator<'_>, claim: &mut Claim<'_>) -> Result<()> {
    let spec = claim.object.spec.clone().unwrap_or_default();
    let attributes_class = spec.volume_attributes_class_name.unwrap_or_default();
    // Nothing else changes in a claim. Its PersistentVolume seldom does, and is too costly to read in every round.
    let is_fresh = |at| clock::now().since(at) < REPEAT_EVENT_AFTER;
    if claim.known.recorded.as_ref().is_some_and(|(class, at)| *class == attributes_class && is_fresh(*at)) {
        return Ok(());
    }
    if let Some(labels) = operator.storage.labels(claim.volume).await? {
        let volume = persistent_volume(operator, &spec.volume_name.unwrap_or_default()).await?;
        let mut record = record(claim.object, volume, attributes_class.clone());
        if !record.mount_options_fit() {
            record.mount_options.clear();
            let message = "The volume's mount options are too long to be recorded, so a PersistentVolume that is \
                           restored from its backups will lack them";
            claim.warn(operator, FAILED, message.to_owned()).await;
        }
        let (set, remove) = record.changes(&labels);
        if !set.is_empty() || !remove.is_empty() {
            operator.storage.relabel(claim.volume, set, remove).await?;
        }
    }
    claim.known.recorded = Some((attributes_class, clock::now()));
    Ok(())
}

/// The VolumeAttributesClass is the one that the claim asks for, because it only binds to a volume that names the same.
fn record(
    claim: &PersistentVolumeClaim,
    volume: PersistentVolumeSpec,
    attributes_class: String,
) -> ClaimRecord {
    ClaimRecord {
        namespace: claim.namespace().unwrap_or_default(),
        name: claim.name_any(),
        created: claim.creation_timestamp().map_or(0, |time| time.0.as_second().unsigned_abs()),
        class: volume.storage_class_name.unwrap_or_default(),
        attributes_class,
        access_modes: volume.access_modes.unwrap_or_default(),
        volume_mode: volume.volume_mode.unwrap_or_else(|| "Filesystem".to_owned()),
        filesystem: volume.csi.and_then(|source| source.fs_type).unwrap_or_default(),
        mount_options: volume.mount_options.unwrap_or_default(),
        reclaim_policy: volume.persistent_volume_reclaim_policy.unwrap_or_else(|| "Retain".to_owned()),
    }
}
