//! Who gets a session, and what the others are told. An initiator learns only a status; the reason is for the log.

use super::Entry;
use crate::access::{Grant, Initiator, Rules};
use quoin_iscsi::{Authentication, Caller, Refusal, Session};
use quoin_scsi::{Access, InitiatorPort, WriteCache};
use std::net::IpAddr;

/// An initiator, as far as it is known.
#[derive(Clone, Debug)]
pub struct Applicant {
    /// The names that it has sent, and its authenticated user.
    pub caller: Caller,
    /// Where it connects from.
    pub address: IpAddr,
}

/// Why the gateway refuses a login.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Denial {
    /// No rule is for this initiator.
    #[error("no [[allow]] rule in `iscsi_access_file` fits this initiator's name and address")]
    UnknownInitiator,
    /// It is on loopback without CHAP, and its user is not served there, for this reason.
    #[error("{0}")]
    LocalUser(String),
    /// The rules allow no discovery.
    #[error("`discovery` is off in `iscsi_access_file`; log in with the target's name")]
    NoDiscovery,
    /// No rule gives it the volume with this name, and it has not used CHAP.
    #[error("no [[allow]] rule in `iscsi_access_file` gives volume {0} to this initiator without CHAP")]
    NotAnonymously(String),
    /// No rule gives its user the volume with this name.
    #[error("no [[allow]] rule in `iscsi_access_file` gives volume {0} to this initiator and its CHAP user")]
    NotForUser(String),
    /// The target's name does not have this prefix and a number.
    #[error("the targets of this cluster are called {0}:NUMBER.NAME; `quoin volume show` prints the name")]
    ForeignName(String),
    /// The cluster managers say that the volume does not exist.
    #[error("no volume has this number; one that was created again has a new target name")]
    NoVolume,
    /// It wants to add a connection to a session.
    #[error("a session has only one connection; use multipath instead")]
    SecondConnection,
    /// It wants to continue a session that does not exist.
    #[error("the session that it wants to continue has ended")]
    NoSession,
}

impl Denial {
    /// The login's status (RFC 7143, 11.13.5).
    pub fn refusal(&self) -> Refusal {
        match self {
            Self::UnknownInitiator
            | Self::LocalUser(_)
            | Self::NoDiscovery
            | Self::NotAnonymously(_)
            | Self::NotForUser(_) => Refusal::Forbidden,
            Self::ForeignName(_) | Self::NoVolume => Refusal::NotFound,
            Self::SecondConnection => Refusal::TooManyConnections,
            Self::NoSession => Refusal::NoSuchSession,
        }
    }
}

impl Applicant {
    /// The initiator, as the access rules see it.
    pub fn initiator(&self) -> Initiator<'_> {
        Initiator { name: &self.caller.initiator, address: self.address, user: self.caller.user.as_deref() }
    }

    /// The initiator, as the logical unit sees it.
    pub fn port(&self) -> InitiatorPort {
        InitiatorPort { name: self.caller.initiator.clone(), isid: self.caller.isid.0 }
    }

    /// What it must prove.
    pub fn authentication(&self, rules: &Rules) -> Result<Authentication, Denial> {
        let for_login = rules.login(self.initiator()).ok_or(Denial::UnknownInitiator)?;
        match self.caller.target {
            Some(_) => Ok(for_login),
            None => rules.discovery(self.initiator()).ok_or(Denial::NoDiscovery),
        }
    }

    /// How it may use the volume that the cluster managers know by this name.
    pub fn grant(&self, rules: &Rules, volume: &str) -> Result<Grant, Denial> {
        rules.grant(self.initiator(), volume).ok_or_else(|| match self.caller.user {
            Some(_) => Denial::NotForUser(volume.to_owned()),
            None => Denial::NotAnonymously(volume.to_owned()),
        })
    }

    /// Checks that it asks for a new session. `exists` tells whether a port has a session with some handle.
    pub fn check_new(&self, exists: impl FnOnce(&InitiatorPort, u16) -> bool) -> Result<(), Denial> {
        match self.caller.tsih {
            0 => Ok(()),
            tsih if exists(&self.port(), tsih) => Err(Denial::SecondConnection),
            _ => Err(Denial::NoSession),
        }
    }

    /// Its session, for a target.
    pub fn entry(&self, grant: Grant, tsih: u16, session: Box<Session>) -> Entry {
        let access = if grant.read_only { Access::ReadOnly } else { Access::ReadWrite };
        let cache = if grant.write_back { WriteCache::Enabled } else { WriteCache::Disabled };
        Entry { port: self.port(), tsih, access, cache, session }
    }
}
