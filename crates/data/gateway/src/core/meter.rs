//! Measures a volume's requests: how long each took, in which stages, and which copy it waited for.
//!
//! A request is charged with the times of the answer that completed it. That answer may be about an older write, which
//! took longer, so the stages are charged from last to first until the request's own latency is used up. What is left
//! was spent before it was sent. No clocks are compared between machines, and the stages always add up to the latency.
//!
//! This runs for every request, so it only adds to counters: it reads no clock, and allocates once a second.

use super::reply::ClientOperation;
use quoin_api::measured::{LATENCY_BUCKETS, Period, latency_bucket};
use quoin_api::v1::{CopyTimes, Measured, RequestKind, Requests, Stage, TimedRequest, VolumeFigures};
use quoin_diagnosis::History;
use quoin_replication::writer::{Failure, TimedAnswer};
use quoin_types::collections::HashMap;
use quoin_types::{Moment, NodeId};
use std::cmp::Reverse;
use std::time::Duration;

/// How many of the slowest requests are kept, and for how long.
const SLOWEST_MAX: usize = 16;
const SLOWEST_FOR: Duration = Duration::from_secs(600);

type Stages = [u64; Stage::ALL.len()];

/// A client's request, as far as measurements describe it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Arrival {
    kind: RequestKind,
    offset: u64,
    bytes: u64,
    pub(super) arrived: Moment,
    /// When the volume's limits let it begin.
    pub(super) begun: Moment,
}

impl Arrival {
    #[inline]
    pub(super) fn new(operation: &ClientOperation, arrived: Moment, begun: Moment) -> Self {
        let (kind, offset, bytes) = match operation {
            ClientOperation::Read { offset, length } => (RequestKind::Read, *offset, u64::from(*length)),
            ClientOperation::Write { offset, data, .. }
            | ClientOperation::CompareAndWrite { offset, data, .. } => {
                (RequestKind::Write, *offset, data.len() as u64)
            }
            ClientOperation::Flush => (RequestKind::Flush, 0, 0),
            ClientOperation::Zero { offset, length, .. }
            | ClientOperation::Trim { offset, length, .. }
            | ClientOperation::Cache { offset, length }
            | ClientOperation::Status { offset, length, .. } => (RequestKind::Other, *offset, *length),
        };
        Self { kind, offset, bytes, arrived, begun }
    }

    pub(super) fn to_message(self, now: Moment) -> TimedRequest {
        let (kind, age_ms) = (self.kind.into(), now.since(self.arrived).as_millis() as u64);
        TimedRequest { kind, offset: self.offset, bytes: self.bytes, age_ms, ..TimedRequest::default() }
    }
}

#[derive(Clone, Copy, Default, Debug)]
struct Sums {
    count: u64,
    bytes: u64,
    stage_us: Stages,
}

/// The current second.
#[derive(Debug)]
struct Counters {
    requests: [Sums; RequestKind::ALL.len()],
    latencies: [u32; LATENCY_BUCKETS],
    copies: HashMap<NodeId, CopyTimes>,
    full_us: u64,
    failed_no_space: u64,
    failed_damaged: u64,
}

impl Counters {
    fn new() -> Self {
        Self {
            requests: Default::default(),
            latencies: [0; LATENCY_BUCKETS],
            copies: HashMap::default(),
            full_us: 0,
            failed_no_space: 0,
            failed_damaged: 0,
        }
    }

    fn is_empty(&self) -> bool {
        self.copies.is_empty()
            && [self.full_us, self.failed_no_space, self.failed_damaged] == [0; 3]
            && self.requests.iter().all(|sums| sums.count == 0)
    }

    fn to_message(&self) -> Measured {
        let requests = |Sums { count, bytes, stage_us }| Requests {
            count,
            bytes,
            stage_us: if count == 0 { Vec::new() } else { stage_us.into() },
        };
        let used = self.latencies.iter().rposition(|count| *count > 0).map_or(0, |last| last + 1);
        let mut copies: Vec<CopyTimes> = self.copies.values().copied().collect();
        copies.sort_unstable_by_key(|copy| copy.node);
        Measured {
            length_ms: 0,
            requests: self.requests.map(requests).into(),
            latencies: self.latencies[..used].iter().copied().map(u64::from).collect(),
            copies,
            full_us: self.full_us,
            failed_no_space: self.failed_no_space,
            failed_damaged: self.failed_damaged,
        }
    }
}

