//! Which voter a read goes to, and when a second one is asked. This is only about speed: [`super::read`] decides which
//! voters are candidates (rule R0), and any of them gives a correct answer.

use super::{Links, Segment, Voter};
use crate::{Distance, Timing};
use quoin_types::{Moment, ReplicaId, mark};
use quoin_wire::NodeTimes;
use std::time::Duration;

/// Reads do not move to another voter that is faster by less than this.
const SLOWER_MIN: Duration = Duration::from_millis(1);
/// A voter that takes this many times as long as is usual, or as another one does, is not merely busy.
const MUCH_SLOWER: u32 = 4;
/// A voter that answers sooner reads from its cache, or from a disk that has time to spare.
const SPREAD_LATENCY_MIN: Duration = Duration::from_millis(1);
/// With fewer reads in flight, no disk has a queue worth sharing.
const SPREAD_READS_MIN: usize = 4;
/// Reads that take less are not worth a longer way. A cloud disk without a queue needs about half of it.
const NEAR_WAIT_MAX: Duration = Duration::from_millis(2);
/// A near voter keeps its reads if it is slow only for this long, as happens on any busy machine.
const HICCUP_MAX: Duration = Duration::from_millis(300);

impl Voter {
    /// A read has taken this long.
    pub(super) fn measured(&mut self, latency: Duration, now: Moment, timing: &Timing) {
        let has_recovered = latency < self.latency && self.is_outdated(now, timing);
        self.latency = if has_recovered { latency } else { (self.latency * 7 + latency) / 8 };
        self.measured_at = now;
        self.slow_since = (self.latency >= NEAR_WAIT_MAX).then(|| self.slow_since.unwrap_or(now));
    }

    /// It has delivered data, even if nobody waits for that any more.
    pub(super) fn delivered(&mut self, times: Option<NodeTimes>, now: Moment) {
        let waited = Duration::from_micros(times.unwrap_or_default().disk_us.into());
        // A node also reports the time of its batch, which is long on a busy machine. A queue at the disk differs in that
        // it lasts, and explains most of the latency.
        let waited = if waited * 3 >= self.latency * 2 { waited } else { Duration::ZERO };
        self.disk_wait = (self.disk_wait * 255 + waited.min(NEAR_WAIT_MAX * MUCH_SLOWER)) / 256;
        self.delivered_at = now;
    }

    /// Only reads can show that a voter has recovered, so what they have shown is forgiven after a while.
    fn is_outdated(&self, now: Moment, timing: &Timing) -> bool {
        now.since(self.measured_at) > timing.unanswered_max
    }

    fn has_disk_queue(&self, now: Moment, timing: &Timing) -> bool {
        self.disk_wait >= NEAR_WAIT_MAX && !self.is_outdated(now, timing)
    }

    /// Whether it has been slow for some time, has been silent since another voter overtook it, or lags with writes.
    fn struggles(&self, now: Moment, timing: &Timing) -> bool {
        let stays_slow = self.slow_since.is_some_and(|since| self.measured_at.since(since) >= HICCUP_MAX);
        let is_silent = self.measured_at > self.delivered_at;
        ((stays_slow || is_silent) && !self.is_outdated(now, timing))
            || self.expected_latency(now) >= self.latency + NEAR_WAIT_MAX
    }
}

impl Segment {
    /// Voters whose disks work come first, and of those the nearest, since traffic to others is slower and may cost
    /// money. One that struggles comes last if a voter further away is clearly faster.
    fn class<'a>(
        &self,
        voter: &Voter,
        candidates: &(impl Iterator<Item = &'a Voter> + Clone),
        now: Moment,
    ) -> (bool, bool, Distance) {
        let is_better = |other: &Voter| {
            other.distance > voter.distance
                && other.disk_fault.is_none()
                && voter.expected_latency(now) > other.expected_latency(now) * 2 + SLOWER_MIN
        };
        let gives_way = voter.struggles(now, &self.config.timing) && candidates.clone().any(is_better);
        if gives_way {
            mark!("read.near_voter_gives_way");
        }
        (voter.disk_fault.is_some(), gives_way, voter.distance)
    }

    /// The segment stays with one voter unless that is clearly slower than another, because reads to the same voter
    /// travel in batches.
    pub(super) fn usual_voter<'a>(
        &self,
        candidates: &(impl Iterator<Item = &'a Voter> + Clone),
        now: Moment,
    ) -> Option<&'a Voter> {
        let class = |voter: &Voter| self.class(voter, candidates, now);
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
    /// Those further away only help while all nearer disks have queues.
    pub(super) fn voter_of_stripe<'a>(
        &self,
        candidates: &(impl Iterator<Item = &'a Voter> + Clone),
        usual: &'a Voter,
        offset: u64,
        now: Moment,
    ) -> &'a Voter {
        let timing = &self.config.timing;
        let keeps_up = |voter: &Voter| {
            let forgiven = if voter.is_outdated(now, timing) { voter.latency } else { Duration::ZERO };
            voter.expected_latency(now) - forgiven <= usual.expected_latency(now) * MUCH_SLOWER
        };
        let peers =
            candidates.clone().filter(|voter| voter.disk_fault.is_some() == usual.disk_fault.is_some());
        let idle = peers
            .clone()
            .filter(|voter| voter.distance >= usual.distance && !voter.has_disk_queue(now, timing));
        let reach = idle.map(|voter| voter.distance).min().unwrap_or(Distance::OtherZone);
        let peers = peers.filter(|voter| voter.distance <= reach);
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
    pub(super) fn is_read_late(
        &self,
        asked: ReplicaId,
        sent_at: Moment,
        now: Moment,
        links: &dyn Links,
    ) -> bool {
        let (timing, waited) = (self.config.timing, now.since(sent_at));
        let Some(voter) = self.voter(asked).map(|index| &self.voters[index]) else { return true };
        let patience = (voter.latency * MUCH_SLOWER).clamp(timing.hedge_min, timing.hedge_max);
        let queue_time = links.flow(voter.config.node).map_or(Duration::ZERO, |flow| flow.queue_time(now));
        if waited < patience + queue_time {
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
