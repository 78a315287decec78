//! Who somebody is, according to a certificate.

use std::fmt;
use std::str::FromStr;

/// The length of a member's public key: an uncompressed point of P-256.
pub const PUBLIC_KEY_BYTES: usize = 65;

/// What a certificate allows.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Role {
    /// A cluster manager. It signs its own certificate.
    Manager,
    /// A storage node.
    StorageNode,
    /// A gateway, and the CSI node plugin beside it.
    Gateway,
    /// A mover.
    Mover,
    /// The CSI controller, the Kubernetes operator, and drills.
    Controller,
    /// A person who may do everything.
    Admin,
    /// A person who may only look.
    ReadOnly,
}

impl Role {
    /// All roles.
    pub const ALL: [Self; 7] = [
        Self::Manager,
        Self::StorageNode,
        Self::Gateway,
        Self::Mover,
        Self::Controller,
        Self::Admin,
        Self::ReadOnly,
    ];

    /// Its name in certificates and commands.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Manager => "manager",
            Self::StorageNode => "storage-node",
            Self::Gateway => "gateway",
            Self::Mover => "mover",
            Self::Controller => "controller",
            Self::Admin => "admin",
            Self::ReadOnly => "read-only",
        }
    }

    /// Whether it is for people, who have no process that keeps their certificate up to date.
    pub const fn is_person(self) -> bool {
        matches!(self, Self::Admin | Self::ReadOnly)
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A text that names no role, or no principal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NotAPrincipal;

impl fmt::Display for NotAPrincipal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            "expected ROLE/NAME; the roles are storage-node, gateway, mover, controller, admin and read-only",
        )
    }
}

impl std::error::Error for NotAPrincipal {}

impl FromStr for Role {
    type Err = NotAPrincipal;

    fn from_str(text: &str) -> Result<Self, NotAPrincipal> {
        Self::ALL.into_iter().find(|role| role.name() == text).ok_or(NotAPrincipal)
    }
}

/// A role and a name, written as `gateway/host-7`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Principal {
    /// The role.
    pub role: Role,
    /// The name, which is unique within the role.
    pub name: String,
}

impl Principal {
    /// The principal with this role and name.
    pub fn new(role: Role, name: impl fmt::Display) -> Self {
        Self { role, name: name.to_string() }
    }

    /// Whoever can read a CA's key. That cannot be revoked, only replaced.
    pub fn owner_of_ca() -> Self {
        Self::new(Role::Admin, "ca-file")
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.role, self.name)
    }
}

impl FromStr for Principal {
    type Err = NotAPrincipal;

    fn from_str(text: &str) -> Result<Self, NotAPrincipal> {
        let (role, name) = text.split_once('/').filter(|(_, name)| !name.is_empty()).ok_or(NotAPrincipal)?;
        Ok(Self::new(role.parse()?, name))
    }
}

/// What a valid certificate says.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Certified {
    /// Whose it is.
    pub principal: Principal,
    /// A later certificate of the same principal has a higher one.
    pub serial: u64,
    /// The holder's public key.
    pub public_key: Vec<u8>,
}

/// The first of these principals, for a message.
pub fn list_some(principals: &[String]) -> String {
    const NAMED_MAX: usize = 20;
    let more = if principals.len() > NAMED_MAX { ", and more" } else { "" };
    format!("{}{more}", principals[..principals.len().min(NAMED_MAX)].join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_principal_is_read_as_it_is_written() {
        for role in Role::ALL {
            let principal = Principal::new(role, "host-7");
            assert_eq!(principal.to_string().parse(), Ok(principal));
        }
        for text in ["", "gateway", "gateway/", "/host", "node/host"] {
            assert_eq!(text.parse::<Principal>(), Err(NotAPrincipal), "{text}");
        }
    }
}
