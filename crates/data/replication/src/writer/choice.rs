//! Which voter a read goes to, and when a second one is asked. This is only about speed: [`super::read`] decides which
//! voters are candidates (rule R0), and any of them gives a correct answer.

use super::{Segment, Voter};
use quoin_types::{Moment, ReplicaId, mark};
use std::time::Duration;

/// Reads do not move to another voter that is faster by less than this.
const SLOWER_MIN: Duration = Duration::from_millis(1);
/// A voter that takes this many times as long as is usual, or as another one does, is not merely busy.
const MUCH_SLOWER: u32 = 4;
/// A voter that answers sooner reads from its cache, or from a disk that has time to spare.
const SPREAD_LATENCY_MIN: Duration = Duration::from_millis(1);
/// With fewer reads in flight, no disk has a queue worth sharing.
const SPREAD_READS_MIN: usize = 4;

/// Voters whose disks work come first. Of those, one on this machine does, since traffic to others may cost money.
fn class(voter: &Voter) -> (bool, bool) {
    (voter.disk_fault.is_some(), !voter.local)
}

impl Segment {
    /// The segment stays with one voter unless that is clearly slower than another, because reads to the same voter
    /// travel in batches.
    pub(super) fn usual_voter<'a>(
        &self,
        candidates: &(impl Iterator<Item = &'a Voter> + Clone),
        now: Moment,
    ) -> Option<&'a Voter> {
        let best = candidates.clone().min_by_key(|voter| (class(voter), voter.expected_latency(now)))?;
        let usual = candidates.clone().find(|voter| {
            Some(voter.config.replica) == self.usual_reader
                && class(voter) == class(best)
                && voter.expected_latency(now) <= best.latency * 2 + SLOWER_MIN
        });
        Some(usual.unwrap_or(best))
    }

    /// Whether reads wait for the usual voter's disk, and others could work on some of them meanwhile. A scan whose
    /// reads are close together would only visit one voter after another, and is better served by reading ahead.
    pub(super) fn is_worth_spreading(&self, usual: &Voter, offset: u64) -> bool {
        usual.latency >= SPREAD_LATENCY_MIN
            && self.reads.len() >= SPREAD_READS_MIN
            && self.reads.values().any(|read| read.offset().abs_diff(offset) >= 2 * self.config.stripe_bytes)
    }

    /// Stripes go in turn to the voters that are about as good as the usual one, so that each caches different data.
    /// One that was much slower is tried again after a while, because only reads can show that it has recovered.
    pub(super) fn voter_of_stripe<'a>(
        &self,
        candidates: &(impl Iterator<Item = &'a Voter> + Clone),
        usual: &'a Voter,
        offset: u64,
        now: Moment,
    ) -> &'a Voter {
        let keeps_up = |voter: &Voter| {
            let is_outdated = now.since(voter.measured_at) > self.config.timing.unanswered_max;
            let forgiven = if is_outdated { voter.latency } else { Duration::ZERO };
            voter.expected_latency(now) - forgiven <= usual.expected_latency(now) * MUCH_SLOWER
        };
        let peers = candidates.clone().filter(|voter| class(voter) == class(usual));
        if cfg!(debug_assertions) && !peers.clone().all(keeps_up) {
            mark!("read.slow_voter_gets_no_stripes");
        }
        let mut sharing = peers.filter(|voter| keeps_up(voter));
        let turn = (offset / self.config.stripe_bytes).checked_rem(sharing.clone().count() as u64);
        let voter = turn.and_then(|turn| sharing.nth(turn as usize)).unwrap_or(usual);
        if voter.config.replica != usual.config.replica {
            mark!("read.spread");
        }
        voter
    }

    /// Whether to ask a second voter for a read. If the first keeps delivering and the others are no faster, the read
    /// only waits in a queue, and asking twice would make all queues longer.
    pub(super) fn is_read_late(&self, asked: ReplicaId, sent_at: Moment, now: Moment) -> bool {
        let (timing, waited) = (self.config.timing, now.since(sent_at));
        let Some(voter) = self.voter(asked).map(|index| &self.voters[index]) else { return true };
        let patience = (voter.latency * MUCH_SLOWER).clamp(timing.hedge_min, timing.hedge_max);
        if waited < patience {
            return false;
        }
        let others = self.voters.iter().filter(|other| other.config.replica != asked);
        let others = others.filter(|other| other.is_live() && other.role().votes());
        let Some(fastest) = others.map(|other| other.latency).min() else { return false };
        // On a slow disk, even one large read may take longer than the patience lasts.
        let silence_max = patience.max(fastest.min(voter.latency) * 2);
        let is_late =
            waited >= fastest * MUCH_SLOWER || waited.min(now.since(voter.delivered_at)) >= silence_max;
        if !is_late {
            mark!("read.waits_for_busy_voter");
        }
        is_late
    }
}
