//! One voter or learner, as its gateway sees it. What is known about it only while it does something is part of its
//! [`Stage`]; the fields of [`Voter`] are what stays true when that ends.

use super::progress::Progress;
use super::stream::Stream;
use crate::Distance;
use quoin_types::{Moment, NodeId, ReplicaId, ReplicaRole, Seq, Version};
use quoin_wire::{DamagedSources, DiskFault, ReplicaReport, Source};
use std::time::Duration;

/// A member of a segment's configuration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VoterConfig {
    /// The storage node.
    pub node: NodeId,
    /// The node's name, for messages.
    pub name: String,
    /// The address at which peers reach the node.
    pub address: String,
    /// Its replica of the segment.
    pub replica: ReplicaId,
    /// Its role in the segment's configuration.
    pub role: ReplicaRole,
}

/// What a voter is doing.
#[derive(Clone, Debug)]
pub(crate) enum Stage {
    /// There is no session with its node.
    Offline,
    /// `Open` is in flight.
    Opening,
    /// It has promised the epoch and reported what it has. What comes next is not decided yet.
    Opened(ReplicaReport),
    /// It pulls what it lacks from another voter.
    Pulling(Pull),
    /// During an attach: it is in the authority's state, and waits for the others.
    Equal,
    /// `StartEpoch` is in flight.
    Starting,
    /// It has a prefix of the epoch's history, and its positions count.
    Live(Live),
    /// Something failed, and it is asked again after this moment.
    Paused(Moment),
    /// It lost what it had promised to keep, or cannot serve. It is no longer used.
    Failed(String),
}

/// A resync that a voter was told to do.
#[derive(Clone, Debug)]
pub(crate) struct Pull {
    /// The replica that it pulls from.
    pub(crate) source: ReplicaId,
    pub(crate) kind: PullKind,
}

#[derive(Clone, Debug)]
pub(crate) enum PullKind {
    /// During an attach: it is being brought to the authority's state. There is no stream yet.
    Recovery,
    /// It takes the live stream meanwhile (rule S1).
    Join(Stream),
    /// It only pulls (rule S4).
    Round,
}

/// What is known about a voter whose positions count.
#[derive(Clone, Debug)]
pub(crate) struct Live {
    stream: Stream,
    /// W3: the last write that it has accepted, as reported in the present session.
    accepted: Seq,
    /// It is being sent everything up to here again. Until it has that, it lags.
    behind_until: Seq,
}

impl Live {
    pub(crate) fn lags(&self) -> bool {
        self.stream.lacks_room() || self.accepted < self.behind_until
    }
}

/// How a voter that comes back may get what it lacks. This depends on what has failed before.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum CatchUp {
    /// From memory (rule W2), or else by joining the stream (rule S1).
    ResendOrJoin,
    /// From memory, or else by a round, because a join failed (rule S4).
    ResendOrRound,
    /// By a round even if memory has what it lacks, because it could not take the writes.
    Round,
}

#[derive(Clone, Debug)]
pub(crate) struct Voter {
    pub(crate) config: VoterConfig,
    stage: Stage,
    /// The last write that it has made durable in this epoch. This stays true while it cannot be reached.
    ///
    /// Invariants: it is zero while the voter pulls (S2), and after it has failed (W3). Like all its positions, it is
    /// not beyond the last seq.
    durable: Seq,
    /// R2: until when its lease may be used.
    pub(crate) lease_until: Moment,
    /// A2: it came back shaken, and is settled when it has everything up to here.
    pub(crate) shaken_until: Option<Seq>,
    /// When it was last told to open, to start the epoch or to pull.
    pub(crate) requested_at: Moment,
    /// Whether it is in the state that the epoch starts from: found there or brought there (attach, step 4).
    pub(crate) in_base_state: bool,
    /// A6: as in its last report.
    pub(crate) version_bound: Version,
    /// As the authority of this attach, it could not deliver what the others lack because of its disk. So another
    /// one is chosen, if the others are enough (rule L2).
    pub(crate) unfit: bool,
    /// While it catches up: extents up to this version are the same as on the others.
    pub(crate) shares_through: Seq,
    pub(crate) catch_up: CatchUp,
    /// The last replica that failed as its source.
    pub(crate) failed_source: Option<ReplicaId>,
    /// What its node last said about its disk.
    pub(crate) disk_fault: Option<DiskFault>,
    /// How many pulls in a row ran out of room, up to a bound.
    pub(crate) lacked_room: u32,
    /// How far it has come since it was last in sync.
    pub(super) progress: Progress,
    pub(crate) distance: Distance,
    /// How long reads wait for its disk, as its node says, smoothed.
    pub(crate) disk_wait: Duration,
    /// Since when `latency` has been high.
    pub(crate) slow_since: Option<Moment>,
    /// Read latency, smoothed.
    pub(crate) latency: Duration,
    /// When `latency` last got a sample.
    pub(crate) measured_at: Moment,
    /// When it last delivered data for a read, even if nobody waited for that any more.
    pub(crate) delivered_at: Moment,
}

