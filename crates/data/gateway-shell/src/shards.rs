//! Starts the threads of further shards, and carries messages and clients to them. The [`Router`] decides where to.
//!
//! A message is a function that the shard calls. Messages to another thread begin in the order in which they were sent.
//! Clients keep their order on every shard, so a connection never replaces one that has come after it.

use crate::front_end::Ended;
use crate::manager;
use crate::shell::{Shared, Shell};
use crate::socket::ClientSocket;
use quoin_api::v1;
use quoin_gateway::control::AttachFor;
use quoin_gateway::shards::{Placement, Router, Shard};
use quoin_types::VolumeId;
use std::cell::RefCell;
use std::rc::Rc;
use std::{future, io, thread};
use tokio::runtime::Builder;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::task::{LocalSet, spawn_local};

type Message = Box<dyn FnOnce(&Rc<Shell>) + Send>;

/// All shards, as the first one sees them.
pub(super) struct Shards {
    first: Rc<Shell>,
    /// From the second one on. A thread ends when its sender is dropped.
    others: RefCell<Vec<mpsc::UnboundedSender<Message>>>,
    shared: Shared,
    router: RefCell<Router>,
    view_came: Notify,
    /// Each client that has been handed over holds a reference.
    clients: Rc<()>,
}

impl Shards {
    pub(super) fn new(first: Rc<Shell>, shared: Shared) -> Self {
        shared.metrics.threads.set(1);
        let router = RefCell::new(Router::new(shared.config.threads_max));
        Self {
            first,
            others: RefCell::default(),
            shared,
            router,
            view_came: Notify::new(),
            clients: Rc::default(),
        }
    }

    /// The shards that run, beginning with the first.
    pub(super) fn all(&self) -> impl Iterator<Item = Shard> + use<> {
        self.router.borrow().shards()
    }

    pub(super) fn home(&self, volume: VolumeId) -> Shard {
        self.router.borrow().home(volume)
    }

    pub(super) fn shard_for(&self, client: &AttachFor) -> Shard {
        self.router.borrow().shard_for(client)
    }

    /// Whether any client has a volume or a snapshot open.
    pub(super) fn has_clients(&self) -> bool {
        Rc::strong_count(&self.clients) > 1
    }

    /// Sends a message. The first shard takes it at once.
    fn tell(&self, shard: Shard, message: impl FnOnce(&Rc<Shell>) + Send + 'static) {
        match shard.0.checked_sub(1) {
            None => message(&self.first),
            // It cannot fail: a panic in any thread ends the process.
            Some(index) => drop(self.others.borrow()[index].send(Box::new(message))),
        }
    }

    pub(super) fn tell_all(&self, message: impl FnOnce(&Rc<Shell>) + Clone + Send + 'static) {
        self.all().for_each(|shard| self.tell(shard, message.clone()));
    }

    /// Sends a message that has an answer. It is sent at once, and has its effect even if nobody waits for the answer.
    pub(super) fn ask<T: Send + 'static, F: FnOnce(&Rc<Shell>) -> T + Send + 'static>(
        &self,
        shard: Shard,
        question: F,
    ) -> impl Future<Output = T> + use<T, F> {
        let (answer, answered) = oneshot::channel();
        self.tell(shard, move |shell| drop(answer.send(question(shell))));
        wait_for(answered)
    }

    /// Like [`Shards::ask`], for work that takes time.
    fn spawn<T: Send + 'static, F: AsyncFnOnce(Rc<Shell>) -> T + Send + 'static>(
        &self,
        shard: Shard,
        work: F,
    ) -> impl Future<Output = T> + use<T, F> {
        let (answer, answered) = oneshot::channel();
        self.tell(shard, move |shell| {
            let shell = shell.clone();
            spawn_local(async move { drop(answer.send(work(shell).await)) });
        });
        wait_for(answered)
    }

