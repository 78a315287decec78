//! Puts a node whose gateway reports again back into service, once nothing of the failover is left on it.

use super::case::Case;
use super::disruption::Stop;
use super::plan::Workload;
use super::{marks, probe, survey};
use crate::Result;
use crate::api::Reason;
use futures_util::future::join_all;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use quoin_csi::VolumeHandle;
use quoin_os::clock;
use std::collections::BTreeSet;

impl Case<'_> {
    /// Returns whether the node is in service.
    pub(super) async fn readmit(&mut self) -> Result<bool> {
        let kubernetes = self.operator.kubernetes;
        let node = kubernetes.node(&self.name).await?;
        if !marks::is_marked(&node.metadata) {
            return Ok(true);
        }
        if let Some(obstacle) = self.obstacle(&node).await? {
            self.clean_since = None;
            self.record_event(
                Reason::Normal("AwaitingCleanup"),
                &format!("The machine is back, but {obstacle}"),
            )
            .await;
            return Ok(false);
        }
        // The node plugin learns of the fence through the gateway, so its first answers may be out of date.
        if clock::now() < *self.clean_since.get_or_insert_with(clock::now) + self.timing.tick() * 10 {
            return Ok(false);
        }
        // If the node has changed meanwhile, another operator may have begun the next failover.
        let clear =
            |now: &Node| marks::clear(now).filter(|_| now.resource_version() == node.resource_version());
        let cleared = kubernetes.edit_node(&self.name, &clear).await?;
        if cleared {
            self.record_event(
                Reason::Normal("BackInService"),
                "The machine is clean, and Quoin has removed its taint",
            )
            .await;
        }
        Ok(cleared)
    }

    async fn obstacle(&self, node: &Node) -> Result<Option<&'static str>> {
        let workloads = survey::workloads(self.operator.kubernetes, &self.name).await?;
        let needed: BTreeSet<_> = workloads.iter().flat_map(Workload::volumes).collect();
        Ok(if self.restart_stranded(node, &workloads).await? {
            Some("pods that have lost their volumes are still stopping")
        } else if !marks::is_ready(node) {
            Some("its Node is not ready")
        } else if marks::volumes(node).any(|volume| !needed.contains(volume)) {
            Some("the volumes that were moved are not unmounted and detached yet")
        } else {
            let plugins = probe::plugins(self.operator, &self.name).await?;
            let answers = join_all(plugins.into_iter().map(probe::is_clean)).await;
            answers
                .contains(&false)
                .then_some("the node plugin has not confirmed that its old devices are gone")
        })
    }

    /// A machine that returns between the fence and the deletions has pods whose disks never work again. Kubelet can
    /// stop them in the normal way. Returns whether there are any.
    async fn restart_stranded(&self, node: &Node, workloads: &[Workload]) -> Result<bool> {
        let (marked, mut found) = (marks::marked_pods(node), false);
        for workload in
            workloads.iter().filter(|workload| workload.pod.uid().is_some_and(|uid| marked.contains(&uid)))
        {
            if workload.pod.metadata.deletion_timestamp.is_some() {
                found = true;
            } else if self.has_lost_a_volume(workload).await? {
                self.operator.kubernetes.edit_node(&self.name, &marks::taint).await?;
                self.delete(&workload.pod, Stop::Graceful).await?;
                found = true;
            }
        }
        Ok(found)
    }

    async fn has_lost_a_volume(&self, workload: &Workload) -> Result<bool> {
        for volume in workload.volumes().filter_map(VolumeHandle::parse) {
            // The attacher may have published a fenced volume here again, but then nobody has opened it.
            let publications = self.operator.storage.publications(volume).await?;
            if !publications.iter().any(|it| it.gateway == self.name && it.opened && !it.withdrawn) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
