//! Runs a gateway: the sockets, timers and calls to the cluster managers around the [`Core`] of `quoin_gateway`. One
//! thread owns the core and all its sockets.

mod access_file;
mod account;
mod clients;
mod config;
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
mod snapshots;
mod socket;
mod tickets;
mod tls;
mod volumes;

pub use access_file::{AccessError, AccessFile};
pub use config::{ClientLimits, Config, Iscsi, Tls, TlsCredentials};
pub use listen::{ListenAddress, ListenAddressError};
pub use quoin_tls::ClientCertificates;

use clients::Clients;
use quoin_gateway::control::{Control, Profile};
use quoin_gateway::core::{Buffers, Core, Output, SnapshotRef};
use quoin_os::clock;
use quoin_os::landing::Landing;
use quoin_replication::Timing;
use quoin_rpc::Managers;
use quoin_service::alarm::Alarm;
use quoin_service::busy_poll::BusyPoll;
use quoin_service::shutdown::Replacement;
use quoin_transport::{Loans, Outbox, Routes, SharedMemory};
use quoin_types::collections::{HashMap, HashSet};
use quoin_types::{InstanceId, Moment, NodeId, VolumeId};
use std::cell::{Cell, RefCell};
use std::io;
use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, Notify};
use tokio::task::LocalSet;
use tokio_util::sync::CancellationToken;

