//! A thread that reads and verifies data: one job with blocking calls, or batches of them through its own queue.

use super::io_threads::Done;
use super::jobs::JobsOut;
use quoin_disk::{IfBusy, Queue, Queueing};
use quoin_storage_node::node::ReadJob;
use tokio::sync::mpsc::UnboundedSender;

/// The most reads in a batch. More are shared among the threads.
pub(super) const BATCH_READS_MAX: usize = 32;
const DEPTH: usize = 2 * BATCH_READS_MAX;

pub(super) enum Reads {
    Blocking(Box<ReadJob>),
    Queued(Vec<ReadJob>),
}

/// Works until the node has ended, and then returns `None`.
pub(super) fn run(jobs: &JobsOut<Reads>, done: &UnboundedSender<Done>, queueing: Queueing) -> Option<()> {
    let mut opened = None;
    loop {
        match jobs.pop()? {
            Reads::Blocking(mut job) => {
                job.run();
                done.send(Done::Read(job)).ok()?;
            }
            Reads::Queued(batch) => match opened.get_or_insert_with(|| open(queueing)) {
                Some(queue) => run_queue(queue, batch, jobs, done)?,
                None => done.send(Done::Reads(batch)).ok()?,
            },
        }
    }
}

fn open(queueing: Queueing) -> Option<Queue<ReadJob>> {
    Queue::new(queueing, DEPTH, IfBusy::Wait)
        .inspect_err(|error| tracing::warn!(%error, "a reading thread gets no queue; check `fs.aio-max-nr`"))
        .ok()
}

/// Reads this batch, and those that come before it has ended.
fn run_queue(
    queue: &mut Queue<ReadJob>,
    first: Vec<ReadJob>,
    jobs: &JobsOut<Reads>,
    done: &UnboundedSender<Done>,
) -> Option<()> {
    first.into_iter().for_each(|job| job.add_to(queue));
    while !queue.is_empty() {
        let room = queue.room();
        match jobs.pop_if(|next| matches!(next, Reads::Queued(batch) if batch.len() <= room)) {
            Some(Reads::Queued(batch)) => batch.into_iter().for_each(|job| job.add_to(queue)),
            // Waiting for more than one would let a read that hangs hold up others.
            _ => done.send(Done::Reads(ReadJob::reap(queue, 1))).ok()?,
        }
    }
    Some(())
}
