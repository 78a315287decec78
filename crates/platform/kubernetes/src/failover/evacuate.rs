//! Carries out the plan for a dead node: mark, fence, taint, delete the pods, release the volumes. Each round starts
//! from what Kubernetes shows, so any operator can continue after any step.

use super::case::Case;
use super::disruption::{self, Stop};
use super::liveness::GatewayStatus;
use super::plan::Plan;
use super::{marks, survey};
use crate::Result;
use crate::api::Reason;
use crate::metrics::FAILOVER;
use futures_util::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use kube::{Resource, ResourceExt};
use quoin_api::v1::FenceRequest;
use quoin_csi::VolumeHandle;
use quoin_os::clock;
use std::collections::BTreeSet;

impl Case<'_> {
    /// Returns whether nothing is left to wait for.
    pub(super) async fn evacuate(&mut self) -> Result<bool> {
        let kubernetes = self.operator.kubernetes;
        let (node, workloads) =
            tokio::try_join!(kubernetes.node(&self.name), survey::workloads(kubernetes, &self.name))?;
        let plan = Plan::new(&node, &workloads);
        for (workload, why) in &plan.staying {
            if self.explained.insert(workload.pod.uid().unwrap_or_default()) {
                let message = format!("Node {} is dead, but Quoin does not move this pod: {why}", self.name);
                kubernetes
                    .event(workload.pod.object_ref(&()), Reason::Warning("FailoverSkipped"), &message)
                    .await;
            }
        }
        if plan.fence.is_empty() {
            return Ok(true);
        }
        let pods = plan.leaving.iter().filter_map(|workload| workload.pod.uid()).collect();
        if kubernetes.edit_node(&self.name, &|node| marks::mark(node, &pods)).await?
            && !marks::is_marked(&node.metadata)
        {
            self.operator.metrics.failovers.inc();
        }
        let (mut fenced, mut obstacle) = (BTreeSet::new(), None);
        for (volume, outcome) in
            plan.fence.iter().zip(join_all(plan.fence.iter().map(|volume| self.fence(volume))).await)
        {
            match outcome {
                Ok(()) => fenced.extend([*volume]),
                Err(why) => {
                    obstacle = Some(format!("Volume {volume} is not fenced yet, so its pods stay: {why}"));
                }
            }
        }
        // Pods on a machine that is back must not be deleted by force. `readmit` takes care of them.
        if !matches!(self.gateway_status(), GatewayStatus::Silent(_)) {
            return Ok(false);
        }
        if !fenced.is_empty() {
            self.move_pods(&plan, &fenced).await?;
        }
        let done =
            "The machine is dead. Quoin has fenced its volumes, so that their pods can start elsewhere";
        match &obstacle {
            Some(message) => self.record_event(Reason::Warning("FenceWaiting"), message).await,
            None => self.record_event(Reason::Warning("FailedOver"), done).await,
        }
        Ok(obstacle.is_none())
    }

    /// Returns the reason if the fence is not done after a while, so that a volume without a majority delays no others.
    async fn fence(&self, volume: &str) -> Result<(), String> {
        // Any other handle is that of a snapshot, which nobody writes to, or was not issued by Quoin.
        let Some(handle) = VolumeHandle::parse(volume) else { return Ok(()) };
        let request = FenceRequest {
            volume: Some(handle.into()),
            gateway: self.name.clone(),
            if_silent: true,
            ..Default::default()
        };
        let deadline = clock::now() + self.timing.tick() * 8;
        loop {
            let reply = self
                .operator
                .storage
                .fence(request.clone())
                .await
                .map_err(|status| status.message().to_owned())?;
            if reply.done {
                return Ok(());
            }
            if clock::now() >= deadline {
                return Err(reply.detail);
            }
            tokio::time::sleep(self.timing.tick() / 2).await;
        }
    }

    async fn move_pods(&self, plan: &Plan<'_>, fenced: &BTreeSet<&str>) -> Result<()> {
        let kubernetes = self.operator.kubernetes;
        // The taint comes first, or the scheduler could put the new pods on the same node.
        kubernetes.edit_node(&self.name, &marks::taint).await?;
        let deletions = join_all(plan.deletable(fenced).map(|pod| self.delete(pod, Stop::Forced))).await;
        kubernetes.edit_node(&self.name, &|node| marks::release(node, fenced)).await?;
        // A pod that a webhook protects must not hold up the others, so its error comes last.
        deletions.into_iter().collect()
    }

    /// Leaves a pod that has changed meanwhile to the next round.
    pub(super) async fn delete(&self, pod: &Pod, stop: Stop) -> Result<()> {
        let kubernetes = self.operator.kubernetes;
        let message =
            format!("Deleted because node {} stopped answering and lost its Quoin volumes", self.name);
        let patched = kubernetes.patch_pod_status(pod, disruption::patch(pod, stop, &message)).await;
        // Its volumes are gone, so it is deleted even if its status cannot be set.
        let is_unchanged = patched.unwrap_or_else(|error| {
            self.operator.metrics.failed(
                FAILOVER,
                &format!("set the status of pod {}", pod.name_any()),
                &error,
            );
            true
        });
        if is_unchanged {
            // Its controller may delete a failed pod first, which is just as good.
            kubernetes.delete_pod(pod, (stop == Stop::Forced).then_some(0)).await?;
            self.operator.metrics.pods_deleted.inc();
            kubernetes.event(pod.object_ref(&()), Reason::Warning("FailedOver"), &message).await;
        }
        Ok(())
    }
}
