//! Requests about machines that have joined as a whole. `access` lets a machine make them only about itself.

use super::joining::issued;
use super::{Context, Next, Refused, Step, Trigger, Until};
use crate::live::Presence;
use crate::view::View;
use quoin_api::v1;
use quoin_cluster::commands::{AdmitMachine, AdmitRole, RemoveMachine, SetNodeMode, check_principal};
use quoin_cluster::{Mode, Refusal};
use quoin_types::GatewayId;
use quoin_types::identity::{NotAPrincipal, PUBLIC_KEY_BYTES, Principal, Role};
use sha2::{Digest, Sha256};

/// Answers with the certificate of the machine's gateway, which is useless without its key.
pub(super) fn join(request: &v1::JoinRequest, cx: &mut Context<'_>) -> Next<v1::Issued> {
    let gateway = Principal::new(Role::Gateway, &request.name);
    check_newcomer(&gateway, &request.public_key)?;
    let command = AdmitMachine {
        name: request.name.clone(),
        public_key: request.public_key.clone().into(),
        token: Sha256::digest(&request.secret).to_vec().into(),
        manager_address: request.manager_address.clone(),
        witness: request.as_witness,
    };
    let plan = |cx: &mut Context<'_>| {
        cx.state.security().token(&command.token)?;
        if command.is_done(cx.state) {
            return issued(&gateway, &request.public_key, cx.state).map(Step::Answer);
        }
        // The state machine checks the same, but strangers must not be able to fill the log.
        command.check(cx.state, cx.unix_ms)?;
        Ok(Step::propose(command.clone()))
    };
    cx.change(plan, |_, cx| {
        cx.state.security().token(&command.token)?;
        issued(&gateway, &request.public_key, cx.state)
    })
}

fn check_newcomer(principal: &Principal, public_key: &[u8]) -> Result<(), Refused> {
    if public_key.len() != PUBLIC_KEY_BYTES {
        return Err(Refused::invalid("the key is not an uncompressed point of P-256"));
    }
    Ok(check_principal(principal)?)
}

pub(crate) fn get(request: &v1::GetMachineRequest, cx: &Context<'_>) -> Next<v1::MachineRoles> {
    cx.read(|view| roles(&request.name, view))
}

fn roles(name: &str, view: View<'_>) -> Result<v1::MachineRoles, Refused> {
    let machine = view.state.joined_machine(name)?;
    let managers = view.state.managers().values();
    Ok(v1::MachineRoles {
        machine: Some(v1::JoinedMachine { token: Vec::new(), ..machine.clone() }),
        nodes: view.state.nodes_of(machine).map(|node| view.single_node(node)).collect(),
        managers: managers.map(|manager| (manager.number, manager.address.clone())).collect(),
        has_witness: view.state.has_witness(),
    })
}

pub(crate) fn admit_role(request: &v1::AdmitRoleRequest, cx: &Context<'_>) -> Next<v1::Issued> {
    let principal: Principal =
        request.principal.parse().map_err(|error: NotAPrincipal| Refused::invalid(&error.to_string()))?;
    check_newcomer(&principal, &request.public_key)?;
    let command = AdmitRole {
        machine: cx.state.joined_machine(&request.machine)?.name.clone(),
        principal: principal.clone(),
        public_key: request.public_key.clone().into(),
    };
    cx.propose(command, |_, cx| issued(&principal, &request.public_key, cx.state))
}

/// Only decides. The shell has the keys, and adds them to the reply.
pub(crate) fn fetch_authorities(
    request: &v1::FetchAuthoritiesRequest,
    cx: &Context<'_>,
) -> Next<v1::AuthorityFiles> {
    cx.read(|view| {
        // The name may have gone to another key since the request arrived.
        cx.caller.check_is_machine(&request.machine, view.state)?;
        if !view.state.may_fetch_authorities(view.state.joined_machine(&request.machine)?, cx.unix_ms) {
            return Err(Refusal::NoKeyForMachine(request.machine.clone()).into());
        }
        // Whoever has stolen the old CA can create tokens until it is retired, and must not get the new one with them.
        if cx.peers.is_changing_authority(view.state) {
            let message = "the CA is being replaced, and no machine gets its key meanwhile";
            let hint = "finish `quoin identity rotate-ca`, then join with a new token for this machine's name; \
                        if that waits for a lost manager, run `quoin manager remove` first";
            return Err(Refused::precondition("ca_changing", message, hint));
        }
        Ok(v1::AuthorityFiles::default())
    })
}

/// Drains all storage nodes of a machine, so that no copy moves from one of them to another.
pub(crate) fn drain(request: &v1::DrainMachineRequest, cx: &Context<'_>) -> Next<v1::MachineRoles> {
    match &cx.trigger {
        Trigger::Arrived => return Ok(Step::Read),
        Trigger::Applied(Err(refusal)) => return Err(refusal.clone().into()),
        _ => {}
    }
    let machine = cx.state.joined_machine(&request.name)?;
    match cx.state.nodes_of(machine).find(|node| !node.is_drained()) {
        Some(node) => Ok(Step::ProposeAlso(SetNodeMode { node: node.id, mode: Mode::Draining }.into())),
        None => roles(&request.name, cx.view()).map(Step::Answer),
    }
}

/// Removes the storage nodes of a machine that is drained and stopped, and then the machine.
pub(crate) fn remove(
    request: &v1::RemoveMachineRequest,
    cx: &mut Context<'_>,
) -> Next<v1::RemoveMachineReply> {
    let state = cx.state;
    let gateway = GatewayId(request.name.clone());
    let machine = match (cx.trigger.clone(), state.joined_machine(&request.name)) {
        (Trigger::Arrived, _) => return Ok(Step::Read),
        (Trigger::Applied(Err(refusal)), _) => return Err(refusal.into()),
        (Trigger::Applied(Ok(_)), Err(_)) => {
            cx.live.forget_gateway(&gateway);
            return Ok(Step::Answer(v1::RemoveMachineReply {}));
        }
        (_, machine) => machine?,
    };
    if cx.live.gateway_presence(&gateway) != Presence::Unreachable {
        let message = format!("gateway {gateway} may still be running");
        let hint = "run `quoin leave` on that machine, or switch it off";
        return cx.wait_or(Until::Decidable, Refused::precondition("gateway_online", message, hint));
    }
    if let Some(node) = state.nodes_of(machine).next() {
        return Ok(Step::ProposeAlso(super::node_admin::removal(cx, node)?.into()));
    }
    let epochs = state.volumes_attached_to(&gateway).map(|volume| (volume.id, volume.epoch)).collect();
    Ok(Step::ProposeAlso(RemoveMachine { name: request.name.clone(), epochs }.into()))
}
