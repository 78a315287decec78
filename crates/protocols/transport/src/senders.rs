//! The threads that send large data for all connections of a process. They never wait for a socket, and have no
//! descriptors or timers.

use crate::handover::Handover;
use parking_lot::{Condvar, Mutex};
use std::collections::VecDeque;
use std::sync::{Arc, OnceLock, Weak};
use std::thread;

/// A pool of sending threads. They start when they are first needed, and stay until the process ends. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Senders(Arc<Pool>);

#[derive(Debug, Default)]
struct Pool {
    threads: usize,
    has_threads: OnceLock<bool>,
    /// The connections that wait for a turn. Waiting does not keep them open.
    line: Mutex<VecDeque<Weak<Handover>>>,
    has_work: Condvar,
}

impl Senders {
    /// A pool with a thread for each core, up to `threads_max`. If that makes only one, the process is meant to use one
    /// core, and owners do their own sending.
    pub fn new(threads_max: usize) -> Self {
        let threads = thread::available_parallelism().map_or(1, usize::from).min(threads_max);
        Self::with_threads(if threads > 1 { threads } else { 0 })
    }

    pub(crate) fn with_threads(threads: usize) -> Self {
        Self(Arc::new(Pool { threads, ..Pool::default() }))
    }

    /// Starts the threads, unless that was tried before. Returns whether there are any.
    pub(crate) fn start(&self) -> bool {
        *self.0.has_threads.get_or_init(|| {
            for index in 0..self.0.threads {
                let pool = self.0.clone();
                if let Err(error) =
                    thread::Builder::new().name(format!("sender-{index}")).spawn(move || pool.work())
                {
                    tracing::warn!(%error, "cannot start a thread for sending large data");
                    return index > 0;
                }
            }
            self.0.threads > 0
        })
    }

    pub(crate) fn line_up(&self, handover: &Arc<Handover>) {
        self.0.line.lock().push_back(Arc::downgrade(handover));
        self.0.has_work.notify_one();
    }
}

impl Pool {
    fn work(&self) {
        let mut unfinished = None;
        loop {
            let next = self.next(unfinished);
            unfinished = next.upgrade().is_some_and(|handover| handover.take_turn()).then_some(next);
        }
    }

    /// Puts the last connection at the end of the line if it has more to send, and waits for the first.
    fn next(&self, unfinished: Option<Weak<Handover>>) -> Weak<Handover> {
        let mut line = self.line.lock();
        line.extend(unfinished);
        loop {
            if let Some(next) = line.pop_front() {
                return next;
            }
            self.has_work.wait(&mut line);
        }
    }
}
