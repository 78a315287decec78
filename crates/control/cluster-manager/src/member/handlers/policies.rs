//! Operators' requests about policies.

use super::backups::with_repository;
use super::{Context, Next, Refused, Step, Trigger, Until};
use quoin_api::v1;
use quoin_cluster::codec::Codec;
use quoin_cluster::commands::{DeletePolicy, RequestRun, SetPolicy};
use quoin_cluster::policy::Policy;
use quoin_cluster::{Refusal, State};

pub(crate) fn set(request: &v1::SetPolicyRequest, cx: &Context<'_>) -> Next<v1::SetPolicyReply> {
    let policy = Policy::from_message(request.policy.clone()).unwrap_or_default();
    policy.check()?;
    cx.propose(SetPolicy { policy }, |_, _| Ok(v1::SetPolicyReply {}))
}

pub(crate) fn delete(request: &v1::DeletePolicyRequest, cx: &Context<'_>) -> Next<v1::DeletePolicyReply> {
    cx.propose(DeletePolicy { name: request.name.clone() }, |_, _| Ok(v1::DeletePolicyReply {}))
}

pub(crate) fn run(request: &v1::RunPolicyRequest, cx: &mut Context<'_>) -> Next<v1::PolicyRun> {
    let name = &request.name;
    let plan = |cx: &mut Context<'_>| {
        let step = Step::propose(RequestRun { policy: name.clone() });
        match &called(cx.state, name)?.repository {
            Some(repository) => with_repository(repository, cx, |_, _| step),
            None => Ok(step),
        }
    };
    // If somebody else has asked since, that run serves both.
    cx.change(plan, |_, cx| {
        cx.state.requested_run(name).ok_or_else(|| Refusal::PolicyUnknown(name.clone()).into())
    })
}

pub(crate) fn get_run(request: &v1::GetPolicyRunRequest, cx: &Context<'_>) -> Next<v1::PolicyRunStatus> {
    let run = request.run.ok_or_else(|| Refused::invalid("the request names no run"))?;
    cx.read(|view| Ok(view.policy_run(called(view.state, &request.name)?, run)))
}

fn called<'a>(state: &'a State, name: &str) -> Result<&'a Policy, Refusal> {
    state.policies().get(name).ok_or_else(|| Refusal::PolicyUnknown(name.to_owned()))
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
