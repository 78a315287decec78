//! Passes the writing of one connection from its owner to the [`Senders`], and back.
//!
//! Only one thread writes at a time. Once the owner has handed a long queue over, all that it flushes goes behind that,
//! until the senders have sent everything. Meanwhile the connection is in exactly one place: in the senders' line, in a
//! turn, or parked because its socket is full.

#[cfg(test)]
mod tests;

use crate::tls::Session;
use crate::{Queue, Senders};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::{io, mem};
use tokio::net::TcpStream;
use tokio::sync::Notify;

/// From this length on, sending a queue costs far more than waking a thread.
const HANDOVER_BYTES_MIN: usize = 256 << 10;
/// After this much, a connection lets the others go first.
const TURN_BYTES: usize = 2 << 20;

/// What the owner of a connection shares with the senders. When the owner drops it, no further turn begins.
#[derive(Debug)]
pub(crate) struct Handover {
    senders: Senders,
    socket: Arc<TcpStream>,
    session: Option<Session>,
    /// Never locked during a write.
    state: Mutex<State>,
    /// Whether the senders do the writing. It changes only while `state` is locked, and stays set after a failure.
    is_away: AtomicBool,
    /// Whether it waits for room in the socket. Whoever clears this must see to the next turn.
    is_parked: AtomicBool,
    unsent_bytes: AtomicUsize,
    /// Notified when all is sent, or the socket has failed.
    ended: Notify,
    /// Notified only by a failure, so that success does not wake the owner.
    writer_task: Arc<Notify>,
}

#[derive(Debug, Default)]
struct State {
    /// What the next turn sends.
    waiting: Queue,
    failure: Option<Arc<io::Error>>,
}

impl State {
    fn check(&self) -> io::Result<()> {
        self.failure.as_ref().map_or(Ok(()), |error| Err(io::Error::new(error.kind(), error.clone())))
    }
}

impl Handover {
    pub(crate) fn new(
        senders: Senders,
        socket: Arc<TcpStream>,
        session: Option<Session>,
        writer_task: Arc<Notify>,
    ) -> Self {
        Self {
            senders,
            socket,
            session,
            state: Mutex::default(),
            is_away: AtomicBool::new(false),
            is_parked: AtomicBool::new(false),
            unsent_bytes: AtomicUsize::new(0),
            ended: Notify::new(),
            writer_task,
        }
    }

    /// Takes all of the owner's queue if it is long, or must follow earlier bytes. `Ok(false)`: the owner writes it.
    pub(crate) fn offer(self: &Arc<Self>, queue: &mut Queue) -> io::Result<bool> {
        let pays = queue.len() >= HANDOVER_BYTES_MIN && self.senders.start();
        if !pays && !self.is_away.load(Ordering::Acquire) {
            return Ok(false);
        }
        let mut state = self.state.lock();
        state.check()?;
        // The senders may have finished just now.
        let was_away = self.is_away.load(Ordering::Acquire);
        if !pays && !was_away {
            return Ok(false);
        }
        self.is_away.store(true, Ordering::Release);
        self.unsent_bytes.fetch_add(queue.len(), Ordering::Relaxed);
        state.waiting.take_from(queue);
        drop(state);
        if !was_away {
            self.senders.line_up(self);
        }
        Ok(true)
    }

    pub(crate) fn unsent_bytes(&self) -> usize {
        self.unsent_bytes.load(Ordering::Relaxed)
    }

    /// Fails if a sender's write has failed.
    pub(crate) fn check(&self) -> io::Result<()> {
        self.state.lock().check()
    }

    /// Waits until the kernel has all that was handed over.
    pub(crate) async fn until_sent(&self) -> io::Result<()> {
        loop {
            let ended = self.ended.notified();
            self.check()?;
            if !self.is_away.load(Ordering::Acquire) {
                return Ok(());
            }
            ended.await;
        }
    }

    /// Sends some, on a sender's thread. Returns whether it is ready for another turn.
    pub(crate) fn take_turn(self: &Arc<Self>) -> bool {
        self.try_turn().unwrap_or_else(|error| {
            self.state.lock().failure = Some(Arc::new(error));
            self.ended.notify_waiters();
            self.writer_task.notify_one();
            false
        })
    }

    fn try_turn(self: &Arc<Self>) -> io::Result<bool> {
        let mut queue = mem::take(&mut self.state.lock().waiting);
        let is_sent = self.write(&mut queue)?;
        let mut state = self.state.lock();
        queue.take_from(&mut state.waiting);
        state.waiting = queue;
        if is_sent && state.waiting.is_empty() {
            self.is_away.store(false, Ordering::Release);
            drop(state);
            self.ended.notify_waiters();
            return Ok(false);
        }
        drop(state);
        if is_sent { Ok(true) } else { self.park_if_full() }
    }

    /// Writes until the socket is full or the turn is over. `Ok(true)`: nothing is left, not even in the TLS session.
    fn write(&self, queue: &mut Queue) -> io::Result<bool> {
        let mut turn_bytes = 0;
        let emptied = queue.write_to(|slices| {
            if turn_bytes >= TURN_BYTES {
                return Err(io::ErrorKind::WouldBlock.into());
            }
            let written = match &self.session {
                Some(session) => session.write(&self.socket, slices)?,
                None => self.socket.try_write_vectored(slices)?,
            };
            turn_bytes += written;
            self.unsent_bytes.fetch_sub(written, Ordering::Relaxed);
            Ok(written)
        })?;
        match &self.session {
            Some(session) if emptied => session.flush(&self.socket),
            _ => Ok(emptied),
        }
    }

    /// `Ok(true)`: the socket has room. Otherwise the owner's runtime, which watches it anyway, lines it up again.
    fn park_if_full(self: &Arc<Self>) -> io::Result<bool> {
        let waker = Waker::from(Arc::new(Unpark(Arc::downgrade(self))));
        self.is_parked.store(true, Ordering::Release);
        match self.socket.poll_write_ready(&mut Context::from_waker(&waker)) {
            Poll::Ready(ready) if self.unpark() => ready.map(|()| true),
            _ => Ok(false),
        }
    }

    fn unpark(&self) -> bool {
        self.is_parked.swap(false, Ordering::AcqRel)
    }
}

/// The socket keeps this waker, so a strong reference would keep the connection to a hung peer open.
struct Unpark(Weak<Handover>);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        if let Some(handover) = self.0.upgrade()
            && handover.unpark()
        {
            handover.senders.line_up(&handover);
        }
    }
}
