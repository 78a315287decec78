//! Lets a relay poll like the gateway, but only a few of a process at once: a daemon may serve hundreds of disks, and
//! the machine's processors are there for their users.

use quoin_os::clock;
use quoin_service::busy_poll::{BusyPoll, Load};
use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// One relay may poll for so many processors, and at least one.
const PROCESSORS_PER_POLLER: usize = 4;

static POLLERS: LazyLock<Pollers> = LazyLock::new(|| {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    Pollers { count: AtomicUsize::new(0), max: (processors / PROCESSORS_PER_POLLER).max(1) }
});

/// The relays that are polling.
struct Pollers {
    count: AtomicUsize,
    max: usize,
}

/// The polling of one device's thread.
pub(crate) struct Polling {
    busy_poll: BusyPoll,
    pollers: &'static Pollers,
    is_counted: Cell<bool>,
}

impl Polling {
    pub(crate) fn new(window: Duration) -> Self {
        Self::among(&POLLERS, window)
    }

    fn among(pollers: &'static Pollers, window: Duration) -> Self {
        Self { busy_poll: BusyPoll::new(window), pollers, is_counted: Cell::new(false) }
    }

    /// Call this when bytes have arrived.
    pub(crate) fn work_came(&self) {
        if self.is_allowed() {
            self.busy_poll.work_came(clock::now());
        }
    }

    /// Call this when they have been passed on.
    pub(crate) fn work_done(&self, unanswered: impl FnOnce() -> Load) {
        if self.is_allowed() {
            let load = unanswered();
            self.busy_poll.under_way(load);
            self.busy_poll.work_done(load);
        }
    }

    /// Polls whenever that pays and is allowed. Never returns.
    pub(crate) async fn run(&self) {
        let mut run = pin!(self.busy_poll.run());
        poll_fn(|context| {
            let polled = run.as_mut().poll(context);
            self.count(self.busy_poll.is_polling());
            polled
        })
        .await;
    }

    /// If too many begin at the same moment, they hear of no more work, and so stop within their window.
    fn is_allowed(&self) -> bool {
        self.pollers.count.load(Ordering::Relaxed) < self.pollers.max + usize::from(self.is_counted.get())
    }

    fn count(&self, is_polling: bool) {
        let was_polling = self.is_counted.replace(is_polling);
        if is_polling && !was_polling {
            self.pollers.count.fetch_add(1, Ordering::Relaxed);
        } else if was_polling && !is_polling {
            self.pollers.count.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl Drop for Polling {
    fn drop(&mut self) {
        self.count(false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::{Context, Waker};

    fn polls_after_work(polling: &Polling) -> bool {
        polling.work_came();
        polling.work_done(Load::default);
        let run = pin!(polling.run());
        assert!(run.poll(&mut Context::from_waker(Waker::noop())).is_pending());
        polling.busy_poll.is_polling()
    }

    #[tokio::test]
    async fn only_so_many_relays_poll_at_once() {
        static ONE: Pollers = Pollers { count: AtomicUsize::new(0), max: 1 };
        let [first, second] = [(); 2].map(|()| Polling::among(&ONE, Duration::from_secs(3600)));
        assert!(polls_after_work(&first));
        assert!(first.is_allowed());
        assert!(!polls_after_work(&second));
        drop(first);
        assert!(polls_after_work(&second));
    }
}
