//! The life of a cluster manager, from its configuration to its end.

use crate::ca_files::CaFiles;
use crate::channels::Channels;
use crate::config::Config;
use crate::directory::Directory;
use crate::driver::{Driver, Handle};
use crate::figures::Figures;
use crate::history::WithHistory;
use crate::revoked::NoticingRevoked;
use crate::route::Api;
use crate::services::Services;
use crate::signer::Signer;
use crate::transport::{Carrier, MESSAGE_BYTES_MAX, Post, RaftService};
use crate::usage;
use crate::{admin, callers};
use quoin_cluster_manager::member::{Member, MemberConfig, MemberError, StoreError};
use quoin_cluster_manager::metrics::Metrics;
use quoin_cluster_manager::shared::Shared;
use quoin_identity::Security;
use quoin_os::{clock, resources};
use quoin_rpc::connections::{self, Guarded, Visitor};
use quoin_rpc::{AgentServer, ClusterServer, IdentityServer, REQUEST_BYTES_MAX, RaftServer};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::transport::Server;

/// How long calls in progress may take once the member stops.
const DRAIN_MAX: Duration = Duration::from_secs(1);
/// After how much silence a client is asked whether it is still there, and how long it may take to answer. Only the
/// memory for its streams depends on this: heartbeats tell who is unreachable and who leads.
const CLIENT_GONE_AFTER: Duration = Duration::from_secs(10);
/// The longest request to join, which anybody may send. A service account token has about 1 KiB.
const JOIN_BYTES_MAX: usize = 16 << 10;

/// Why a member ended by itself, or did not start.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The configuration makes no sense.
    #[error("the configuration is invalid: {0}")]
    Config(String),
    /// A port cannot be served.
    #[error("cannot listen on {address}: {error}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// What the system says.
        error: std::io::Error,
    },
    /// A CA cannot be used.
    #[error("`ca`: {0}")]
    Authority(#[from] quoin_identity::Error),
    /// The state has a CA, and the configuration has none.
    #[error(
        "this cluster has a CA, so this manager needs its file as `ca`; if that is lost, create another with `quoin identity init`"
    )]
    NeedsCa,
    /// The configuration has only CAs that were replaced.
    #[error("the CA in `ca` was replaced: give this manager the file of the present one")]
    RetiredCa,
    /// gRPC failed.
    #[error("the gRPC server failed: {0}")]
    Serve(#[from] tonic::transport::Error),
    /// The raft log or the state machine failed.
    #[error(transparent)]
    Raft(#[from] MemberError),
    /// The member's task panicked, because raft-rs found its own rules broken.
    #[error("the manager's raft task ended unexpectedly")]
    RaftPanicked,
    /// The system gave no random bytes.
    #[error("no random bytes: {0}")]
    Random(getrandom::Error),
}

/// When dropped, ends the member's task as a crash would.
struct KillOnDrop(Handle);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        self.0.kill();
    }
}

/// Runs a cluster manager until `shutdown` is cancelled. It then hands over leadership, ends its streams and returns.
/// Dropping the future ends the manager as a crash would.
///
/// # Errors
/// A port cannot be served, the data directory cannot be used, or this version does not understand the log.
// In a box, so that this crate compiles the code. Otherwise every program that awaits it would.
pub fn run(
    config: Config,
    shutdown: CancellationToken,
) -> Pin<Box<dyn Future<Output = Result<(), RunError>> + Send>> {
    Box::pin(run_manager(config, shutdown))
}

async fn run_manager(config: Config, shutdown: CancellationToken) -> Result<(), RunError> {
    check(&config)?;
    let signer = Signer::load(CaFiles::load(&config.ca, &config.data_dir)?, config.id, Security::default())?;
    let listener = TcpListener::bind(config.listen)
        .await
        .map_err(|error| RunError::Listen { address: config.listen, error })?;
    let ended = CancellationToken::new();
    let _end_streams = ended.clone().drop_guard();
    let (metrics, mut registry) = Metrics::new();
    let shared = Arc::new(Shared::new(config.heartbeat_interval, config.replace_after, metrics.clone()));
    let (post, messages) = Post::new();
    let (raft, mut driver_ended) = start_driver(&config, &signer, post, &shared)?;
    let _kill = KillOnDrop(raft.clone());
    let channels = Channels::new(signer.security.clone());
    let carrier =
        Carrier { channels: channels.clone(), member: raft.clone(), metrics, distrusted: Default::default() };
    let _carrier = tokio_util::task::AbortOnDropHandle::new(tokio::spawn(carrier.run(messages)));
    let api = Arc::new(Api {
        shared: shared.clone(),
        member: raft.clone(),
        channels,
        signer,
        voucher: config.voucher.clone(),
        alert_claims: Default::default(),
        peers: config.peers.iter().map(|peer| (peer.id, peer.address.clone())).collect(),
        ended: ended.clone(),
    });
    let _usage = tokio_util::task::AbortOnDropHandle::new(tokio::spawn(usage::copy_from_others(api.clone())));
    registry.register_collector(Box::new(Figures(shared.clone())));
    let admin = admin::serve(config.admin_listen, registry, shared.clone(), ended.clone());
    let mut admin = tokio_util::task::AbortOnDropHandle::new(tokio::spawn(admin));
    let grpc = serve_grpc(listener, &api);
    tokio::pin!(grpc);

    tracing::info!(id = config.id, listen = %config.listen, "the cluster manager is running");
    tokio::select! {
        () = shutdown.cancelled() => {}
        result = &mut driver_ended => return driver_result(result),
        error = api.signer.follow(&shared, &raft) => return Err(error),
        result = &mut grpc => result?,
        result = &mut admin => {
            let error = match result {
                Ok(Ok(())) => std::io::Error::other("ended unexpectedly"),
                Ok(Err(error)) => error,
                Err(error) => std::io::Error::other(error),
            };
            return Err(RunError::Listen { address: config.admin_listen, error });
        }
    }

    // Leadership goes first: calls in progress, forwarded or not, then find the next leader by themselves. That takes
    // messages between the managers, so the server keeps running meanwhile.
    raft.stop();
    let result = tokio::select! {
        result = &mut driver_ended => driver_result(result),
        _ = &mut grpc => driver_result(driver_ended.await),
    };
    ended.cancel();
    let _ = tokio::time::timeout(DRAIN_MAX, grpc).await;
    let _ = tokio::time::timeout(DRAIN_MAX, admin).await;
    tracing::info!(id = config.id, "the cluster manager has stopped");
    result
}

