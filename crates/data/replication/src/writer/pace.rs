//! Keeps a segment's writes at the pace of the links to its voters (rules O1 and O2). [`crate::flow`] measures those.
//!
//! A write waits for its seq here, because until then it can be withdrawn, and no copy can fall behind by it.

use super::{Links, Segment, Voter};
use crate::flow::Traffic;
use quoin_types::limits::{READ_BYTES_MAX, WRITE_BYTES_MAX};
use quoin_types::{EXTENT_BYTES, Moment, ReplicaId, joint, mark};

/// A voter that is waited for is sent this many times as much as clients may write meanwhile, so that it catches up.
const CATCH_UP_FACTOR: usize = 2;

impl Segment {
    /// The size into which to cut writes, for the links of the fastest majority.
    pub fn write_piece_bytes(&self, links: &dyn Links) -> u64 {
        let piece = |voter: &Voter| {
            links.flow(voter.config.node).map_or(WRITE_BYTES_MAX, |flow| flow.piece_bytes(Traffic::Writes))
        };
        joint::position(&self.voters, Voter::role, piece).max(EXTENT_BYTES)
    }

    /// The same for reads, and the link that they usually take.
    pub fn read_piece_bytes(&self, links: &dyn Links) -> u64 {
        let is_usual = |replica: ReplicaId| self.usual_reader == Some(replica);
        let usual = self.voters.iter().min_by_key(|voter| (!is_usual(voter.config.replica), voter.distance));
        let flow = usual.and_then(|voter| links.flow(voter.config.node));
        flow.map_or(READ_BYTES_MAX, |flow| flow.piece_bytes(Traffic::Reads))
    }

    /// Whether the next write must wait, because the links are busy with earlier ones.
    pub(super) fn waits_for_links(&self, now: Moment, links: &dyn Links) -> bool {
        if self.voters.iter().filter_map(Voter::stream).all(|stream| stream.sent() == self.log.last()) {
            return false;
        }
        let backed_up = |voter: &Voter| {
            let (stream, flow) = voter.stream().zip(links.flow(voter.config.node))?;
            let unsent_bytes = self.log.bytes_after(stream.sent()) as u64;
            (unsent_bytes >= flow.piece_bytes(Traffic::Writes) && stream.starved_since.is_none())
                .then_some((stream.owed_bytes, flow.is_moving(now)))
        };
        if !self.is_majority(|voter| voter.is_live() && backed_up(voter).is_none()) {
            return true;
        }
        let is_awaited = |voter: &Voter| {
            matches!(backed_up(voter), Some((1.., true))) && self.shares_bottleneck(voter, now, links)
        };
        let waits = self.voters.iter().any(is_awaited);
        if waits {
            mark!("flow.write_waits_for_the_last_copy");
        }
        waits
    }

    /// A write of this size has got its seq.
    pub(super) fn owe_lagging_voters(&mut self, bytes: usize) {
        for stream in self.voters.iter_mut().filter_map(Voter::stream_mut) {
            stream.owed_bytes = CATCH_UP_FACTOR * bytes;
        }
    }

    /// O2: whether a voter lags only because the network is full. Then the others have taken its share, and waiting for it
    /// costs clients little. If a majority outruns it, it is slow by itself.
    pub(super) fn shares_bottleneck(&self, voter: &Voter, now: Moment, links: &dyn Links) -> bool {
        let Some(own) = links.flow(voter.config.node).filter(|flow| flow.is_full(now)) else { return false };
        let outruns = |other: &Voter| {
            other.is_live() && links.flow(other.config.node).is_none_or(|flow| flow.outruns(own, now))
        };
        !self.is_majority(outruns)
    }
}
