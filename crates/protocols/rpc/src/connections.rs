//! Limits the connections of a gRPC port, which tonic does not.
//!
//! A connection must begin its first call soon. Afterwards it is only closed if it has no call in progress when room is
//! needed, and its client then connects again for the next one.

use futures_util::Stream;
use http_body_util::BodyExt;
use quoin_service::admin;
use quoin_service::admission::{Admission, Limits, Permit};
use quoin_service::listener::Listener;
use std::convert::Infallible;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service, http};
use tonic::service::Routes;
use tonic::transport::server::Connected;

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

/// The connections that are admitted. They must be served by [`Counted`].
pub fn incoming(socket: TcpListener, limits: Limits) -> impl Stream<Item = io::Result<Connection>> {
    futures_util::stream::unfold(Listener::new(socket, Admission::new(limits)), async |listener| {
        let (stream, permit) = listener.accept().await;
        Some((Connection::new(stream, permit), listener))
    })
}

/// A socket that fails once it is displaced, or has taken too long for its first call.
pub struct Connection {
    stream: TcpStream,
    permit: Arc<Permit>,
    /// `None` once it has ended.
    end: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl Connection {
    /// Wraps a socket that was just admitted.
    ///
    /// # Errors
    /// The socket has failed.
    pub fn new(stream: TcpStream, permit: Permit) -> io::Result<Self> {
        // Without this, an answer in two pieces is 40 ms late.
        stream.set_nodelay(true)?;
        let permit = Arc::new(permit);
        let watched = permit.clone();
        let end = async move {
            let _ = tokio::time::timeout(FIRST_CALL_MAX, watched.displaced()).await;
            if !watched.is_stranger() {
                watched.displaced().await;
            }
        };
        Ok(Self { stream, permit, end: Some(Box::pin(end)) })
    }

    fn stream(&mut self, context: &mut Context<'_>) -> io::Result<Pin<&mut TcpStream>> {
        self.end.take_if(|end| end.as_mut().poll(context).is_ready());
        match self.end {
            Some(_) => Ok(Pin::new(&mut self.stream)),
            None => Err(io::Error::new(io::ErrorKind::TimedOut, "the connection makes no call")),
        }
    }
}

impl Connected for Connection {
    type ConnectInfo = Arc<Permit>;

    fn connect_info(&self) -> Arc<Permit> {
        self.permit.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.stream(context)?.poll_read(context, buffer)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.stream(context)?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.stream(context)?.poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// Services whose calls keep their connection from being displaced, until the last message of the answer.
#[derive(Clone)]
pub struct Counted(pub Routes);

impl Service<http::Request<Body>> for Counted {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Service::<http::Request<Body>>::poll_ready(&mut self.0, context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let call = request.extensions().get::<Arc<Permit>>().map(Permit::begin_call);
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
