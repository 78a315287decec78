//! Arithmetic on measurements. They may come from any member, so nothing here overflows or trusts the length of a list.

use crate::v1::{
    CopyTimes, DiskUser, DiskWork, Measured, RequestKind, Requests, Stage, VolumeFigures, VolumeOrder, Waits,
};
use quoin_types::EXTENT_BYTES;
use std::cmp::Reverse;
use std::time::Duration;

/// How long the leader waits for members to answer a question.
pub const MEMBERS_ANSWER_WITHIN: Duration = Duration::from_secs(3);
/// The number of entries in [`Measured::latencies`]. The last one begins above an hour.
pub const LATENCY_BUCKETS: usize = 112;
/// The most entries in [`DiskWork::users`].
pub const DISK_USERS_MAX: usize = 10;

impl Stage {
    /// All stages, in the order of their numbers.
    pub const ALL: [Self; 11] = [
        Self::Limit,
        Self::Majority,
        Self::Backlog,
        Self::Source,
        Self::Gateway,
        Self::Network,
        Self::HeldBack,
        Self::Disk,
        Self::Journal,
        Self::Sync,
        Self::NotReported,
    ];

    /// Its name in JSON and metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Limit => "limit",
            Self::Majority => "majority",
            Self::Backlog => "backlog",
            Self::Source => "source",
            Self::Gateway => "gateway",
            Self::Network => "network",
            Self::HeldBack => "held_back",
            Self::Disk => "disk",
            Self::Journal => "journal",
            Self::Sync => "sync",
            Self::NotReported => "not_reported",
        }
    }

    /// Its name for people.
    pub fn label(self) -> String {
        self.name().replace('_', " ")
    }

    /// The stage with the most time in a list that is indexed by stages, unless all are zero.
    pub fn largest(stage_us: &[u64]) -> Option<Self> {
        let all = Self::ALL.into_iter().zip(stage_us).filter(|(_, us)| **us > 0);
        all.max_by_key(|(_, us)| **us).map(|(stage, _)| stage)
    }
}

impl RequestKind {
    /// All kinds, in the order of their numbers.
    pub const ALL: [Self; 4] = [Self::Read, Self::Write, Self::Flush, Self::Other];

    /// Its name in JSON and metrics.
    pub const fn name(self) -> &'static str {
        ["read", "write", "flush", "other"][self as usize]
    }

    /// What people call several of them.
    pub const fn plural(self) -> &'static str {
        ["reads", "writes", "flushes", "other requests"][self as usize]
    }
}

/// The entry of [`Measured::latencies`] for a latency.
#[inline]
pub fn latency_bucket(us: u64) -> usize {
    let us = us.clamp(16, u64::from(u32::MAX));
    let octave = us.ilog2();
    ((octave - 4) * 4) as usize + (us >> (octave - 2) & 3) as usize
}

/// The lowest latency that is above an entry.
fn bucket_end_us(bucket: usize) -> u64 {
    (5 + bucket as u64 % 4) << (bucket / 4 + 2)
}

/// The sum of some figures.
pub fn sum(figures: &[u64]) -> u64 {
    figures.iter().copied().fold(0, u64::saturating_add)
}

/// How much of something happens in a second.
pub fn per_second(amount: u64, length_ms: u64) -> u64 {
    (amount.saturating_mul(1000).saturating_add(length_ms / 2)).checked_div(length_ms).unwrap_or(0)
}

fn add(sum: &mut u64, more: u64) {
    *sum = sum.saturating_add(more);
}

fn add_each<T: Default>(sums: &mut Vec<T>, more: &[T], add: impl Fn(&mut T, &T)) {
    sums.resize_with(sums.len().max(more.len()), T::default);
    sums.iter_mut().zip(more).for_each(|(sum, more)| add(sum, more));
}

/// Figures about a period of time.
pub trait Period: prost::Message + Default + Clone {
    /// Adds those of another period, except for its length.
    fn add(&mut self, other: &Self);
    /// Sets the length.
    fn set_length_ms(&mut self, length_ms: u64);
}

impl Requests {
    /// Adds others.
    pub fn add(&mut self, other: &Self) {
        add(&mut self.count, other.count);
        add(&mut self.bytes, other.bytes);
        add_each(&mut self.stage_us, &other.stage_us, |sum, more| add(sum, *more));
    }

    /// The time that they spent in a stage together.
    pub fn us_in(&self, stage: Stage) -> u64 {
        self.stage_us.get(stage as usize).copied().unwrap_or(0)
    }

    /// Their mean time in a stage, unless they spent none there.
    pub fn mean_us_in(&self, stage: Stage) -> Option<u64> {
        Some(self.us_in(stage)).filter(|us| *us > 0)?.checked_div(self.count).map(|us| us.max(1))
    }

    /// Their latencies together.
    pub fn total_us(&self) -> u64 {
        sum(&self.stage_us)
    }

    /// Their mean latency, if there are any.
    pub fn mean_us(&self) -> Option<u64> {
        self.total_us().checked_div(self.count)
    }
}

