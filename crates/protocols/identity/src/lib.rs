//! How the cluster's own processes, and people, prove who they are: CAs, certificates, tokens, grants, and mutual TLS.
//!
//! A process keeps its [`Credentials`] and its cluster's [`Trust`] in one [`Security`], which makes and checks its
//! connections. This crate does not decide who gets a certificate or what it allows: the cluster managers and the
//! storage nodes do. rustls and webpki do all cryptographic checks. See `docs/setup/security.md`.

mod authority;
mod credentials;
mod delegation;
mod file;
mod grant;
mod history;
mod security;
mod tls;
mod token;
mod trust;

pub use authority::{Authority, AuthorityId};
pub use credentials::{Credentials, Key};
pub use delegation::{DELEGATION_LASTS, Delegated};
pub use file::{IdentityFile, read_file, write_private};
pub use grant::read_unchecked;
pub use security::{Origin, Security};
pub use tls::{Accepted, HandshakeError, Link, Protocol};
pub use token::{Token, TokenError};
pub use trust::{Peer, Trust, Untrusted};

use quoin_types::identity::Principal;
use std::path::PathBuf;
use std::pin::Pin;

/// A CA, a key or a certificate cannot be used. No message repeats what a file contains.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// What is wrong with it.
    #[error("{0}")]
    Invalid(String),
    /// Its file cannot be read or written.
    #[error("cannot {action} {}: {source}", path.display())]
    File {
        /// What was tried.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
}

impl Error {
    fn invalid<E: std::fmt::Display>(what: &str) -> impl FnOnce(E) -> Self {
        move |error| Self::Invalid(format!("{what}: {error}"))
    }

    /// Names the file whose content is wrong.
    fn in_file(path: &std::path::Path) -> impl FnOnce(Self) -> Self {
        move |error| Self::Invalid(format!("{}: {error}", path.display()))
    }

    /// Whether a file does not exist.
    pub fn is_missing(&self) -> bool {
        matches!(self, Self::File { source, .. } if source.kind() == std::io::ErrorKind::NotFound)
    }
}

/// Confirms who a newcomer is that has no join token, as Kubernetes does for its pods.
pub trait Voucher: Send + Sync + std::fmt::Debug {
    /// Whose token this is.
    fn review<'a>(
        &'a self,
        token: &'a str,
    ) -> Pin<Box<dyn Future<Output = Result<Principal, Unvouched>> + Send + 'a>>;
}

/// Why a [`Voucher`] does not confirm a token, for people.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Unvouched {
    /// The token is not good.
    Refused(String),
    /// That is not known now.
    Unavailable(String),
}
