//! The admin port: `/healthz`, `/readyz` and `/metrics` over plain HTTP.
//!
//! `/healthz` shows that the process runs and answers; `/readyz`, that it can do its work now. Nothing here changes
//! anything, so a monitoring system may have access to the port.

use crate::admission::{Admission, Limits, Permit};
use crate::listener::Listener;
use crate::{exposition, output, refusals, support};
use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use prometheus_client::encoding::text::{encode_eof, encode_registry};
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;
use quoin_os::resources;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// How long open requests may take once the role stops, so that a client that sends half a request cannot delay it.
const DRAIN_MAX: Duration = Duration::from_secs(1);
/// How long a client may take to send the headers of a request, counted from its last answer.
const HEADERS_MAX: Duration = Duration::from_secs(10);
/// The most that is read before the headers are complete.
const BUFFER_BYTES_MAX: usize = 64 << 10;
/// The most connections at once.
const CONNECTIONS_MAX: usize = 256;

/// Whether a role can do its work now; if not, the reason for its operator. Called for each `/readyz`, so it must not
/// block.
pub type Ready = Arc<dyn Fn() -> Result<(), String> + Send + Sync>;

struct Admin {
    registry: Arc<Registry>,
    process: Registry,
    ready: Ready,
}

impl Admin {
    fn encode(&self) -> Result<String, std::fmt::Error> {
        let mut text = String::new();
        encode_registry(&mut text, &self.process)?;
        encode_registry(&mut text, &self.registry)?;
        encode_eof(&mut text)?;
        Ok(text)
    }
}

/// Serves the admin port until `shutdown` is cancelled.
///
/// - `GET /healthz`: 200 `ok`.
/// - `GET /readyz`: 200 `ok`, or 503 and the reason.
/// - `GET /metrics`: `registry` as OpenMetrics or plain text, whichever the client asks for, after
///   `quoin_build_info{version}`.
///
/// To answer `/readyz` while it drains, a role cancels the token only after that.
///
/// # Errors
/// The address cannot be bound. The error names it.
pub async fn serve(
    listen: SocketAddr,
    registry: Arc<Registry>,
    ready: Ready,
    shutdown: CancellationToken,
) -> io::Result<()> {
    let listener = TcpListener::bind(listen)
        .await
        .map_err(|error| io::Error::new(error.kind(), format!("admin port {listen}: {error}")))?;
    serve_on(listener, registry, ready, shutdown).await;
    Ok(())
}

/// Like [`serve`], on a socket that already listens.
// In a box, so that this crate compiles the code. Otherwise every program that awaits it would.
pub fn serve_on(
    listener: TcpListener,
    registry: Arc<Registry>,
    ready: Ready,
    shutdown: CancellationToken,
) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    Box::pin(serve_admin(listener, registry, ready, shutdown))
}

async fn serve_admin(
    listener: TcpListener,
    registry: Arc<Registry>,
    ready: Ready,
    shutdown: CancellationToken,
) {
    let admin = Arc::new(Admin { registry, process: process_metrics(), ready });
    let described = Arc::downgrade(&admin);
    support::set_metrics(Arc::new(move || {
        described.upgrade().and_then(|admin| admin.encode().ok()).unwrap_or_default()
    }));
    let router = Router::new()
        .route("/healthz", get(async || "ok\n"))
        .route("/readyz", get(readyz))
        .route("/metrics", get(metrics))
        .with_state(admin);
    let limits = Limits::of(connections_max(resources::open_files_max()));
    let listener = Listener::new(listener, Admission::new(limits));
    let mut connections = JoinSet::new();
    while let Some((stream, permit)) = shutdown.run_until_cancelled(listener.accept()).await {
        while connections.try_join_next().is_some() {}
        connections.spawn(serve_connection(stream, permit, router.clone(), shutdown.clone()));
    }
    drop(listener);
    let _ = tokio::time::timeout(DRAIN_MAX, connections.join_all()).await;
}

/// The most connections to the admin port of a process that may have so many open files.
pub fn connections_max(open_files: usize) -> usize {
    (open_files / 16).clamp(1, CONNECTIONS_MAX)
}

/// Every connection stays a stranger: answers take no time, so the oldest one is the least likely to wait for one.
async fn serve_connection(stream: TcpStream, permit: Permit, router: Router, shutdown: CancellationToken) {
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADERS_MAX)
        .max_buf_size(BUFFER_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), TowerToHyperService::new(router));
    tokio::pin!(connection);
    tokio::select! {
        _ = &mut connection => {}
        () = permit.displaced() => {}
        () = shutdown.cancelled() => {
            connection.as_mut().graceful_shutdown();
            let _ = connection.await;
        }
    }
}

async fn readyz(State(admin): State<Arc<Admin>>) -> Response {
    match (admin.ready)() {
        Ok(()) => "ok\n".into_response(),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")).into_response(),
    }
}