/// How long requests in flight may take once the gateway stops.
const DRAIN_MAX: Duration = Duration::from_secs(5);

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
    /// The rules for iSCSI initiators cannot be used.
    #[error(transparent)]
    Access(#[from] AccessError),
    /// The address of a cluster manager is invalid.
    #[error(transparent)]
    Managers(#[from] quoin_rpc::AddressError),
}

impl RunError {
    fn io(what: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { what: what.into(), source }
    }
}

/// The state that all tasks of the thread share.
struct Shell {
    config: Config,
    core: RefCell<Core>,
    managers: Managers,
    control: RefCell<Control>,
    /// Held while a request to attach is in flight.
    attaching: Mutex<()>,
    /// The snapshots about which the managers are being asked.
    locating: RefCell<HashSet<SnapshotRef>>,
    nodes: RefCell<HashMap<NodeId, node::NodeLink>>,
    clients: Clients,
    iscsi: iscsi::Portal,
    accounts: Rc<account::Accounts>,
    /// The connections to storage nodes. Large writes are received in their shared memory, so that nodes on this
    /// machine can read them there.
    routes: Routes,
    /// Where the large plain data of encrypted volumes goes instead (rule K1).
    private_memory: Arc<Landing>,
    tls: Option<tls::Credentials>,
    _instance_lock: quoin_disk::LockedFile,
    metrics: metrics::Metrics,
    busy_poll: BusyPoll,
    /// When the last tick ended, and the time of the next one.
    ticked_at: Cell<Moment>,
    tick_at: Cell<Option<Moment>>,
    /// Notified when the next tick is needed sooner than that.
    tick_sooner: Notify,
    /// Notified after each tick, by events while the core is idle, and when a client comes or goes.
    may_have_news: Notify,
    /// Notified when the managers must hear the news without any delay.
    has_urgent_news: Notify,
    shutdown: CancellationToken,
    stopping: CancellationToken,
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
    Box::pin(async { LocalSet::new().run_until(run_local(config, inherited, shutdown)).await })
}

/// Reads the certificates or keys for TLS, if it is on, to see whether a gateway could start with them.
///
/// # Errors
/// [`RunError::Tls`].
pub fn check_tls(config: &Config) -> Result<(), RunError> {
    load_tls(config).map(drop)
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
    let (instance_lock, gone) = instance_lock::take(&config.data_dir, instance)?;
    let tls = load_tls(&config)?;
    let access = AccessFile::open(config.iscsi.access_file.as_deref())?;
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
    let (lent_memory, private_memory) = <(Arc<Landing>, Arc<Landing>)>::default();
    let buffers = Buffers { lent: Some(lent_memory.clone()), private: Some(private_memory.clone()) };
    let shell = Rc::new(Shell {
        core: RefCell::new(
            Core::new(instance, config.retained_bytes_max, Timing::default()).with_buffers(buffers),
        ),
        managers,
        control: RefCell::new(Control::new(profile)),
        attaching: Mutex::new(()),
        locating: RefCell::default(),
        nodes: RefCell::default(),
        clients: Clients::default(),
        iscsi: iscsi::Portal::new(access),
        accounts: account::Accounts::new(&config.limits),
        routes: Routes {
            memory: SharedMemory::new(lent_memory, config.local_sockets.is_some(), loans),
            local_sockets: config.local_sockets.clone(),
            tcp_congestion_control: config.tcp_congestion_control.clone(),
        },
        private_memory,
        _instance_lock: instance_lock,
        metrics,
        busy_poll,
        tls,
        ticked_at: Cell::new(clock::now()),
        tick_at: Cell::new(None),
        tick_sooner: Notify::new(),
        may_have_news: Notify::new(),
        has_urgent_news: Notify::new(),
        shutdown: CancellationToken::new(),
        stopping: CancellationToken::new(),
        config,
    });
    let admin = tokio::task::spawn_local(quoin_service::admin::serve(
        shell.config.admin_listen,
        shell.metrics.registry(),
        shell.metrics.ready(),
        shell.stopping.clone(),
    ));
    manager::spawn(&shell);
    tokio::task::spawn_local(iscsi::watch_rules(shell.clone()));
    let clients = tokio::task::spawn_local(listener::accept(shell.clone(), listeners));
    tokio::task::spawn_local(tick(shell.clone()));
    let polling = shell.clone();
    tokio::task::spawn_local(async move { polling.busy_poll.run().await });
    tokio::select! {
        () = replacement.until_end(&asked_to_stop, shell.config.shutdown_wait, || shell.clients.len() > 0) => {}
        failed = admin => {
            let source = match failed {
                Ok(Err(error)) => error,
                Ok(Ok(())) | Err(_) => io::Error::other("ended"),
            };
            return Err(RunError::io("the admin port")(source));
        }
    }
    shell.shutdown.cancel();
    shell.event(Core::lift_limits);
    tracing::info!("answering the requests in flight");
    if tokio::time::timeout(DRAIN_MAX, clients).await.is_err() {
        tracing::warn!(
            "some requests could not be answered in time; their clients will see a broken connection"
        );
    }
    shell.release_volumes().await;
    shell.stopping.cancel();
    manager::say_goodbye(&shell).await;
    Ok(())
}

fn profile(config: &Config, gone: Vec<InstanceId>) -> Profile {
    let nbd = config.listen.iter().filter(|address| !matches!(address, ListenAddress::Iscsi(_)));
    Profile {
        name: config.id.clone(),
        machine: clock::machine(config.machine.as_deref()),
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

/// Gives the core its ticks.
async fn tick(shell: Rc<Shell>) {
    let mut alarm = Alarm::new();
    loop {
        let next = shell.core.borrow().next_tick(shell.ticked_at.get());
        shell.tick_at.set(next);
        tokio::select! {
            () = alarm.until(next.unwrap_or_default()), if next.is_some() => {}
            () = shell.tick_sooner.notified() => continue,
            () = shell.stopping.cancelled() => return,
        }
        // The tick itself must not ask for another one.
        shell.tick_at.set(Some(Moment::ZERO));
        shell.handle(Core::tick);
        shell.ticked_at.set(clock::now());
        shell.may_have_news.notify_one();
    }
}

impl Shell {
    /// Passes an event (or a batch of them) to the core and carries out the result. Polls for more work afterwards.
    fn event<T>(self: &Rc<Self>, event: impl FnOnce(&mut Core, Moment) -> T) -> T {
        self.busy_poll.work_came(clock::now());
        let result = self.handle(event);
        let load = self.clients.load();
        self.busy_poll.under_way(load);
        self.busy_poll.work_done(load);
        result
    }

    /// Passes an event to the core, or lets time pass, and carries out the result.
    fn handle<T>(self: &Rc<Self>, event: impl FnOnce(&mut Core, Moment) -> T) -> T {
        let (result, outputs) = {
            let mut core = self.core.borrow_mut();
            let was_busy = core.is_busy();
            let result = event(&mut core, clock::now());
            let next = core.next_tick(self.ticked_at.get());
            if next.is_some_and(|next| self.tick_at.get().is_none_or(|planned| next < planned)) {
                self.tick_at.set(next);
                self.tick_sooner.notify_one();
            }
            if !was_busy {
                // There may be news for the managers, and no tick will come soon.
                self.may_have_news.notify_one();
            }
            (result, core.outputs())
        };
        self.carry_out(outputs);
        result
    }

    fn carry_out(self: &Rc<Self>, outputs: Vec<Output>) {
        let mut dirty_nodes = HashSet::default();
        let mut dirty_clients = HashSet::default();
        for output in outputs {
            match output {
                Output::Send(id, message) => {
                    if let Some(outbox) = self.nodes.borrow().get(&id).and_then(node::NodeLink::outbox) {
                        outbox.push(&message);
                        dirty_nodes.insert(id);
                    }
                }
                Output::Reply(ticket, reply) => {
                    if let Some(client) = self.clients.answer(ticket, reply, &self.metrics) {
                        dirty_clients.insert(client);
                    }
                }
                Output::Connect(id, address) => node::connect(self, id, address),
                Output::Disconnect(id, reason) => {
                    tracing::warn!(node = %id, reason, "disconnecting a {}", node::role(id));
                    if let Some(link) = self.nodes.borrow().get(&id) {
                        link.disconnect();
                    }
                }
                Output::Fenced(id) => {
                    tracing::warn!(volume = %id, "this gateway no longer has the volume; disconnecting its clients");
                    self.control.borrow_mut().forget(id);
                    self.clients.fenced(id);
                    self.iscsi.fenced(id);
                }
                Output::Lossy(id) => {
                    tracing::warn!(
                        volume = %id,
                        "accepted writes that were never flushed may be lost; disconnecting clients that rely on them"
                    );
                    self.clients.lossy(id);
                }
                Output::Locate(of) => snapshots::locate(self, of),
                Output::Unwrap(id, keys) => keys::unlock(self, id, keys),
                Output::Resized(id, size_bytes) => {
                    self.clients.resized(id);
                    self.iscsi.resized(id, size_bytes);
                }
            }
        }
        for id in dirty_nodes {
            if let Some(outbox) = self.nodes.borrow().get(&id).and_then(node::NodeLink::outbox) {
                outbox.flush();
            }
        }
        self.clients.flush(&dirty_clients);
    }

    /// Gives leases and attachments back. Unanswered requests stay unanswered, and their connections break when the
    /// process ends. Clients then repeat them at the next gateway, whereas an error would reach the users of their
    /// disks.
    async fn release_volumes(self: &Rc<Self>) {
        self.clients.clear();
        let all: Vec<_> = self.control.borrow().all_attached().map(|volume| volume.id).collect();
        self.release(&all).await;
    }

    /// Gives the leases and attachments of some volumes back.
    async fn release(self: &Rc<Self>, volumes: &[VolumeId]) {
        let requests: Vec<_> = self.event(|core, now| {
            volumes.iter().filter_map(|id| self.control.borrow().release(core, *id, now)).collect()
        });
        let outboxes: Vec<Outbox> =
            self.nodes.borrow().values().filter_map(node::NodeLink::outbox).cloned().collect();
        let sent = async {
            for outbox in outboxes {
                // A node that is gone does not need the release.
                let _ = outbox.drain().await;
            }
            for request in requests {
                manager::detach(self, request).await;
            }
        };
        if tokio::time::timeout(Duration::from_secs(1), sent).await.is_err() {
            tracing::debug!("could not release all volumes in time; their leases will expire by themselves");
        }
    }
}
