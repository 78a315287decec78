//! Everybody who may knock at a secure cluster's ports.

use super::command;
use quoin_e2e::{Cluster, Roles};
use quoin_identity::{Authority, Credentials, Key, Security, Trust};
use quoin_types::identity::{Certified, Principal, Role};

pub(super) struct Visitor {
    /// Its role, or why it has none.
    pub(super) kind: Result<Role, &'static str>,
    pub(super) security: Security,
}

/// The cluster's CA.
pub(super) fn authority(roles: &Roles) -> Authority {
    Authority::load(&roles.beside("ca.pem")).unwrap()
}

pub(super) fn credentials(authority: &Authority, role: Role, name: &str) -> Credentials {
    with_serial(authority, role, name, 1)
}

pub(super) fn with_serial(authority: &Authority, role: Role, name: &str, serial: u64) -> Credentials {
    let key = Key::generate().unwrap();
    let own = Certified { principal: Principal::new(role, name), serial, public_key: key.public().to_vec() };
    Credentials::new(key, vec![authority.sign(&own).unwrap()]).unwrap()
}

pub(super) fn security(roles: &Roles, credentials: Option<Credentials>) -> Security {
    let security = Security::default();
    security.set((credentials, Trust::of([authority(roles).to_message().certificate]).unwrap()));
    security
}

/// One of each role, a revoked gateway and admin, the same from another CA, and two without a certificate. Their errors
/// are the reasons for which they must be refused.
pub(super) fn all(roles: &Roles) -> Vec<Visitor> {
    let (own, other) =
        (authority(roles), Authority::from_pem(Authority::generate().unwrap().as_bytes()).unwrap());
    let with = |kind, credentials| Visitor { kind, security: security(roles, credentials) };
    let mut all: Vec<_> =
        Role::ALL.map(|role| with(Ok(role), Some(credentials(&own, role, "visitor")))).into();
    for role in [Role::Gateway, Role::Admin] {
        command(roles, &format!("identity revoke {role}/gone --force")).ok();
        all.push(with(Err("revoked"), Some(credentials(&own, role, "gone"))));
        all.push(with(Err("other_ca"), Some(credentials(&other, role, "visitor"))));
    }
    all.push(with(Err("no_identity"), None));
    all.push(Visitor { kind: Err("no_identity"), security: Security::default() });
    all
}
