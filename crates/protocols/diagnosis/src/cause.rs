//! Finds the cause: the stage in which requests spent most of their time, the copies that it belongs to, and who else
//! uses their disks.

use crate::processors::Finding;
use crate::sentences;
use quoin_api::measured::sum;
use quoin_api::v1::{
    CopyTimes, DiskFigures, DiskUser, Measured, Measurements, RequestKind, Requests, Stage, VolumeFigures,
};

/// A mean latency below this is quick, …
const QUICK_US: u64 = 2000;
/// … unless it is above this, and three times as long as it used to be.
const ALWAYS_QUICK_US: u64 = 500;
/// A request is stuck after this time, unless requests usually take a quarter as long.
pub(crate) const STUCK_MS: u64 = 2000;
/// A copy lags if it takes this many times as long as the quickest one, and is not quick.
const LAG_FACTOR: u64 = 4;

/// A shorter time is not compared with its own end.
const TREND_MS_MIN: u64 = 30_000;

/// Why a volume is slow, or that it is not.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cause {
    /// No gateway serves it.
    Detached,
    /// Its gateway did not answer.
    Unknown,
    /// It had no requests.
    Idle,
    /// Its requests were answered quickly.
    Quick,
    /// They were quick on average, but are much slower at the end of the time than at its beginning.
    Slowing,
    /// It is not slow, but some of its requests have failed.
    Failing,
    /// Too few of its copies could be reached.
    NoMajority,
    /// Requests are unanswered, so their stages are not known yet.
    Stuck,
    /// Its own limits.
    Limit,
    /// The snapshot or backup that it inherits from.
    Source,
    /// Its requests spent their time within the gateway.
    Gateway,
    /// The network between the gateway and some storage nodes.
    Network,
    /// A thread of the gateway or of some storage nodes is always busy, or has to wait for a processor.
    Processor,
    /// Round trips are slow, and the network cannot be told from the threads at its ends.
    Unexplained,
    /// The disks of some storage nodes.
    Disk,
    /// Another volume keeps those disks busy.
    Neighbour,
    /// Repairs keep them busy.
    Repairs,
    /// Storage nodes that did not say how long they took.
    NotReported,
}

impl Cause {
    /// Its name in JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Detached => "detached",
            Self::Unknown => "unknown",
            Self::Idle => "idle",
            Self::Quick => "quick",
            Self::Slowing => "slowing",
            Self::Failing => "failing",
            Self::NoMajority => "no_majority",
            Self::Stuck => "stuck",
            Self::Limit => "limit",
            Self::Source => "source",
            Self::Gateway => "gateway",
            Self::Network => "network",
            Self::Processor => "processor",
            Self::Unexplained => "unexplained",
            Self::Disk => "disk",
            Self::Neighbour => "neighbour",
            Self::Repairs => "repairs",
            Self::NotReported => "not_reported",
        }
    }
}

/// The answer to why a volume is slow.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Diagnosis {
    /// The cause.
    pub cause: Cause,
    /// The ids of the storage nodes that are to blame.
    pub nodes: Vec<u64>,
    /// What the volume that is to blame has asked of one of their disks, on average.
    pub neighbour: Option<DiskUser>,
    /// Other storage nodes that are much slower than the quickest, each with its own cause.
    pub lagging: Vec<(u64, Cause)>,
    /// The cause in one sentence.
    pub conclusion: String,
    /// Sentences with the evidence, and with advice.
    pub details: Vec<String>,
}

/// The mean latency in the first half of the time, and in its last sixth.
pub(crate) struct Trend {
    pub(crate) first_us: u64,
    pub(crate) last_us: u64,
    pub(crate) last_ms: u64,
}

/// What a diagnosis is made from.
pub(crate) struct Evidence<'a> {
    pub(crate) all: &'a Measurements,
    pub(crate) figures: &'a VolumeFigures,
    pub(crate) recent: Measured,
    /// The kind of requests that waited longest, all together.
    pub(crate) kind: RequestKind,
    pub(crate) requests: Requests,
}

