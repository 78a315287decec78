//! Records a claim in its volume's labels, so that its backups can be restored for the same claim in another cluster.
//! If the claim has returned, this also says where its data has come from.

use super::{Claim, persistent_volume};
use crate::api::{REPEAT_EVENT_AFTER, Reason};
use crate::{Operator, Result};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeSpec};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::{Resource, ResourceExt};
use quoin_cluster::Labels;
use quoin_csi::controller::site_of_class;
use quoin_csi::returning::{Origin, RETURNS_LABEL, SITE_LABEL, UNBOUND_LABEL};
use quoin_csi::{ClaimRecord, DRIVER};
use quoin_os::clock;
use std::collections::BTreeSet;

pub(super) const FAILED: &str = "ClaimNotRecorded";

/// What is recorded, as far as it can change without a look at the PersistentVolume.
#[derive(PartialEq, Eq)]
pub(super) struct Terms {
    attributes_class: String,
    /// That of its class, or else the only one that any class names.
    site: Option<String>,
    /// Whether its class lets it return. `None` if that class is missing.
    returns: Option<bool>,
}

pub(super) fn site_of(class: &StorageClass) -> Option<&str> {
    site_of_class(class.parameters.as_ref().filter(|_| class.provisioner == DRIVER)?)
}

/// The site that these classes name, if there is exactly one.
pub(super) fn only_site(classes: &[StorageClass]) -> Option<String> {
    let sites = BTreeSet::from_iter(classes.iter().filter_map(site_of));
    sites.first().filter(|_| sites.len() == 1).map(|site| (*site).to_owned())
}

impl Terms {
    pub(super) fn of(
        claim: &PersistentVolumeClaim,
        classes: &[StorageClass],
        only_site: Option<&str>,
    ) -> Self {
        let spec = claim.spec.clone().unwrap_or_default();
        let own = classes.iter().find(|class| class.metadata.name == spec.storage_class_name).map(site_of);
        Self {
            attributes_class: spec.volume_attributes_class_name.unwrap_or_default(),
            site: own.flatten().or(only_site).map(str::to_owned),
            returns: own.map(|site| site.is_some()),
        }
    }

    /// The labels to set and to remove. A class may only be missing for a moment, so the claim's own labels stay then.
    /// Those that were restored with another claim's volume may name another site.
    fn changes(&self, record: &ClaimRecord, labels: &Labels) -> (Labels, Vec<String>) {
        let (mut set, mut remove) = record.changes(labels);
        let is_inherited = ClaimRecord::read(labels).is_some_and(|former| former.created != record.created);
        let returns = (self.returns == Some(true)).then(|| true.to_string());
        for (key, value, must_go) in [
            (SITE_LABEL, self.site.clone(), is_inherited),
            (RETURNS_LABEL, returns, is_inherited || self.returns.is_some()),
            (Origin::LABEL, None, true),
            (UNBOUND_LABEL, None, true),
        ] {
            match value {
                Some(value) if labels.get(key) != Some(&value) => set.extend([(key.to_owned(), value)]),
                None if must_go && labels.contains_key(key) => remove.push(key.to_owned()),
                _ => {}
            }
        }
        (set, remove)
    }
}

pub(super) async fn apply(operator: &Operator<'_>, claim: &mut Claim<'_>, terms: Terms) -> Result<()> {
    // A PersistentVolume seldom changes, and is too costly to read in every round.
    let is_fresh = |at| clock::now().since(at) < REPEAT_EVENT_AFTER;
    if claim.known.recorded.as_ref().is_some_and(|(recorded, at)| *recorded == terms && is_fresh(*at)) {
        return Ok(());
    }
    let labels = operator.storage.labels(claim.volume).await?;
    claim.known.is_missing = labels.is_none();
    if let Some(labels) = labels {
        let name = claim.object.spec.as_ref().and_then(|spec| spec.volume_name.as_deref());
        let volume = persistent_volume(operator, name.unwrap_or_default()).await?;
        let mut record = record(claim.object, volume, terms.attributes_class.clone());
        if !record.mount_options_fit() {
            record.mount_options.clear();
            let message = "The volume's mount options are too long to be recorded, so a PersistentVolume that is \
                           restored from its backups will lack them";
            claim.warn(operator, FAILED, message.to_owned()).await;
        }
        if let Some(origin) = Origin::read(&labels) {
            let reason = if matches!(origin, Origin::Nothing { .. }) { "StartedEmpty" } else { "Restored" };
            let message = origin.in_words(clock::unix_ms());
            operator.kubernetes.event(claim.object.object_ref(&()), Reason::Normal(reason), &message).await;
        }
        let (set, remove) = terms.changes(&record, &labels);
        if !set.is_empty() || !remove.is_empty() {
            operator.storage.relabel(claim.volume, set, remove).await?;
        }
    }
    claim.known.recorded = Some((terms, clock::now()));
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
