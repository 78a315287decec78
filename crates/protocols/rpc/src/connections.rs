//! Accepts the connections of a gRPC port, finds out who has opened them, and limits them, which tonic does not.
//!
//! A connection must begin its first call soon. Afterwards it is only closed if it has no call in progress when room is
//! needed, and its client then connects again for the next one.

use crate::Refusal;
use crate::ending::Ending;
use futures_util::{Stream, StreamExt, stream};
use http_body_util::BodyExt;
use quoin_identity::{Accepted, Origin, Protocol, Security};
use quoin_service::admission::{Admission, Limits, Permit};
use quoin_service::listener::Listener;
use quoin_service::{admin, refusals};
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::UnboundedSender;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service, http};
use tonic::service::Routes;
use tonic::transport::server::Connected;
use tonic::{Code, Status};

/// How much of a refused call's path is logged.
const PATH_CHARS_MAX: usize = 80;
/// How long a new connection may take to send the headers of its first call.
const FIRST_CALL_MAX: Duration = Duration::from_secs(10);
/// The most connections. A storage node, a gateway and a CSI plugin have up to two each.
const CONNECTIONS_MAX: usize = 32_768;
/// The most of them that have not made a call yet.
const STRANGERS_MAX: usize = 2048;
/// Descriptors for the log, for connections to other managers, and for the process itself.
const FILES_RESERVED: usize = 128;

/// The limits for a process that may have so many open files.
pub fn limits(open_files: usize) -> Limits {
    let free = open_files.saturating_sub(FILES_RESERVED + admin::connections_max(open_files));
    Limits { strangers_max: STRANGERS_MAX, ..Limits::of(free.clamp(16, CONNECTIONS_MAX)) }
}

/// An accepted connection. It fails once it is displaced, has taken too long for its first call, or is no longer trusted.
pub type Connection = Ending<Arc<Visitor>>;

/// Who has opened a connection.
pub struct Visitor {
    /// What it has proven.
    pub origin: Origin,
    /// Where it comes from.
    pub address: SocketAddr,
    /// Whether it may keep the connection. In a secure cluster, that takes a certificate.
    may_stay: bool,
    permit: Arc<Permit>,
}

impl Visitor {
    /// Refuses one whose certificate does not count.
    pub fn check(&self) -> Result<(), Status> {
        let Origin::Untrusted(why) = &self.origin else { return Ok(()) };
        let hint = "join again with a new token from `quoin token create`".to_owned();
        let message = format!("the caller is refused: {why}");
        Err(Refusal { code: why.code().to_owned(), message, hint }.into_status(Code::Unauthenticated))
    }
}

impl Connected for Connection {
    type ConnectInfo = Arc<Visitor>;

    fn connect_info(&self) -> Arc<Visitor> {
        self.about.clone()
    }
}

/// Takes the connections that do not want gRPC.
pub type Others = UnboundedSender<(Accepted, Permit)>;

/// The connections that are admitted, after their handshakes. They must be served by [`Guarded`].
pub fn incoming(
    socket: TcpListener,
    limits: Limits,
    security: Security,
    others: Option<Others>,
) -> impl Stream<Item = io::Result<Connection>> {
    let listener = Listener::new(socket, Admission::new(limits));
    let accepted = stream::unfold(listener, async |listener| Some((listener.accept().await, listener)));
    // Each has a task, so that one that stalls holds up no other. The admission limits their number.
    let greeted = accepted
        .map(move |(stream, permit)| tokio::spawn(greet(stream, permit, security.clone(), others.clone())));
    greeted.buffer_unordered(usize::MAX).filter_map(async |greeted| greeted.ok().flatten().map(Ok))
}

async fn greet(
    stream: TcpStream,
    permit: Permit,
    security: Security,
    others: Option<Others>,
) -> Option<Connection> {
    // Without this, an answer in two pieces is 40 ms late.
    stream.set_nodelay(true).ok()?;
    let (address, mut first_call) = (stream.peer_addr().ok()?, Box::pin(tokio::time::sleep(FIRST_CALL_MAX)));
    let accepted = tokio::select! {
        accepted = security.accept(stream) => accepted.ok()?,
        () = permit.displaced() => return None,
        () = &mut first_call => return None,
    };
    if let Some(others) = others.filter(|_| accepted.protocol != Protocol::Grpc) {
        // The process may be stopping.
        let _ = others.send((accepted, permit));
        return None;
    }
    let (Accepted { link, origin, .. }, permit) = (accepted, Arc::new(permit));
    let (shut_out, watched) = (security.until_shut_out(&origin), permit.clone());
    let is_too_slow = async move {
        first_call.await;
        watched.is_stranger()
    };
    let watched = permit.clone();
    let end = async move {
        tokio::select! {
            () = watched.displaced() => {}
            () = shut_out => {}
            true = is_too_slow => {}
        }
    };
    let may_stay = origin.principal().is_some() || !security.is_required();
    Some(Ending::new(link, end, Arc::new(Visitor { origin, address, may_stay, permit })))
}

/// Services, and what checks each call before its body is read. A call that is allowed keeps its connection from being
/// displaced, until the last message of the answer.
#[derive(Clone)]
pub struct Guarded<G>(pub Routes, pub G);

impl<G> Service<http::Request<Body>> for Guarded<G>
where
    G: Fn(&mut http::Request<Body>, &Visitor) -> Result<(), Status>,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Service::<http::Request<Body>>::poll_ready(&mut self.0, context)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        let visitor =
            request.extensions().get::<Arc<Visitor>>().cloned().expect("tonic adds it to every request");
        if let Err(status) = visitor.check().and_then(|()| self.1(&mut request, &visitor)) {
            let Refusal { code, message, .. } = Refusal::from(&status);
            let path: String = request.uri().path().chars().take(PATH_CHARS_MAX).collect();
            refusals::record(
                &code,
                format_args!("{} at {}", visitor.origin, visitor.address),
                format_args!("{path}: {message}"),
            );
            return Box::pin(std::future::ready(Ok(status.into_http())));
        }
        let call = visitor.may_stay.then(|| visitor.permit.begin_call());
        let answer = self.0.call(request);
        let keeping_call = move |frame| {
            let _ = &call;
            frame
        };
        Box::pin(async move { Ok(answer.await?.map(|body| Body::new(body.map_frame(keeping_call)))) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thousand_machines_fit_the_shipped_unit_and_files_are_left_for_the_log() {
        assert!(limits(65_536).connections_max >= 4 * 6000);
        assert!((512..=1024 - FILES_RESERVED).contains(&limits(1024).connections_max));
    }
}
