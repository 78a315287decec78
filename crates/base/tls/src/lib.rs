//! The server's side of TLS as a state machine: bytes in, bytes out.
//!
//! A [`Server`] is created once, from certificates or pre-shared keys, and creates a [`Session`] for each connection.
//! rustls handles certificates. It does not support external pre-shared keys, so s2n-tls handles those. Both use aws-lc
//! for cryptography; see `docs/internals/design.md`, "TLS".
//!
//! This crate uses no sockets or files. Its user moves the bytes, limits how long a handshake may take, and notices
//! when a file has changed.

mod certificates;
mod keys;
mod session;

pub use certificates::{ClientCertificates, server_config};
pub use keys::{KeyFileError, PresharedKey, read_keys};
pub use session::{OUTPUT_BYTES_MAX, Server, Session};

/// Credentials cannot be used, or a session has failed.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A certificate or a key is invalid.
    #[error("{what}: {reason}")]
    Credentials {
        /// Which one.
        what: &'static str,
        /// What is wrong with it.
        reason: String,
    },
    /// The client violated TLS, or is not admitted.
    #[error("TLS: {0}")]
    Session(String),
    /// The client closed the connection during the handshake.
    #[error("TLS: the client disconnected during the handshake")]
    Left,
}

impl From<rustls::Error> for TlsError {
    fn from(error: rustls::Error) -> Self {
        Self::Session(error.to_string())
    }
}

impl From<s2n_tls::error::Error> for TlsError {
    fn from(error: s2n_tls::error::Error) -> Self {
        Self::Session(error.message().to_owned())
    }
}
