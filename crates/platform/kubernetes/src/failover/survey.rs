//! Finds the pods of one node and their volumes. The API server indexes pods by node, so the cluster's size does not
//! matter.

use super::disruption;
use super::plan::{Disk, Workload, add_hot_plugged};
use crate::api::claim_name;
use crate::{Kubernetes, Result};
use futures_util::future::try_join_all;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod, Volume};
use kube::api::ListParams;
use kube::{Api, ResourceExt};

/// Those of `pods` that are on the node and have not finished.
pub(super) async fn pods_on(kubernetes: &Kubernetes, pods: Api<Pod>, node: &str) -> Result<Vec<Pod>> {
    let there = ListParams::default().fields(&format!("spec.nodeName={node}"));
    let mut pods = kubernetes.retry(async || pods.list(&there).await).await?.items;
    pods.retain(|pod| !disruption::has_finished(pod));
    Ok(pods)
}

pub(super) async fn workloads(kubernetes: &Kubernetes, node: &str) -> Result<Vec<Workload>> {
    let pods = pods_on(kubernetes, kubernetes.all_pods(), node).await?;
    let mut workloads = try_join_all(pods.into_iter().map(async |pod| {
        let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        let disks = try_join_all(volumes.map(|volume| disk(kubernetes, &pod, volume))).await?;
        Result::<Workload>::Ok(Workload { pod, disks })
    }))
    .await?;
    add_hot_plugged(&mut workloads);
    Ok(workloads)
}

async fn disk(kubernetes: &Kubernetes, pod: &Pod, volume: &Volume) -> Result<Disk> {
    let Some(name) = claim_name(pod, volume) else { return Ok(Disk::inline(volume)) };
    let claims = kubernetes.within::<PersistentVolumeClaim>(&pod.namespace().unwrap_or_default());
    let claim = kubernetes.retry(async || claims.get_opt(&name).await).await?;
    // A claim or volume that was removed by force may have been anything.
    let Some(name) = claim.and_then(|claim| claim.spec?.volume_name) else { return Ok(Disk::Foreign) };
    let bound =
        kubernetes.retry(async || kubernetes.global::<PersistentVolume>().get_opt(&name).await).await?;
    Ok(bound.and_then(|bound| bound.spec).as_ref().map_or(Disk::Foreign, Disk::persistent))
}