impl Measured {
    /// The requests of one kind.
    pub fn of(&self, kind: RequestKind) -> Requests {
        self.requests.get(kind as usize).cloned().unwrap_or_default()
    }

    /// Reads, writes and flushes together. The others are left out, because one trim may cover a terabyte.
    pub fn io(&self) -> Requests {
        let mut all = Requests::default();
        self.requests.iter().take(RequestKind::Other as usize).for_each(|some| all.add(some));
        all
    }

    /// The stages in which any request has spent time.
    pub fn stages(&self) -> Vec<Stage> {
        Stage::ALL
            .into_iter()
            .filter(|stage| self.requests.iter().any(|some| some.us_in(*stage) > 0))
            .collect()
    }

    /// How many requests were decided by a copy.
    pub fn decided(&self) -> u64 {
        self.copies.iter().fold(0, |sum, copy| sum.saturating_add(copy.decided))
    }

    /// The latency that 99 % of the reads, writes and flushes stayed below, rounded up by at most a quarter.
    pub fn p99_us(&self) -> Option<u64> {
        let counts = &self.latencies[..self.latencies.len().min(LATENCY_BUCKETS)];
        let (allowed, mut slower) = (sum(counts) / 100, 0);
        let bucket = counts.iter().rposition(|count| {
            add(&mut slower, *count);
            slower > allowed
        });
        bucket.map(bucket_end_us)
    }
}

impl Period for Measured {
    fn add(&mut self, other: &Self) {
        add_each(&mut self.requests, &other.requests, Requests::add);
        add_each(&mut self.latencies, &other.latencies, |sum, more| add(sum, *more));
        add(&mut self.full_us, other.full_us);
        add(&mut self.failed_no_space, other.failed_no_space);
        add(&mut self.failed_damaged, other.failed_damaged);
        for more in &other.copies {
            match self.copies.binary_search_by_key(&more.node, |copy| copy.node) {
                Ok(index) => self.copies[index].add(more),
                Err(index) => self.copies.insert(index, *more),
            }
        }
    }

    fn set_length_ms(&mut self, length_ms: u64) {
        self.length_ms = length_ms;
    }
}

impl CopyTimes {
    /// The stages that a copy has its own figures for.
    pub const STAGES: [Stage; 5] =
        [Stage::Network, Stage::HeldBack, Stage::Disk, Stage::Journal, Stage::Sync];

    fn add(&mut self, other: &Self) {
        add(&mut self.decided, other.decided);
        add(&mut self.decided_us, other.decided_us);
        add(&mut self.answers, other.answers);
        add(&mut self.network_us, other.network_us);
        add(&mut self.held_back_us, other.held_back_us);
        add(&mut self.disk_us, other.disk_us);
        add(&mut self.journal_us, other.journal_us);
        add(&mut self.syncs, other.syncs);
        add(&mut self.sync_us, other.sync_us);
    }

    /// The mean time of its answers in a stage, if any has told it.
    pub fn mean_us(&self, stage: Stage) -> Option<u64> {
        match stage {
            Stage::Network => self.network_us.checked_div(self.answers),
            Stage::HeldBack => self.held_back_us.checked_div(self.answers),
            Stage::Disk => self.disk_us.checked_div(self.answers),
            Stage::Journal => self.journal_us.checked_div(self.answers),
            Stage::Sync => self.sync_us.checked_div(self.syncs),
            _ => None,
        }
    }
}

impl VolumeFigures {
    /// Keeps so many volumes that are first in this order, and sorts them. Those whose requests fail come before all
    /// others, because rates and latencies leave such requests out.
    pub fn keep_leading(all: &mut Vec<Self>, order: VolumeOrder, count: usize) {
        all.sort_by_cached_key(|figures| {
            (figures.failed() == 0, Reverse(figures.rank(order)), figures.volume)
        });
        all.truncate(count);
    }

    fn rank(&self, order: VolumeOrder) -> u64 {
        let recent = self.recent.as_ref();
        let (io, length_ms) = recent.map(|recent| (recent.io(), recent.length_ms)).unwrap_or_default();
        match order {
            // In thousandths, so that one request in ten seconds ranks above none.
            VolumeOrder::Requests => per_second(io.count.saturating_mul(1000), length_ms),
            VolumeOrder::Bytes => per_second(io.bytes, length_ms),
            // A volume whose requests are not answered at all has no latency, and is the slowest.
            VolumeOrder::Latency => io.mean_us().unwrap_or(0).max(self.oldest_ms().saturating_mul(1000)),
        }
    }

    /// How many of its recent requests have failed.
    pub fn failed(&self) -> u64 {
        self.recent.as_ref().map_or(0, |recent| recent.failed_no_space.saturating_add(recent.failed_damaged))
    }

    /// For how long its oldest request has been unanswered.
    pub fn oldest_ms(&self) -> u64 {
        self.unanswered.first().map_or(0, |request| request.age_ms)
    }
}

impl Waits {
    /// Counts a wait.
    #[inline]
    pub fn note(&mut self, us: u64) {
        self.count += 1;
        self.us += us;
    }

    /// The mean wait, if there was any.
    pub fn mean_us(&self) -> Option<u64> {
        self.us.checked_div(self.count)
    }
}

