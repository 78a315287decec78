//! Runs one shard: passes events to its core, carries out the outputs, and keeps its time. It knows nothing of other
//! shards.

use crate::clients::Clients;
use crate::config::Config;
use crate::freezers::Freezers;
use crate::metrics::Metrics;
use crate::unsent::{self, Unsent};
use crate::{account, iscsi, keys, manager, node, snapshots, turns};
use quoin_disk::LockedFile;
use quoin_gateway::access::Rules;
use quoin_gateway::control::{Control, Profile};
use quoin_gateway::core::{Budget, Buffers, Core, Output, SnapshotRef};
use quoin_gateway::shards::Shard;
use quoin_os::clock;
use quoin_os::landing::Landing;
use quoin_replication::Timing;
use quoin_rpc::Managers;
use quoin_service::alarm::Alarm;
use quoin_service::busy_poll::BusyPoll;
use quoin_transport::{Loans, Outbox, Routes, Senders, SharedMemory};
use quoin_types::collections::{HashMap, HashSet};
use quoin_types::{InstanceId, Moment, NodeId, VolumeId};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, mpsc};
use tokio_util::sync::CancellationToken;

/// What all shards have in common.
#[derive(Clone)]
pub(super) struct Shared {
    pub(super) config: Arc<Config>,
    pub(super) instance: InstanceId,
    pub(super) profile: Profile,
    pub(super) managers: Managers,
    pub(super) metrics: Arc<Metrics>,
    pub(super) loans: Loans,
    pub(super) senders: Senders,
    pub(super) budget: Budget,
    pub(super) lent_memory: Arc<Landing>,
    pub(super) private_memory: Arc<Landing>,
    pub(super) has_news: Arc<manager::News>,
    pub(super) wants_turn: mpsc::UnboundedSender<VolumeId>,
    pub(super) instance_lock: Arc<LockedFile>,
}

