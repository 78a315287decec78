//! One connection of a device, between the kernel's end of a socket pair and the gateway.
//!
//! If the connection to the gateway breaks, it reconnects, for as long as it takes, and sends the unanswered requests
//! again. If the kernel closes its end, as it does after its own timeout, it gets a new socket, on which the requests
//! that have not timed out yet are answered ([`Relay`]).
//!
//! **No stale cache.** A device continues only if nobody else can have changed the volume meanwhile and no accepted
//! write was lost ([`Origin`]). Otherwise the kernel's cache would be wrong, and writing it back would overwrite data
//! that the kernel has never seen. So nothing is sent again, and all requests fail. `NBD_ESHUTDOWN` decides nothing,
//! because a gateway sends it when it stops as well as when it has lost the volume. The connection is opened again to
//! find out.
//!
//! **No stale write.** After its timeout, the kernel repeats a request, perhaps on another connection, and takes that
//! answer as final. If the first request were carried out later, it could undo a newer write. So while a change has
//! been unanswered for half the kernel's timeout, no further changes are passed on, on any connection of the device.
//! When the kernel repeats the request, the first one is then always answered, or its gateway gone. Changes that were
//! held back are sent in the order of their arrival, across all connections, so none comes after its own repetition. A
//! gateway may also have unread requests on a connection that is believed broken here. It is told which connection a
//! new one replaces ([`ConnectionName`]), and takes nothing more from that.
//!
//! **Growth.** NBD tells the size only when an export is opened, so the gateway ends named connections when their
//! volume grows. A connection that was opened with a smaller size than another one is opened again before it passes on
//! anything more, because the gateway would refuse requests for the new part.
//!
//! **Leaving.** A request that the kernel cannot send waits for the next process. One that it has sent, but that is
//! never answered, waits for the whole timeout. So a process that leaves holds back its replies until the kernel has
//! nothing more to send, shuts the connection for requests, and only then answers.

use crate::Error;
use crate::device::Backend;
use crate::duplex::{Duplex, Received};
use crate::kernel::{Outgoing, POLL_INTERVAL};
use crate::origin::Origin;
use crate::polling::Polling;
use crate::state::Monitor;
use crate::upstream::Upstream;
use bytes::BytesMut;
use quoin_nbd::ConnectionName;
use quoin_nbd::client::{CarriedOut, OpenError, Relay, RelayError};
use quoin_os::clock;
use quoin_service::busy_poll::Load;
use quoin_transport::Queue;
use quoin_types::Backoff;
use std::cell::{Cell, OnceCell, RefCell};
use std::convert::Infallible;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

/// The pauses between attempts to reach the gateway.
pub(crate) const RETRY: Backoff = Backoff::new(Duration::from_millis(5), RETRY_MAX);
pub(crate) const RETRY_MAX: Duration = Duration::from_millis(250);
/// How often to log that the gateway is still unreachable.
pub(crate) const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// The length of a reply's header.
const REPLY_BYTES: usize = 16;

/// What all connections of a device share.
pub(crate) struct Shared {
    pub(crate) gateway: String,
    pub(crate) volume: String,
    /// The device's size when this process began to serve it.
    pub(crate) first_bytes: u64,
    /// The largest size that the gateway has stated.
    pub(crate) size_bytes: watch::Sender<u64>,
    /// The name of the first connection. The others have their own numbers in it.
    pub(crate) name: ConnectionName,
    /// The attachment that the device began with, if the gateway sent it.
    pub(crate) origin: Option<Origin>,
    /// The kernel's timeout for a request.
    pub(crate) timeout: Duration,
    /// The unanswered requests of each connection.
    pub(crate) relays: Vec<RefCell<Relay>>,
    /// Requests that were carried out after the kernel had stopped waiting.
    pub(crate) carried_out: RefCell<CarriedOut>,
    /// Notified when there are replies that do not come from the gateway.
    pub(crate) known: Notify,
    /// Notified when requests that wait may be able to proceed.
    pub(crate) advanced: Notify,
    pub(crate) monitor: Arc<Monitor>,
    /// This process is about to exit: replies are held back until their connection is quiet.
    pub(crate) leaving: CancellationToken,
    /// Empty if polling is turned off.
    polling: OnceCell<Polling>,
}

