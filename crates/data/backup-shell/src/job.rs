//! Runs a backup job, and answers its questions from the storage nodes.

use quoin_backup::{
    Calls, Description, Error, Order, Outcome, Progress, Repository, Source, SourceCall, Tuning,
};
use quoin_mover::{Feed, subject};
use quoin_reader_shell::{Error as ReadError, Found, Snapshot};
use quoin_rpc::Managers;
use std::time::Duration;

/// An attempt to back up a snapshot.
#[derive(Clone, Debug)]
pub struct Job {
    /// Its series and number.
    pub order: Order,
    /// A snapshot of the series' volume. It must be held until the job has ended.
    pub snapshot: Found,
    /// Any text that changes whenever the cluster's ids of snapshots may have been used again.
    pub history: String,
    /// What to record about the backup. The data key is taken from the snapshot, whose data is useless without it.
    pub about: Description,
    /// The limits of its memory.
    pub tuning: Tuning,
    /// How long to wait while no copy of the snapshot answers.
    pub patience: Duration,
}

impl Job {
    /// Runs the job. It compresses on the calling thread, so give each job its own.
    ///
    /// # Errors
    /// Those of [`quoin_backup::back_up`].
    pub async fn run(
        self,
        repository: &Repository,
        managers: Managers,
        progress: &Progress,
    ) -> Result<Outcome, Error> {
        let Self { order, snapshot: found, history, about, tuning, patience } = self;
        let subject = subject(&found.location, found.wrapped_key.as_ref(), history, about)?;
        let (source, calls) = Source::new();
        tokio::select! {
            outcome = quoin_backup::back_up(repository, order, &subject, &source, tuning, progress) => outcome,
            error = answer(calls, Snapshot::open(managers, found, patience)) => Err(match error {
                ReadError::Damaged(offset) => Error::LostBlocks(offset),
                other => Error::Source(other.to_string()),
            }),
        }
    }
}

/// Answers calls until the snapshot fails.
async fn answer(mut calls: Calls<SourceCall>, mut snapshot: Snapshot) -> ReadError {
    let mut feed = Feed::default();
    loop {
        tokio::select! {
            biased;
            Some(call) = calls.next() => snapshot.submit(feed.on_call(call)),
            answer = snapshot.next(), if feed.is_waiting() => match answer {
                Ok((offset, answer)) => feed.on_answer(offset, answer),
                Err(error) => return error,
            },
            else => std::future::pending().await,
        }
    }
}