/// The answer of the current event, and the requests that it has completed.
#[derive(Clone, Copy, Debug)]
struct Deciding {
    answer: TimedAnswer,
    /// The round trip, less the node's own time.
    way_us: u64,
    decided: u64,
    decided_us: u64,
}

#[derive(Clone, Copy, Debug)]
struct Slow {
    latency_us: u64,
    arrival: Arrival,
    stages: Stages,
    node: NodeId,
}

/// The measurements of one attachment.
#[derive(Debug)]
pub(super) struct Meter {
    /// The time of the current event.
    pub(super) now: Moment,
    deciding: Option<Deciding>,
    /// When some request last waited for a majority, and for copies that had a backlog.
    no_majority_at: Option<Moment>,
    backlog_at: Option<Moment>,
    /// Since when the gateway has taken no further requests.
    full_since: Option<Moment>,
    current: Counters,
    history: History<Measured>,
    /// All finished seconds, without copies and latencies.
    totals: Measured,
    /// Slowest first.
    slowest: Vec<Slow>,
    /// The latency above which a request is among those.
    slow_us: u64,
}

impl Meter {
    pub(super) fn new(now: Moment) -> Self {
        Self {
            now,
            deciding: None,
            no_majority_at: None,
            backlog_at: None,
            full_since: None,
            current: Counters::new(),
            history: History::new(now),
            totals: Measured::default(),
            slowest: Vec::new(),
            slow_us: 0,
        }
    }

    pub(super) fn note_backlog(&mut self) {
        self.backlog_at = Some(self.now);
    }

    /// Until [`Meter::end_answer`], requests are completed by this answer.
    #[inline]
    pub(super) fn begin_answer(&mut self, answer: TimedAnswer) {
        let times = answer.times.unwrap_or_default();
        let on_node: u64 =
            [times.held_back_us, times.disk_us, times.journal_us, times.sync_us].map(u64::from).iter().sum();
        let round_trip = answer.round_trip.unwrap_or_default();
        let round_trip_us = round_trip.as_secs() * 1_000_000 + u64::from(round_trip.subsec_micros());
        self.deciding = Some(Deciding {
            answer,
            way_us: round_trip_us.saturating_sub(on_node),
            decided: 0,
            decided_us: 0,
        });
    }

    #[inline]
    pub(super) fn end_answer(&mut self) {
        let Some(Deciding { answer, way_us, decided, decided_us }) = self.deciding.take() else { return };
        let new = || CopyTimes { node: answer.node.0, ..CopyTimes::default() };
        let copy = self.current.copies.entry(answer.node).or_insert_with(new);
        copy.decided += decided;
        copy.decided_us += decided_us;
        let Some(times) = answer.times else { return };
        if answer.round_trip.is_some() {
            copy.answers += 1;
            copy.network_us += way_us;
            copy.held_back_us += u64::from(times.held_back_us);
            copy.disk_us += u64::from(times.disk_us);
            copy.journal_us += u64::from(times.journal_us);
        }
        if answer.is_sync {
            copy.syncs += 1;
            copy.sync_us += u64::from(times.sync_us);
        }
    }

    /// A request has failed. That is often quick, and must not look like good service.
    #[cold]
    pub(super) fn failed(&mut self, failure: Failure) {
        match failure {
            Failure::NoSpace => self.current.failed_no_space += 1,
            Failure::Damaged | Failure::DamagedInReach => self.current.failed_damaged += 1,
            Failure::Fenced | Failure::NoSnapshot | Failure::SnapshotDeleted => {}
        }
    }

    /// A request has succeeded.
    #[inline]
    pub(super) fn answered(&mut self, arrival: &Arrival, has_source: bool) {
        let latency_us = self.now.micros_since(arrival.arrived);
        let sums = &mut self.current.requests[arrival.kind as usize];
        sums.count += 1;
        sums.bytes += arrival.bytes;
        let rest = Self::rest(arrival, has_source, self.no_majority_at, self.backlog_at);
        charge(&mut sums.stage_us, arrival, latency_us, self.deciding.as_ref(), rest);
        if let Some(deciding) = &mut self.deciding {
            deciding.decided += 1;
            deciding.decided_us += latency_us;
        }
        if arrival.kind != RequestKind::Other {
            self.current.latencies[latency_bucket(latency_us)] += 1;
        }
        if latency_us > self.slow_us || cfg!(debug_assertions) {
            self.keep_if_slow(arrival, latency_us, rest);
        }
    }

