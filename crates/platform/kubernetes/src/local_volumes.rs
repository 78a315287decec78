//! Local PersistentVolumes for the claims of Quoin's own StatefulSets, which tie each pod to the machine with its data.
//!
//! The scheduler chooses the machine. Nothing here touches a directory, deletes a volume or needs a manager. Claims of
//! other namespaces are ignored, because they would get the directories with everybody's data.

use crate::api::{Reason, SELECTED_NODE};
use crate::metrics::LOCAL_VOLUMES;
use crate::{Operator, Result};
use k8s_openapi::api::core::v1::{
    LocalVolumeSource, Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm,
};
use k8s_openapi::api::core::v1::{
    PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec, VolumeNodeAffinity,
};
use kube::api::{ListParams, ObjectMeta, PostParams};
use kube::{Resource, ResourceExt};
use serde_json::json;
use std::time::Duration;

/// The provisioner's name, and the label of its volumes, whose value is the namespace.
const LOCAL: &str = "csi.quoin.io/local";
/// With the name of a class, a node's annotation that replaces the class's directory.
const PATH_PREFIX: &str = "local.csi.quoin.io/";
const HOSTNAME: &str = "kubernetes.io/hostname";
/// The pause between two lists grows with their length, so that a large cluster costs no more than a small one.
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_PER_CLAIM: Duration = Duration::from_millis(20);

pub(crate) async fn run(operator: &Operator<'_>) {
    while !operator.duties.local_classes.is_empty() {
        let claims = serve_all(operator).await.unwrap_or_else(|error| {
            operator.metrics.failed(LOCAL_VOLUMES, "list claims and volumes", &error);
            0
        });
        tokio::time::sleep(PAUSE_MIN.max(PAUSE_PER_CLAIM * claims as u32)).await;
    }
}

/// Serves the claims that wait, and returns the number of all claims.
async fn serve_all(operator: &Operator<'_>) -> Result<usize> {
    let Operator { kubernetes, duties, .. } = operator;
    let claims = kubernetes.within::<PersistentVolumeClaim>(&duties.namespace);
    let claims = kubernetes.retry(async || claims.list(&ListParams::default()).await).await?.items;
    let waiting: Vec<_> = claims
        .iter()
        .filter_map(|claim| Some((claim, duties.local_classes.get_key_value(awaited_class(claim)?)?)))
        .collect();
    if !waiting.is_empty() {
        let ours = ListParams::default().labels(&format!("{LOCAL}={}", duties.namespace));
        let mut volumes: Vec<PersistentVolume> =
            kubernetes.retry(async || kubernetes.global().list(&ours).await).await?.items;
        volumes.sort_by_key(|volume| std::cmp::Reverse(volume.creation_timestamp()));
        for (claim, (class, path)) in waiting {
            if let Err(error) = (PendingClaim { operator, claim, class, path }).serve(&volumes).await {
                operator.metrics.failed(
                    LOCAL_VOLUMES,
                    &format!("serve the claim {}", claim.name_any()),
                    &error,
                );
            }
        }
    }
    Ok(claims.len())
}

/// The class of a claim that has no volume yet.
fn awaited_class(claim: &PersistentVolumeClaim) -> Option<&String> {
    let spec = claim.spec.as_ref().filter(|spec| spec.volume_name.is_none())?;
    spec.storage_class_name.as_ref().filter(|_| claim.metadata.deletion_timestamp.is_none())
}

/// A claim that waits for a volume.
struct PendingClaim<'a> {
    operator: &'a Operator<'a>,
    claim: &'a PersistentVolumeClaim,
    class: &'a str,
    path: &'a str,
}

