//! Runs a storage node: the sockets, timers and threads around the [`Node`] of `quoin_storage_node`. One thread owns
//! the node and all its sockets, and a few others wait for the disk.

mod address;
mod budget;
mod cataloguer;
mod config;
mod connection;
mod filesystem;
mod hardware;
pub mod inventory;
mod io_threads;
mod jobs;
mod manager;
mod metrics;
mod peer;
mod queued_reads;
mod read_thread;
mod readme;
mod room;
mod scrub_file;
mod start;
mod turns;

pub use config::Config;
pub use start::past;

use budget::{Budget, Resources};
use connection::Listeners;
use io_threads::{Done, IoThreads};
use queued_reads::QueuedReads;
use quoin_disk::Dir;
use quoin_os::clock;
use quoin_rpc::Managers;
use quoin_service::alarm::Alarm;
use quoin_service::busy_poll::BusyPoll;
use quoin_service::shutdown::Replacement;
use quoin_service::spare_memory;
use quoin_storage_node::agent::Agent;
use quoin_storage_node::node::{Fatal, Node, Output, PullId};
use quoin_store::SyncJob;
use quoin_transport::{Loans, Outbox, Routes, SharedMemory, SocketFile, seldom};
use quoin_types::collections::{HashMap, HashSet};
use quoin_types::{Moment, ReplicaId, SessionId};
use std::cell::{Cell, RefCell};
use std::io;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::Notify;
use tokio::task::LocalSet;
use tokio_util::sync::CancellationToken;

