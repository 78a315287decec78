//! Machines that join as a whole.
//!
//! A machine uses its token once, for its gateway. With that certificate it admits its other roles whenever it gets
//! them, under names that begin with its own. So no lasting token has to stay on it.

use super::{AdmitMember, ForceDetach, Outcome};
use crate::codec::codec;
use crate::{Node, Refusal, State, rules};
use prost::bytes::Bytes;
use quoin_api::v1;
use quoin_types::identity::{Principal, Role};
use quoin_types::{Epoch, GatewayId, VolumeId};
use std::collections::BTreeMap;

/// The roles that a machine's token can have.
pub const MACHINE_ROLES: [Role; 3] = [Role::StorageNode, Role::Gateway, Role::Mover];
/// The most storage nodes that a machine can admit.
const NODES_MAX: usize = 256;

/// Gives a machine's name to a key, and decides whether the machine runs a manager.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AdmitMachine {
    /// The name of the machine and of its gateway.
    pub name: String,
    /// The gateway's key.
    pub public_key: Bytes,
    /// The hash of the token that it uses.
    pub token: Bytes,
    /// Where it would run a manager; empty if it does not want to.
    pub manager_address: String,
    /// Whether that manager is all that it runs.
    pub witness: bool,
}

codec!(AdmitMachine <=> v1::AdmitMachineCommand { name, public_key, token, manager_address, witness });

impl AdmitMachine {
    /// Whether the machine has joined with this key. Only another token with its name changes its rights after that,
    /// because the key is no secret.
    pub fn is_done(&self, state: &State) -> bool {
        let security = &state.security;
        let is_named = security.token(&self.token).is_ok_and(|token| token.name == self.name);
        state
            .machine_with_key(&self.name, &self.public_key)
            .is_some_and(|known| known.token == self.token || !is_named)
    }

    /// Checks that the machine may join, and returns the number of its manager, if it gets one.
    pub fn check(&self, state: &State, unix_ms: u64) -> Result<Option<u64>, Refusal> {
        let security = &state.security;
        let token = security.token(&self.token)?;
        if !token.for_machines {
            return Err(Refusal::TokenNotForMachines(token.id.clone()));
        }
        rules::check_text(&self.manager_address, "manager's address")?;
        if token.name.is_empty() && self.is_name_in_use(state) {
            return Err(Refusal::MachineNameTaken(self.name.clone()));
        }
        security.check_terms(token, &self.gateway(), unix_ms)?;
        let former =
            security.machines.get(&self.name).map(|known| known.manager).filter(|number| *number > 0);
        // A token with a name serves the same machine each time.
        let taken = if token.name.is_empty() { token.managers_used } else { 0 };
        let gets_manager = taken < token.managers && !self.manager_address.is_empty();
        if self.witness {
            self.check_witness(gets_manager, state)?;
        }
        if gets_manager {
            return self.manager_number(former, state).map(Some);
        }
        match former.filter(|number| state.has_manager(*number)) {
            Some(number) => Err(Refusal::MachineWasManager(self.name.clone(), number)),
            None => Ok(None),
        }
    }

    fn check_witness(&self, gets_manager: bool, state: &State) -> Result<(), Refusal> {
        if !gets_manager {
            let message = "a witness runs a cluster manager, but this token admits no further one".to_owned();
            return Err(Refusal::Invalid(
                message,
                "use a token from `quoin token create --machine --managers 1`",
            ));
        }
        if state.nodes.values().any(|node| node.machine == self.name) {
            let message = format!("machine {} has storage nodes, so it cannot be a witness", self.name);
            return Err(Refusal::Invalid(message, "leave out --witness, or take the machine out first"));
        }
        Ok(())
    }

    fn gateway(&self) -> Principal {
        Principal::new(Role::Gateway, &self.name)
    }

    /// Whether the machine would get control of anything that exists.
    fn is_name_in_use(&self, state: &State) -> bool {
        let is_member = |role| state.security.members.contains_key(&Principal::new(role, &self.name));
        state.security.machines.contains_key(&self.name)
            || is_member(Role::Gateway)
            || is_member(Role::Mover)
            || state.nodes.values().any(|node| node.machine == self.name)
    }