impl Voter {
    pub(crate) fn new(config: VoterConfig) -> Self {
        Self {
            config,
            stage: Stage::Offline,
            durable: Seq::ZERO,
            lease_until: Moment::ZERO,
            shaken_until: None,
            requested_at: Moment::ZERO,
            in_base_state: false,
            version_bound: Version::ZERO,
            unfit: false,
            shares_through: Seq::ZERO,
            catch_up: CatchUp::ResendOrJoin,
            failed_source: None,
            disk_fault: None,
            lacked_room: 0,
            progress: Progress::default(),
            distance: Distance::OtherMachine,
            disk_wait: Duration::ZERO,
            slow_since: None,
            latency: Duration::ZERO,
            measured_at: Moment::ZERO,
            delivered_at: Moment::ZERO,
        }
    }

    pub(crate) fn role(&self) -> ReplicaRole {
        self.config.role
    }

    pub(crate) fn source(&self) -> Source {
        Source { node: self.config.node, address: self.config.address.clone(), replica: self.config.replica }
    }

    pub(crate) fn stage(&self) -> &Stage {
        &self.stage
    }

    pub(crate) fn is_live(&self) -> bool {
        matches!(self.stage, Stage::Live(_))
    }

    pub(crate) fn is_joining(&self) -> bool {
        matches!(self.stage, Stage::Pulling(Pull { kind: PullKind::Join(_), .. }))
    }

    pub(crate) fn has_failed(&self) -> bool {
        matches!(self.stage, Stage::Failed(_))
    }

    /// Whether it has answered `Open` in the present session.
    pub(crate) fn is_open(&self) -> bool {
        !matches!(self.stage, Stage::Offline | Stage::Opening | Stage::Failed(_))
    }

    /// Whether it can be reached and may soon be live.
    pub(crate) fn is_catching_up(&self) -> bool {
        !matches!(self.stage, Stage::Live(_) | Stage::Offline | Stage::Failed(_))
    }

    /// What it has reported, until its next stage is decided.
    pub(crate) fn report(&self) -> Option<&ReplicaReport> {
        match &self.stage {
            Stage::Opened(report) => Some(report),
            _ => None,
        }
    }

    /// L2: the sources that its report names as damaged.
    pub(crate) fn damaged_sources(&self) -> Option<&DamagedSources> {
        self.report()?.damaged_sources.as_ref()
    }

    /// The stream of writes to it, if it takes one.
    pub(crate) fn stream(&self) -> Option<&Stream> {
        match &self.stage {
            Stage::Live(live) => Some(&live.stream),
            Stage::Pulling(Pull { kind: PullKind::Join(stream), .. }) => Some(stream),
            _ => None,
        }
    }

    pub(crate) fn stream_mut(&mut self) -> Option<&mut Stream> {
        match &mut self.stage {
            Stage::Live(live) => Some(&mut live.stream),
            Stage::Pulling(Pull { kind: PullKind::Join(stream), .. }) => Some(stream),
            _ => None,
        }
    }

    /// The last write in its stream, or zero if it takes none.
    pub(crate) fn sent(&self) -> Seq {
        self.stream().map_or(Seq::ZERO, Stream::sent)
    }

    /// W3: the last write that it has accepted. This counts only while it is live.
    pub(crate) fn accepted(&self) -> Seq {
        match &self.stage {
            Stage::Live(live) => live.accepted,
            _ => Seq::ZERO,
        }
    }

    /// The last write that it has made durable, even if it cannot be reached.
    pub(crate) fn durable(&self) -> Seq {
        self.durable
    }

    /// Whether it is live and has not answered this write.
    pub(crate) fn waits_for(&self, seq: Seq) -> bool {
        self.is_live() && seq > self.accepted() && seq <= self.sent()
    }