/// Explains the detailed measurements of a volume. `gateway` is the one that serves it, if any.
pub fn diagnose(volume: u64, name: &str, gateway: Option<&str>, all: &Measurements) -> Diagnosis {
    let mut diagnosis = Diagnosis {
        cause: if gateway.is_some() { Cause::Unknown } else { Cause::Detached },
        nodes: Vec::new(),
        neighbour: None,
        lagging: Vec::new(),
        conclusion: String::new(),
        details: Vec::new(),
    };
    match all.volumes.iter().find(|figures| figures.volume == volume) {
        None => sentences::without_figures(&mut diagnosis, name, gateway),
        Some(figures) => {
            let evidence = Evidence::new(all, figures);
            evidence.judge(&mut diagnosis);
            sentences::with_figures(&mut diagnosis, name, &evidence);
        }
    }
    diagnosis
}

/// The mean time of a copy's answers that belongs to [`Cause::Network`], or else to its disk.
pub(crate) fn time_of(copy: &CopyTimes, cause: Cause) -> u64 {
    let times = CopyTimes::STAGES.map(|stage| copy.mean_us(stage).unwrap_or(0));
    if cause == Cause::Network { times[0] } else { sum(&times[1..]) }
}

impl<'a> Evidence<'a> {
    fn new(all: &'a Measurements, figures: &'a VolumeFigures) -> Self {
        let recent = figures.recent.clone().unwrap_or_default();
        let used = RequestKind::ALL.into_iter().filter(|kind| recent.of(*kind).count > 0);
        let kind = used.max_by_key(|kind| (*kind != RequestKind::Other, recent.of(*kind).total_us()));
        let kind = kind.unwrap_or_default();
        Self { all, figures, kind, requests: recent.of(kind), recent }
    }

    fn judge(&self, diagnosis: &mut Diagnosis) {
        diagnosis.cause = self.obvious_cause().unwrap_or_else(|| self.largest_share().0);
        if matches!(diagnosis.cause, Cause::Network | Cause::Disk) {
            self.blame_copies(diagnosis);
        }
        for copy in self.recent.copies.iter().filter(|copy| !diagnosis.nodes.contains(&copy.node)) {
            let cause = self.lags_in(copy).map(|by_stage| self.examine(copy, by_stage).cause(by_stage));
            diagnosis.lagging.extend(cause.map(|cause| (copy.node, cause)));
        }
        match diagnosis.cause {
            Cause::Gateway if self.is_gateway_short() => diagnosis.cause = Cause::Processor,
            Cause::Disk => self.look_for_neighbours(diagnosis),
            Cause::Idle | Cause::Quick if self.figures.failed() > 0 => {
                diagnosis.cause = Cause::Failing;
            }
            Cause::NotReported => {
                let lacks_times = |copy: &&CopyTimes| copy.answers == 0 && copy.decided > 0;
                diagnosis.nodes =
                    self.recent.copies.iter().filter(lacks_times).map(|copy| copy.node).collect();
            }
            _ => {}
        }
    }

    /// A cause that needs no comparison of stages.
    fn obvious_cause(&self) -> Option<Cause> {
        let mean_us = self.requests.mean_us();
        let is_stuck = self.figures.oldest_ms() >= STUCK_MS.max(mean_us.unwrap_or(0) / 250);
        Some(match (self.figures.unanswered.first(), mean_us) {
            _ if !self.figures.unavailable.is_empty() => Cause::NoMajority,
            (Some(oldest), _) if is_stuck && oldest.waits_for_limit => Cause::Limit,
            (Some(_), _) if is_stuck => Cause::Stuck,
            (_, None) => Cause::Idle,
            // A high limit holds each request back only briefly, and still decides the rate.
            _ if self.requests.us_in(Stage::Limit) > self.requests.total_us() / 2 => Cause::Limit,
            (_, Some(mean_us)) if mean_us < self.quick_us() => match self.trend() {
                Some(Trend { first_us, last_us, .. })
                    if last_us >= first_us.saturating_mul(3).max(ALWAYS_QUICK_US) =>
                {
                    Cause::Slowing
                }
                _ => Cause::Quick,
            },
            _ => return None,
        })
    }

