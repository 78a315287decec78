//! Remembers who could not join, for `quoin status`. Anybody can try, so this stays out of the log and the events.

use super::{Context, Next, Refused, Step, joining};
use crate::member::Caller;
use crate::remark::Remark;
use quoin_api::v1;
use quoin_cluster::{RefusalKind, rules};
use quoin_types::identity::{Principal, Role};

pub(crate) fn join(request: &v1::JoinRequest, cx: &mut Context<'_>) -> Next<v1::Issued> {
    let next = joining::join(request, cx);
    let who = claimed_name(request);
    match &next {
        Ok(Step::Answer(_)) => cx.live.join_accepted(&who),
        Ok(_) => {}
        Err(refused) => cx.live.join_refused(&who, reason(request, cx.caller, refused)),
    }
    next
}

/// A stranger's words are shown only if they are a valid name. People give none, because their token has it.
fn claimed_name(request: &v1::JoinRequest) -> String {
    match request.role.parse::<Role>() {
        _ if rules::check_member_name(&request.name, "a member").is_err() => "somebody".to_owned(),
        Ok(role) => Principal::new(role, &request.name).to_string(),
        Err(_) => request.name.clone(),
    }
}

fn reason(request: &v1::JoinRequest, caller: &Caller, refused: &Refused) -> Remark {
    match refused.kind {
        _ if request.secret.is_empty() && !matches!(caller, Caller::Vouched(_)) => {
            "it has neither a token nor a service account that may join; its log says more".into()
        }
        // These messages may quote the request.
        RefusalKind::Invalid => "its request is not valid; its log says more".into(),
        _ => refused.remark(),
    }
}
