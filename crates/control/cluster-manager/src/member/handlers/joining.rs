//! Newcomers' requests to join, and members' to renew. The shell signs the certificate that a reply describes.

use super::{Context, Next, Refused, Step, Trigger};
use crate::member::Caller;
use quoin_api::v1;
use quoin_cluster::commands::{AdmitMember, ConfirmMember, check_principal};
use quoin_cluster::{Refusal, RefusalKind, State};
use quoin_types::identity::{Certified, Principal};
use sha2::{Digest, Sha256};

pub(crate) fn join(request: &v1::JoinRequest, cx: &mut Context<'_>) -> Next<v1::Issued> {
    if request.as_machine {
        return super::enrollment::join(request, cx);
    }
    let hash = Sha256::digest(&request.secret).to_vec();
    cx.change(
        |cx| {
            if !cx.state.security().has_authority() {
                return Err(Refusal::NoAuthority.into());
            }
            let principal = newcomer(request, &hash, cx)?;
            // The answer to an earlier call may have been lost.
            if let Ok(issued) = issued(&principal, &request.public_key, cx.state) {
                return Ok(Step::Answer(issued));
            }
            let is_vouched = matches!(cx.caller, Caller::Vouched(_));
            // The state machine checks the same, but strangers must not be able to fill the log.
            if !is_vouched {
                cx.state.security().check_token(&hash, &principal, cx.unix_ms)?;
            }
            let token = if is_vouched { Vec::new() } else { hash.clone() };
            let public_key = request.public_key.clone().into();
            Ok(Step::propose(AdmitMember { principal, public_key, token: token.into() }))
        },
        // Anybody can repeat the id of another request, so the outcome proves nothing: only the key on record does.
        |_, cx| issued(&newcomer(request, &hash, cx)?, &request.public_key, cx.state),
    )
}

/// The name under which a request would join.
fn newcomer(request: &v1::JoinRequest, hash: &[u8], cx: &Context<'_>) -> Result<Principal, Refused> {
    let principal = match cx.caller {
        Caller::Vouched(principal) if request.role.is_empty() || request.role == principal.role.name() => {
            principal.clone()
        }
        Caller::Vouched(principal) => {
            let message = format!("the service account is that of {principal}, which is another role");
            return Err(Refused::new(RefusalKind::Denied, "token_for_other", message, ""));
        }
        _ => {
            let token = cx.state.security().token(hash)?;
            let role = match (request.role.as_str(), token.roles.as_slice()) {
                ("", [only]) => only.as_str(),
                (asked, _) => asked,
            };
            let name = if request.name.is_empty() { &token.name } else { &request.name };
            if role.is_empty() || name.is_empty() {
                let message = format!("token {} is for the role {}", token.id, token.roles.join(" or "));
                let hint = "give it to that role as `join`; a person's token is created with --name";
                return Err(Refused::new(RefusalKind::Denied, "token_for_other", message, hint));
            }
            Principal::new(role.parse().map_err(|_| Refused::invalid("the role is unknown"))?, name)
        }
    };
    check_principal(&principal)?;
    Ok(principal)
}

pub(crate) fn renew(request: &v1::RenewRequest, cx: &mut Context<'_>) -> Next<v1::Issued> {
    let Caller::Known(Certified { principal, serial, public_key }) = cx.caller else {
        return Err(Refused::invalid("only a member can renew its certificate"));
    };
    check_principal(principal)?;
    if request.issuer.len().max(request.newest.len()) > size_of::<[u8; 16]>() {
        return Err(Refused::invalid("a CA's id has 16 bytes"));
    }
    let is_recorded =
        |member: &v1::Member| (&member.issuer, &member.newest) == (&request.issuer, &request.newest);
    match cx.trigger.clone() {
        Trigger::Arrived => return Ok(Step::Read),
        Trigger::Applied(result) => drop(result?),
        _ if cx.state.security().members().get(principal).is_some_and(is_recorded) => {}
        _ => {
            return Ok(Step::propose(ConfirmMember {
                principal: principal.clone(),
                public_key: public_key.clone().into(),
                serial: *serial,
                issuer: request.issuer.clone().into(),
                newest: request.newest.clone().into(),
                transient: request.transient && cx.state.may_be_transient(principal.role),
            }));
        }
    }
    issued(principal, public_key, cx.state).map(Step::Answer)
}

/// Describes the certificate of a member, if this is its key.
pub(super) fn issued(principal: &Principal, public_key: &[u8], state: &State) -> Result<v1::Issued, Refused> {
    let member = state
        .security()
        .members()
        .get(principal)
        .filter(|member| !public_key.is_empty() && member.public_key == public_key);
    let member = member.ok_or_else(|| Refusal::OtherKey(principal.to_string()))?;
    Ok(v1::Issued {
        principal: member.principal.clone(),
        serial: member.serial,
        public_key: member.public_key.clone(),
        trust: state.trust(),
        certificate: Vec::new(),
    })
}