    /// A client that is slowed down makes fewer requests, so those hardly move the mean of a longer time.
    pub(crate) fn trend(&self) -> Option<Trend> {
        let steps = Some(&self.figures.chart).filter(|_| self.recent.length_ms >= TREND_MS_MIN)?;
        let (first, last) = (&steps[..steps.len() / 2], &steps[steps.len() - steps.len() / 6..]);
        let mean_us = |steps: &[Measured]| {
            let mut all = Requests::default();
            steps.iter().for_each(|step| all.add(&step.io()));
            all.mean_us()
        };
        let last_ms = last.iter().map(|step| step.length_ms).fold(0, u64::saturating_add);
        Some(Trend { first_us: mean_us(first)?, last_us: mean_us(last)?, last_ms })
    }

    fn quick_us(&self) -> u64 {
        self.before_us().map_or(QUICK_US, |us| us.saturating_mul(3).clamp(ALWAYS_QUICK_US, QUICK_US))
    }

    /// The mean latency of the same kind of requests in the hour before.
    pub(crate) fn before_us(&self) -> Option<u64> {
        self.figures.before.as_ref()?.of(self.kind).mean_us()
    }

    /// The cause with the most time, and that time. A backlog belongs to whatever slows down the deciding copies most.
    pub(crate) fn largest_share(&self) -> (Cause, u64) {
        let is_network_slower = self.deciding_us(Cause::Network) > self.deciding_us(Cause::Disk);
        let cause_of = |stage| match stage {
            Stage::Limit => Cause::Limit,
            Stage::Majority => Cause::NoMajority,
            Stage::Source => Cause::Source,
            Stage::Gateway => Cause::Gateway,
            Stage::Network => Cause::Network,
            Stage::NotReported => Cause::NotReported,
            Stage::Backlog if self.requests.us_in(Stage::NotReported) > 0 && !self.has_times() => {
                Cause::NotReported
            }
            Stage::Backlog if is_network_slower => Cause::Network,
            Stage::Backlog | Stage::HeldBack | Stage::Disk | Stage::Journal | Stage::Sync => Cause::Disk,
        };
        let time = |cause| {
            sum(&Stage::ALL
                .map(|stage| if cause_of(stage) == cause { self.requests.us_in(stage) } else { 0 }))
        };
        let shares = Stage::ALL.map(cause_of).map(|cause| (cause, time(cause)));
        shares.into_iter().max_by_key(|(_, us)| *us).expect("there are stages")
    }

    fn has_times(&self) -> bool {
        self.recent.copies.iter().any(|copy| copy.answers > 0 && copy.decided > 0)
    }

    /// The mean of [`time_of`] over the copies that clients waited for, weighted by how long they did.
    fn deciding_us(&self, cause: Cause) -> u64 {
        let copies = || self.recent.copies.iter();
        let weighted: f64 = copies().map(|copy| time_of(copy, cause) as f64 * copy.decided_us as f64).sum();
        (weighted / copies().map(|copy| copy.decided_us as f64).sum::<f64>()) as u64
    }

    /// The copies that are about as slow as the deciding ones, or slower: the slowest one never decides a write. But if
    /// even the quickest one is slow, it would not help to speed up one that lags behind and decides nothing.
    fn slow_copies(&self, cause: Cause) -> Vec<&CopyTimes> {
        let least_us = (self.deciding_us(cause) / 2).max(1);
        let is_slow = |copy: &CopyTimes| time_of(copy, cause) >= least_us;
        let are_all_slow = self.recent.copies.iter().all(is_slow);
        let is_to_blame = |copy: &&CopyTimes| match self.lags_in(copy) == Some(cause) {
            true => self.is_waited_for(copy) || (is_slow(copy) && !are_all_slow),
            false => is_slow(copy),
        };
        self.recent.copies.iter().filter(is_to_blame).collect()
    }