    /// Has all shards do the same work at the same time.
    pub(super) async fn on_all(&self, work: impl AsyncFnOnce(Rc<Shell>) + Clone + Send + 'static) {
        for done in self.all().map(|shard| self.spawn(shard, work.clone())).collect::<Vec<_>>() {
            done.await;
        }
    }

    /// Moves a client's socket to a shard, and waits until that has served it.
    pub(super) async fn hand_over(
        &self,
        shard: Shard,
        socket: Rc<ClientSocket>,
        serve: impl AsyncFnOnce(Rc<Shell>, Rc<ClientSocket>) -> Result<(), Ended> + Send + 'static,
    ) -> Result<(), Ended> {
        let moving = Rc::into_inner(socket).expect("the handshake has ended").depart()?;
        let _client = self.clients.clone();
        self.spawn(shard, async move |shell| serve(shell, Rc::new(moving.arrive()?)).await).await
    }

    /// Takes the next message of the managers' watch, and shows each shard its part of the view.
    pub(super) fn on_view(&self, next: v1::GatewayView) {
        self.router.borrow_mut().on_view(next);
        self.all().for_each(|shard| self.show_view(shard));
        self.view_came.notify_waiters();
    }

    /// Waits until it is time to ask for a turn again.
    pub(super) async fn await_news(&self, queued: &v1::Queued) {
        let has_news = || self.router.borrow().has_news_for(queued);
        let news = async {
            while !has_news() {
                self.view_came.notified().await;
            }
        };
        let _ = tokio::time::timeout(v1::Queued::ASK_EVERY, news).await;
    }

    fn show_view(&self, shard: Shard) {
        let view = self.router.borrow_mut().view_for(shard);
        self.tell(shard, move |shell| manager::take_view(shell, &view));
    }

    /// The shard that must get this reply next. It is started if necessary.
    pub(super) fn place(&self, reply: &v1::AttachReply) -> Shard {
        let start = |shard| {
            let started = self.start(shard);
            started.inspect_err(|error| tracing::warn!(%error, "cannot start another thread")).is_ok()
        };
        let before = self.all().count();
        let Placement { shard, needs_view } = self.router.borrow_mut().place(reply, start);
        let count = self.all().count();
        if count > before {
            self.shared.metrics.threads.inc();
            let total_bytes = self.shared.config.limits.clients_memory_bytes_max / count;
            self.tell_all(move |shell| shell.accounts.set_total(total_bytes));
        }
        if needs_view {
            self.show_view(shard);
        }
        shard
    }

    fn start(&self, shard: Shard) -> io::Result<()> {
        let (sender, mut messages) = mpsc::unbounded_channel::<Message>();
        let (shared, rules) = (self.shared.clone(), self.first.iscsi.rules());
        let busy_poll = self.first.busy_poll.for_another_thread();
        let nearby = self.first.core.borrow().nearby().clone();
        let disk_format = self.first.core.borrow().disk_format();
        let serve = async move || {
            let shell = Shell::start(shared, shard, busy_poll, rules);
            shell.core.borrow_mut().set_nearby(nearby);
            shell.core.borrow_mut().set_disk_format(disk_format);
            spawn_local(manager::pass_news_on(shell.clone()));
            while let Some(message) = messages.recv().await {
                let shell = shell.clone();
                // As a task, so that it does not overtake the work that an earlier message has spawned.
                let _ = spawn_local(async move { message(&shell) }).await;
            }
        };
        let (report, started) = std::sync::mpsc::channel();
        thread::Builder::new().name(format!("shard-{}", shard.0)).spawn(move || {
            match Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => {
                    let _ = report.send(Ok(()));
                    runtime.block_on(async { LocalSet::new().run_until(serve()).await });
                }
                Err(error) => drop(report.send(Err(error))),
            }
        })?;
        started.recv().map_err(io::Error::other)??;
        self.others.borrow_mut().push(sender);
        Ok(())
    }
}

/// An answer is only missing when the process is about to end.
async fn wait_for<T>(answered: oneshot::Receiver<T>) -> T {
    match answered.await {
        Ok(answer) => answer,
        Err(_) => future::pending().await,
    }
}
