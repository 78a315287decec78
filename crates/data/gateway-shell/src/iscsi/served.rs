//! Runs the [`Target`] of one attachment: carries out its actions, and keeps its time.

use super::connection::Connection;
use super::wire::Wire;
use crate::front_end::Tag;
use crate::{Shell, manager};
use quoin_api::v1;
use quoin_gateway::control::Attached;
use quoin_gateway::convert;
use quoin_gateway::core::{Core, Reply};
use quoin_gateway::iscsi::{Action, Commit, Ending, Entry, Probe, SessionId, Target, TaskId};
use quoin_os::clock;
use quoin_replication::writer::Failure;
use quoin_types::{Moment, VolumeId};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::spawn_local;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// How often to look at a probed connection. The kernel has no event for an acknowledgement.
const POLL_PROBE: Duration = Duration::from_millis(4);

/// A target with its connections.
pub(super) struct Served {
    shell: Rc<Shell>,
    pub(super) volume: Attached,
    pub(super) target: RefCell<Target<Wire>>,
    connections: RefCell<BTreeMap<SessionId, Rc<Connection>>>,
    /// Notified when the target has actions, or may have a new deadline.
    changed: Notify,
    /// Cancelled when the attachment has ended.
    pub(super) ended: CancellationToken,
}

impl Served {
    /// The target of a volume, if that is attached.
    pub(super) fn of(shell: &Rc<Shell>, id: VolumeId) -> Option<Rc<Self>> {
        if let Some(served) = shell.iscsi.target(id) {
            return Some(served);
        }
        let control = shell.control.borrow();
        let (volume, target) = (control.attached(id)?.clone(), control.new_target(&shell.core.borrow(), id)?);
        let served = Rc::new(Self {
            shell: shell.clone(),
            target: RefCell::new(target),
            volume,
            connections: RefCell::default(),
            changed: Notify::new(),
            ended: CancellationToken::new(),
        });
        shell.iscsi.targets.borrow_mut().insert(id, served.clone());
        served.spawn(served.clone().run());
        Some(served)
    }

    pub(super) fn open(self: &Rc<Self>, entry: Entry, connection: &Rc<Connection>) -> SessionId {
        let id = self.event(|target, now| {
            let id = target.open(entry, Wire(connection.clone()), now);
            self.connections.borrow_mut().insert(id, connection.clone());
            id
        });
        // They may have changed during the login.
        self.enforce_rules();
        id
    }

    /// Ends the sessions to which the rules now allow something else. The next login gets that.
    pub(super) fn enforce_rules(self: &Rc<Self>) {
        let (rules, connections) = (self.shell.iscsi.rules(), self.connections.borrow().clone());
        for (id, connection) in connections {
            if connection.applicant.grant(&rules, &self.volume.name) != Ok(connection.grant) {
                self.event(|target, now| target.close(id, Ending::Revoked, now));
            }
        }
    }

    /// Takes an answer while the core's outputs are carried out. The actions that it causes run afterwards.
    pub(super) fn on_reply(&self, id: SessionId, task: TaskId, reply: Result<Reply, Failure>, now: Moment) {
        let mut target = self.target.borrow_mut();
        target.on_reply(id, task, reply, now);
        if target.has_actions() {
            self.changed.notify_one();
        }
    }

    /// Passes an event to the target, carries out its actions, and sends what it has queued.
    pub(super) fn event<T>(self: &Rc<Self>, event: impl FnOnce(&mut Target<Wire>, Moment) -> T) -> T {
        let deadline = self.target.borrow().deadline();
        let result = self.shell.event(|core, now| self.apply(core, |target| event(target, now)));
        self.flush();
        if self.target.borrow().deadline() != deadline {
            self.changed.notify_one();
        }
        result
    }