/// Why a connection ended.
#[derive(Debug)]
pub(crate) enum Broken {
    /// The kernel closed its end, or violated the protocol.
    Kernel,
    /// The kernel disconnected, because the device is being detached.
    Detached,
    /// The gateway is gone.
    Gateway(io::Error),
    /// The gateway is shutting down, or has lost the volume.
    ShutDown,
    /// The device must not use the volume any more.
    Fenced,
    /// The connection is left to the next process.
    Left,
}

/// Provides new sockets that are connected to the kernel; `None` if the device no longer exists.
pub(crate) trait Sockets {
    async fn renew(&self, number: usize) -> Option<Duplex>;
}

/// One connection.
pub(crate) struct Link {
    shared: Rc<Shared>,
    number: usize,
    kernel: Duplex,
    /// The beginning of a request.
    from_kernel: BytesMut,
    /// When the kernel's socket was last seen empty, since the machine's boot. No request in it is older.
    empty_at: Cell<Option<Duration>>,
    to_kernel: Outgoing,
    /// How long to wait before connecting to the gateway again.
    pause: Duration,
    /// When the gateway was last reached, since the machine's boot.
    opened_at: Duration,
}

impl Link {
    pub(crate) fn new(shared: Rc<Shared>, number: usize, kernel: Duplex) -> Self {
        let (from_kernel, to_kernel) = (BytesMut::new(), Outgoing::default());
        let (pause, opened_at) = (Duration::ZERO, since_boot());
        Self { shared, number, kernel, from_kernel, empty_at: Cell::new(None), to_kernel, pause, opened_at }
    }

    /// Serves the connection until the device is detached.
    pub(crate) async fn run(mut self, upstream: Option<Upstream>, sockets: Rc<impl Sockets>) {
        // If this fails, reconnecting tries it again.
        let mut upstream = upstream.and_then(|upstream| upstream.for_relaying().ok());
        let shared = self.shared.clone();
        loop {
            let broken = match &mut upstream {
                _ if shared.monitor.fenced.is_cancelled() => self.refuse().await,
                Some(upstream) => self.pump(upstream).await,
                None => match self.reconnect().await {
                    Ok(open) => {
                        upstream = Some(open);
                        continue;
                    }
                    Err(broken) => broken,
                },
            };
            match broken {
                Broken::Gateway(error) => {
                    tracing::warn!(connection = self.number, %error, "lost the gateway; reconnecting");
                    // Pause if the gateway hangs up as soon as it is reached.
                    let was_there = since_boot().saturating_sub(self.opened_at) >= RETRY_MAX;
                    self.pause = if was_there { Duration::ZERO } else { RETRY.after(self.pause) };
                    upstream = None;
                }
                Broken::ShutDown => {
                    tracing::warn!(
                        connection = self.number,
                        "the gateway is shutting down or has lost the volume; reconnecting to find out"
                    );
                    // It may keep giving this answer.
                    self.pause = RETRY_MAX;
                    upstream = None;
                }
                Broken::Fenced => {
                    tracing::error!(
                        volume = shared.volume,
                        "all requests fail until the volume is detached here: `quoin detach --force`, then attach it again"
                    );
                    shared.monitor.fenced.cancel();
                    upstream = None;
                }
                Broken::Kernel => {
                    tracing::warn!(
                        connection = self.number,
                        "the kernel closed the connection; giving it a new one"
                    );
                    let repeat_after = shared.timeout - shared.transit_max();
                    self.take_last_requests(repeat_after);
                    self.to_kernel = Outgoing::default();
                    shared.relays[self.number].borrow_mut().closed(since_boot(), repeat_after);
                    shared.advanced.notify_waiters();
                    match sockets.renew(self.number).await {
                        Some(kernel) => self.kernel = kernel,
                        None => return,
                    }
                }
                Broken::Detached => return,
                Broken::Left => std::future::pending().await,
            }
        }
    }

    /// Takes the requests that the kernel sent just before it closed its end, unless it may have repeated them by now.
    /// There often is one: the request that has just timed out on another connection.
    fn take_last_requests(&mut self, repeat_after: Duration) {
        let mut input = std::mem::take(&mut self.from_kernel);
        let Some(sent_after) = self.empty_at.get().filter(|at| since_boot() < *at + repeat_after) else {
            return;
        };
        let mut unread = vec![0; rustix::io::ioctl_fionread(&self.kernel).unwrap_or(0) as usize];
        let length = rustix::io::read(&self.kernel, &mut unread).unwrap_or(0);
        input.extend_from_slice(&unread[..length]);
        // An error has been logged before: it is why this connection ends.
        let _ = self.shared.relays[self.number].borrow_mut().take_requests(&mut input, sent_after);
    }