/// Why a storage node could not start, or ended.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// A directory, file or socket failed.
    #[error("{what}: {source}")]
    Io {
        /// What has failed.
        what: String,
        /// The cause.
        source: io::Error,
    },
    /// The disk cannot be used.
    #[error("the disk in {dir}: {source}")]
    Disk {
        /// The directory.
        dir: String,
        /// The cause.
        source: quoin_store::Error,
    },
    /// The cluster managers refuse this node.
    #[error("the cluster manager refuses this storage node: {0}")]
    Refused(String),
    /// It is not clear which address to announce.
    #[error(
        "this machine has several addresses in `advertise_network`: {0}; name a smaller network, or set `advertise` instead"
    )]
    SeveralAddresses(String),
    /// No address of a cluster manager is usable.
    #[error(transparent)]
    Managers(#[from] quoin_rpc::AddressError),
    /// It cannot join the cluster, or use its identity.
    #[error(transparent)]
    Join(#[from] quoin_rpc::membership::JoinError),
    /// The disk failed while running, so the process ends (rule E4).
    #[error(transparent)]
    Fatal(#[from] Fatal),
}

impl RunError {
    fn io(what: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { what: what.into(), source }
    }
}

/// A connection that the node sends on.
struct Link {
    outbox: Outbox,
    closed: CancellationToken,
}

/// The state that all tasks of the thread share.
struct Shell {
    node: RefCell<Option<Node>>,
    sessions: RefCell<HashMap<SessionId, Link>>,
    /// What their outboxes held together, and when.
    unsent_bytes: Cell<(usize, Moment)>,
    peers: RefCell<HashMap<PullId, peer::Peer>>,
    budget: Budget,
    place: filesystem::Place,
    threads: IoThreads,
    queued_reads: QueuedReads,
    /// The routes to peers. Their memory also takes the large data that arrives on any connection or that the store
    /// reads.
    routes: Routes,
    managers: Managers,
    agent: RefCell<Agent>,
    /// Notified when the agent has replicas to report.
    has_report: Notify,
    busy_poll: BusyPoll,
    fatal: Cell<Option<Fatal>>,
    /// When the last tick ended, and the time of the next one.
    ticked_at: Cell<Moment>,
    tick_at: Cell<Moment>,
    /// Notified when the next tick is needed sooner than that.
    tick_sooner: Notify,
    shutdown: CancellationToken,
    stopping: CancellationToken,
}

/// Runs a storage node until `shutdown`, then makes everything accepted durable.
///
/// # Errors
/// The node could not start, or its disk failed.
// In a box, so that this crate compiles the code. Otherwise every program that awaits it would.
pub fn run(
    config: Config,
    shutdown: CancellationToken,
) -> Pin<Box<dyn Future<Output = Result<(), RunError>>>> {
    Box::pin(async { LocalSet::new().run_until(run_local(config, shutdown)).await })
}

async fn run_local(config: Config, asked_to_stop: CancellationToken) -> Result<(), RunError> {
    let replacement = Replacement::listen();
    let listener = TcpListener::bind(config.listen)
        .await
        .map_err(RunError::io(format!("cannot serve the data plane on {}", config.listen)))?;
    let busy_poll = BusyPoll::new(config.busy_poll);
    let loans = Loans::default();
    let budget = Budget::new(Resources::of_this_process(), config.journal_files);
    let metrics = metrics::Metrics::new(&busy_poll, &loans, budget.replicas.max);
    let stopping = CancellationToken::new();
    let client = Arc::new(OnceLock::new());
    let admin = tokio::task::spawn_local(quoin_service::admin::serve(
        config.admin_listen,
        metrics.registry(),
        metrics.ready(client.clone()),
        stopping.clone(),
    ));
    let starting = async {
        let address = address::find(&config, &listener).await?;
        let local = listen_locally(&config, &address);
        Ok::<_, RunError>((start::start(&config, &address, &budget, &client).await?, local))
    };
    let (started, local) = tokio::select! {
        started = starting => started?,
        () = asked_to_stop.cancelled() => return Ok(()),
        failed = admin => return Err(admin_failed(failed)),
    };
    metrics.set_ready();
    let queueing = started.dir.queueing();
    let (threads, mut done) =
        IoThreads::start(queueing).map_err(RunError::io("cannot start the I/O threads"))?;
    let routes = Routes {
        memory: SharedMemory::new(started.node.engine().landing().clone(), local.is_some(), loans),
        local_sockets: config.local_sockets.clone(),
        tcp_congestion_control: config.tcp_congestion_control.clone(),
        security: started.managers.security().clone(),
    };
    let shell = Rc::new(Shell {
        node: RefCell::new(Some(started.node)),
        sessions: RefCell::default(),
        unsent_bytes: Cell::new((0, Moment::ZERO)),
        peers: RefCell::default(),
        budget,
        place: filesystem::Place::of(&started.dir),
        threads,
        queued_reads: QueuedReads::default(),
        routes,
        managers: started.managers,
        agent: RefCell::new(started.agent),
        has_report: Notify::new(),
        busy_poll,
        fatal: Cell::new(None),
        ticked_at: Cell::new(clock::now()),
        tick_at: Cell::default(),
        tick_sooner: Notify::new(),
        shutdown: CancellationToken::new(),
        stopping: stopping.clone(),
    });
    if let Some(wanted) = shell.threads.connects() {
        tokio::task::spawn_local(peer::connect_all(shell.clone(), wanted));
    }
    let room = room::follow(&config.data_dir, config.heartbeat_interval);
    tokio::task::spawn_local(manager::run(
        shell.clone(),
        config.heartbeat_interval,
        config.is_trial,
        started.cataloguer,
        room,
    ));
    tokio::task::spawn_local(connection::accept(shell.clone(), Listeners { tcp: listener, local }));
    tokio::task::spawn_local(tick(shell.clone(), metrics));
    tokio::task::spawn_local(queued_reads::run(shell.clone(), queueing));
    let pools = [shell.routes.memory.landing(), started.dir.landing()].map(Arc::clone);
    tokio::task::spawn_local(spare_memory::keep_trimmed(pools));
    let scrubbing = shell.clone();
    let progress = move || scrubbing.node.borrow().as_ref().map(Node::scrub_progress);
    let scrub_saved = tokio::task::spawn_local(scrub_file::keep(started.dir, progress, stopping.clone()));
    let polling = shell.clone();
    tokio::task::spawn_local(async move { polling.busy_poll.run().await });
    let measuring = shell.clone();
    tokio::task::spawn_local(async move { measuring.busy_poll.processor().run().await });
    shell.event(|_, _| Ok(()));
    let has_clients = || !shell.sessions.borrow().is_empty();
    let end = replacement.until_end(&asked_to_stop, config.shutdown_wait, has_clients);
    let mut end = pin!(seldom(shell.shutdown.run_until_cancelled(end)));
    loop {
        tokio::select! {
            _ = &mut end => break,
            Some(done) = done.recv() => shell.done(done),
        }
    }
    stopping.cancel();
    manager::end_if_failed(&shell).await?;
    tracing::info!("making everything durable");
    manager::say_goodbye(&shell).await;
    // It has logged its own errors, and they cost no data.
    let _ = scrub_saved.await;
    shell.drain(&mut done).await?;
    let node = shell.node.borrow_mut().take();
    node.map_or(Ok(()), Node::shutdown)?;
    Ok(())
}

/// Opens the Unix socket for processes of this machine. Without it, they use TCP.
fn listen_locally(config: &Config, address: &str) -> Option<(SocketFile, UnixListener)> {
    match config.local_sockets.as_ref()?.listen(address) {
        Ok(listener) => Some(listener),
        Err(error) => {
            tracing::warn!(%error, "`local_sockets` cannot be used; processes of this machine use TCP");
            None
        }
    }
}

fn admin_failed(failed: Result<io::Result<()>, tokio::task::JoinError>) -> RunError {
    let source = match failed {
        Ok(Err(error)) => error,
        Ok(Ok(())) | Err(_) => io::Error::other("ended"),
    };
    RunError::io("the admin port")(source)
}

/// Gives the node its ticks.
async fn tick(shell: Rc<Shell>, metrics: metrics::Metrics) {
    let mut alarm = Alarm::new();
    // A tick that fails stays due, so repeating it would keep the thread from ending the process.
    while !shell.shutdown.is_cancelled() {
        let Some(next) = shell.node.borrow().as_ref().map(|node| node.next_tick(shell.ticked_at.get()))
        else {
            return;
        };
        shell.tick_at.set(next);
        tokio::select! {
            () = alarm.until(next) => {}
            () = shell.tick_sooner.notified() => continue,
            () = shell.stopping.cancelled() => return,
        }
        // The tick itself must not ask for another one.
        shell.tick_at.set(Moment::ZERO);
        shell.handle(Node::tick);
        shell.ticked_at.set(clock::now());
        shell.routes.memory.reclaim();
        if let Some(node) = shell.node.borrow().as_ref() {
            metrics.update(node);
        }
    }
}

impl Shell {
    /// Jobs have ended. Their answers are sent together.
    fn done(&self, batch: Vec<Done>) {
        self.event(|node, now| batch.into_iter().try_for_each(|done| done.deliver(node, now)));
    }

    /// Passes an event or a batch of them to the node, and carries out what it asks for. More may follow soon.
    fn event(&self, event: impl FnOnce(&mut Node, Moment) -> Result<(), Fatal>) {
        self.busy_poll.work_came(clock::now());
        self.handle(event);
        let mut unanswered = self.threads.awaited();
        unanswered.requests += self.queued_reads.count();
        self.busy_poll.work_done(unanswered);
    }

    /// Passes an event or a tick to the node, and carries out what it asks for.
    fn handle(&self, event: impl FnOnce(&mut Node, Moment) -> Result<(), Fatal>) {
        let mut own_sync = self.handle_once(event);
        while let Some(job) = own_sync {
            let done = job.run();
            own_sync = self.handle_once(|node, now| node.on_synced(done, now));
        }
    }

    /// The same, but returns a sync that this thread should wait for, instead of running it.
    fn handle_once(&self, event: impl FnOnce(&mut Node, Moment) -> Result<(), Fatal>) -> Option<SyncJob> {
        let outputs = {
            let mut node = self.node.borrow_mut();
            let node = node.as_mut()?;
            let now = clock::now();
            if let Err(fatal) = event(node, now).and_then(|()| node.end_batch(now)) {
                tracing::error!(error = %fatal, "the disk failed; this process ends");
                self.fatal.set(Some(fatal));
                self.shutdown.cancel();
                return None;
            }
            let next = node.next_tick(self.ticked_at.get());
            if next < self.tick_at.get() {
                self.tick_at.set(next);
                self.tick_sooner.notify_one();
            }
            node.outputs_at(now, clock::now())
        };
        self.carry_out(outputs)
    }

    /// Carries out what the node asks for. Returns a sync that this thread should wait for.
    fn carry_out(&self, outputs: Vec<Output>) -> Option<SyncJob> {
        let mut own_sync = None;
        let mut dirty = HashSet::default();
        let mut dirty_peers = HashSet::default();
        let sessions = self.sessions.borrow();
        for output in outputs {
            match output {
                Output::Send(id, message) => {
                    if let Some(link) = sessions.get(&id) {
                        link.outbox.push(&message);
                        dirty.insert(id);
                    }
                }
                Output::Close(id, reason) => {
                    if let Some(link) = sessions.get(&id) {
                        tracing::warn!(session = %id, reason, "closing a session");
                        link.closed.cancel();
                    }
                }
                Output::Place(job) => self.threads.place(job),
                Output::Sync(job) if self.waits_here(&job) => own_sync = Some(job),
                Output::Sync(job) => self.threads.sync(job),
                Output::Apply(job) => self.threads.apply(job),
                Output::Checkpoint(job) => self.threads.checkpoint(job),
                Output::Read(job) if job.is_for_queue() => self.queued_reads.push(job),
                Output::Read(job) => self.threads.read(job),
                Output::Scrub(job) => self.threads.scrub(job),
                Output::SendPeer(id, message) => {
                    if let Some(outbox) = self.peers.borrow().get(&id).and_then(|peer| peer.outbox.as_ref()) {
                        outbox.push(&message);
                        dirty_peers.insert(id);
                    }
                }
                Output::ConnectPeer(id, source) => {
                    self.peers.borrow_mut().insert(id, peer::Peer::default());
                    self.threads.connect_peer(id, source);
                }
                Output::ClosePeer(id) => {
                    if let Some(peer) = self.peers.borrow_mut().remove(&id) {
                        peer.closed.cancel();
                    }
                }
                Output::Created(id) => self.report(Agent::created, id),
                Output::Dropped(id) => self.report(Agent::dropped, id),
            }
        }
        for id in dirty {
            sessions[&id].outbox.flush();
        }
        let peers = self.peers.borrow();
        dirty_peers.iter().filter_map(|id| peers.get(id)?.outbox.as_ref()).for_each(Outbox::flush);
        own_sync
    }

    fn waits_here(&self, job: &SyncJob) -> bool {
        self.busy_poll.is_calm() && self.node.borrow().as_ref().is_some_and(|node| node.may_wait_for(job))
    }

    fn report(&self, note: fn(&mut Agent, ReplicaId), id: ReplicaId) {
        note(&mut self.agent.borrow_mut(), id);
        self.has_report.notify_one();
    }

    /// Waits for the jobs in flight, so that the engine can be shut down.
    async fn drain(&self, done: &mut io_threads::Finished) -> Result<(), Fatal> {
        while self.threads.disk_jobs_in_flight() {
            manager::end_if_failed(self).await?;
            let Some(done) = done.recv().await else { break };
            self.done(done);
        }
        manager::end_if_failed(self).await
    }
}