    /// The part of [`Served::event`] that needs the core.
    pub(super) fn apply<T>(
        self: &Rc<Self>,
        core: &mut Core,
        event: impl FnOnce(&mut Target<Wire>) -> T,
    ) -> T {
        let mut target = self.target.borrow_mut();
        let result = event(&mut target);
        while let Some(action) = target.next_action() {
            self.carry_out(core, action);
        }
        result
    }

    /// Sends what the target has queued.
    pub(super) fn flush(&self) {
        let connections = self.connections.borrow();
        connections.values().filter(|one| one.has_output.take()).for_each(|one| one.client.flush());
    }

    fn carry_out(self: &Rc<Self>, core: &mut Core, action: Action<Wire>) {
        // A session's `Close` is its last action.
        let connection = |id| self.connections.borrow()[&id].clone();
        match action {
            Action::Submit { session, task, operation } => {
                let connection = connection(session);
                // If the attachment has ended, the connection's task hears of that, too.
                let _ = connection.client.submit(core, Tag(task.0 as usize), operation);
                if connection.client.has_postponed() {
                    connection.must_wait.notify_one();
                }
            }
            Action::Withdraw { session, tasks } => {
                self.shell.metrics.iscsi.withdrawn.inc_by(tasks.len() as u64);
                connection(session)
                    .client
                    .withdraw(core, |Tag(tag)| tasks.binary_search(&TaskId(tag as u64)).is_ok());
            }
            Action::Commit { revision, table } => {
                let request = convert::set_reservations(self.volume.id, self.volume.epoch, revision, &table);
                self.spawn(self.clone().commit(request));
            }
            Action::Probe(probe) => {
                let connection = connection(probe.session);
                let sent_before = connection.socket.sent_bytes();
                self.spawn(self.clone().probe(probe, connection, sent_before));
            }
            Action::Close { session, link: Wire(connection), reason } => {
                self.connections.borrow_mut().remove(&session);
                connection.ending.set(reason).expect("a session ends once");
            }
            Action::Release => drop(spawn_local(self.clone().release())),
        }
    }

    /// Starts a task that ends with the attachment.
    fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        spawn_local(self.ended.clone().run_until_cancelled_owned(task));
    }

    async fn run(self: Rc<Self>) {
        let mut is_stopping = false;
        loop {
            let wait = self.target.borrow().deadline().map(|deadline| deadline.since(clock::now()));
            tokio::select! {
                () = self.changed.notified() => self.event(|_, _| ()),
                () = sleep(wait.unwrap_or_default()), if wait.is_some() => self.event(Target::tick),
                () = self.shell.shutdown.cancelled(), if !is_stopping => {
                    is_stopping = true;
                    self.event(Target::stop);
                }
            }
            tokio::task::coop::consume_budget().await;
        }
    }

    async fn commit(self: Rc<Self>, request: v1::SetReservationsRequest) {
        let outcome = match manager::set_reservations(&self.shell, request).await {
            Ok(()) => {
                self.shell.metrics.iscsi.reservation_changes.inc();
                Commit::Stored
            }
            Err(status) => {
                let (volume, error) = (&self.volume.name, status.message());
                tracing::warn!(volume, error, "the cluster managers refuse a change of reservations");
                Commit::Refused
            }
        };
        self.event(|target, now| target.on_committed(outcome, now));
    }

    async fn probe(self: Rc<Self>, probe: Probe, connection: Rc<Connection>, sent_before: u64) {
        while self.target.borrow().awaits(probe) {
            // In this order: a peer that has only closed its writing side still acknowledges.
            let is_acknowledged = connection.socket.acknowledged_bytes() > sent_before;
            if connection.socket.has_hung_up() {
                self.event(|target, now| target.on_broken(probe.session, now));
            } else if is_acknowledged {
                self.event(|target, now| target.on_acknowledged(probe, now));
            } else {
                sleep(POLL_PROBE).await;
            }
        }
    }

    async fn release(self: Rc<Self>) {
        if !self.ended.is_cancelled() {
            tracing::info!(volume = self.volume.name, "releasing the volume");
            self.shell.release(&[self.volume.id]).await;
        }
    }
}
