//! How a backup job gets its snapshot from a [`Reader`](quoin_replication::reader::Reader). It does not run that reader.

use bytes::Bytes;
use quoin_backup::{Changes, Description, Error, Reply, SourceCall, Subject};
use quoin_replication::reader::{Answer, Location, Request};
use quoin_types::WrappedKey;
use std::collections::BTreeMap;

/// What a job is told about a snapshot that the managers have located. `history` is any text that changes whenever the
/// ids of snapshots may have been used again.
///
/// # Errors
/// The location is empty.
pub fn subject(
    location: &Location,
    data_key: Option<&WrappedKey>,
    history: String,
    mut about: Description,
) -> Result<Subject, Error> {
    about.volume.data_key = data_key.map(Into::into);
    let Some((own, sources)) = location.levels.split_first() else {
        return Err(Error::Source("its location is not known".to_owned()));
    };
    // `--forget-source` changes what inherited extents read as, but not their versions. It does change the sources.
    let lineage = sources.iter().fold(history, |lineage, source| format!("{lineage}/{}", source.snapshot));
    Ok(Subject {
        snapshot: own.snapshot,
        size_bytes: own.size_bytes,
        segment_bytes: own.segment_bytes,
        lineage,
        about,
    })
}

/// The calls of one job that wait for its reader. Dropping this fails them.
#[derive(Default, Debug)]
pub struct Feed {
    /// By their offsets.
    reads: BTreeMap<u64, Reply<Result<Vec<Bytes>, String>>>,
    question: Option<Reply<Result<Changes, String>>>,
}

impl Feed {
    /// Takes a call, and returns the request to submit for it.
    pub fn on_call(&mut self, call: SourceCall) -> Request {
        match call {
            SourceCall::Read { range, reply } => {
                self.reads.insert(range.start, reply);
                Request::Read { offset: range.start, length: range.end - range.start }
            }
            SourceCall::Changes { range, since, reply } => {
                self.question = Some(reply);
                let (offset, since) = (range.start, since.and_then(|since| since.point));
                Request::Changes { offset, length: range.end - offset, since }
            }
        }
    }

    /// The reader has answered the request with this offset.
    pub fn on_answer(&mut self, offset: u64, answer: Answer) {
        match answer {
            Answer::Read(data) => {
                if let Some(reply) = self.reads.remove(&offset) {
                    reply.send(Ok(data));
                }
            }
            Answer::Changes { runs, point } => {
                if let Some(reply) = self.question.take() {
                    reply.send(Ok(Changes { runs, point }));
                }
            }
            Answer::Status(_) => unreachable!("that was not asked"),
        }
    }

    /// Whether any call waits for an answer.
    pub fn is_waiting(&self) -> bool {
        self.question.is_some() || !self.reads.is_empty()
    }
}
