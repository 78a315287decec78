//! Accepts connections, with or without TLS.

use crate::http::Address;
use crate::routes::Site;
use crate::{Access, Commands, Trouble};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use quoin_rpc::Managers;
use quoin_service::admission::{Admission, Limits, Permit};
use quoin_service::listener::Listener;
use std::convert::Infallible;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

/// How long a client may take for the handshake, and for the headers of each request.
const HEADERS_MAX: Duration = Duration::from_secs(10);
/// The most that is read before the headers are complete.
const BUFFER_BYTES_MAX: usize = 64 << 10;
const CONNECTIONS_MAX: usize = 512;
/// How often the certificate's files are read, so that it can be renewed.
const READ_EVERY: Duration = Duration::from_secs(10);

/// The certificate with which a console serves HTTPS.
pub struct Certificate {
    files: [PathBuf; 2],
    last: Mutex<(TlsAcceptor, Instant)>,
}

impl Certificate {
    /// Reads the PEM files with the chain and with the key.
    pub fn load(chain: PathBuf, key: PathBuf) -> Result<Self, Trouble> {
        let files = [chain, key];
        Ok(Self { last: Mutex::new((Self::read(&files)?, Instant::now())), files })
    }

    fn read(files: &[PathBuf; 2]) -> Result<TlsAcceptor, Trouble> {
        let [chain, key] = files
            .each_ref()
            .map(|path| quoin_identity::read_file(path).map_err(|error| Trouble::new(error.to_string())));
        Ok(quoin_tls::server_config(chain?.as_bytes(), key?.as_bytes())
            .map_err(|error| Trouble::new(error.to_string()))?
            .into())
    }

    fn acceptor(&self) -> TlsAcceptor {
        let (acceptor, read) = &mut *self.last.lock();
        if read.elapsed() >= READ_EVERY {
            *read = Instant::now();
            match Self::read(&self.files) {
                Ok(new) => *acceptor = new,
                Err(trouble) => {
                    tracing::warn!(error = trouble.message, "the former certificate stays in use");
                }
            }
        }
        acceptor.clone()
    }
}

/// A console that does not serve yet.
pub struct Console(Arc<Site>);

impl Console {
    /// Prepares a console that browsers reach at `address`.
    pub fn new(
        address: Address,
        access: Access,
        managers: Managers,
        commands: Arc<dyn Commands>,
    ) -> Result<Self, Trouble> {
        Ok(Self(Arc::new(Site::new(address, access, managers, commands)?)))
    }

    /// The link with which to log in, if it is a local console.
    pub fn link(&self) -> Option<String> {
        self.0.sessions.local_link()
    }

    /// Serves until `stop` is cancelled.
    // In a box, so that this crate compiles the code.
    pub fn serve(
        self,
        socket: TcpListener,
        certificate: Option<Certificate>,
        stop: CancellationToken,
    ) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(async move {
            let listener = Listener::new(socket, Admission::new(Limits::of(CONNECTIONS_MAX)));
            let mut connections = JoinSet::new();
            while let Some((stream, permit)) = stop.run_until_cancelled(listener.accept()).await {
                while connections.try_join_next().is_some() {}
                connections.spawn(serve_connection(
                    stream,
                    permit,
                    certificate.as_ref().map(Certificate::acceptor),
                    self.0.clone(),
                ));
            }
        })
    }
}

/// A connection that has shown no session can be displaced by others.
async fn serve_connection(stream: TcpStream, permit: Permit, tls: Option<TlsAcceptor>, site: Arc<Site>) {
    let _ = stream.set_nodelay(true);
    let serving = async {
        match tls {
            None => serve_requests(stream, &permit, &site).await,
            Some(tls) => {
                if let Ok(Ok(stream)) = timeout(HEADERS_MAX, tls.accept(stream)).await {
                    serve_requests(stream, &permit, &site).await;
                }
            }
        }
    };
    tokio::select! {
        () = serving => {}
        () = permit.displaced() => {}
    }
}

async fn serve_requests(stream: impl AsyncRead + AsyncWrite + Unpin, permit: &Permit, site: &Site) {
    let service = service_fn(|request| async { Ok::<_, Infallible>(site.answer(request, permit).await) });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEADERS_MAX).max_buf_size(BUFFER_BYTES_MAX);
    let _ = builder.serve_connection(TokioIo::new(stream), service).await;
}
