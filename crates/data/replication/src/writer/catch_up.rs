//! Brings voters back while the segment is served (rules W2, S1–S4).

use super::stream::Stream;
use super::voter::{CatchUp, Pull, PullKind, Stage, Voter};
use super::{Links, Obstacle, Operation, Phase, Segment};
use crate::history::common_point;
use quoin_types::{Moment, ReplicaId, Seq};
use quoin_wire::{Message, Refusal, Resync, ResyncMode, ResyncReport, ResyncState, Settle};
use std::time::Duration;

/// `Open` and `StartEpoch` may take this many times as long as a write, because they wait for a sync.
const PATIENCE: u32 = 5;

/// While there is no room, the pause before the next pull is doubled at most this many times.
const LACKED_ROOM_MAX: u32 = 6;

impl Segment {
    /// A replica reports that its resync is running, is complete, or has failed.
    pub fn on_resync_report(&mut self, report: &ResyncReport, now: Moment, links: &mut dyn Links) {
        let Some(index) = self.voter(report.replica).filter(|_| report.epoch == self.config.epoch) else {
            return;
        };
        let voter = &mut self.voters[index];
        // An order that is refused says nothing about what the replica has pulled before.
        if report.total_bytes > 0 || !matches!(report.state, ResyncState::Failed(_)) {
            voter.pulled(now, report.done_bytes, report.total_bytes);
        }
        let Stage::Pulling(pull) = voter.stage() else { return };
        match (report.state, &pull.kind) {
            (ResyncState::Running, _) => {}
            (ResyncState::Complete, PullKind::Recovery) => self.recovered(index, now, links),
            (ResyncState::Complete, PullKind::Join(_)) => {
                voter.joined();
                self.went_live(index, now, links);
            }
            (ResyncState::RoundDone, PullKind::Round) => {
                quoin_types::mark!("resync.round_done");
                voter.catch_up = CatchUp::ResendOrJoin;
                voter.progress.round_ended();
                self.open(index, now, links);
            }
            (state, _) => {
                let source = pull.source;
                self.resync_failed(index, source, state, now, links);
            }
        }
    }

    fn resync_failed(
        &mut self,
        index: usize,
        source: ReplicaId,
        state: ResyncState,
        now: Moment,
        links: &mut dyn Links,
    ) {
        let source_is_damaged = state == ResyncState::Failed(Refusal::PeerDamaged);
        if let ResyncState::Failed(refusal) = state {
            self.note_obstacle(index, source, refusal);
        }
        if state == ResyncState::Failed(Refusal::NoSpace) {
            self.pause_for_room(index, now);
        } else {
            self.pause(index, now);
        }
        let own_fault = matches!(state, ResyncState::Failed(Refusal::NoSpace | Refusal::Disk));
        // The authority may no longer answer: ask all voters again, and choose among those that do.
        if let Some(authority) = self.authority().filter(|_| !own_fault) {
            let voter = &mut self.voters[authority];
            voter.unfit |= source_is_damaged || voter.disk_fault.is_some();
            self.authority_lost(authority, now, links);
        }
    }

    /// Remembers why a pull failed, for reports and for the choice of the next source.
    fn note_obstacle(&mut self, index: usize, source: ReplicaId, refusal: Refusal) {
        let name = self.voter(source).map(|source| self.voters[source].config.name.clone());
        let voter = &mut self.voters[index];
        voter.progress.obstacle = match refusal {
            Refusal::NoSpace => Some(Obstacle::NoRoom),
            Refusal::Disk => Some(Obstacle::OwnDamage),
            Refusal::PeerDamaged => name.map(Obstacle::DamagedSource),
            Refusal::Behind => name.map(Obstacle::Source),
            _ => return,
        };
        if matches!(refusal, Refusal::PeerDamaged | Refusal::Behind) {
            voter.failed_source = Some(source);
        }
    }

    /// Leaves a voter alone after a pull that ran out of room, so that space can be freed. Each pause is longer than
    /// the one before, unless writes wait for this voter.
    fn pause_for_room(&mut self, index: usize, now: Moment) {
        let is_available = self.is_available();
        let voter = &mut self.voters[index];
        let doublings = if is_available { voter.lacked_room } else { 0 };
        voter.lacked_room = (doublings + 1).min(LACKED_ROOM_MAX);
        voter.enter(Stage::Paused(now + self.config.timing.retry * (1 << doublings)));
    }

