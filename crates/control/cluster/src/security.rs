//! Who belongs to the cluster: its CAs, the members that have joined, and the tokens that let more join.
//!
//! There is no key here, and no token's secret. Signing is left to the managers' shells.

use crate::codec::{Codec, CodecError};
use crate::commands::check_principal;
use crate::{Feature, Refusal, State};
use quoin_api::v1;
use quoin_types::identity::{Principal, Role};
use std::collections::BTreeMap;

/// The cluster's identities. It is empty until the managers have a CA.
#[derive(Clone, Default, Debug)]
pub struct Security {
    /// Without the cluster's id and revision.
    pub(crate) trust: v1::Trust,
    pub(crate) members: BTreeMap<Principal, v1::Member>,
    /// The oldest first. Those that are expired or used up stay for a while, so that a newcomer can be told which it is.
    pub(crate) tokens: Vec<v1::JoinToken>,
    /// The machines that have joined as a whole, by name.
    pub(crate) machines: BTreeMap<String, v1::JoinedMachine>,
    pub(crate) may_lack_members: bool,
}

impl Security {
    /// Whether the managers have recorded a CA.
    pub fn has_authority(&self) -> bool {
        !self.trust.authorities.is_empty()
    }

    /// Whose certificates count, without the cluster's id and revision. It changes only with the roster.
    pub fn trust(&self) -> &v1::Trust {
        &self.trust
    }

    /// Those who have joined, and were not revoked since.
    pub fn members(&self) -> &BTreeMap<Principal, v1::Member> {
        &self.members
    }

    /// The machines that have joined as a whole, by name.
    pub fn machines(&self) -> &BTreeMap<String, v1::JoinedMachine> {
        &self.machines
    }

    /// Whether the managers have lost records, so that there may be valid certificates which they do not know of.
    pub fn may_lack_members(&self) -> bool {
        self.may_lack_members
    }

    pub(crate) fn note_lost_records(&mut self) {
        self.may_lack_members = self.has_authority();
    }

    /// Whether a principal was revoked, and has not joined again.
    pub fn is_revoked(&self, principal: &Principal) -> bool {
        !self.members.contains_key(principal) && self.trust.revoked.contains_key(&principal.to_string())
    }

    /// Whether a certificate is from an earlier holder of a gateway's name. One that was forgotten by the time that the
    /// name was taken again has not been revoked.
    pub fn is_superseded(&self, principal: &Principal, serial: u64) -> bool {
        let holder = self.members.get(principal).filter(|_| principal.role == Role::Gateway);
        holder.is_some_and(|holder| holder.transient && serial < holder.serial)
    }

    /// The processes that are not ready for the next step in replacing the CA: they do not trust the new one yet, or, once
    /// it signs, have no certificate from it.
    pub fn behind_rotation(&self) -> impl Iterator<Item = &v1::Member> {
        let newest = self.trust.newest();
        let signs = self.trust.signer == newest;
        let processes = self.members.iter().filter(|(principal, _)| !principal.role.is_person());
        processes
            .map(|(_, member)| member)
            .filter(move |member| !self.is_unused(member))
            .filter(move |member| if signs { member.issuer != newest } else { member.newest != newest })
    }

    /// No process renews the certificate with which a witness has joined. Its manager has the CA itself.
    fn is_unused(&self, member: &v1::Member) -> bool {
        let machine = member.principal.strip_prefix("gateway/").and_then(|name| self.machines.get(name));
        machine.is_some_and(|machine| machine.witness && machine.public_key == member.public_key)
    }

    /// The names that storage nodes keep for a rebuild. Every node gets the whole list after each change, so it leaves
    /// out those that follow from the roster's nodes.
    pub fn roster_members(&self) -> Vec<String> {
        let kept = self.members.iter().filter(|(principal, member)| {
            let is_implied =
                principal.role == Role::StorageNode && !self.trust.revoked.contains_key(&member.principal);
            !member.transient && !is_implied
        });
        kept.map(|(_, member)| member.principal.clone()).collect()
    }

    /// What a roster knows. Each member's key follows with its first call.
    pub(crate) fn from_roster(trust: v1::Trust, names: &[String], nodes: &[v1::RosterNode]) -> Self {
        let nodes = nodes.iter().map(|node| Principal::new(Role::StorageNode, &node.name));
        let implied = nodes.filter(|node| trust.required && !trust.revoked.contains_key(&node.to_string()));
        let named = names.iter().filter_map(|name| name.parse::<Principal>().ok());
        let with_record = |principal: Principal| {
            let member = v1::Member { principal: principal.to_string(), ..v1::Member::default() };
            (principal, member)
        };
        let valid = named.chain(implied).filter(|principal| check_principal(principal).is_ok());
        let members = valid.map(with_record).collect();
        Self { trust, members, ..Self::default() }
    }

    /// The join tokens.
    pub fn tokens(&self) -> &[v1::JoinToken] {
        &self.tokens
    }

    /// The token whose secret has this hash.
    pub fn token(&self, hash: &[u8]) -> Result<&v1::JoinToken, Refusal> {
        self.tokens.iter().find(|token| token.hash == hash).ok_or(Refusal::TokenUnknown)
    }

    /// Whether a token lets somebody join under this name now.
    pub fn check_token(&self, hash: &[u8], principal: &Principal, unix_ms: u64) -> Result<(), Refusal> {
        let token = self.token(hash)?;
        if token.for_machines {
            return Err(Refusal::TokenForMachines(token.id.clone()));
        }
        self.check_terms(token, principal, unix_ms)
    }

