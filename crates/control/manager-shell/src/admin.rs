//! The admin port.

use prometheus_client::registry::Registry;
use quoin_cluster_manager::shared::Shared;
use quoin_service::admin;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Serves health and metrics. A member is ready when it has a vote and knows a leader. So a rolling update that waits
/// for this member to be ready never takes two votes at once.
pub(crate) async fn serve(
    listen: SocketAddr,
    registry: Registry,
    shared: Arc<Shared>,
    shutdown: CancellationToken,
) -> std::io::Result<()> {
    let ready = Arc::new(move || {
        if let Some(reason) = shared.waits_for() {
            return Err(format!("this manager is not a member of a cluster yet: {reason}"));
        }
        let leadership = *shared.leadership.borrow();
        match leadership.leader {
            None => Err("no leader: a majority of the managers must reach each other".to_owned()),
            Some(_) if shared.state().cluster_id().is_none() => Err("nothing applied yet".to_owned()),
            Some(_) if !leadership.votes => Err("this manager is joining, and has no vote yet".to_owned()),
            Some(_) => Ok(()),
        }
    });
    admin::serve(listen, Arc::new(registry), ready, shutdown).await
}
