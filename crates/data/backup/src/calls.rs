//! How operations ask for I/O, and how an event loop runs them without a runtime.

use futures_channel::{mpsc, oneshot};
use futures_util::future::LocalBoxFuture;
use futures_util::{FutureExt, StreamExt};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

/// The calls that operations have made, in order. They may be carried out and answered in any order.
#[derive(Debug)]
pub struct Calls<C>(mpsc::UnboundedReceiver<C>);

impl<C> Calls<C> {
    /// The next call, if there is one.
    pub fn take(&mut self) -> Option<C> {
        self.0.next().now_or_never().flatten()
    }

    /// Waits for the next call. `None` when no more can come. It loses nothing if it is cancelled.
    pub async fn next(&mut self) -> Option<C> {
        self.0.next().await
    }
}

/// Where the answer to a call goes. Dropping it fails the call.
#[derive(Debug)]
pub struct Reply<T>(oneshot::Sender<T>);

impl<T> Reply<T> {
    /// Answers the call.
    pub fn send(self, answer: T) {
        // The operation may have ended meanwhile.
        let _ = self.0.send(answer);
    }

    /// Whether anybody still waits for the answer. If not, the call need not be carried out.
    pub fn is_wanted(&self) -> bool {
        !self.0.is_canceled()
    }
}

/// The side of the queue that operations have. It is unbounded, because each operation limits its own calls.
#[derive(Debug)]
pub(crate) struct Caller<C>(mpsc::UnboundedSender<C>);

impl<C> Clone for Caller<C> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<C> Caller<C> {
    pub(crate) fn new() -> (Self, Calls<C>) {
        let (sender, receiver) = mpsc::unbounded();
        (Self(sender), Calls(receiver))
    }

    /// Makes the call at once, not when its answer is first awaited. So several calls overlap without a task for each.
    pub(crate) fn call<T>(&self, make: impl FnOnce(Reply<T>) -> C) -> oneshot::Receiver<T> {
        let (reply, answer) = oneshot::channel();
        // If nobody takes calls any more, this drops the reply, which fails the call.
        let _ = self.0.unbounded_send(make(Reply(reply)));
        answer
    }
}

/// An operation, for an event loop. Call [`poll`](Self::poll) at first and after each batch of answers, and then take
/// the new [`Calls`]. The same answers in the same order lead to the same calls.
pub struct Task<'a, T> {
    operation: LocalBoxFuture<'a, T>,
    is_woken: Arc<Flag>,
}

struct Flag(AtomicBool);

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Release);
    }
}

impl<'a, T> Task<'a, T> {
    /// Wraps an operation of this crate, or several that follow each other.
    pub fn new(operation: impl Future<Output = T> + 'a) -> Self {
        Self { operation: operation.boxed_local(), is_woken: Arc::new(Flag(AtomicBool::new(true))) }
    }

    /// Goes on as far as the answers allow. Returns the result once; do not call it again after that.
    pub fn poll(&mut self) -> Option<T> {
        let waker = Waker::from(self.is_woken.clone());
        while self.is_woken.0.swap(false, Ordering::Acquire) {
            if let Poll::Ready(result) = self.operation.poll_unpin(&mut Context::from_waker(&waker)) {
                return Some(result);
            }
        }
        None
    }
}
