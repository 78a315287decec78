//! Operators' requests about policies.

use super::{Context, Next, Step, Trigger, Until};
use quoin_api::v1;
use quoin_cluster::codec::Codec;
use quoin_cluster::commands::{DeletePolicy, SetPolicy};
use quoin_cluster::policy::Policy;

pub(crate) fn set(request: &v1::SetPolicyRequest, cx: &Context<'_>) -> Next<v1::SetPolicyReply> {
    let policy = Policy::from_message(request.policy.clone()).unwrap_or_default();
    policy.check()?;
    cx.propose(SetPolicy { policy }, |_, _| Ok(v1::SetPolicyReply {}))
}

pub(crate) fn delete(request: &v1::DeletePolicyRequest, cx: &Context<'_>) -> Next<v1::DeletePolicyReply> {
    cx.propose(DeletePolicy { name: request.name.clone() }, |_, _| Ok(v1::DeletePolicyReply {}))
}

pub(crate) fn list(_: &v1::ListPoliciesRequest, cx: &Context<'_>) -> Next<v1::ListPoliciesReply> {
    if !cx.live.has_judged_clock() {
        return Ok(Step::Wait(Until::Decidable));
    }
    if matches!(cx.trigger, Trigger::Recheck(_)) {
        return Ok(Step::Read);
    }
    cx.read(|view| {
        let believed_until_unix_ms = Some(view.live.believed_until_unix_ms());
        Ok(v1::ListPoliciesReply { policies: view.policies(), believed_until_unix_ms })
    })
}
