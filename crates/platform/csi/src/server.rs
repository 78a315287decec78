//! The sockets of a plugin: one for CSI, and the admin port.

use crate::identity::Identity;
use crate::v1::identity_server::IdentityServer;
use prometheus_client::registry::Registry;
use quoin_service::admin::{self, Ready};
use std::net::SocketAddr;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};
use tokio::net::UnixListener;
use tokio_stream::wrappers::UnixListenerStream;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::transport::Server;

/// Where a plugin serves its health and metrics, if at all.
pub(crate) struct Admin {
    pub(crate) listen: Option<SocketAddr>,
    pub(crate) registry: Registry,
    pub(crate) ready: Ready,
}

/// Serves a plugin until `stop`, and then finishes the calls in flight.
pub(crate) async fn serve(
    path: &Path,
    plugin: Routes,
    admin: Admin,
    stop: CancellationToken,
) -> io::Result<()> {
    let admin = async {
        let Some(listen) = admin.listen else { return Ok(()) };
        admin::serve(listen, Arc::new(admin.registry), admin.ready, stop.clone()).await
    };
    tokio::try_join!(admin, serve_csi(path, plugin, stop.clone())).map(drop)
}

/// Replaces the socket of an earlier process. Leaves its own behind, because the path may belong to a successor by
/// then.
async fn serve_csi(path: &Path, plugin: Routes, stop: CancellationToken) -> io::Result<()> {
    let listener = listen(path)
        .map_err(|error| io::Error::new(error.kind(), format!("the socket {}: {error}", path.display())))?;
    tracing::info!(socket = %path.display(), "serving CSI");
    let server = Server::builder().add_routes(plugin).add_service(IdentityServer::new(Identity));
    let served =
        server.serve_with_incoming_shutdown(UnixListenerStream::new(listener), stop.cancelled_owned());
    served.await.map_err(io::Error::other)
}

fn listen(path: &Path) -> io::Result<UnixListener> {
    path.parent().map(fs::create_dir_all).transpose()?;
    if fs::symlink_metadata(path).is_ok_and(|found| found.file_type().is_socket()) {
        fs::remove_file(path)?;
    }
    UnixListener::bind(path)
}