    pub(crate) fn is_waited_for(&self, copy: &CopyTimes) -> bool {
        copy.decided_us > self.requests.total_us() / 10
    }

    pub(crate) fn lags(&self, copy: &CopyTimes, cause: Cause) -> bool {
        let copies = self.recent.copies.iter().filter(|other| other.answers > 0);
        let quickest_us = copies.map(|other| time_of(other, cause)).min().unwrap_or(0);
        copy.answers > 0 && time_of(copy, cause) >= QUICK_US.max(quickest_us.saturating_mul(LAG_FACTOR))
    }

    /// Where a copy's stages say that it lags most, if it does.
    pub(crate) fn lags_in(&self, copy: &CopyTimes) -> Option<Cause> {
        let causes = [Cause::Disk, Cause::Network].into_iter().filter(|cause| self.lags(copy, *cause));
        causes.max_by_key(|cause| time_of(copy, *cause))
    }

    pub(crate) fn disks<'b>(&'b self, nodes: &'b [u64]) -> impl Iterator<Item = &'b DiskFigures> {
        self.all.disks.iter().filter(|disk| nodes.contains(&disk.node))
    }

    /// Names the slow copies, and corrects the cause that their stages suggest.
    fn blame_copies(&self, diagnosis: &mut Diagnosis) {
        let by_stage = diagnosis.cause;
        let mut slow = self.slow_copies(by_stage);
        let without_copies = if by_stage == Cause::Disk { Finding::Confirmed } else { Finding::Unexplained };
        // Copies that requests wait for come first.
        let findings = slow.iter().map(|copy| (!self.is_waited_for(copy), self.examine(copy, by_stage)));
        let finding = findings.min().map_or(without_copies, |(_, finding)| finding);
        slow.retain(|copy| finding != Finding::GatewayIsShort && self.examine(copy, by_stage) == finding);
        diagnosis.cause = finding.cause(by_stage);
        diagnosis.nodes = slow.iter().map(|copy| copy.node).collect();
    }

    /// Another volume or repairs are to blame if they load the slow disks most, and twice as much as this volume.
    fn look_for_neighbours(&self, diagnosis: &mut Diagnosis) {
        let (mut work, mut disks) = (quoin_api::v1::DiskWork::default(), 0);
        for recent in self.disks(&diagnosis.nodes).filter_map(|disk| disk.recent.as_ref()) {
            work.add_users(recent.users.iter().map(|user| per_second(user, recent.length_ms)));
            let repairs = quoin_api::measured::per_second(recent.repair_bytes, recent.length_ms);
            (work.repair_bytes, disks) = (work.repair_bytes.saturating_add(repairs), disks + 1);
        }
        let (own, others): (Vec<DiskUser>, Vec<DiskUser>) =
            work.users.iter().partition(|user| user.volume == self.figures.volume);
        let enough = own.first().map_or(0, DiskUser::load).saturating_mul(2);
        let repairs = DiskUser { write_bytes: work.repair_bytes, ..DiskUser::default() }.load();
        match others.first() {
            Some(other) if other.load() > enough.max(repairs) => {
                (diagnosis.cause, diagnosis.neighbour) =
                    (Cause::Neighbour, Some(per_second(other, disks * 1000)));
            }
            _ if repairs > enough => diagnosis.cause = Cause::Repairs,
            _ => {}
        }
    }
}

fn per_second(user: &DiskUser, length_ms: u64) -> DiskUser {
    let [writes, write_bytes, reads, read_bytes] =
        [user.writes, user.write_bytes, user.reads, user.read_bytes]
            .map(|amount| quoin_api::measured::per_second(amount, length_ms));
    DiskUser { volume: user.volume, writes, write_bytes, reads, read_bytes }
}