async fn metrics(State(admin): State<Arc<Admin>>, headers: HeaderMap) -> Response {
    let text = match admin.encode() {
        Ok(text) => text,
        Err(error) => return (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")).into_response(),
    };
    let accepted = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
    match exposition::wants_open_metrics(&accepted.collect::<Vec<_>>().join(",")) {
        true => ([(header::CONTENT_TYPE, exposition::OPEN_METRICS)], text).into_response(),
        false => ([(header::CONTENT_TYPE, exposition::PLAIN)], exposition::plain(&text)).into_response(),
    }
}

/// The metrics that every role has about its process.
fn process_metrics() -> Registry {
    let mut registry = Registry::default();
    let info = Info::new(vec![("version", env!("CARGO_PKG_VERSION"))]);
    registry.register("quoin_build", "The running version of Quoin", info);
    let help = "Log lines dropped because they could not be written in time";
    registry.register("quoin_log_lines_lost", help, output::LOST.clone());
    let help = "Connections, calls and messages that were refused because of who sent them";
    registry.register("quoin_refusals", help, refusals::COUNTS.clone());
    let help = "Whether the kernel knows that it needs this process to write dirty pages back";
    let is_flusher = prometheus_client::metrics::gauge::ConstGauge::new(i64::from(crate::flusher::is_one()));
    registry.register("quoin_io_flusher", help, is_flusher);
    registry
}

#[cfg(test)]
mod tests {
    use super::*;
    use prometheus_client::metrics::counter::Counter;
    use std::sync::atomic::{AtomicBool, Ordering};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    async fn ask(address: SocketAddr, path: &str) -> String {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let accept = if path == "/metrics" { "Accept: application/openmetrics-text\r\n" } else { "" };
        let request = format!("GET {path} HTTP/1.1\r\nHost: quoin\r\n{accept}Connection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    }

    #[tokio::test]
    async fn the_admin_port_serves_health_readiness_and_metrics() {
        let mut registry = Registry::default();
        let writes: Counter = Counter::default();
        registry.register("quoin_writes", "Writes", writes.clone());
        writes.inc_by(7);
        let is_ready = Arc::new(AtomicBool::new(false));
        let asked = Arc::clone(&is_ready);
        let ready: Ready =
            Arc::new(
                move || {
                    if asked.load(Ordering::Relaxed) { Ok(()) } else { Err("no leader yet".to_owned()) }
                },
            );
        let shutdown = CancellationToken::new();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = tokio::spawn(serve_on(listener, Arc::new(registry), ready, shutdown.clone()));

        let health = ask(address, "/healthz").await;
        assert!(health.starts_with("HTTP/1.1 200") && health.ends_with("\r\n\r\nok\n"), "{health}");
        let not_ready = ask(address, "/readyz").await;
        assert!(
            not_ready.starts_with("HTTP/1.1 503") && not_ready.ends_with("no leader yet\n"),
            "{not_ready}"
        );
        is_ready.store(true, Ordering::Relaxed);
        assert!(ask(address, "/readyz").await.starts_with("HTTP/1.1 200"));
        let metrics = ask(address, "/metrics").await;
        assert!(metrics.contains("application/openmetrics-text"), "{metrics}");
        assert!(metrics.contains(concat!("quoin_build_info{version=\"", env!("CARGO_PKG_VERSION"), "\"} 1")));
        assert!(metrics.contains("quoin_writes_total 7\n"), "{metrics}");
        assert!(metrics.ends_with("# EOF\n"), "{metrics}");
        let plain = ask(address, "/metrics?").await;
        assert!(plain.contains("text/plain; version=0.0.4"), "{plain}");
        assert!(plain.contains("# TYPE quoin_writes_total counter\nquoin_writes_total 7\n"), "{plain}");
        assert!(ask(address, "/other").await.starts_with("HTTP/1.1 404"));

        let _half_a_request = TcpStream::connect(address).await.unwrap();
        shutdown.cancel();
        server.await.unwrap();
    }

    #[tokio::test]
    async fn silent_connections_are_closed_and_keep_nobody_out() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(serve_on(listener, Arc::default(), Arc::new(|| Ok(())), CancellationToken::new()));
        let mut silent = Vec::new();
        for _ in 0..connections_max(resources::open_files_max()) {
            silent.push(TcpStream::connect(address).await.unwrap());
        }
        assert!(ask(address, "/healthz").await.starts_with("HTTP/1.1 200"));
        let closed = async |stream: &mut TcpStream, within| {
            tokio::time::timeout(within, stream.read_to_end(&mut Vec::new())).await.is_ok()
        };
        assert!(closed(&mut silent[0], HEADERS_MAX / 2).await, "the oldest one has made room");
        silent[1].write_all(b"GET /healthz HTTP/1.1\r\nHo").await.unwrap();
        assert!(closed(&mut silent[1], 3 * HEADERS_MAX).await);
    }

    #[tokio::test]
    async fn a_taken_address_is_named() {
        let taken = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = taken.local_addr().unwrap();
        let shutdown = CancellationToken::new();
        let error = serve(address, Arc::default(), Arc::new(|| Ok(())), shutdown).await.unwrap_err();
        assert!(error.to_string().contains(&address.to_string()), "{error}");
    }
}
