//! Small reads that go directly to a fast disk.
//!
//! Waking a thread for a read, and being woken by it, costs more than the read itself. So while there are few, the node's
//! own thread submits and reaps them. When there are many, those of each turn go to a reading thread together.

use super::Shell;
use quoin_disk::{IfBusy, Queue, Queueing};
use quoin_storage_node::node::{DirectReads, ReadJob};
use std::cell::{Cell, RefCell};
use std::io;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::Notify;

/// With more reads in flight, new ones go to the reading threads. Submitting can block if the device's queue is full, so
/// this must be less than that holds.
const DEPTH: usize = 32;

#[derive(Default)]
pub(super) struct QueuedReads {
    /// Those of this turn.
    new: RefCell<Vec<ReadJob>>,
    has_new: Notify,
    submitted: Cell<usize>,
}

impl QueuedReads {
    pub(super) fn push(&self, job: ReadJob) {
        let mut new = self.new.borrow_mut();
        if new.is_empty() {
            self.has_new.notify_one();
        }
        new.push(job);
    }

    /// How many the node's own thread has.
    pub(super) fn count(&self) -> usize {
        self.new.borrow().len() + self.submitted.get()
    }
}

/// Starts the reads after the tasks that were ready have run, and passes them to the node as they end.
pub(super) async fn run(shell: Rc<Shell>, queueing: Queueing) {
    if queueing == Queueing::Unsupported {
        return;
    }
    let reads = &shell.queued_reads;
    set_mode(&shell, DirectReads::WhenCold);
    // A process with a queue takes longer to end, so there is none until it is needed.
    reads.has_new.notified().await;
    let (mut queue, signal) = match open(queueing) {
        Ok(opened) => opened,
        Err(error) => {
            tracing::warn!(%error, "Linux AIO is not available, so cold reads are slower; check `fs.aio-max-nr` and the seccomp profile");
            set_mode(&shell, DirectReads::Never);
            return deliver(&shell, reads.new.take());
        }
    };
    let mut is_signalled = false;
    loop {
        let load = shell.threads.awaited();
        let is_busy = reads.count() + load.requests - load.changes > DEPTH;
        let new = reads.new.take();
        if is_busy {
            shell.threads.read_queued(new);
        } else {
            new.into_iter().for_each(|job| job.add_to(&mut queue));
            queue.submit();
        }
        let ended = if is_signalled || queue.has_ended() { ReadJob::reap(&mut queue, 0) } else { Vec::new() };
        reads.submitted.set(queue.len());
        deliver(&shell, ended);
        is_signalled = tokio::select! {
            biased;
            ready = signal.readable() => {
                // This fails only when the runtime ends.
                let Ok(mut ready) = ready else { return };
                // Every signal is a new edge, so the counter need not be read.
                ready.clear_ready();
                true
            }
            () = reads.has_new.notified() => false,
        };
    }
}

#[expect(deprecated, reason = "its replacement is unsafe, and this descriptor is owned")]
fn open(queueing: Queueing) -> io::Result<(Queue<ReadJob>, AsyncFd<Arc<OwnedFd>>)> {
    let mut queue = Queue::new(queueing, DEPTH, IfBusy::Refuse)?;
    let signal = AsyncFd::with_interest(queue.signal()?, Interest::READABLE)?;
    Ok((queue, signal))
}

fn set_mode(shell: &Shell, mode: DirectReads) {
    if let Some(node) = shell.node.borrow_mut().as_mut() {
        node.set_direct_reads(mode);
    }
}

fn deliver(shell: &Shell, jobs: Vec<ReadJob>) {
    if !jobs.is_empty() {
        shell.event(|node, now| jobs.into_iter().try_for_each(|job| node.on_read_done(job, now)));
    }
}