    /// A reinstalled machine keeps its number. That gives it no vote, which belongs to a directory (rule C5).
    fn manager_number(&self, former: Option<u64>, state: &State) -> Result<u64, Refusal> {
        let address = &self.manager_address;
        let managers = || state.managers.values();
        let others =
            || state.security.machines.values().filter(|other| other.name != self.name && other.manager > 0);
        let there = managers().find(|manager| manager.address == *address).map(|manager| manager.number);
        let highest =
            managers().map(|manager| manager.number).chain(others().map(|other| other.manager)).max();
        let number = former.or(there).unwrap_or(highest.unwrap_or(0).saturating_add(1));
        if there.is_some_and(|there| there != number)
            || others().any(|other| other.manager == number || other.manager_address == *address)
        {
            return Err(Refusal::ManagerAddressTaken(address.clone()));
        }
        Ok(number)
    }

    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        if self.is_done(state) {
            return Ok(Outcome::Done);
        }
        let manager = self.check(state, state.unix_ms())?;
        admit(self.gateway(), &self.public_key, state)?;
        let security = &mut state.security;
        let token =
            security.tokens.iter_mut().find(|token| token.hash == self.token).expect("it was checked");
        token.used += 1;
        token.managers_used = token.managers.min(token.managers_used + u32::from(manager.is_some()));
        // A former manager's machine must not be taken for this one, which has its address now.
        let others = security.machines.values_mut().filter(|_| manager.is_some());
        for other in others.filter(|other| other.manager_address == self.manager_address) {
            other.manager_address.clear();
        }
        let machine = v1::JoinedMachine {
            name: self.name.clone(),
            public_key: self.public_key.to_vec(),
            roles: if self.witness { vec![Role::Gateway.to_string()] } else { token.roles.clone() },
            witness: self.witness,
            // Their identities are on their disks, and outlive a reinstall.
            nodes: security.machines.remove(&self.name).map(|former| former.nodes).unwrap_or_default(),
            manager: manager.unwrap_or(0),
            manager_address: manager.map(|_| self.manager_address.clone()).unwrap_or_default(),
            token: self.token.to_vec(),
        };
        let with_key = if manager.is_some() { ", and gets the CA's key for its manager" } else { "" };
        let text = format!("machine {} has joined with token {}{with_key}", self.name, token.id);
        security.machines.insert(self.name.clone(), machine);
        state.record("machine_joined", &self.name, text);
        Ok(Outcome::Done)
    }
}

fn admit(principal: Principal, public_key: &Bytes, state: &mut State) -> Result<Outcome, Refusal> {
    AdmitMember { principal, public_key: public_key.clone(), token: Bytes::new() }.admit(state, false)
}

/// Admits a storage node or mover on the word of its machine.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AdmitRole {
    /// The machine.
    pub machine: String,
    /// The role and its name.
    pub principal: Principal,
    /// Its key.
    pub public_key: Bytes,
}

codec!(AdmitRole <=> v1::AdmitRoleCommand { machine, principal, public_key });

impl AdmitRole {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let Principal { role, name } = &self.principal;
        let machine = state.joined_machine(&self.machine)?;
        let is_named_after_it = match role {
            Role::StorageNode => is_node_name(name, &machine.name),
            Role::Mover => *name == machine.name,
            _ => false,
        };
        if !is_named_after_it || !machine.roles.contains(&role.to_string()) {
            return Err(Refusal::RoleNotOfMachine(self.machine.clone(), self.principal.to_string()));
        }
        let mut machine = machine.clone();
        if *role == Role::StorageNode {
            self.check_node(&machine, state)?;
            machine.nodes.retain(|known| known != name);
            machine.nodes.push(name.clone());
        }
        if machine.nodes.len() > NODES_MAX {
            let message = format!("machine {} already has {NODES_MAX} storage nodes", machine.name);
            return Err(Refusal::Invalid(message, "remove those that are gone, with `quoin node remove`"));
        }
        admit(self.principal.clone(), &self.public_key, state)?;
        state.security.machines.insert(self.machine.clone(), machine);
        Ok(Outcome::Done)
    }

    /// A name's beginning proves nothing: `db-2-sdb` could be on `db` or on `db-2`. And a node that has data gets
    /// another key only when its disk is to be replaced.
    fn check_node(&self, machine: &v1::JoinedMachine, state: &State) -> Result<(), Refusal> {
        let name = &self.principal.name;
        let is_free = match state.node_named(name) {
            Some(node) => runs(machine, node) && node.is_drained(),
            None => machine.nodes.contains(name) || !state.security.members.contains_key(&self.principal),
        };
        if is_free { Ok(()) } else { Err(Refusal::NameTaken(self.principal.to_string())) }
    }
}

