//! Opens gRPC connections: with TLS if the process knows a CA, and otherwise in plain text.

use crate::Refusal;
use crate::ending::Ending;
use crate::names::Resolver;
use futures_util::future::{BoxFuture, FutureExt};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use quoin_identity::{HandshakeError, Link, Origin, Protocol, Security};
use quoin_types::identity::Role;
use std::error::Error;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use tonic::codegen::http::Uri;
use tonic::codegen::{Service, StdError};
use tonic::{Code, Status, TimeoutExpired};

/// Connects to servers of one role.
#[derive(Clone)]
pub struct Connector {
    /// Opens the TCP connections.
    pub tcp: HttpConnector<Resolver>,
    /// What this process knows.
    pub security: Security,
    /// The role that the server must prove to have.
    pub server: Role,
}

impl Connector {
    async fn connect(mut self, uri: Uri) -> Result<TokioIo<Ending<()>>, StdError> {
        // Both begin here, so that no change is missed during the handshake.
        let (renewed, plain_ends) =
            (self.security.until_renewed(), self.security.until_shut_out(&Origin::Anonymous));
        let trust = self.security.trust();
        // Until a cluster has a CA, some managers lack the file. A mover may not have joined while it is open.
        let may_be_plain =
            !trust.message().required && (trust.message().signer.is_empty() || self.server == Role::Mover);
        let is_person = self.security.credentials().is_some_and(|own| own.principal().role.is_person());
        let is_untrusted =
            |error: &io::Error| matches!(HandshakeError::cause_of(error), Some(HandshakeError::Untrusted(_)));
        let mut stream = self.tcp.call(uri.clone()).await?.into_inner();
        if self.security.has_authority() || !may_be_plain {
            match self.security.connect(stream, self.server, Protocol::Grpc).await {
                Ok((link, peer)) => {
                    let shut_out = self.security.until_shut_out(&Origin::Known(peer));
                    return Ok(TokioIo::new(Ending::new(link, either(renewed, shut_out), ())));
                }
                // Somebody who gives a command the wrong CA must learn that.
                Err(error) if is_person && is_untrusted(&error) => return Err(error.into()),
                Err(_) if may_be_plain => stream = self.tcp.call(uri).await?.into_inner(),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(TokioIo::new(Ending::new(Link::Plain(stream), either(renewed, plain_ends), ())))
    }
}

async fn either(one: impl Future<Output = ()>, other: impl Future<Output = ()>) {
    tokio::select! {
        () = one => {}
        () = other => {}
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Ending<()>>;
    type Error = StdError;
    type Future = BoxFuture<'static, Result<Self::Response, StdError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        self.clone().connect(uri).boxed()
    }
}

/// Replaces words like "transport error", which do not tell a stopped server from a frozen one or a missing route.
fn with_root_cause(status: Status) -> Status {
    let Some(cause) = std::iter::successors(status.source(), |error| (*error).source()).last() else {
        return status;
    };
    let is_late = cause.is::<TimeoutExpired>()
        || cause.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::TimedOut);
    let message = if is_late { "operation timed out".to_owned() } else { cause.to_string() };
    let mut explained = Status::new(status.code(), message);
    // Callers know a broken connection by its source.
    explained.set_source(Arc::new(status));
    explained
}

/// Says why a connection has failed, and tells a server that cannot be trusted from one that does not answer.
pub fn explain(status: Status, server: Role, address: &str) -> Status {
    let Some(cause) = HandshakeError::cause_of(&status) else { return with_root_cause(status) };
    let (code, hint) = match cause {
        HandshakeError::Untrusted(untrusted) => (
            untrusted.code(),
            "the identity or token in use is for another cluster, or older than this cluster's CA",
        ),
        HandshakeError::Other(_) => ("other_role", "check the address"),
        HandshakeError::Plain => {
            ("no_tls", "give it `ca` if it is a manager, or else `join`, and restart it")
        }
        HandshakeError::NotJoined => return Status::unavailable(cause.to_string()),
    };
    let message = format!("the {server} at {address} is not trusted: {cause}");
    Refusal { code: code.to_owned(), message, hint: hint.to_owned() }.into_status(Code::Unauthenticated)
}