    /// Serves both directions until one breaks. Partly sent messages stay in queues, and resume from there.
    async fn pump(&mut self, upstream: &mut Upstream<Duplex>) -> Broken {
        let Self { shared, number, kernel, from_kernel, empty_at, to_kernel, .. } = self;
        let Upstream { stream, input, unsent, export } = upstream;
        shared.size_bytes.send_modify(|bytes| *bytes = export.size_bytes.max(*bytes));
        let mut size_bytes = shared.size_bytes.subscribe();
        let both = async {
            loop {
                tokio::select! {
                    broken = shared.requests(*number, kernel, from_kernel, stream, unsent) => return broken,
                    broken = shared.replies(*number, stream, input, kernel, to_kernel) => return broken,
                    () = shared.until_quiet_and_leaving(*number, kernel) => {}
                }
                if from_kernel.is_empty() {
                    if let Err(error) = to_kernel.send_last(kernel).await {
                        tracing::warn!(%error, "some replies came too late; the kernel will repeat their requests");
                    }
                    return Broken::Left;
                }
            }
        };
        shared.monitor.connected.fetch_add(1, Ordering::Relaxed);
        shared.monitor.changed.notify_one();
        let broken = tokio::select! {
            biased;
            () = shared.monitor.fenced.cancelled() => Broken::Fenced,
            _ = size_bytes.wait_for(|bytes| *bytes > export.size_bytes) => {
                Broken::Gateway(io::Error::other("the volume has grown"))
            }
            broken = both => broken,
            never = shared.note_when_empty(kernel, empty_at) => match never {},
        };
        shared.monitor.connected.fetch_sub(1, Ordering::Relaxed);
        shared.monitor.changed.notify_one();
        broken
    }

    /// Tries to reach the gateway until it is back, and queues the unanswered requests again. Meanwhile it watches the
    /// kernel's end.
    async fn reconnect(&mut self) -> Result<Upstream<Duplex>, Broken> {
        let Self { shared, kernel, from_kernel, empty_at, pause, .. } = self;
        let open = async {
            tokio::time::sleep(*pause).await;
            shared.open(self.number).await
        };
        let upstream = tokio::select! {
            upstream = open => upstream?,
            broken = shared.collect(self.number, kernel, from_kernel) => return Err(broken),
            () = shared.monitor.fenced.cancelled() => return Err(Broken::Fenced),
            never = shared.note_when_empty(kernel, empty_at) => match never {},
        };
        self.opened_at = since_boot();
        let mut upstream = upstream.for_relaying().map_err(Broken::Gateway)?;
        let again = shared.relays[self.number].borrow_mut().resend(self.opened_at);
        let requests = again.len();
        again.into_iter().for_each(|request| upstream.unsent.push_payload(request));
        // Disowned requests ended with the old connection. They may have held others back.
        shared.advanced.notify_waiters();
        tracing::info!(connection = self.number, again = requests, "reconnected to the gateway");
        Ok(upstream)
    }

    /// Answers every request with an error, until the kernel disconnects.
    async fn refuse(&mut self) -> Broken {
        let relay = &self.shared.relays[self.number];
        loop {
            let failed = relay.borrow_mut().fail_all(since_boot());
            match failed {
                Ok(replies) => self.to_kernel.push(replies),
                Err(error) => return kernel_broke(&error),
            }
            if self.to_kernel.send_all(&self.kernel).await.is_err() {
                return Broken::Kernel;
            }
            if relay.borrow().is_leaving() {
                return Broken::Detached;
            }
            if let Err(broken) = self.shared.receive(self.number, &self.kernel, &mut self.from_kernel).await {
                return broken;
            }
        }
    }
}

impl Shared {
    pub(crate) fn new(
        backend: Backend,
        name: ConnectionName,
        size_bytes: u64,
        timeout: Duration,
        connections: usize,
    ) -> Self {
        Self {
            gateway: backend.gateway,
            volume: backend.volume,
            first_bytes: size_bytes,
            size_bytes: watch::Sender::new(size_bytes),
            name,
            origin: backend.origin,
            timeout,
            relays: (0..connections).map(|_| RefCell::default()).collect(),
            carried_out: RefCell::default(),
            known: Notify::new(),
            advanced: Notify::new(),
            monitor: Arc::default(),
            leaving: CancellationToken::new(),
            polling: OnceCell::new(),
        }
    }

