//! Reads a volume through a gateway, to find out whether that works. It needs neither root nor the kernel's client.

use crate::Error;
use crate::upstream::{Upstream, fill};
use quoin_nbd::client::{ReadEnd, Reads};
use std::io;

/// A connection to a volume. The volume has a client for as long as this exists.
#[derive(Debug)]
pub struct Probe {
    upstream: Upstream,
    reads: Reads,
}

impl Probe {
    /// Opens a volume at a gateway, which is `host:port` or `unix:///path`.
    ///
    /// # Errors
    ///
    /// The gateway does not answer, or refuses.
    pub async fn open(gateway: &str, volume: &str) -> Result<Self, Error> {
        // With a name, this connection and those of a disk on the same machine would replace each other.
        let upstream = Upstream::open(gateway, volume, None).await?;
        Ok(Self { upstream, reads: Reads::default() })
    }

    /// Adds a read, which [`Probe::next`] sends. The caller limits how many are in flight.
    pub fn submit(&mut self, offset: u64, length: u32) {
        self.upstream.unsent.push_payload(self.reads.begin(offset, length));
    }

    /// How many reads are unanswered.
    pub fn in_flight(&self) -> usize {
        self.reads.in_flight()
    }

    /// Waits until any read has ended.
    ///
    /// # Errors
    ///
    /// The connection is broken.
    pub async fn next(&mut self) -> io::Result<ReadEnd> {
        let Upstream { stream, input, unsent, .. } = &mut self.upstream;
        unsent.send_all(stream).await?;
        loop {
            match self.reads.take_reply(input).map_err(io::Error::other)? {
                Some(end) => return Ok(end),
                None => fill(stream, input, 0).await?,
            }
        }
    }
}
