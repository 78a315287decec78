//! Join tokens, and those who join with them.

use super::{MACHINE_ROLES, Outcome};
use crate::codec::codec;
use crate::events::GatewayEvent;
use crate::{Feature, Process, Refusal, State, rules};
use prost::bytes::Bytes;
use quoin_api::v1;
use quoin_types::hex;
use quoin_types::identity::{PUBLIC_KEY_BYTES, Principal, Role};
use std::collections::BTreeSet;

/// The most tokens that are kept.
const TOKENS_MAX: usize = 4096;
/// The most members: several times what the largest clusters have.
const MEMBERS_MAX: usize = 65_536;
/// How many pods are remembered whose names are never used again. One that is forgotten too early is recorded again at
/// its next call.
const TRANSIENT_MAX: usize = 64;
/// How long a gateway may take from joining to its first report.
const REPORTS_WITHIN_MS: u64 = 3_600_000;
const HASH_BYTES: usize = 32;
const ID_BYTES: usize = 6;

/// Checks that somebody may join under this name.
pub fn check_principal(principal: &Principal) -> Result<(), Refusal> {
    if principal.role == Role::Manager || *principal == Principal::owner_of_ca() {
        let message = format!("{principal} needs the CA's file, and neither joins nor can be revoked");
        return Err(Refusal::Invalid(message, "`quoin identity rotate-ca` replaces a CA"));
    }
    rules::check_member_name(&principal.name, "a member")
}

/// Adds a join token.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreateToken {
    /// The SHA-256 of its secret.
    pub hash: Bytes,
    /// The roles that may join with it. A machine often has several.
    pub roles: Vec<Role>,
    /// Their name, which they take from any member that has it. If empty, they choose one that is free.
    pub name: String,
    /// How often it may be used.
    pub uses: u32,
    /// For how long it may be used.
    pub lifetime_ms: u64,
    /// Whether each use admits a machine with all of the roles, instead of one process.
    pub for_machines: bool,
    /// How many of those machines may run a manager.
    pub managers: u32,
}

codec!(CreateToken <=> v1::CreateTokenCommand { hash, roles, name, uses, lifetime_ms, for_machines, managers });

impl CreateToken {
    fn check_machines(&self) -> Result<(), Refusal> {
        let are_of_machine =
            self.roles.contains(&Role::Gateway) && self.roles.iter().all(|role| MACHINE_ROLES.contains(role));
        let message = match self.for_machines {
            true if !are_of_machine => {
                "a machine's token has the role gateway, and may have storage-node and mover"
            }
            true if self.managers > self.uses => "a token cannot have more managers than uses",
            true if self.managers > 1 && !self.name.is_empty() => "one machine runs only one manager",
            false if self.managers > 0 => "only a machine's token can admit managers",
            _ => return Ok(()),
        };
        Err(Refusal::Invalid(message.to_owned(), ""))
    }

    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let Self { ref hash, ref roles, ref name, uses, lifetime_ms, for_machines, managers } = *self;
        state.check_authority()?;
        self.check_machines()?;
        if !(1..=Role::ALL.len()).contains(&roles.len()) {
            return Err(Refusal::Invalid(
                "a token needs a role, and each only once".to_owned(),
                "give --role",
            ));
        }
        for role in roles {
            if role.is_person() && (name.is_empty() || roles.len() > 1) {
                return Err(Refusal::Invalid(
                    "a person's token needs a name and a single role".to_owned(),
                    "",
                ));
            }
            check_principal(&Principal::new(*role, if name.is_empty() { "any" } else { name }))?;
        }
        if hash.len() != HASH_BYTES || uses == 0 || lifetime_ms == 0 || state.security.token(hash).is_ok() {
            return Err(Refusal::Invalid(
                "a token needs a new secret, a lifetime and at least one use".to_owned(),
                "",
            ));
        }
        let (now, tokens) = (state.unix_ms(), &mut state.security.tokens);
        if tokens.len() >= TOKENS_MAX {
            let spent =
                tokens.iter().position(|token| token.used >= token.uses || token.expires_unix_ms <= now);
            let hint = "delete some with `quoin token delete`; one token can have many uses";
            tokens.remove(
                spent.ok_or_else(|| Refusal::Invalid(format!("there are {TOKENS_MAX} tokens"), hint))?,
            );
        }
        tokens.push(v1::JoinToken {
            id: hex::encode(&hash[..ID_BYTES]),
            hash: hash.to_vec(),
            roles: roles.iter().map(Role::to_string).collect(),
            name: name.clone(),
            uses,
            used: 0,
            expires_unix_ms: now.saturating_add(lifetime_ms),
            revision: state.revision,
            for_machines,
            managers,
            managers_used: 0,
        });
        Ok(Outcome::Done)
    }
}

