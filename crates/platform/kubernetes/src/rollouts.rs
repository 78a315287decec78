//! Lets `helm upgrade` mend a failed first install. A StatefulSet replaces one pod, and then waits until that is ready. But no
//! manager is ready alone, so the others would keep a mistyped image for ever.

use crate::api::{Reason, now};
use crate::metrics::ROLLOUTS;
use crate::{Operator, Result};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use kube::{Resource, ResourceExt};
use std::time::Duration;

const PAUSE: Duration = Duration::from_secs(10);
/// A pod that is younger may only be starting.
const AGE_SECONDS_MIN: i64 = 30;
/// Kubelet first says that a pod is not ready within this time after it has taken it.
const FIRST_REPORT_SECONDS: i64 = 10;
const OWN: &str = "app.kubernetes.io/name=quoin";
const REVISION: &str = "controller-revision-hash";

/// Never returns.
pub(crate) async fn run(operator: &Operator<'_>) {
    loop {
        if let Err(error) = replace_stuck_pods(operator).await {
            operator.metrics.failed(ROLLOUTS, "look for pods that hold up an upgrade", &error);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn replace_stuck_pods(operator: &Operator<'_>) -> Result<()> {
    let (kubernetes, namespace, own) =
        (operator.kubernetes, &operator.duties.namespace, ListParams::default().labels(OWN));
    let sets =
        kubernetes.retry(async || kubernetes.within::<StatefulSet>(namespace).list(&own).await).await?;
    for (set, revision) in sets.iter().filter_map(|set| Some((set, awaited_revision(set)?))) {
        let pods = kubernetes.retry(async || kubernetes.within::<Pod>(namespace).list(&own).await).await?;
        let is_outdated = |pod: &&Pod| {
            pod.owner_references().iter().any(|owner| Some(&owner.uid) == set.metadata.uid.as_ref())
                && pod.labels().get(REVISION).is_some_and(|its| its != revision)
                && pod.metadata.deletion_timestamp.is_none()
        };
        for pod in pods.iter().filter(is_outdated).filter(|pod| has_never_worked(pod)) {
            if kubernetes.delete_pod(pod, None).await? {
                let message = format!(
                    "Pod {} has never been ready, so it is replaced with the new version",
                    pod.name_any()
                );
                kubernetes.event(set.object_ref(&()), Reason::Normal("ReplacedStuckPod"), &message).await;
            }
        }
    }
    Ok(())
}

/// The revision that all its pods should get, if none is ready. Otherwise Kubernetes goes on by itself, or stops for a reason.
fn awaited_revision(set: &StatefulSet) -> Option<&String> {
    let (strategy, status) = (set.spec.as_ref()?.update_strategy.as_ref()?, set.status.as_ref()?);
    let is_held_back = strategy.type_.as_deref() == Some("OnDelete")
        || strategy
            .rolling_update
            .as_ref()
            .is_some_and(|rolling| rolling.partition.is_some_and(|kept| kept > 0));
    let is_stuck = status.observed_generation == set.metadata.generation
        && status.ready_replicas.unwrap_or(0) == 0
        && status.updated_replicas.unwrap_or(0) < status.replicas;
    status.update_revision.as_ref().filter(|_| is_stuck && !is_held_back)
}

fn has_never_worked(pod: &Pod) -> bool {
    let Some((status, created)) = pod.status.as_ref().zip(pod.creation_timestamp()) else { return false };
    let started = status.start_time.as_ref().unwrap_or(&created).0.as_second();
    let ready = status.conditions.iter().flatten().find(|condition| condition.type_ == "Ready");
    now().0.as_second() - created.0.as_second() >= AGE_SECONDS_MIN
        && ready.is_none_or(|ready| {
            let changed = ready.last_transition_time.as_ref().map(|time| time.0.as_second());
            ready.status != "True" && changed.is_some_and(|at| at - started <= FIRST_REPORT_SECONDS)
        })
}
