//! Puts a claim's volume under the policies that the claim names.
//!
//! The volume also gets the claim's own key as a label. That tells which of its policies came from the claim, and go
//! when the claim drops them; those set with `quoin volume set` stay.

use super::Claim;
use super::wishes::{POLICY_PREFIX, Policies};
use crate::api::{REPEAT_EVENT_AFTER, Reason};
use crate::{Operator, Result};
use kube::Resource;
use quoin_cluster::{Labels, policy};
use quoin_os::clock;

pub(super) const FAILED: &str = "PolicyNotApplied";

/// `existing` has the names of all policies, once somebody has needed them.
pub(super) async fn apply(
    operator: &Operator<'_>,
    claim: &mut Claim<'_>,
    existing: &mut Option<Vec<String>>,
) -> Result<()> {
    copy(operator, claim).await?;
    let wanted = claim.wishes.policies.iter().filter(|(_, is_on)| **is_on == Some(true));
    let mut wanted: Vec<&str> = wanted.map(|(name, _)| name.as_str()).collect();
    if wanted.is_empty() {
        return Ok(());
    }
    let existing = match existing {
        Some(names) => names,
        None => existing.insert(operator.storage.policies().await?),
    };
    wanted.retain(|name| !existing.iter().any(|known| known == name));
    if !wanted.is_empty() {
        let others = if existing.is_empty() {
            String::new()
        } else {
            format!(", or name one of: {}", existing.join(", "))
        };
        let message = format!(
            "Quoin has no policy {}, so it takes no such snapshots. Create it with `quoin policy set`{others}",
            wanted.join(" or ")
        );
        claim.warn(operator, FAILED, message).await;
    }
    Ok(())
}

async fn copy(operator: &Operator<'_>, claim: &mut Claim<'_>) -> Result<()> {
    let wanted = &claim.wishes.policies;
    // Now and then the volume is checked again, because somebody may have changed its labels.
    let is_fresh = |at| wanted.is_empty() || clock::now().since(at) < REPEAT_EVENT_AFTER;
    if claim.known.copied.as_ref().is_some_and(|(copied, at)| copied == wanted && is_fresh(*at)) {
        return Ok(());
    }
    if let Some(labels) = operator.storage.labels(claim.volume).await? {
        let (set, remove) = changes(wanted, &labels);
        if !set.is_empty() || !remove.is_empty() {
            let message = in_words(&set, &remove);
            operator.storage.relabel(claim.volume, set, remove).await?;
            operator
                .kubernetes
                .event(claim.object.object_ref(&()), Reason::Normal("PoliciesChanged"), &message)
                .await;
        }
    }
    claim.known.copied = Some((wanted.clone(), clock::now()));
    Ok(())
}

/// The labels to set, and those to remove.
fn changes(wanted: &Policies, labels: &Labels) -> (Labels, Vec<String>) {
    let keys = |name: &str| [policy::label(name), format!("{POLICY_PREFIX}{name}")];
    let mut set = Labels::new();
    for (name, value) in wanted.iter().filter_map(|(name, is_on)| Some((name, (*is_on)?.to_string()))) {
        if keys(name).iter().any(|key| labels.get(key) != Some(&value)) {
            set.extend(keys(name).map(|key| (key, value.clone())));
        }
    }
    let copied = labels.keys().filter_map(|key| key.strip_prefix(POLICY_PREFIX));
    (set, copied.filter(|name| !wanted.contains_key(*name)).flat_map(keys).collect())
}

fn in_words(set: &Labels, remove: &[String]) -> String {
    let set = policy::named_in(set).map(|(name, value)| match value {
        "true" => format!("is under policy {name}"),
        _ => format!("is exempt from policy {name}"),
    });
    let removed = remove.iter().filter_map(|key| key.strip_prefix(POLICY_PREFIX));
    let all: Vec<_> = set.chain(removed.map(|name| format!("no longer names policy {name}"))).collect();
    format!("The volume {}", all.join(", and "))
}
