//! Runs a gateway: the sockets, timers and calls to the cluster managers around the [`Core`] of `quoin_gateway`. Each
//! thread owns one core with all its sockets (`shell`). The first one also accepts clients, talks to the managers, and
//! starts the others (`shards`).

mod access_file;
mod account;
mod clients;
mod config;
mod freezers;
mod front_end;
mod instance_lock;
mod iscsi;
mod keys;
mod listen;
mod listener;
mod manager;
mod metrics;
mod nbd;
mod node;
mod probe;
mod questions;
mod shards;
mod shell;
mod snapshots;
mod socket;
mod stage_metrics;
mod tickets;
mod tls;
mod turns;
mod unsent;
mod volumes;

pub use access_file::{AccessError, AccessFile, FileRules, NbdAccessFile, RulesFile};
pub use config::{ClientLimits, Config, Iscsi, Tls, TlsCredentials};
pub use listen::{ListenAddress, ListenAddressError};
pub use quoin_tls::ClientCertificates;

use quoin_gateway::control::Profile;
use quoin_gateway::core::{Budget, Core};
use quoin_gateway::shards::Shard;
use quoin_os::clock;
use quoin_rpc::Managers;
use quoin_rpc::membership::Past;
use quoin_service::busy_poll::BusyPoll;
use quoin_service::log_limit::LogLimit;
use quoin_service::shutdown::Replacement;
use quoin_transport::{Loans, Senders, seldom};
use quoin_types::InstanceId;
use quoin_types::identity::{Principal, Role};
use shards::Shards;
use shell::{Shared, Shell};
use std::io;
use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::LocalSet;
use tokio_util::sync::CancellationToken;

/// How long a stop waits for filesystems to be thawed.
const THAW_MAX: Duration = Duration::from_secs(15);
/// How long requests in flight may take once the gateway stops.
const DRAIN_MAX: Duration = Duration::from_secs(5);
/// How long to wait for the shards to give their volumes back. Each gives up sooner, unless it hangs.
const RELEASE_MAX: Duration = Duration::from_secs(2);