/// Removes a join token. Those who have joined with it stay.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeleteToken {
    /// The token.
    pub id: String,
}

codec!(DeleteToken <=> v1::DeleteTokenCommand { id });

impl DeleteToken {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        state.security.tokens.retain(|token| token.id != self.id);
        Ok(Outcome::Done)
    }
}

/// Gives a name to a key, and revokes whoever had it. It is committed before any certificate is signed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AdmitMember {
    /// The name.
    pub principal: Principal,
    /// The key.
    pub public_key: Bytes,
    /// The hash of the token that it uses; empty if Kubernetes has confirmed the name.
    pub token: Bytes,
}

codec!(AdmitMember <=> v1::AdmitMemberCommand { principal, public_key, token });

impl AdmitMember {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        self.admit(state, self.token.is_empty() && state.may_be_transient(self.principal.role))
    }

    /// `transient` says whether it is a pod that may go for good without a word.
    pub(super) fn admit(&self, state: &mut State, transient: bool) -> Result<Outcome, Refusal> {
        let Self { principal, public_key, token } = self;
        state.check_authority()?;
        check_principal(principal)?;
        if public_key.len() != PUBLIC_KEY_BYTES {
            return Err(Refusal::Invalid("the key is not an uncompressed point of P-256".to_owned(), ""));
        }
        let holder = state.security.members.get(principal).map(|member| member.public_key == *public_key);
        if holder == Some(true) {
            return Ok(Outcome::Done);
        }
        if !token.is_empty() {
            state.security.check_token(token, principal, state.unix_ms())?;
        }
        match holder {
            Some(_) => state.revoke(principal),
            None => check_room(state)?,
        }
        state
            .security
            .tokens
            .iter_mut()
            .filter(|known| known.hash == *token)
            .for_each(|known| known.used += 1);
        let (name, security) = (principal.to_string(), &state.security);
        let member = v1::Member {
            principal: name.clone(),
            public_key: public_key.to_vec(),
            serial: state.next_serial(principal),
            issuer: security.trust.signer.clone(),
            newest: security.trust.newest().to_vec(),
            joined_unix_ms: state.unix_ms(),
            transient,
        };
        // An hourly job would push out the other events.
        if !transient || principal.role == Role::Gateway {
            state.record("identity_joined", &name, format!("{name} has joined"));
        }
        if !transient {
            state.roster_changed(None);
        }
        state.security.members.insert(principal.clone(), member);
        forget_oldest_transient(state);
        if transient && principal.role == Role::Gateway {
            forget_gone_gateways(state);
        }
        Ok(Outcome::Done)
    }
}

pub(super) fn check_room(state: &State) -> Result<(), Refusal> {
    let hint = "revoke those that are gone, with `quoin identity revoke`";
    match state.security.members.len() < MEMBERS_MAX {
        true => Ok(()),
        false => Err(Refusal::Invalid(format!("{MEMBERS_MAX} members have already joined"), hint)),
    }
}

