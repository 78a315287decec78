//! Decides whether a session can or must use TLS (proto.md, "TLS"). The encryption itself is not here.

use crate::spec::option_reply;

/// Whether the server offers or requires TLS. Fixed for the life of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub enum TlsPolicy {
    /// "NOTLS": TLS is not available, and `NBD_OPT_STARTTLS` is answered with `NBD_REP_ERR_POLICY`.
    #[default]
    Off,
    /// "SELECTIVETLS", where no export requires it: the client chooses.
    Available,
    /// "FORCEDTLS": before TLS, every option but `NBD_OPT_STARTTLS` and `NBD_OPT_ABORT` is answered with
    /// `NBD_REP_ERR_TLS_REQD`. `NBD_OPT_EXPORT_NAME`, which cannot be answered with an error, ends the session.
    Required,
}

/// The answer to `NBD_OPT_STARTTLS`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TlsAnswer {
    Start,
    Refuse(u32, &'static str),
}

#[derive(Debug)]
pub(crate) struct Tls {
    policy: TlsPolicy,
    encrypted: bool,
}

impl Tls {
    pub(crate) fn new(policy: TlsPolicy) -> Self {
        Self { policy, encrypted: false }
    }

    /// Whether TLS is required but has not started, so that nothing may be revealed yet.
    pub(crate) fn is_missing(&self) -> bool {
        self.policy == TlsPolicy::Required && !self.encrypted
    }

    pub(crate) fn started(&mut self) {
        self.encrypted = true;
    }

    /// The answer to an `NBD_OPT_STARTTLS` with data of this length; it must be 0.
    pub(crate) fn answer(&self, len_bytes: u32) -> TlsAnswer {
        let refuse = TlsAnswer::Refuse;
        match self.policy {
            TlsPolicy::Off => refuse(option_reply::ERR_POLICY, "TLS is not set up on this server"),
            _ if self.encrypted => refuse(option_reply::ERR_INVALID, "the session is encrypted already"),
            _ if len_bytes > 0 => refuse(option_reply::ERR_INVALID, "this option takes no data"),
            TlsPolicy::Available | TlsPolicy::Required => TlsAnswer::Start,
        }
    }
}