    /// The task that keeps the thread awake for at most `window` after work.
    pub(crate) async fn busy_poll(self: Rc<Self>, window: Duration) {
        if !window.is_zero() {
            self.polling.get_or_init(|| Polling::new(window)).run().await;
        }
    }

    fn work_came(&self) {
        if let Some(polling) = self.polling.get() {
            polling.work_came();
        }
    }

    fn work_done(&self) {
        if let Some(polling) = self.polling.get() {
            polling.work_done(|| Load {
                requests: self.relays.iter().map(|relay| relay.borrow().in_flight()).sum(),
                changes: self.relays.iter().map(|relay| relay.borrow().in_flight_without_reads()).sum(),
            });
        }
    }

    async fn requests(
        &self,
        number: usize,
        kernel: &Duplex,
        input: &mut BytesMut,
        gateway: &Duplex,
        unsent: &mut Queue,
    ) -> Broken {
        let relay = &self.relays[number];
        loop {
            let advanced = self.advanced.notified();
            if let Err(error) = self.pass_on(number, unsent) {
                return kernel_broke(&error);
            }
            // A gateway that only lags slows the kernel down. If it stalls, requests must still be taken as they come,
            // because their timeouts count from their arrival.
            let stalled = async {
                tokio::time::sleep(self.transit_max() / 4).await;
                self.collect(number, kernel, input).await
            };
            tokio::select! {
                biased;
                sent = unsent.send_all(gateway) => if let Err(error) = sent { return Broken::Gateway(error) },
                broken = stalled => return broken,
            }
            if relay.borrow().is_leaving() {
                return Broken::Detached;
            }
            self.work_done();
            let is_holding = relay.borrow().waiting_since().is_some();
            tokio::select! {
                received = self.receive(number, kernel, input) => if let Err(broken) = received { return broken },
                () = advanced, if is_holding => {}
            }
            self.work_came();
        }
    }

    /// Queues those requests for the gateway that need not be held back.
    fn pass_on(&self, number: usize, unsent: &mut Queue) -> Result<(), RelayError> {
        let is_stalled = self.has_change_older_than(self.timeout / 2);
        let others = self.relays.iter().enumerate().filter(|(other, _)| *other != number);
        let first_elsewhere = others.filter_map(|(_, relay)| relay.borrow().waiting_since()).min();
        let passed = self.relays[number].borrow_mut().pass_requests(
            |arrived| !is_stalled && first_elsewhere.is_none_or(|first| arrived <= first),
            since_boot(),
            &mut self.carried_out.borrow_mut(),
            |requests| unsent.push_payload(requests),
        )?;
        if passed.is_answered {
            self.known.notify_waiters();
        }
        if passed.has_advanced && first_elsewhere.is_some() {
            self.advanced.notify_waiters();
        }
        Ok(())
    }

    async fn replies(
        &self,
        number: usize,
        gateway: &Duplex,
        input: &mut BytesMut,
        kernel: &Duplex,
        to_kernel: &mut Outgoing,
    ) -> Broken {
        loop {
            let known = self.known.notified();
            let taken = self.relays[number].borrow_mut().take_replies(
                input,
                since_boot(),
                &mut self.carried_out.borrow_mut(),
            );
            let taken = match taken {
                Ok(taken) => taken,
                Err(error) => return Broken::Gateway(io::Error::new(io::ErrorKind::InvalidData, error)),
            };
            to_kernel.push(taken.bytes);
            self.advanced.notify_waiters();
            if !self.leaving.is_cancelled() && to_kernel.send_all(kernel).await.is_err() {
                return Broken::Kernel;
            }
            if taken.is_shut_down {
                if self.origin.is_some() {
                    return Broken::ShutDown;
                }
                tracing::error!(volume = self.volume, "the volume belongs to another gateway now");
                return Broken::Fenced;
            }
            if taken.missing == 0 && input.len() >= REPLY_BYTES {
                // This is not a reply. The next turn returns the error.
                continue;
            }
            self.work_done();
            tokio::select! {
                filled = gateway.fill(input, taken.missing) => if let Err(error) = filled {
                    return Broken::Gateway(error);
                },
                () = known => {}
            }
            self.work_came();
        }
    }