    /// Once the epoch's start is decided, chooses how a voter catches up from the state that it has reported.
    pub(super) fn catch_up(&mut self, index: usize, now: Moment, links: &mut dyn Links) {
        let (Some(base), Some(report)) = (&self.base, self.voters[index].report()) else { return };
        let end = Self::reported_end(report);
        let (shaken, mixed) = (report.shaken, report.mixed);
        if end.epoch == self.config.epoch && !mixed {
            if end.seq > self.log.last() {
                let reason = format!("it has write {}, but {} is the last one", end.seq, self.log.last());
                return self.voters[index].fail(reason);
            }
            if end.seq.next() >= self.log.floor() && self.may_resend(index, end.seq, now) {
                return self.resend(index, end.seq, shaken, now, links);
            }
        } else if end == base.expect && self.log.floor() == base.position.next() {
            // Equal ends are equal states only if neither is mixed, or if this attach has made them equal.
            let in_state = self.voters[index].in_base_state || (!mixed && !base.mixed);
            if in_state {
                return self.send_start(index, now, links);
            }
        }
        self.pull(index, now, links);
    }

    /// Whether a voter may get the writes after its position again. If it could not take them, and no other has them to
    /// pull from, it is asked again after a pause: its disk may have room by then.
    fn may_resend(&self, index: usize, position: Seq, now: Moment) -> bool {
        let voter = &self.voters[index];
        if voter.catch_up != CatchUp::Round {
            return true;
        }
        let has_paused = now.since(voter.requested_at) >= self.config.timing.retry;
        has_paused && self.source_for(index).is_none_or(|source| source.accepted() <= position)
    }

    /// W2: sends a short gap again from memory.
    fn resend(&mut self, index: usize, position: Seq, shaken: bool, now: Moment, links: &mut dyn Links) {
        if position < self.log.last() {
            self.statistics.resends += 1;
        }
        if shaken && position < self.log.last() {
            quoin_types::mark!("stream.resent_after_power_loss");
        }
        let last = self.log.last();
        let lacking = (position.0 + 1..=last.0).filter_map(|seq| self.log.get(Seq(seq)));
        let bytes: usize = lacking.map(Operation::memory_bytes).sum();
        let voter = &mut self.voters[index];
        voter.progress.resends(bytes as u64);
        voter.shaken_until = shaken.then_some(last);
        voter.go_live(position, last);
        self.send_settle(index, links);
        self.went_live(index, now, links);
    }

    /// W5: takes a voter out of the stream because it has no room for the next write.
    pub(super) fn leave_stream_for_room(&mut self, index: usize, now: Moment, links: &mut dyn Links) {
        quoin_types::mark!("stream.left_for_room");
        self.voters[index].progress.obstacle = Some(Obstacle::NoRoom);
        self.leave_stream(index, now, links);
    }

    /// Takes a lagging voter out of the stream, and begins a round at once.
    pub(super) fn leave_stream(&mut self, index: usize, now: Moment, links: &mut dyn Links) {
        let voter = &mut self.voters[index];
        voter.lost_session();
        voter.catch_up = CatchUp::Round;
        self.authority_lost(index, now, links);
        self.retry_reads_of(index, now, links);
        self.open(index, now, links);
    }

    /// W5: a voter without room for its next write lags, and pulls. Later writes may free space, but the stream must
    /// keep its order, which a pull need not. A voter that writes cannot do without is sent the write anyway, and may
    /// use its reserve.
    fn tick_starved(&mut self, index: usize, now: Moment, links: &mut dyn Links) {
        let limit = self.config.timing.unanswered_max;
        let voter = &mut self.voters[index];
        let is_joining = voter.is_joining();
        let Some(stream) = voter.stream_mut() else { return };
        let starved = stream.starved_since.map_or(Duration::ZERO, |since| now.since(since));
        stream.is_starved = starved > limit;
        if is_joining {
            if starved > limit * PATIENCE {
                self.leave_stream_for_room(index, now, links);
            }
        } else if starved > limit {
            if self.can_do_without(index) {
                self.leave_stream_for_room(index, now, links);
            } else if self.voters[index].role().votes() {
                if let Some(stream) = self.voters[index].stream_mut() {
                    quoin_types::mark!("stream.credit_overdrawn");
                    stream.overdraws_to = self.log.last();
                }
                self.pump(index, now, links);
            }
        }
    }

