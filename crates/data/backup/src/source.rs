//! What a backup job asks about the snapshot that it backs up.

use crate::calls::{Caller, Calls, Reply};
use crate::error::Error;
use crate::format::manifest::Basis;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use quoin_types::block::BlockRun;
use quoin_wire::Point;
use std::ops::Range;

/// A call to the snapshot. Ranges are bytes of the volume: one or more whole blocks, within its size. A failure is a text
/// for people, and ends the job.
#[derive(Debug)]
pub enum SourceCall {
    /// Tell what has changed. A job asks one such question at a time.
    Changes {
        /// Within one segment.
        range: Range<u64>,
        /// What to compare with. If there is nothing, or the comparison is impossible, report no block as `Unchanged`.
        /// That costs reading, but no upload.
        since: Option<Basis>,
        /// Takes the changes.
        reply: Reply<Result<Changes, String>>,
    },
    /// Read data.
    Read {
        /// At most 1 MiB. The ranges of the reads in flight do not overlap.
        range: Range<u64>,
        /// Takes all the data, in any number of parts.
        reply: Reply<Result<Vec<Bytes>, String>>,
    },
}

/// The answer to [`SourceCall::Changes`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Changes {
    /// The blocks from the start of the range on, at least one: `Data`, `Zero` or `Hole`, unless they are `Unchanged`.
    pub runs: Vec<BlockRun>,
    /// The snapshot's own point in this segment, if it is known. The next job gets it back in its [`Basis`].
    pub point: Option<Point>,
}

/// The way to a snapshot.
#[derive(Debug)]
pub struct Source(Caller<SourceCall>);

impl Source {
    /// A source, and the calls to it.
    pub fn new() -> (Self, Calls<SourceCall>) {
        let (caller, calls) = Caller::new();
        (Self(caller), calls)
    }

    pub(crate) async fn changes(&self, range: Range<u64>, since: Option<Basis>) -> Result<Changes, Error> {
        answered(self.0.call(|reply| SourceCall::Changes { range, since, reply }).await.ok())
    }

    /// Begins the read at once.
    pub(crate) fn read(&self, range: Range<u64>) -> BoxFuture<'static, Result<Vec<u8>, Error>> {
        let length = range.end - range.start;
        let answer = self.0.call(|reply| SourceCall::Read { range, reply });
        Box::pin(async move {
            let data = answered(answer.await.ok())?.concat();
            match data.len() as u64 == length {
                true => Ok(data),
                false => Err(Error::Source(format!("a read of {length} bytes has returned {}", data.len()))),
            }
        })
    }
}

fn answered<T>(answer: Option<Result<T, String>>) -> Result<T, Error> {
    answer.unwrap_or_else(|| Err("no answer".to_owned())).map_err(Error::Source)
}
