//! Runs a backup job, and answers its questions from the storage nodes.

use bytes::Bytes;
use quoin_backup::{
    Calls, Changes, Description, Error, Order, Outcome, Progress, Reply, Repository, Source, SourceCall,
    Subject, Tuning,
};
use quoin_reader_shell::{Answer, Error as ReadError, Found, Request, Snapshot};
use quoin_rpc::Managers;
use std::collections::BTreeMap;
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
        let Self { order, snapshot: found, history, mut about, tuning, patience } = self;
        about.volume.data_key = found.wrapped_key.as_ref().map(Into::into);
        let Some((own, sources)) = found.location.levels.split_first() else {
            return Err(Error::Source("its location is not known".to_owned()));
        };
        // `--forget-source` changes what inherited extents read as, but not their versions. It does change the sources.
        let lineage =
            sources.iter().fold(history, |lineage, source| format!("{lineage}/{}", source.snapshot));
        let subject = Subject {
            snapshot: own.snapshot,
            size_bytes: own.size_bytes,
            segment_bytes: own.segment_bytes,
            lineage,
            about,
        };
        let (source, calls) = Source::new();
        tokio::select! {
            outcome = quoin_backup::back_up(repository, order, &subject, &source, tuning, progress) => outcome,
            error = answer(calls, Snapshot::open(managers, found, patience)) => Err(Error::Source(error.to_string())),
        }
    }
}

/// Answers calls until the snapshot fails.
async fn answer(mut calls: Calls<SourceCall>, mut snapshot: Snapshot) -> ReadError {
    let mut reads = BTreeMap::<u64, Reply<Result<Vec<Bytes>, String>>>::new();
    let mut question: Option<Reply<Result<Changes, String>>> = None;
    loop {
        tokio::select! {
            biased;
            Some(call) = calls.next() => match call {
                SourceCall::Read { range, reply } => {
                    snapshot.submit(Request::Read { offset: range.start, length: range.end - range.start });
                    reads.insert(range.start, reply);
                }
                SourceCall::Changes { range, since, reply } => {
                    let (offset, since) = (range.start, since.and_then(|since| since.point));
                    snapshot.submit(Request::Changes { offset, length: range.end - offset, since });
                    question = Some(reply);
                }
            },
            answer = snapshot.next(), if question.is_some() || !reads.is_empty() => match answer {
                Ok((offset, Answer::Read(data))) => {
                    if let Some(reply) = reads.remove(&offset) {
                        reply.send(Ok(data));
                    }
                }
                Ok((_, Answer::Changes { runs, point })) => {
                    if let Some(reply) = question.take() {
                        reply.send(Ok(Changes { runs, point }));
                    }
                }
                Ok((_, Answer::Status(_))) => unreachable!("that was not asked"),
                Err(error) => return error,
            },
            else => std::future::pending().await,
        }
    }
}