    /// Whether writes can do without a voter: others with room are a majority, and it can pull from one of them.
    pub(super) fn can_do_without(&self, index: usize) -> bool {
        let replica = self.voters[index].config.replica;
        self.is_majority(|voter| voter.config.replica != replica && voter.has_room())
            && self.source_for(index).is_some_and(Voter::has_room)
    }

    /// Makes a voter pull from a live peer, because its gap is too old or its state has diverged.
    fn pull(&mut self, index: usize, now: Moment, links: &mut dyn Links) {
        let (Some(base), Some(report)) = (&self.base, self.voters[index].report()) else { return };
        let Some(source) = self.source_for(index) else { return };
        let (mode, kind) = match self.voters[index].catch_up {
            CatchUp::ResendOrJoin => (ResyncMode::Join, PullKind::Join(Stream::after(self.log.last()))),
            CatchUp::ResendOrRound | CatchUp::Round => (ResyncMode::Round, PullKind::Round),
        };
        let order = Resync {
            replica: self.voters[index].config.replica,
            epoch: self.config.epoch,
            mode,
            common: common_point((&report.history, report.last), (&base.history, self.log.last())),
            history: base.history.clone(),
            join_at: self.log.next(),
            source_mixed: false,
            source: source.source(),
            accepts_loss: self.has_tried_all_sources(index),
        };
        if order.accepts_loss && self.voters[index].failed_source.is_none() {
            quoin_types::mark!("resync.sources_tried_in_earlier_attachments");
        }
        self.statistics.resyncs += 1;
        self.order_resync(index, order, kind, now, links);
    }

    /// The best live voter for another one to pull from.
    fn source_for(&self, index: usize) -> Option<&Voter> {
        // The voter may be unable to reach a node that the gateway reaches, and damage takes time to repair.
        let (failed, damaged) = (self.voters[index].failed_source, self.voters[index].damaged_sources());
        let others =
            self.voters.iter().enumerate().filter(|(other, voter)| *other != index && voter.is_live());
        others.map(|(_, voter)| voter).max_by_key(|voter| {
            // S1: a source answers only when it has everything. Without room, it may never have.
            (
                voter.disk_fault.is_none(),
                damaged.is_none_or(|damaged| !damaged.replicas.contains(&voter.config.replica)),
                Some(voter.config.replica) != failed,
                voter.has_room(),
                voter.accepted(),
            )
        })
    }

    pub(super) fn order_resync(
        &mut self,
        index: usize,
        order: Resync,
        kind: PullKind,
        now: Moment,
        links: &mut dyn Links,
    ) {
        let voter = &mut self.voters[index];
        voter.pull(Pull { source: order.source.replica, kind }, now);
        voter.shares_through = order.common.seq;
        links.send(voter.config.node, Message::Resync(order));
    }

    /// A2: tells a shaken voter once it has everything again.
    pub(super) fn send_settle(&mut self, index: usize, links: &mut dyn Links) {
        let voter = &mut self.voters[index];
        let accepted = voter.accepted();
        if let Some(seq) = voter.shaken_until.take_if(|seq| *seq <= accepted) {
            links.send(
                voter.config.node,
                Message::Settle(Settle { replica: voter.config.replica, epoch: self.config.epoch, seq }),
            );
        }
    }

    pub(super) fn tick_voters(&mut self, now: Moment, links: &mut dyn Links) {
        let limit = self.config.timing.unanswered_max;
        for index in 0..self.voters.len() {
            let is_late = self.is_late(index, now, links);
            let voter = &self.voters[index];
            match voter.stage() {
                _ if is_late => {
                    self.cut(index, Obstacle::Late, "it is late with writes that the others have", links);
                }
                Stage::Live(_) if voter.stopped_granting(now, self.config.timing.lease) => {
                    quoin_types::mark!("lease.no_longer_granted");
                    self.voters[index].lost_session();
                    self.retry_reads_of(index, now, links);
                    self.open(index, now, links);
                }
                Stage::Opening | Stage::Starting if now.since(voter.requested_at) > limit * PATIENCE => {
                    self.cut(index, Obstacle::NoAnswer, "it does not answer", links);
                }
                Stage::Live(_) | Stage::Pulling(_) => {
                    self.pump(index, now, links);
                    self.tick_starved(index, now, links);
                }
                Stage::Paused(until) if now >= *until => self.open(index, now, links),
                Stage::Opened(_) if matches!(self.phase, Phase::Starting | Phase::Running) => {
                    self.catch_up(index, now, links);
                }
                _ => {}
            }
        }
    }
}