fn check(config: &Config) -> Result<(), RunError> {
    let mut ids: Vec<u64> = config.peers.iter().map(|peer| peer.id).collect();
    ids.sort_unstable();
    ids.dedup();
    if ids.len() != config.peers.len() || ids.contains(&0) {
        return Err(RunError::Config("the peers' ids must differ, and none may be 0".to_owned()));
    }
    if !ids.contains(&config.id) {
        return Err(RunError::Config(format!("the peers do not include this manager, {}", config.id)));
    }
    if config.tick.is_zero() || config.heartbeat_interval.is_zero() {
        return Err(RunError::Config("the tick and the heartbeat interval must not be zero".to_owned()));
    }
    Ok(())
}

type DriverEnded = oneshot::Receiver<Result<(), MemberError>>;

/// Opens the log and starts the member's task.
fn start_driver(
    config: &Config,
    signer: &Signer,
    post: Post,
    shared: &Arc<Shared>,
) -> Result<(Handle, DriverEnded), RunError> {
    let mut seed = [0; 8];
    getrandom::fill(&mut seed).map_err(RunError::Random)?;
    let member = MemberConfig {
        id: config.id,
        members: config.peers.iter().map(|peer| (peer.id, peer.address.clone())).collect(),
        join_only: config.join_only,
        host: quoin_cluster::Host::reported(
            &clock::machine(config.machine.as_deref()),
            &quoin_service::host::name(),
        ),
        seed: u64::from_le_bytes(seed),
        tick: config.tick,
        heartbeat_interval: config.heartbeat_interval,
        replace_after: config.replace_after,
        keep_in_bin: config.keep_in_bin,
        naming: config.naming.clone(),
        cluster_name: config.cluster_name.clone(),
        wall_clock: clock::unix_ms,
        exposed_files: quoin_service::secrets::exposed,
        authorities: signer.authorities(),
        version: quoin_service::build::version(),
    };
    let directory =
        Directory::open(&config.data_dir).map_err(|error| MemberError::Store(StoreError::Io(error)))?;
    let member = Member::open_with(member, &directory, shared.clone(), clock::now())?;
    signer.update(&shared.state())?;
    let outbox = Box::new(move |message| post.send(message));
    let (driver, handle) = Driver::new(member, config.tick, outbox);
    let (ended, receiver) = oneshot::channel();
    // Not awaited: the task itself reports how it ended. If it panics, it reports nothing.
    drop(tokio::spawn(async move { ended.send(driver.run().await) }));
    Ok((handle, receiver))
}

fn driver_result(result: Result<Result<(), MemberError>, oneshot::error::RecvError>) -> Result<(), RunError> {
    match result {
        Ok(result) => result.map_err(RunError::from),
        Err(_) => Err(RunError::RaftPanicked),
    }
}

async fn serve_grpc(listener: TcpListener, api: &Arc<Api>) -> Result<(), tonic::transport::Error> {
    let raft = RaftService { member: api.member.clone(), ended: api.ended.clone() };
    let cluster = ClusterServer::new(Services(api.clone()));
    let agent = AgentServer::new(Services(api.clone()));
    let identity = IdentityServer::new(Services(api.clone()));
    let routes = Routes::new(WithHistory::new(cluster.max_decoding_message_size(REQUEST_BYTES_MAX), api))
        .add_service(WithHistory::new(agent.max_decoding_message_size(REQUEST_BYTES_MAX), api))
        .add_service(WithHistory::new(identity.max_decoding_message_size(JOIN_BYTES_MAX), api))
        .add_service(RaftServer::new(raft).max_decoding_message_size(MESSAGE_BYTES_MAX));
    let (security, limits) = (api.signer.security.clone(), connections::limits(resources::open_files_max()));
    let incoming = connections::incoming(listener, limits, security.clone(), None);
    let admit = move |request: &mut _, visitor: &Visitor| callers::admit(&security, request, visitor);
    Server::builder()
        .http2_keepalive_interval(Some(CLIENT_GONE_AFTER))
        .http2_keepalive_timeout(Some(CLIENT_GONE_AFTER))
        .serve_with_incoming_shutdown(
            NoticingRevoked::new(Guarded(routes.prepare(), admit), api),
            incoming,
            api.ended.clone().cancelled_owned(),
        )
        .await
}