impl DiskUser {
    /// Roughly how many operations of the disk it has needed.
    pub fn load(&self) -> u64 {
        sum(&[self.writes, self.reads, self.write_bytes / EXTENT_BYTES, self.read_bytes / EXTENT_BYTES])
    }

    /// Adds what the same volume has asked at another time, or of another disk.
    pub fn add(&mut self, other: &Self) {
        add(&mut self.writes, other.writes);
        add(&mut self.write_bytes, other.write_bytes);
        add(&mut self.reads, other.reads);
        add(&mut self.read_bytes, other.read_bytes);
    }
}

impl DiskWork {
    /// The stages that a storage node has its own figures for.
    pub const STAGES: [Stage; 4] = [Stage::HeldBack, Stage::Disk, Stage::Journal, Stage::Sync];

    /// The waits in one of those.
    pub fn waits(&self, stage: Stage) -> Waits {
        let waits = match stage {
            Stage::HeldBack => self.held_back,
            Stage::Disk => self.disk,
            Stage::Journal => self.journal,
            Stage::Sync => self.sync,
            _ => None,
        };
        waits.unwrap_or_default()
    }

    /// Adds users, and keeps the busiest.
    pub fn add_users(&mut self, more: impl IntoIterator<Item = DiskUser>) {
        self.users.extend(more);
        self.users.sort_unstable_by_key(|user| user.volume);
        self.users.dedup_by(|next, first| {
            let is_same = next.volume == first.volume;
            if is_same {
                first.add(next);
            }
            is_same
        });
        self.users.sort_by_key(|user| Reverse(user.load()));
        self.users.truncate(DISK_USERS_MAX);
    }
}

impl Period for DiskWork {
    fn add(&mut self, other: &Self) {
        add(&mut self.reads, other.reads);
        add(&mut self.read_bytes, other.read_bytes);
        add(&mut self.writes, other.writes);
        add(&mut self.write_bytes, other.write_bytes);
        add(&mut self.repair_bytes, other.repair_bytes);
        let own = [&mut self.held_back, &mut self.disk, &mut self.journal, &mut self.sync];
        for (sum, stage) in own.into_iter().zip(Self::STAGES) {
            let (sum, more) = (sum.get_or_insert_default(), other.waits(stage));
            add(&mut sum.count, more.count);
            add(&mut sum.us, more.us);
        }
        self.add_users(other.users.iter().copied());
    }

    fn set_length_ms(&mut self, length_ms: u64) {
        self.length_ms = length_ms;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stages_and_kinds_are_listed_by_their_numbers() {
        assert!(Stage::ALL.into_iter().map(i32::from).eq(0..11) && Stage::try_from(11).is_err());
        assert!(RequestKind::ALL.into_iter().map(i32::from).eq(0..4) && RequestKind::try_from(4).is_err());
    }

    #[test]
    fn a_latency_is_rounded_up_by_at_most_a_quarter() {
        for us in (16..5000).chain([1 << 20, 3_000_000_000]) {
            let end = bucket_end_us(latency_bucket(us));
            assert!(us < end && end <= us + us / 4, "{us} {end}");
        }
        assert_eq!([0, u64::MAX].map(latency_bucket), [0, LATENCY_BUCKETS - 1]);
    }

    #[test]
    fn the_slowest_percent_does_not_count_for_the_percentile() {
        let p99 = |slow| {
            let mut latencies = vec![0; LATENCY_BUCKETS];
            (latencies[latency_bucket(100)], latencies[latency_bucket(10_000)]) = (1000 - slow, slow);
            Measured { latencies, ..Measured::default() }.p99_us()
        };
        assert_eq!([p99(10), p99(11), Measured::default().p99_us()], [Some(112), Some(10_240), None]);
    }

    #[test]
    fn a_volume_whose_requests_fail_leads_in_every_order() {
        let requests = vec![Requests { count: 100, bytes: 1 << 20, stage_us: vec![1000] }];
        let busy = Measured { requests, length_ms: 1000, ..Measured::default() };
        let failing = Measured { failed_damaged: 1, length_ms: 1000, ..Measured::default() };
        let figures = |(volume, recent)| VolumeFigures { volume, recent: Some(recent), ..Default::default() };
        let both = [(1, busy), (2, failing)].map(figures);
        for order in [VolumeOrder::Requests, VolumeOrder::Bytes, VolumeOrder::Latency] {
            let mut all = both.to_vec();
            VolumeFigures::keep_leading(&mut all, order, 1);
            assert_eq!(all[0].volume, 2, "{order:?}");
        }
    }

    #[test]
    fn absurd_figures_do_not_overflow() {
        let requests = vec![Requests { count: u64::MAX, bytes: u64::MAX, stage_us: vec![u64::MAX; 99] }; 9];
        let mut measured = Measured { requests, latencies: vec![u64::MAX; 999], ..Measured::default() };
        measured.add(&measured.clone());
        assert_eq!((measured.io().mean_us(), measured.p99_us()), (Some(1), Some(1 << 32)));
        assert_eq!(per_second(u64::MAX, 0), 0);
    }
}
