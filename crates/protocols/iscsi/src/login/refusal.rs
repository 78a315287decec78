//! Why a login fails.

/// The status of a failed login, as class and detail (11.13.5).
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Refusal {
    /// The initiator broke the rules of a login.
    #[error("the login is malformed")]
    InitiatorError = 0x0200,
    /// The initiator did not prove who it is, or the target cannot.
    #[error("authentication failed")]
    AuthenticationFailed = 0x0201,
    /// The initiator may not use this target.
    #[error("the initiator is not allowed")]
    Forbidden = 0x0202,
    /// There is no target of this name.
    #[error("there is no such target")]
    NotFound = 0x0203,
    /// The initiator needs a later version than 0.
    #[error("the version of iSCSI is not supported")]
    UnsupportedVersion = 0x0205,
    /// The TSIH names a session, which has its one connection.
    #[error("a session has only one connection")]
    TooManyConnections = 0x0206,
    /// A name is missing.
    #[error("a parameter is missing")]
    MissingParameter = 0x0207,
    /// The session is neither normal nor for discovery.
    #[error("the type of session is not supported")]
    UnsupportedSessionType = 0x0209,
    /// The TSIH names no session.
    #[error("there is no such session")]
    NoSuchSession = 0x020a,
    /// Another PDU came before the login was complete.
    #[error("the request is invalid during a login")]
    InvalidDuringLogin = 0x020b,
    /// The target has no room.
    #[error("the target is out of resources")]
    OutOfResources = 0x0302,
}

/// A refusal that the login decides on by itself, with the reason for the log. The initiator only learns the status.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fault(pub(super) Refusal, pub(super) &'static str);

impl Fault {
    pub(super) fn malformed(reason: &'static str) -> Self {
        Self(Refusal::InitiatorError, reason)
    }

    pub(super) fn unproven(reason: &'static str) -> Self {
        Self(Refusal::AuthenticationFailed, reason)
    }
}
