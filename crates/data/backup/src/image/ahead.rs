//! Decides what to read ahead. A read that is near an earlier one continues its stream, and the longer a stream is, the
//! further it looks ahead. So a fill soon gets large requests, and a client's scattered reads fetch nothing in vain.

use std::collections::VecDeque;
use std::ops::Range;

/// What is read ahead at once. It is also how far apart the reads of a stream may be, since they overtake each other and
/// skip holes.
const CHUNK_BYTES: u64 = 4 << 20;
/// A stream looks ahead this many times as far as it has read.
const GROWTH: u64 = 4;
const STREAMS_MAX: usize = 8;

#[derive(Default)]
struct Stream {
    end: u64,
    read_bytes: u64,
    /// Everything before this has been asked for.
    asked_to: u64,
}

pub(super) struct Streams {
    ahead_bytes_max: u64,
    /// The one that was used last is at the back.
    streams: VecDeque<Stream>,
}

impl Streams {
    pub(super) fn new(ahead_bytes_max: u64) -> Self {
        Self { ahead_bytes_max, streams: VecDeque::new() }
    }

    /// Notes a read, and passes what should follow it to `ask`. If that returns `false`, the next read tries again.
    pub(super) fn after(&mut self, read: &Range<u64>, mut ask: impl FnMut(Range<u64>) -> bool) {
        let near = self.streams.iter().position(|stream| stream.end.abs_diff(read.start) <= CHUNK_BYTES);
        let mut stream = near.and_then(|at| self.streams.remove(at)).unwrap_or_default();
        // The streams share the cache, and would otherwise push each other's pieces out of it.
        let sharing = 1 + self.streams.iter().filter(|other| other.read_bytes >= CHUNK_BYTES).count() as u64;
        let ahead_bytes = (stream.read_bytes * GROWTH).min(self.ahead_bytes_max / sharing);
        stream.asked_to = stream.asked_to.max(read.end);
        loop {
            let end = (stream.asked_to + 1).next_multiple_of(CHUNK_BYTES);
            if ahead_bytes < CHUNK_BYTES || end > read.end + ahead_bytes || !ask(stream.asked_to..end) {
                break;
            }
            stream.asked_to = end;
        }
        (stream.end, stream.read_bytes) = (read.end, stream.read_bytes + (read.end - read.start));
        if self.streams.len() == STREAMS_MAX {
            self.streams.pop_front();
        }
        self.streams.push_back(stream);
    }
}