/// The gateway could not start, or had to end.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// A directory, file or socket failed.
    #[error("{what}: {source}")]
    Io {
        /// The action that failed.
        what: String,
        /// The cause.
        source: io::Error,
    },
    /// The process was started with a socket for an address that is not configured.
    #[error("the gateway was started with a socket for {0}, which `listen` does not name")]
    UnexpectedSocket(ListenAddress),
    /// The TLS credentials cannot be used.
    #[error("TLS for clients: {0}")]
    Tls(String),
    /// The rules for iSCSI initiators or NBD clients cannot be used.
    #[error(transparent)]
    Access(#[from] AccessError),
    /// The address of a cluster manager is invalid.
    #[error(transparent)]
    Managers(#[from] quoin_rpc::AddressError),
    /// It cannot join the cluster, or use its identity.
    #[error(transparent)]
    Join(#[from] quoin_rpc::membership::JoinError),
    /// One of its threads has stopped answering. Only a new process can take its volumes.
    #[error("one of the gateway's threads hangs")]
    Hung,
}

impl RunError {
    fn io(what: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { what: what.into(), source }
    }
}

/// What only the first thread has. It accepts clients and talks to the managers for all shards.
struct Gateway {
    /// The first shard.
    shell: Rc<Shell>,
    shards: Shards,
    attaching: volumes::Locks,
    portal: iscsi::Portal,
    /// `None`: every NBD client may use every volume.
    nbd_access: Option<nbd::Access>,
    nbd_refusals: LogLimit<30>,
    tls: Option<tls::Credentials>,
}

/// Runs a gateway until `shutdown`. Then it answers the requests in flight and gives its leases back. `inherited` are
/// listening sockets that the process was started with. The gateway uses them instead of opening its own for the same
/// addresses.
///
/// # Errors
/// [`RunError`].
// In a box, so that this crate compiles the code. Otherwise every program that awaits it would.
pub fn run(
    config: Config,
    inherited: Vec<OwnedFd>,
    shutdown: CancellationToken,
) -> Pin<Box<dyn Future<Output = Result<(), RunError>>>> {
    // The set polls this future whenever any of its tasks is woken.
    let main = seldom(Box::pin(run_local(config, inherited, shutdown)));
    Box::pin(async { LocalSet::new().run_until(main).await })
}

/// Reads the certificates or keys for TLS, if it is on, to see whether a gateway could start with them.
///
/// # Errors
/// [`RunError::Tls`].
pub fn check_tls(config: &Config) -> Result<(), RunError> {
    load_tls(config).map(drop)
}

/// Whether a gateway has run in its directory before.
pub fn past(config: &Config) -> Past {
    if instance_lock::exists(&config.data_dir) { Past::Used } else { Past::Unused }
}

fn load_tls(config: &Config) -> Result<Option<tls::Credentials>, RunError> {
    let credentials = config.tls.as_ref().map(tls::Credentials::load).transpose();
    credentials.map_err(|error| RunError::Tls(error.to_string()))
}

async fn run_local(
    config: Config,
    inherited: Vec<OwnedFd>,
    asked_to_stop: CancellationToken,
) -> Result<(), RunError> {
    let replacement = Replacement::listen();
    let instance = new_instance()?;
    let past = past(&config);
    let (instance_lock, gone) = instance_lock::take(&config.data_dir, instance)?;
    let tls = load_tls(&config)?;
    let access = AccessFile::open(config.iscsi.access_file.as_deref())?;
    let nbd_access = config.nbd_access_file.as_deref().map(nbd::Access::open).transpose()?;
    let listeners = listener::bind(&config.listen, inherited, config.socket_mode)?;
    let dir = quoin_disk::OsDir::open(&config.data_dir)
        .map_err(RunError::io(format!("cannot open {}", config.data_dir.display())))?;
    let managers = Managers::remembered_in(Arc::new(dir), &config.managers)?;
    let busy_poll = BusyPoll::new(config.busy_poll);
    let loans = Loans::default();
    let metrics = metrics::Metrics::new(&busy_poll, &loans);
    let profile = profile(&config, gone);
    let portals = Some(profile.iscsi_addresses.join(", ")).filter(|portals| !portals.is_empty());
    tracing::info!(%instance, nbd = profile.nbd_address, iscsi = portals, "the gateway starts");
    metrics.retained_max.set(i64::try_from(config.retained_total_bytes_max).unwrap_or(i64::MAX));
    // One volume gets half of this at most, and must be able to reach its own limit.
    let in_flight_bytes_max =
        config.limits.clients_memory_bytes_max.max(config.in_flight_bytes_max.saturating_mul(2));
    let (wants_turn, wanted_turns) = mpsc::unbounded_channel();
    let shared = Shared {
        budget: Budget::new(config.retained_total_bytes_max, in_flight_bytes_max),
        senders: Senders::new(config.threads_max),
        config: Arc::new(config),
        instance,
        profile,
        managers,
        metrics: Arc::new(metrics),
        loans,
        lent_memory: Arc::default(),
        private_memory: Arc::default(),
        has_news: Arc::default(),
        wants_turn,
        instance_lock: Arc::new(instance_lock),
    };
    let pools = [&shared.lent_memory, &shared.private_memory].map(Arc::clone);
    tokio::task::spawn_local(quoin_service::spare_memory::keep_trimmed(pools));
    let shell = Shell::start(shared.clone(), Shard::FIRST, busy_poll, access.rules());
    let gateway = Rc::new(Gateway {
        shell: shell.clone(),
        shards: Shards::new(shell.clone(), shared),
        attaching: volumes::Locks::default(),
        portal: iscsi::Portal::new(access),
        nbd_access,
        nbd_refusals: LogLimit::default(),
        tls,
    });
    let mut admin = tokio::task::spawn_local(quoin_service::admin::serve(
        shell.config.admin_listen,
        shell.metrics.registry(),
        shell.metrics.ready(shell.managers.clone()),
        shell.stopping.clone(),
    ));
    let own = Principal::new(Role::Gateway, &shell.config.id);
    tokio::select! {
        joined = shell.config.membership.begin(&shell.managers, own, past) => joined?,
        () = asked_to_stop.cancelled() => return Ok(()),
        failed = &mut admin => return Err(admin_failed(failed)),
    }
    let heartbeats = manager::spawn(&gateway);
    tokio::task::spawn_local(turns::ask(gateway.clone(), wanted_turns));
    tokio::task::spawn_local(iscsi::watch_rules(gateway.clone()));
    tokio::task::spawn_local(nbd::watch_rules(gateway.clone()));
    let clients = tokio::task::spawn_local(listener::accept(gateway.clone(), listeners));
    let shards = &gateway.shards;
    tokio::select! {
        () = replacement.until_end(&asked_to_stop, shell.config.shutdown_wait, || shards.has_clients()) => {}
        _ = heartbeats => return Err(RunError::Hung),
        failed = admin => return Err(admin_failed(failed)),
    }
    // A process that freezes cannot be killed while it waits for its disk. In this gateway's pod, it would keep the next
    // gateway from starting.
    let thawed = shards.on_all(async |shell| freezers::until_thawed(&shell).await);
    if tokio::time::timeout(THAW_MAX, thawed).await.is_err() {
        tracing::warn!("a filesystem may stay frozen until the next gateway serves its disk");
    }
    let in_use = manager::volumes_in_use(&gateway).await;
    shards.tell_all(|shell| {
        shell.shutdown.cancel();
        shell.event(Core::lift_limits);
    });
    tracing::info!("answering the requests in flight");
    if tokio::time::timeout(DRAIN_MAX, clients).await.is_err() {
        tracing::warn!(
            "some requests could not be answered in time; their clients will see a broken connection"
        );
    }
    let released = shards.on_all(async |shell| {
        shell.release_volumes().await;
        shell.stopping.cancel();
    });
    if tokio::time::timeout(RELEASE_MAX, released).await.is_err() {
        tracing::warn!("a thread has not given its volumes back; their leases will expire by themselves");
        // A goodbye would tell the managers that nothing is served any more.
        return Ok(());
    }
    manager::say_goodbye(&shell, &in_use).await;
    Ok(())
}

fn admin_failed(failed: Result<io::Result<()>, tokio::task::JoinError>) -> RunError {
    let source = match failed {
        Ok(Err(error)) => error,
        Ok(Ok(())) | Err(_) => io::Error::other("ended"),
    };
    RunError::io("the admin port")(source)
}

fn profile(config: &Config, gone: Vec<InstanceId>) -> Profile {
    let nbd = config.listen.iter().filter(|address| !matches!(address, ListenAddress::Iscsi(_)));
    Profile {
        name: config.id.clone(),
        machine: clock::machine(config.machine.as_deref()),
        zone: config.zone.clone().unwrap_or_default(),
        version: quoin_service::build::version(),
        gone,
        nbd_address: nbd.map(ToString::to_string).collect::<Vec<_>>().join(", "),
        iscsi_addresses: config.iscsi.advertise.clone(),
        heartbeat_interval: config.heartbeat_interval,
    }
}

fn new_instance() -> Result<InstanceId, RunError> {
    let mut instance = [0; 16];
    getrandom::fill(&mut instance)
        .map_err(|error| RunError::io("the random source")(io::Error::other(error.to_string())))?;
    Ok(InstanceId(instance))
}
