//! What failover writes into a pod's status before it deletes the pod, as Kubernetes' own pod collector does.
//!
//! A Job with a `podFailurePolicy` replaces a pod only once its phase is `Failed`, and the condition `DisruptionTarget`
//! lets that policy tell a lost machine from a failed program.

use crate::api::now;
use k8s_openapi::api::core::v1::{Pod, PodCondition};
use serde_json::{Value, json};

const CONDITION: &str = "DisruptionTarget";
const REASON: &str = "DeletionByQuoin";

/// Who stops a pod that has lost its volumes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stop {
    /// Nobody can, because its machine is dead.
    Forced,
    /// Kubelet, which also sets the phase.
    Graceful,
}

/// The merge patch for the pod's status.
pub(super) fn patch(pod: &Pod, stop: Stop, message: &str) -> Value {
    let ours = PodCondition {
        type_: CONDITION.to_owned(),
        status: "True".to_owned(),
        reason: Some(REASON.to_owned()),
        message: Some(message.to_owned()),
        last_transition_time: Some(now()),
        ..Default::default()
    };
    let all: Vec<_> = conditions(pod).filter(|other| other.type_ != CONDITION).chain([&ours]).collect();
    let mut patch = json!({ "status": { "conditions": all } });
    if stop == Stop::Forced {
        patch["status"]["phase"] = "Failed".into();
    }
    patch
}

/// Whether nothing is left to do about a pod. One that an operator has marked as failed still has to be deleted by
/// force.
pub(super) fn has_finished(pod: &Pod) -> bool {
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    let is_ours = conditions(pod).any(|condition| condition.reason.as_deref() == Some(REASON));
    matches!(phase, Some("Succeeded" | "Failed"))
        && (!is_ours || pod.metadata.deletion_grace_period_seconds == Some(0))
}

fn conditions(pod: &Pod) -> impl Iterator<Item = &PodCondition> {
    pod.status.iter().flat_map(|status| status.conditions.iter().flatten())
}