fn is_node_name(name: &str, machine: &str) -> bool {
    name.strip_prefix(machine).is_some_and(|rest| rest.starts_with('-'))
}

/// A node's own word counts, too, because a rebuild loses the machines' lists.
fn runs(machine: &v1::JoinedMachine, node: &Node) -> bool {
    machine.nodes.contains(&node.name)
        || (node.machine == machine.name && is_node_name(&node.name, &machine.name))
}

/// Forgets a machine whose storage nodes and manager were removed, and revokes its remaining roles.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RemoveMachine {
    /// The machine.
    pub name: String,
    /// The attachments of its gateway, as in [`ForceDetach`].
    pub epochs: BTreeMap<VolumeId, Epoch>,
}

codec!(RemoveMachine <=> v1::RemoveMachineCommand { name, epochs });

impl RemoveMachine {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let name = &self.name;
        let machine = state.joined_machine(name)?.clone();
        if let Some(node) = state.nodes_of(&machine).next() {
            return Err(Refusal::MachineInUse(name.clone(), format!("storage node {}", node.name)));
        }
        if state.has_manager(machine.manager) {
            return Err(Refusal::MachineInUse(name.clone(), format!("manager {}", machine.manager)));
        }
        ForceDetach {
            gateway: GatewayId(name.clone()),
            epochs: self.epochs.clone(),
            forget: true,
            revoke: false,
        }
        .apply(state)?;
        let nodes = machine.nodes.iter().map(|node| Principal::new(Role::StorageNode, node));
        for principal in nodes.chain([Role::Mover, Role::Gateway].map(|role| Principal::new(role, name))) {
            if state.security.members.contains_key(&principal) {
                state.revoke(&principal);
            }
        }
        state.security.machines.remove(name);
        state.record("machine_removed", name, format!("machine {name} has left the cluster"));
        Ok(Outcome::Done)
    }
}

impl State {
    /// The machine that has joined under this name.
    pub fn joined_machine(&self, name: &str) -> Result<&v1::JoinedMachine, Refusal> {
        rules::check_member_name(name, "a machine")?;
        self.security.machines.get(name).ok_or_else(|| Refusal::MachineUnknown(name.to_owned()))
    }

    /// The same, if it has joined with this key, and was not revoked since.
    pub fn machine_with_key(&self, name: &str, public_key: &[u8]) -> Option<&v1::JoinedMachine> {
        let gateway = self.security.members.get(&Principal::new(Role::Gateway, name))?;
        let machine = self.security.machines.get(name)?;
        (gateway.public_key == public_key && machine.public_key == public_key).then_some(machine)
    }

    /// A machine's storage nodes.
    pub fn nodes_of<'a>(&'a self, machine: &'a v1::JoinedMachine) -> impl Iterator<Item = &'a Node> {
        self.nodes.values().filter(move |node| runs(machine, node))
    }

    /// Whether a machine may fetch the keys of the CAs: only while the token lasts that has made it a manager.
    pub fn may_fetch_authorities(&self, machine: &v1::JoinedMachine, unix_ms: u64) -> bool {
        let is_valid = |token: &v1::JoinToken| token.managers > 0 && unix_ms < token.expires_unix_ms;
        machine.manager > 0 && self.security.token(&machine.token).is_ok_and(is_valid)
    }

    pub(crate) fn has_manager(&self, number: u64) -> bool {
        self.managers.values().any(|manager| manager.number == number)
    }

    /// Keeps the machines' records true after the manager at this address was added or removed, perhaps by hand.
    pub(super) fn follow_manager(&mut self, address: &str) {
        let there = self.managers.values().rfind(|manager| manager.address == address);
        let machines =
            self.security.machines.values_mut().filter(|machine| !machine.manager_address.is_empty());
        for machine in machines.filter(|machine| machine.manager_address == address) {
            machine.manager = there.map_or(0, |manager| manager.number);
        }
    }
}