    /// How soon it is likely to answer a read, judged by earlier reads and its oldest write without an answer.
    pub(crate) fn expected_latency(&self, now: Moment) -> Duration {
        self.latency + self.stream().map_or(Duration::ZERO, |stream| stream.oldest_unanswered(now))
    }

    /// Whether a refusal only follows from the lack of room for an earlier write.
    pub(crate) fn is_behind_a_stall(&self, refused: Seq) -> bool {
        self.stream().is_some_and(|stream| stream.is_behind_a_stall(refused))
    }

    /// Whether it is live and has room for its next write, as far as is known.
    pub(crate) fn has_room(&self) -> bool {
        self.is_live() && self.stream().is_some_and(|stream| stream.starved_since.is_none())
    }

    /// R2: whether it used to grant leases, but has granted none for twice the length of one, although it answers. It
    /// may have promised another epoch or serve another session, so it must be asked.
    pub(crate) fn stopped_granting(&self, now: Moment, lease: Duration) -> bool {
        self.lease_until != Moment::ZERO && now.since(self.lease_until.max(self.requested_at)) > lease * 2
    }

    /// Changes its stage. S4: after a failed join, the next resync begins with a
    /// round.
    pub(crate) fn enter(&mut self, stage: Stage) {
        if self.is_joining() {
            self.catch_up = CatchUp::ResendOrRound;
        }
        self.stage = stage;
    }

    /// It is told to pull. What it had is replaced, and its positions do not count until it is complete (rule S2).
    pub(crate) fn pull(&mut self, pull: Pull, now: Moment) {
        self.enter(Stage::Pulling(pull));
        self.durable = Seq::ZERO;
        self.shaken_until = None;
        self.requested_at = now;
        self.in_base_state = false;
        // It is mixed from now on (rule A3), so it will pull until a resync is complete.
        self.catch_up = self.catch_up.min(CatchUp::ResendOrRound);
    }

    /// A report about a resync has arrived. It means nothing unless the voter still pulls.
    pub(crate) fn pulled(&mut self, now: Moment, done_bytes: u64, total_bytes: u64) {
        if matches!(self.stage, Stage::Pulling(_)) {
            self.progress.pulled(now, done_bytes, total_bytes);
        }
    }

    /// S2: its join is complete. From now on its positions count. They arrive after the report of that.
    pub(crate) fn joined(&mut self) {
        self.stage = match std::mem::replace(&mut self.stage, Stage::Offline) {
            Stage::Pulling(Pull { kind: PullKind::Join(stream), .. }) => {
                Stage::Live(Live { stream, accepted: Seq::ZERO, behind_until: Seq::ZERO })
            }
            stage => stage,
        };
        self.progress = Progress::default();
    }

    /// Makes it live at this position, so that its positions count. It lags until it has everything up to
    /// `behind_until`, which it is sent again.
    pub(crate) fn go_live(&mut self, position: Seq, behind_until: Seq) {
        let stream = Stream::after(position);
        self.enter(Stage::Live(Live { stream, accepted: position, behind_until }));
        self.durable = self.durable.max(position);
        self.catch_up = CatchUp::ResendOrJoin;
        if position >= behind_until {
            self.progress = Progress::default();
        }
    }

    /// It lags until it has everything up to `last`, which is about this many bytes.
    pub(super) fn lag_until(&mut self, last: Seq, bytes: u64) {
        if let Stage::Live(live) = &mut self.stage {
            live.behind_until = live.behind_until.max(last);
            self.progress.resends(bytes);
        }
    }

    /// It has reported a position. Returns whether that counts, which it does not while the voter pulls.
    pub(crate) fn reached(&mut self, accepted: Seq, durable: Seq) -> bool {
        let bytes = self.stream_mut().map_or(0, |stream| stream.answered(accepted));
        let Stage::Live(live) = &mut self.stage else { return false };
        if accepted < live.behind_until {
            self.progress.resent(accepted, bytes as u64);
        } else if live.accepted < live.behind_until {
            self.progress = Progress::default();
        }
        live.accepted = live.accepted.max(accepted);
        self.durable = self.durable.max(durable.min(accepted));
        true
    }

    pub(crate) fn lost_session(&mut self) {
        if !self.has_failed() {
            self.enter(Stage::Offline);
        }
    }

    /// Stops using it. Nothing that it ever reported counts any more (rule W3).
    pub(crate) fn fail(&mut self, reason: String) {
        self.durable = Seq::ZERO;
        self.enter(Stage::Failed(reason));
    }
}