    async fn until_quiet_and_leaving(&self, number: usize, kernel: &Duplex) {
        self.leaving.cancelled().await;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if self.relays[number].borrow().is_empty() && rustix::io::ioctl_fionread(kernel) == Ok(0) {
                return;
            }
        }
    }

    async fn note_when_empty(&self, kernel: &Duplex, empty_at: &Cell<Option<Duration>>) -> Infallible {
        loop {
            let now = since_boot();
            if rustix::io::ioctl_fionread(kernel) == Ok(0) {
                empty_at.set(Some(now));
            }
            tokio::time::sleep(self.timeout / 4).await;
        }
    }

    /// The time allowed for a request to get here from the kernel, and for its answer to get back.
    fn transit_max(&self) -> Duration {
        (self.timeout / 4).min(Duration::from_secs(1))
    }

    pub(crate) fn has_change_older_than(&self, age: Duration) -> bool {
        let oldest = self.relays.iter().filter_map(|relay| relay.borrow().oldest_change()).min();
        oldest.is_some_and(|taken_at| since_boot().saturating_sub(taken_at) >= age)
    }

    async fn open(&self, number: usize) -> Result<Upstream, Broken> {
        let name = ConnectionName { number: number as u32, ..self.name };
        let mut retry = RETRY;
        let mut logged_at = since_boot();
        loop {
            let error = match Upstream::open_again(&self.gateway, &self.volume, name, self.origin).await {
                Ok(upstream) if upstream.export.size_bytes >= self.first_bytes => return Ok(upstream),
                Ok(_) => {
                    tracing::error!(
                        volume = self.volume,
                        "the volume is smaller than before, so it must be a different one"
                    );
                    return Err(Broken::Fenced);
                }
                Err(error @ Error::Interrupted(_)) => {
                    tracing::error!(%error, "continuing could overwrite newer data");
                    return Err(Broken::Fenced);
                }
                Err(error @ Error::Open { error: OpenError::Unknown(_), .. }) => {
                    tracing::error!(%error, "the volume is gone");
                    return Err(Broken::Fenced);
                }
                Err(error) => error,
            };
            if since_boot().saturating_sub(logged_at) >= LOG_INTERVAL {
                logged_at = since_boot();
                tracing::warn!(%error, "the gateway is still unreachable; requests are waiting");
            }
            tokio::time::sleep(retry.next_pause()).await;
        }
    }

    /// Takes the kernel's requests while none can be passed on, until its end breaks.
    async fn collect(&self, number: usize, kernel: &Duplex, input: &mut BytesMut) -> Broken {
        loop {
            if let Err(broken) = self.receive(number, kernel, input).await {
                return broken;
            }
            self.advanced.notify_waiters();
        }
    }

    /// Reads from the kernel once. If the kernel has closed its end, only a final disconnect counts here. It may
    /// already have repeated the other requests, so they are left to [`Link::take_last_requests`].
    async fn receive(&self, number: usize, kernel: &Duplex, input: &mut BytesMut) -> Result<(), Broken> {
        let relay = &self.relays[number];
        let is_between_requests = input.is_empty();
        let missing = relay.borrow().missing_bytes();
        match kernel.fill(input, missing).await {
            Ok(Received::Bytes) => {}
            Ok(Received::LastBytes) if is_between_requests && is_disconnect(input) => {}
            _ => return Err(Broken::Kernel),
        }
        relay.borrow_mut().take_requests(input, since_boot()).map_err(|error| kernel_broke(&error))
    }
}

/// Whether this is `NBD_CMD_DISC` and nothing else, which the kernel sends just before it closes a device.
fn is_disconnect(input: &[u8]) -> bool {
    input.len() == 28 && input[..4] == [0x25, 0x60, 0x95, 0x13] && input[6..8] == [0, 2]
}

fn kernel_broke(error: &RelayError) -> Broken {
    tracing::error!(%error, "the kernel sent an invalid request");
    Broken::Kernel
}

/// The time since the machine's boot, including suspend. Counting that only makes changes wait earlier.
pub(crate) fn since_boot() -> Duration {
    Duration::from_nanos(clock::now().as_nanos())
}

#[cfg(test)]
#[path = "link_tests.rs"]
mod tests;