fn forget_oldest_transient(state: &mut State) {
    // One that still runs is recorded again by its next call, so forgetting one for each newcomer is not enough.
    let at_once = if state.supports(Feature::MemberRecords) { usize::MAX } else { 1 };
    let members = &mut state.security.members;
    let transient = members.iter().filter(|(name, member)| member.transient && name.role != Role::Gateway);
    let mut by_age: Vec<_> = transient.map(|(name, member)| (member.serial, name.clone())).collect();
    by_age.sort_unstable();
    by_age.truncate(by_age.len().saturating_sub(TRANSIENT_MAX).min(at_once));
    for (_, name) in by_age {
        members.remove(&name);
    }
}

/// The nodes of Kubernetes may all have names of their own, and nobody says when one is gone for good. So its gateway is
/// forgotten when it has no volumes, does not run, and has stopped before the oldest event about gateways.
fn forget_gone_gateways(state: &mut State) {
    let events = state.events().after(0).filter(|event| GatewayEvent::of(&event.kind).is_some());
    let running = state.hosts().keys().filter_map(|process| match process {
        Process::Gateway(id) => Some(id),
        _ => None,
    });
    let mut present: BTreeSet<&str> = events.map(|event| event.subject.as_str()).collect();
    present.extend(running.chain(state.gateways()).map(|id| id.0.as_str()));
    let is_gone = |(name, member): &(&Principal, &v1::Member)| {
        let is_new = state.unix_ms().abs_diff(member.joined_unix_ms) < REPORTS_WITHIN_MS;
        name.role == Role::Gateway && member.transient && !is_new && !present.contains(name.name.as_str())
    };
    let gone = Vec::from_iter(state.security.members.iter().filter(is_gone).map(|(name, _)| name.clone()));
    for name in gone {
        state.security.members.remove(&name);
    }
}

/// Records which CAs a member has. One that is not on record, as after a rebuild, is added.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConfirmMember {
    /// The member.
    pub principal: Principal,
    /// The key of its certificate.
    pub public_key: Bytes,
    /// The serial number of that certificate.
    pub serial: u64,
    /// The CA that has signed the certificate which it has stored.
    pub issuer: Bytes,
    /// The last CA of the trust that it has stored.
    pub newest: Bytes,
    /// Whether it is a pod that may go for good without a word.
    pub transient: bool,
}

codec!(ConfirmMember <=> v1::ConfirmMemberCommand { principal, public_key, serial, issuer, newest, transient });

impl ConfirmMember {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let Self { principal, public_key, serial, issuer, newest, transient } = self;
        state.check_authority()?;
        check_principal(principal)?;
        let known = state.security.members.get(principal);
        if known.is_some_and(|member| member.public_key != *public_key)
            || state.security.trust.is_revoked(principal, *serial)
        {
            return Err(Refusal::OtherKey(principal.to_string()));
        }
        if known.is_none() {
            check_room(state)?;
        }
        let may_correct = state.supports(Feature::MemberRecords);
        let member = state.security.members.entry(principal.clone()).or_insert_with(|| v1::Member {
            principal: principal.to_string(),
            public_key: public_key.to_vec(),
            serial: *serial,
            transient: *transient,
            ..v1::Member::default()
        });
        // `RecordMember` has had to guess.
        let is_corrected = may_correct && member.newest.is_empty() && member.transient != *transient;
        (member.issuer, member.newest) = (issuer.to_vec(), newest.to_vec());
        if is_corrected {
            member.transient = *transient;
            state.roster_changed(None);
        }
        Ok(Outcome::Done)
    }
}

/// Makes all certificates of a principal invalid.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Revoke {
    /// The principal.
    pub principal: Principal,
}

codec!(Revoke <=> v1::RevokeCommand { principal });

impl Revoke {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        state.check_authority()?;
        check_principal(&self.principal)?;
        state.revoke(&self.principal);
        Ok(Outcome::Done)
    }
}
