//! Raises the request of a claim whose filesystem is filling up. Kubernetes does the rest, as if a person had asked.

use super::Claim;
use super::growth::{self, Decision, Facts, Rule};
use super::wishes::GROW_TO;
use crate::api::Reason;
use crate::{Error, Operator, Result, quantity};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::{Resource, ResourceExt};
use quoin_api::v1::Filesystem;
use quoin_os::clock;
use serde_json::json;
use std::time::Duration;

pub(super) const BLOCKED: &str = "GrowthBlocked";

/// Notes since when a claim has had its size, with no resize in progress.
pub(super) fn watch(claim: &mut Claim<'_>) {
    let (size, known) = (size_at_rest(claim.object), &mut claim.known.at_rest);
    if size != known.map(|(size, _)| size) {
        *known = size.map(|size| (size, clock::now()));
    }
}

fn size_at_rest(claim: &PersistentVolumeClaim) -> Option<u64> {
    let (spec, status) = (claim.spec.as_ref()?, claim.status.as_ref()?);
    let requested = quantity::bytes(&spec.resources.as_ref()?.requests.as_ref()?.get("storage")?.0)?;
    let size = quantity::bytes(&status.capacity.as_ref()?.get("storage")?.0)?;
    let is_resizing =
        status.conditions.iter().flatten().any(|one| one.type_.contains("Resiz") && one.status == "True")
            || status.allocated_resource_statuses.as_ref().is_some_and(|statuses| !statuses.is_empty());
    (requested <= size && !is_resizing).then_some(size)
}

/// `at_rest_for` is counted up to a moment before the managers were asked for the `filesystem`.
pub(super) async fn consider(
    operator: &Operator<'_>,
    claim: &mut Claim<'_>,
    rule: Rule,
    (size_bytes, at_rest_for): (u64, Duration),
    filesystem: &Filesystem,
) -> Result<()> {
    // The age begins when the report arrived. A node plugin gives up on sending it long before one pause is over.
    let measured_ago = Duration::from_millis(filesystem.age_ms) + operator.duties.check_claims_every;
    let usage = filesystem.usage.unwrap_or_default();
    let to_bytes = match growth::decide(rule, Facts { size_bytes, at_rest_for, usage, measured_ago }) {
        Decision::Leave => return Ok(()),
        Decision::GrowTo(bytes) => bytes,
        Decision::AtMaximum => {
            let (percent, most) = (rule.at_percent, quantity::of(rule.to_bytes));
            let message = format!(
                "The filesystem is at least {percent}% full, but the claim has reached its maximum of {most}. Raise \
                 {GROW_TO}, or delete files"
            );
            claim.warn(operator, "GrowthLimitReached", message).await;
            return Ok(());
        }
    };
    let (from, to) = (quantity::of(size_bytes), quantity::of(to_bytes));
    // A request that does not fit would leave the claim in the middle of a resize.
    let room = operator.storage.room_to_grow(claim.volume).await?;
    let obstacle = if room.bytes < to_bytes {
        room.limit
    } else {
        match raise(operator, claim.object, &to).await {
            Ok(true) => {
                claim.known.at_rest = None;
                operator.metrics.claims_grown.inc();
                let percent = growth::percent_full(usage);
                let message =
                    format!("The filesystem is {percent}% full, so the claim grows from {from} to {to}");
                operator
                    .kubernetes
                    .event(claim.object.object_ref(&()), Reason::Normal("Growing"), &message)
                    .await;
                return Ok(());
            }
            Ok(false) => return Ok(()),
            // A ResourceQuota, a LimitRange or an admission policy.
            Err(Error::Refused(status)) if matches!(status.code, 400 | 403 | 422) => status.message,
            Err(error) => return Err(error),
        }
    };
    claim.warn(operator, BLOCKED, format!("The claim cannot grow from {from} to {to}: {obstacle}")).await;
    Ok(())
}

/// `false` if the claim has changed since it was read: a person or another operator may have resized it.
async fn raise(operator: &Operator<'_>, claim: &PersistentVolumeClaim, to: &str) -> Result<bool> {
    let patch = json!({
        "metadata": { "resourceVersion": claim.resource_version() },
        "spec": { "resources": { "requests": { "storage": to } } },
    });
    let claims = operator.kubernetes.within::<PersistentVolumeClaim>(&claim.namespace().unwrap_or_default());
    operator.kubernetes.patch(&claims, &claim.name_any(), patch).await
}