/// The state that all tasks of a thread share.
pub(super) struct Shell {
    pub(super) config: Arc<Config>,
    pub(super) core: RefCell<Core>,
    pub(super) managers: Managers,
    pub(super) control: RefCell<Control>,
    /// The snapshots about which the managers are being asked.
    pub(super) locating: RefCell<HashSet<SnapshotRef>>,
    pub(super) nodes: RefCell<HashMap<NodeId, node::NodeLink>>,
    pub(super) clients: Clients,
    pub(super) freezers: Freezers,
    pub(super) unsent: Unsent,
    /// Empty between events. It is kept for its memory.
    outputs: Cell<Vec<Output>>,
    pub(super) iscsi: iscsi::Targets,
    pub(super) accounts: Rc<account::Accounts>,
    /// The connections to storage nodes. Large writes are received in their shared memory, so that nodes on this
    /// machine can read them there.
    pub(super) routes: Routes,
    pub(super) senders: Senders,
    /// Where the large plain data of encrypted volumes goes instead (rule K1).
    pub(super) private_memory: Arc<Landing>,
    /// R2: whoever gets the lock ignores this process's leases, so it is held as long as any shard could still read.
    _instance_lock: Arc<LockedFile>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) busy_poll: BusyPoll,
    /// When the last tick ended, and the time of the next one.
    ticked_at: Cell<Moment>,
    tick_at: Cell<Option<Moment>>,
    /// Notified when the next tick is needed sooner than that.
    tick_sooner: Notify,
    /// Notified after each tick, by events while the core is idle, and when a client comes or goes.
    pub(super) may_have_news: Notify,
    /// Notified when the managers must hear the news without any delay.
    pub(super) has_urgent_news: Notify,
    pub(super) shard_has_news: Arc<manager::News>,
    /// To the first shard. The core has one attempt at a time for each volume.
    wants_turn: mpsc::UnboundedSender<VolumeId>,
    pub(super) shutdown: CancellationToken,
    pub(super) stopping: CancellationToken,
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
    /// Starts a shard on this thread.
    pub(super) fn start(shared: Shared, shard: Shard, busy_poll: BusyPoll, rules: Arc<Rules>) -> Rc<Self> {
        let Shared { config, instance, lent_memory, private_memory, .. } = shared;
        let buffers = Buffers { lent: Some(lent_memory.clone()), private: Some(private_memory.clone()) };
        let core = Core::new(instance, config.retained_bytes_max, Timing::default())
            .with_buffers(buffers)
            .with_budget(shared.budget)
            .with_in_flight_max(config.in_flight_bytes_max);
        // The memory is offered once, and all shards lend from it.
        let offers_memory = shard == Shard::FIRST && config.local_sockets.is_some();
        let shell = Rc::new(Self {
            core: RefCell::new(core),
            managers: shared.managers.clone(),
            control: RefCell::new(Control::new(shared.profile)),
            locating: RefCell::default(),
            nodes: RefCell::default(),
            clients: Clients::default(),
            freezers: Freezers::default(),
            unsent: Unsent::default(),
            outputs: Cell::default(),
            iscsi: iscsi::Targets::new(rules),
            accounts: account::Accounts::new(&config.limits),
            routes: Routes {
                memory: SharedMemory::new(lent_memory, offers_memory, shared.loans),
                local_sockets: config.local_sockets.clone(),
                security: shared.managers.security().clone(),
                tcp_congestion_control: config.tcp_congestion_control.clone(),
            },
            senders: shared.senders,
            private_memory,
            _instance_lock: shared.instance_lock,
            metrics: shared.metrics,
            busy_poll,
            ticked_at: Cell::new(clock::now()),
            tick_at: Cell::new(None),
            tick_sooner: Notify::new(),
            may_have_news: Notify::new(),
            has_urgent_news: Notify::new(),
            shard_has_news: shared.has_news,
            wants_turn: shared.wants_turn,
            shutdown: CancellationToken::new(),
            stopping: CancellationToken::new(),
            config,
        });
        tokio::task::spawn_local(tick(shell.clone()));
        tokio::task::spawn_local(unsent::send(shell.clone()));
        let polling = shell.clone();
        tokio::task::spawn_local(async move { polling.busy_poll.run().await });
        let measuring = shell.clone();
        tokio::task::spawn_local(async move { measuring.busy_poll.processor().run().await });
        shell
    }

    /// Passes an event (or a batch of them) to the core and carries out the result. Polls for more work afterwards.
    pub(super) fn event<T>(self: &Rc<Self>, event: impl FnOnce(&mut Core, Moment) -> T) -> T {
        self.busy_poll.work_came(clock::now());
        let result = self.handle(event);
        let load = self.clients.load();
        self.busy_poll.under_way(load);
        self.busy_poll.work_done(load);
        result
    }

    /// Passes an event to the core, or lets time pass, and carries out the result.
    pub(super) fn handle<T>(self: &Rc<Self>, event: impl FnOnce(&mut Core, Moment) -> T) -> T {
        let mut outputs = self.outputs.take();
        let result = {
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
            core.outputs_into(&mut outputs);
            result
        };
        self.carry_out(outputs.drain(..));
        self.unsent.send_long();
        self.outputs.set(outputs);
        result
    }

    fn carry_out(self: &Rc<Self>, outputs: impl Iterator<Item = Output>) {
        for output in outputs {
            match output {
                Output::Send(id, message) => {
                    if let Some(outbox) = self.nodes.borrow().get(&id).and_then(node::NodeLink::outbox) {
                        outbox.push(&message);
                        self.unsent.add_node(id, outbox);
                    }
                }
                Output::Reply(ticket, reply) => {
                    if let Some(client) = self.clients.answer(ticket, reply, &self.metrics) {
                        self.unsent.add_client(client);
                    }
                }
                Output::Connect(id, address) => node::connect(self, id, address),
                Output::Abandon(id) => node::abandon(self, id),
                Output::Disconnect(id, reason) => {
                    tracing::warn!(node = %id, reason, "disconnecting a {}", node::role(id));
                    if let Some(link) = self.nodes.borrow().get(&id) {
                        link.disconnect();
                    }
                }
                Output::Fenced(id) => {
                    // A gateway that stops gives its volumes back by itself.
                    if !self.shutdown.is_cancelled() {
                        tracing::warn!(volume = %id, "this gateway no longer has the volume; disconnecting any clients");
                    }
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
                Output::Freezer(freezer, order) => self.freezers.send(freezer, order),
                Output::AskForTurn(id) => {
                    // It fails only when the process ends.
                    let _ = self.wants_turn.send(id);
                }
                Output::TurnReady(id) => turns::serve(self, id),
                Output::Yielded(yielded) => turns::report_yield(self, yielded),
                Output::Locate(of) => snapshots::locate(self, of),
                Output::Unwrap(id, keys) => keys::unlock(self, id, keys),
                Output::Resized(id, size_bytes) => {
                    self.clients.resized(id);
                    self.iscsi.resized(id, size_bytes);
                }
            }
        }
    }

    /// Gives leases and attachments back. Unanswered requests stay unanswered, and their connections break when the
    /// process ends. Clients then repeat them at the next gateway, whereas an error would reach the users of their
    /// disks.
    pub(super) async fn release_volumes(self: &Rc<Self>) {
        self.await_syncs().await;
        self.clients.clear();
        let all: Vec<_> = self.control.borrow().all_attached().map(|volume| volume.id).collect();
        self.release(&all).await;
    }

    /// Gives the copies a moment to sync the last writes. Otherwise their volumes would need stewards, and there may
    /// be no other gateway.
    async fn await_syncs(&self) {
        const WAIT_MAX: Duration = Duration::from_millis(500);
        const CHECK_EVERY: Duration = Duration::from_millis(10);
        let mut volumes: Vec<_> = self.control.borrow().all_attached().map(|volume| volume.id).collect();
        let deadline = clock::now() + WAIT_MAX;
        loop {
            volumes.retain(|id| self.core.borrow().report(*id).is_some_and(|report| report.awaits_syncs()));
            if volumes.is_empty() || clock::now() >= deadline {
                return;
            }
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }

    /// Gives the leases and attachments of some volumes back.
    pub(super) async fn release(self: &Rc<Self>, volumes: &[VolumeId]) {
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
