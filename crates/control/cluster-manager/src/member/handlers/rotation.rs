//! Replaces the cluster's CA, one step for each request. Each step waits until every member is ready for it.

use super::identities::{check_authority, missing};
use super::{Context, Next, Refused, Step};
use quoin_api::v1;
use quoin_cluster::Command;
use quoin_cluster::commands::{AddAuthority, RetireAuthorities, SwitchAuthority};

pub(crate) fn step(
    request: &v1::RotateAuthorityRequest,
    cx: &mut Context<'_>,
) -> Next<v1::RotateAuthorityReply> {
    cx.change(|cx| plan(request, cx), |_, cx| Ok(reply(Vec::new(), cx)))
}

fn plan(request: &v1::RotateAuthorityRequest, cx: &Context<'_>) -> Next<v1::RotateAuthorityReply> {
    check_authority(cx)?;
    let (security, shared) = (cx.state.security(), cx.peers.shared_authorities(cx.id, cx.state));
    let trust = security.trust();
    let id = trust.newest();
    if trust.authorities.len() == 1 {
        if request.to == id {
            return Ok(Step::Answer(reply(Vec::new(), cx)));
        }
        let is_meant = |one: &&v1::Authority| one.id != id && (request.to.is_empty() || request.to == one.id);
        let mut meant = shared.into_iter().filter(is_meant);
        let v1::Authority { id, certificate } = meant.next().ok_or_else(not_everywhere)?.clone();
        // Whoever has stolen the present CA may have handed the managers one of these.
        if meant.any(|other| other.id != id) {
            let hint = "use the `quoin` command of the managers' version, which names the CA";
            return Err(Refused::precondition("other_ca", "the managers have several new CAs", hint));
        }
        return Ok(Step::propose(AddAuthority { id: id.into(), certificate: certificate.into() }));
    }
    if !request.to.is_empty() && request.to != id {
        let hint = "run the command again to finish that, and once more if you do not know who has begun it";
        return Err(Refused::precondition("other_ca", "somebody has begun a change to another CA", hint));
    }
    // A manager without the new CA would be shut out, and could not sign if it led.
    if shared.iter().all(|one| one.id != id) {
        return Err(not_everywhere());
    }
    let command: Command = match trust.signer == id {
        false => SwitchAuthority { id: id.to_vec().into() }.into(),
        true => RetireAuthorities { id: id.to_vec().into() }.into(),
    };
    // Clients depend on a gateway, so it is waited for even if it is a pod.
    let may_be_left = |member: &v1::Member| member.transient && !member.principal.starts_with("gateway/");
    let behind =
        security.behind_rotation().filter(|member| !(may_be_left(member) && request.without_transient));
    let mut awaited: Vec<String> = behind.map(|member| member.principal.clone()).collect();
    // After a rebuild, some have certificates and are not on record yet.
    awaited.extend(missing(cx.view()).into_iter().filter(|_| trust.required));
    Ok(if awaited.is_empty() || request.force {
        Step::Propose(command)
    } else {
        Step::Answer(reply(awaited, cx))
    })
}

fn not_everywhere() -> Refused {
    let hint =
        "add its file to `ca` on every manager, restart them one at a time, and see that all of them run";
    Refused::precondition("ca_not_everywhere", "there is no new CA that all managers have", hint)
}

fn reply(awaited: Vec<String>, cx: &Context<'_>) -> v1::RotateAuthorityReply {
    let security = cx.state.security();
    let is_behind = |member: &v1::Member| member.issuer != security.trust().newest();
    let people = security
        .members()
        .iter()
        .filter(|(principal, member)| principal.role.is_person() && is_behind(member));
    v1::RotateAuthorityReply {
        trust: cx.state.trust(),
        awaited,
        people: people.map(|(_, member)| member.principal.clone()).collect(),
    }
}