    /// What a request has waited for before it was sent, if anything is known.
    #[inline]
    fn rest(
        arrival: &Arrival,
        has_source: bool,
        no_majority_at: Option<Moment>,
        backlog_at: Option<Moment>,
    ) -> Option<Stage> {
        let since = Some(arrival.begun);
        match has_source && arrival.kind != RequestKind::Flush {
            _ if no_majority_at >= since => Some(Stage::Majority),
            _ if backlog_at >= since => Some(Stage::Backlog),
            true => Some(Stage::Source),
            false => None,
        }
    }

    #[cold]
    fn keep_if_slow(&mut self, arrival: &Arrival, latency_us: u64, rest: Option<Stage>) {
        let mut stages = Stages::default();
        charge(&mut stages, arrival, latency_us, self.deciding.as_ref(), rest);
        debug_assert_eq!(stages.iter().sum::<u64>(), latency_us, "the stages {stages:?} of {arrival:?}");
        if latency_us > self.slow_us {
            let node = self.deciding.map_or(NodeId(0), |deciding| deciding.answer.node);
            self.slowest.push(Slow { latency_us, arrival: *arrival, stages, node });
            self.slowest.sort_by_key(|slow| Reverse(slow.latency_us));
            self.slowest.truncate(SLOWEST_MAX);
            self.set_threshold();
        }
    }

    fn set_threshold(&mut self) {
        self.slow_us = self.slowest.get(SLOWEST_MAX - 1).map_or(0, |slow| slow.latency_us);
    }

    /// Samples what requests wait for, and finishes the current second if it is over.
    pub(super) fn tick(&mut self, lacks_majority: bool, is_full: bool, now: Moment) {
        if lacks_majority {
            self.no_majority_at = Some(now);
        }
        if let Some(since) = std::mem::replace(&mut self.full_since, is_full.then_some(now)) {
            self.current.full_us += now.micros_since(since);
        }
        if !self.history.is_due(now) {
            return;
        }
        let is_used = !self.current.is_empty();
        let mut second = is_used.then(|| std::mem::replace(&mut self.current, Counters::new()).to_message());
        self.history.finish(second.as_ref(), now);
        if let Some(second) = second.take() {
            self.totals.add(&Measured { requests: second.requests, ..Measured::default() });
        }
        self.slowest.retain(|slow| {
            now.since(slow.arrival.arrived) < SLOWEST_FOR + Duration::from_micros(slow.latency_us)
        });
        self.set_threshold();
    }

    /// The requests of the whole attachment.
    pub(super) fn totals(&self) -> Measured {
        let mut totals = self.totals.clone();
        if !self.current.is_empty() {
            totals.add(&Measured { requests: self.current.to_message().requests, ..Measured::default() });
        }
        totals
    }

    /// What it has measured in the last stretch of this length.
    pub(super) fn figures(&self, last: Duration, is_detailed: bool, now: Moment) -> VolumeFigures {
        let recent = self.history.recent(last, &self.current.to_message(), now);
        if !is_detailed {
            return VolumeFigures {
                recent: Some(Measured { copies: Vec::new(), ..recent }),
                ..Default::default()
            };
        }
        let brief =
            |Measured { length_ms, requests, .. }| Measured { length_ms, requests, ..Default::default() };
        let slow = |slow: &Slow| TimedRequest {
            stage_us: slow.stages.into(),
            node: slow.node.0,
            ..slow.arrival.to_message(now)
        };
        VolumeFigures {
            recent: Some(recent),
            before: Some(self.history.before(last, now)),
            chart: self.history.steps(last, now).into_iter().map(brief).collect(),
            slowest: self.slowest.iter().map(slow).collect(),
            ..Default::default()
        }
    }
}