    /// The checks that tokens for machines and for single members share.
    pub(crate) fn check_terms(
        &self,
        token: &v1::JoinToken,
        principal: &Principal,
        unix_ms: u64,
    ) -> Result<(), Refusal> {
        let (id, name) = (token.id.clone(), principal.to_string());
        let has_role = token.roles.iter().any(|role| role == principal.role.name());
        if !has_role || !(token.name.is_empty() || token.name == principal.name) {
            let roles = token.roles.join(" or ");
            let meant = match token.name.as_str() {
                "" => format!("the role {roles}"),
                name => format!("the {roles} named {name}"),
            };
            return Err(Refusal::TokenForOther(id, meant, name));
        }
        if token.used >= token.uses {
            return Err(Refusal::TokenUsed(id));
        }
        if unix_ms >= token.expires_unix_ms {
            return Err(Refusal::TokenExpired(id));
        }
        // A machine that is shut out may still have the token with which it joined.
        if self.trust.revoked.get(&name).is_some_and(|since| token.revision < *since)
            && !self.members.contains_key(principal)
        {
            return Err(Refusal::NameRevoked(name));
        }
        if token.name.is_empty() && self.members.contains_key(principal) {
            return Err(Refusal::NameTaken(name));
        }
        Ok(())
    }
}

impl Codec<Option<v1::StateSecurity>> for Security {
    fn to_message(&self) -> Option<v1::StateSecurity> {
        self.has_authority().then(|| v1::StateSecurity {
            trust: Some(self.trust.clone()),
            members: self.members.values().cloned().collect(),
            tokens: self.tokens.clone(),
            machines: self.machines.values().cloned().collect(),
            may_lack_members: self.may_lack_members,
        })
    }

    fn from_message(message: Option<v1::StateSecurity>) -> Result<Self, CodecError> {
        let v1::StateSecurity { trust, members, tokens, machines, may_lack_members } =
            message.unwrap_or_default();
        let keyed = |member: v1::Member| Ok((Codec::from_message(member.principal.clone())?, member));
        let members = members.into_iter().map(keyed).collect::<Result<_, CodecError>>()?;
        let machines = machines.into_iter().map(|machine| (machine.name.clone(), machine)).collect();
        Ok(Self { trust: trust.unwrap_or_default(), members, tokens, machines, may_lack_members })
    }
}

impl State {
    /// The cluster's identities.
    pub fn security(&self) -> &Security {
        &self.security
    }

    /// The trust that members get; `None` without a CA.
    pub fn trust(&self) -> Option<v1::Trust> {
        let cluster_id = self.cluster_id.to_message();
        self.security.has_authority().then(|| v1::Trust {
            cluster_id,
            revision: self.revision,
            ..self.security.trust.clone()
        })
    }

    /// Makes a cluster that was just [founded](State::found) secure.
    pub fn secured_by(mut self, authority: v1::Authority) -> Self {
        let signer = authority.id.clone();
        self.security.trust =
            v1::Trust { authorities: vec![authority], signer, required: true, ..Default::default() };
        self
    }

    /// Whether the pods with this role are forgotten after they have gone.
    pub fn may_be_transient(&self, role: Role) -> bool {
        matches!(role, Role::Controller | Role::Mover)
            || (role == Role::Gateway && self.supports(Feature::PassingGateways))
    }

    pub(crate) fn check_authority(&self) -> Result<(), Refusal> {
        if self.security.has_authority() { Ok(()) } else { Err(Refusal::NoAuthority) }
    }

    /// The lowest serial number above all that a principal has had. The revision alone is not enough, because a
    /// certificate may come from an earlier cluster with the same CA.
    pub(crate) fn next_serial(&self, principal: &Principal) -> u64 {
        let held = self.security.members.get(principal).map_or(0, |member| member.serial.saturating_add(1));
        let least = self.security.trust.revoked.get(&principal.to_string()).copied().unwrap_or(0);
        self.revision.max(held).max(least)
    }

    /// Makes all certificates of a principal invalid.
    pub(crate) fn revoke(&mut self, principal: &Principal) {
        let (least, name) = (self.next_serial(principal), principal.to_string());
        self.security.members.remove(principal);
        // The name's next holder may run elsewhere, and its former machine must not drain it or take it back.
        if principal.role == Role::StorageNode {
            for machine in self.security.machines.values_mut() {
                machine.nodes.retain(|node| *node != principal.name);
            }
        }
        self.security.trust.revoked.insert(name.clone(), least);
        self.roster_changed(None);
        self.record("identity_revoked", &name, format!("the certificate of {name} was revoked"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_roster_brings_back_all_members_but_the_revoked() {
        let revoked = ["storage-node/back", "storage-node/gone"].map(|name| (name.to_owned(), 9)).into();
        let trust = v1::Trust { required: true, revoked, ..v1::Trust::default() };
        let nodes = ["back", "gone", "usual"]
            .map(|name| v1::RosterNode { name: name.to_owned(), ..Default::default() });
        let names = ["storage-node/back", "admin/alice"].map(str::to_owned);
        let security = Security::from_roster(trust, &names, &nodes);
        let members: Vec<String> = security.members().keys().map(Principal::to_string).collect();
        assert_eq!(members, ["storage-node/back", "storage-node/usual", "admin/alice"]);
        assert_eq!(security.roster_members(), names);
    }
}