impl PendingClaim<'_> {
    /// `volumes` are ours, newest first.
    async fn serve(&self, volumes: &[PersistentVolume]) -> Result<()> {
        let kubernetes = self.operator.kubernetes;
        if let Some((volume, host)) =
            volumes.iter().find_map(|volume| Some((volume, self.former_host(volume)?)))
        {
            let named = ListParams::default().labels(&format!("{HOSTNAME}={host}"));
            if !kubernetes
                .retry(async || kubernetes.global::<Node>().list_metadata(&named).await)
                .await?
                .items
                .is_empty()
            {
                return self.rebind(volume).await;
            }
        }
        let Some(node) = self.claim.annotations().get(SELECTED_NODE) else { return Ok(()) };
        match self.volume_on(&kubernetes.node(node).await?) {
            Ok(volume) => {
                if kubernetes
                    .change(async || kubernetes.global().create(&PostParams::default(), &volume).await)
                    .await?
                {
                    self.operator.metrics.local_volumes.inc();
                    self.record_event(
                        Reason::Normal("ProvisioningSucceeded"),
                        &format!("Created a local volume on node {node}"),
                    )
                    .await;
                }
            }
            Err(problem) => self.record_event(Reason::Warning("ProvisioningFailed"), &problem).await,
        }
        Ok(())
    }

    /// The host of a volume that was created for a claim of this name and class.
    fn former_host<'v>(&self, volume: &'v PersistentVolume) -> Option<&'v String> {
        let spec = volume.spec.as_ref()?;
        let fits = spec.claim_ref.as_ref()?.name == self.claim.metadata.name
            && spec.storage_class_name.as_deref() == Some(self.class)
            && volume.metadata.deletion_timestamp.is_none();
        let term = spec.node_affinity.as_ref()?.required.as_ref()?.node_selector_terms.first()?;
        term.match_expressions.as_ref()?.first()?.values.as_ref()?.first().filter(|_| fits)
    }

    /// Binds the volume to a claim that was deleted and created again, so that it gets its data back.
    async fn rebind(&self, volume: &PersistentVolume) -> Result<()> {
        if volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref()?.uid.clone()) == self.claim.uid() {
            return Ok(());
        }
        let patch = json!({
            "metadata": { "resourceVersion": volume.resource_version() },
            "spec": {
                "claimRef": { "uid": self.claim.uid(), "resourceVersion": null },
                // A directory has no size, but Kubernetes does not bind a volume that is smaller than its claim.
                "capacity": self.claim.spec.as_ref().and_then(|spec| spec.resources.as_ref()?.requests.as_ref()),
            },
        });
        let (kubernetes, name) = (self.operator.kubernetes, volume.name_any());
        if kubernetes.patch(&kubernetes.global::<PersistentVolume>(), &name, patch).await? {
            self.record_event(
                Reason::Normal("VolumeReused"),
                &format!("Reusing the claim's earlier data in volume {name}"),
            )
            .await;
        }
        Ok(())
    }

    /// The volume to create, or why there can be none.
    fn volume_on(&self, node: &Node) -> Result<PersistentVolume, String> {
        let (name, key) = (node.name_any(), format!("{PATH_PREFIX}{}", self.class));
        let host =
            node.labels().get(HOSTNAME).ok_or_else(|| format!("Node {name} has no label {HOSTNAME}"))?;
        let path = node.annotations().get(&key).map_or(self.path, String::as_str);
        if !is_local_path(path) {
            return Err(format!(
                "The annotation {key} of node {name} must be a directory's full path, not {path:?}"
            ));
        }
        let wanted = self.claim.spec.clone().unwrap_or_default();
        if wanted.volume_mode.as_deref() == Some("Block") {
            return Err(format!("The class {} has directories, not block devices", self.class));
        }
        let metadata = ObjectMeta {
            name: self.claim.uid().map(|uid| format!("quoin-local-{uid}")),
            labels: Some([(LOCAL.to_owned(), self.operator.duties.namespace.clone())].into()),
            annotations: Some([("pv.kubernetes.io/provisioned-by".to_owned(), LOCAL.to_owned())].into()),
            ..Default::default()
        };
        let spec = PersistentVolumeSpec {
            access_modes: wanted.access_modes,
            capacity: wanted.resources.and_then(|resources| resources.requests),
            claim_ref: Some(self.claim.object_ref(&())),
            local: Some(LocalVolumeSource { path: path.to_owned(), fs_type: None }),
            node_affinity: Some(only_on(host)),
            persistent_volume_reclaim_policy: Some("Retain".to_owned()),
            storage_class_name: wanted.storage_class_name,
            ..Default::default()
        };
        Ok(PersistentVolume { metadata, spec: Some(spec), status: None })
    }

    async fn record_event(&self, reason: Reason, message: &str) {
        self.operator.kubernetes.event(self.claim.object_ref(&()), reason, message).await;
    }
}

/// Whether a path can be that of a local volume. The root cannot, because kubelet changes the group of all files in it.
/// Nor can a device, because kubelet would format it.
pub fn is_local_path(path: &str) -> bool {
    let top = path.split('/').find(|part| !matches!(*part, "" | "."));
    path.starts_with('/') && top.is_some_and(|top| top != "dev") && path.split('/').all(|part| part != "..")
}

fn only_on(host: &str) -> VolumeNodeAffinity {
    let is_host = NodeSelectorRequirement {
        key: HOSTNAME.to_owned(),
        operator: "In".to_owned(),
        values: Some(vec![host.to_owned()]),
    };
    let term = NodeSelectorTerm { match_expressions: Some(vec![is_host]), match_fields: None };
    VolumeNodeAffinity { required: Some(NodeSelector { node_selector_terms: vec![term] }) }
}