/// Adds the stages of a request, from last to first. `rest` gets what the answer does not explain.
#[inline]
fn charge(
    stages: &mut Stages,
    arrival: &Arrival,
    latency_us: u64,
    deciding: Option<&Deciding>,
    rest: Option<Stage>,
) {
    let mut left_us = latency_us;
    let mut take = |stage: Stage, us: u64| {
        let us = us.min(left_us);
        stages[stage as usize] += us;
        left_us -= us;
    };
    if arrival.begun > arrival.arrived {
        take(Stage::Limit, arrival.begun.micros_since(arrival.arrived));
    }
    let mut usual = Stage::Gateway;
    if let Some(Deciding { answer, way_us, .. }) = deciding {
        let mut way = Stage::NotReported;
        if let Some(times) = answer.times {
            take(Stage::Sync, times.sync_us.into());
            take(Stage::Journal, times.journal_us.into());
            take(Stage::Disk, times.disk_us.into());
            take(Stage::HeldBack, times.held_back_us.into());
            way = Stage::Network;
        }
        take(way, *way_us);
        // The round trip of a write that was accepted earlier is no longer known, so it is whatever is left.
        if answer.is_sync {
            usual = way;
        }
    }
    take(rest.unwrap_or(usual), u64::MAX);
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_wire::NodeTimes;

    const TIMES: NodeTimes = NodeTimes { held_back_us: 400, disk_us: 0, journal_us: 50, sync_us: 250 };

    fn at(us: u64) -> Moment {
        Moment::ZERO + Duration::from_micros(us)
    }

    fn answer(round_trip_us: Option<u64>, times: Option<NodeTimes>) -> TimedAnswer {
        TimedAnswer {
            node: NodeId(2),
            round_trip: round_trip_us.map(Duration::from_micros),
            is_sync: round_trip_us.is_none(),
            times,
        }
    }

    /// The stages of a flush that is answered at 2,000 µs.
    fn stages(
        mut meter: Meter,
        (arrived, begun): (u64, u64),
        answer: TimedAnswer,
    ) -> Vec<(&'static str, u64)> {
        meter.now = at(2000);
        meter.begin_answer(answer);
        meter.answered(&Arrival::new(&ClientOperation::Flush, at(arrived), at(begun)), false);
        let requests = meter.totals().of(RequestKind::Flush);
        Stage::ALL
            .map(|stage| (stage.name(), requests.us_in(stage)))
            .into_iter()
            .filter(|(_, us)| *us > 0)
            .collect()
    }

    #[test]
    fn a_request_is_charged_from_the_last_stage_to_the_first() {
        let of = |times, answer| stages(Meter::new(at(0)), times, answer);
        let timed = answer(Some(1000), Some(TIMES));
        let all = [
            ("limit", 700),
            ("gateway", 300),
            ("network", 300),
            ("held_back", 400),
            ("journal", 50),
            ("sync", 250),
        ];
        assert_eq!(of((0, 700), timed), all);
        assert_eq!(of((1600, 1600), timed), [("held_back", 100), ("journal", 50), ("sync", 250)]);
        assert_eq!(of((1000, 1000), answer(None, Some(TIMES)))[0], ("network", 300));
        assert_eq!(of((900, 900), answer(Some(1000), None)), [("gateway", 100), ("not_reported", 1000)]);
    }

    #[test]
    fn the_time_before_it_was_sent_belongs_to_what_happened_meanwhile() {
        let first = |begun| {
            let mut meter = Meter::new(at(300));
            meter.note_backlog();
            meter.tick(true, false, at(100));
            stages(meter, (begun, begun), answer(Some(1000), Some(TIMES)))[0]
        };
        assert_eq!(
            [first(0), first(200), first(400)],
            [("majority", 1000), ("backlog", 800), ("gateway", 600)]
        );
    }

    #[test]
    fn a_flush_does_not_wait_for_the_source() {
        let rest = |operation| Meter::rest(&Arrival::new(&operation, at(0), at(0)), true, None, None);
        assert_eq!(rest(ClientOperation::Read { offset: 0, length: 1 }), Some(Stage::Source));
        assert_eq!(rest(ClientOperation::Flush), None);
    }

    #[test]
    fn the_hour_before_has_all_figures_of_a_period() {
        let mut meter = Meter::new(at(0));
        meter.tick(false, true, at(0));
        meter.now = at(100);
        meter.answered(&Arrival::new(&ClientOperation::Flush, at(0), at(0)), false);
        meter.failed(Failure::NoSpace);
        meter.tick(false, false, at(1_000_000));
        let before = meter.figures(Duration::from_secs(60), true, at(180_000_000)).before.unwrap();
        assert_eq!((before.p99_us(), before.failed_no_space, before.full_us), (Some(112), 1, 1_000_000));
    }

    #[test]
    fn the_slowest_requests_are_kept_for_ten_minutes() {
        let mut meter = Meter::new(at(0));
        let answer_all = |meter: &mut Meter, begun: u64, count: u64| {
            for us in 1..=count {
                meter.now = at(begun + us);
                meter.answered(&Arrival::new(&ClientOperation::Flush, at(begun), at(begun)), false);
            }
            Vec::from_iter(meter.slowest.iter().map(|slow| slow.latency_us))
        };
        assert!(answer_all(&mut meter, 0, 100).into_iter().eq((85..=100).rev()));
        meter.tick(false, false, at(601_000_000));
        assert_eq!(answer_all(&mut meter, 601_000_000, 2), [2, 1]);
    }
}
