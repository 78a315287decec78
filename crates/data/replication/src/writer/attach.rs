//! Attaching and taking over: from promises to a started epoch (rules A1–A3, A6).

use super::voter::{PullKind, Stage, Voter};
use super::{Links, Obstacle, Phase, Segment};
use crate::history::{end_point, started};
use quoin_types::{Moment, Seq, joint};
use quoin_wire::{
    EpochStart, Message, OpenReply, Point, Refusal, ReplicaReport, Resync, ResyncMode, StartEpoch,
    StartEpochReply,
};

/// No segment ever gets this many writes: at a million a second, it would take 140,000 years.
const SEQ_MAX: Seq = Seq(1 << 62);

/// The state that an epoch starts from (attach, step 5). Once decided, it never changes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Base {
    /// The authority's history and this epoch.
    pub(super) history: Vec<EpochStart>,
    /// The authority's state.
    pub(super) expect: Point,
    /// Whether the authority was mixed.
    pub(super) mixed: bool,
    /// A6: the seq after which the epoch's writes are numbered. It is not below that of `expect`.
    pub(super) position: Seq,
}

impl Base {
    fn skips(&self) -> u64 {
        self.position.0 - self.expect.seq.0
    }
}

/// Whether a voter has promised the epoch, and can be brought into the authority's state. That also replaces its damage.
fn has_answered(voter: &Voter) -> bool {
    voter.role().votes() && voter.report().is_some() && !(voter.unfit && voter.disk_fault.is_some())
}

impl Segment {
    /// A voter has promised the epoch, or refused to.
    pub fn on_open_reply(&mut self, reply: OpenReply, now: Moment, links: &mut dyn Links) {
        let Some(index) = self.voter(reply.replica).filter(|_| reply.epoch == self.config.epoch) else {
            return;
        };
        if !matches!(self.voters[index].stage(), Stage::Opening) || self.phase == Phase::Fenced {
            return;
        }
        let report = match reply.result {
            Ok(report) => report,
            Err(refusal) => return self.open_refused(index, refusal, now),
        };
        if self.phase != Phase::Running && self.voters[index].role().votes() {
            // R2: the remainder counts from the arrival of the answer. Nobody reads under a learner's lease.
            self.serve_from = self.serve_from.max(now + report.lease_remainder);
        }
        if let Some(reason) = self.impossible(&report).or_else(|| self.broken_promise(index, &report)) {
            return self.voters[index].fail(reason);
        }
        self.voters[index].version_bound = report.version_bound;
        self.voters[index].enter(Stage::Opened(report));
        let is_over = |obstacle: &mut Obstacle| {
            matches!(obstacle, Obstacle::NotCreated | Obstacle::HigherGeneration | Obstacle::NoAnswer)
        };
        self.voters[index].progress.obstacle.take_if(is_over);
        match self.phase {
            Phase::Opening { .. } => self.decide(now, links),
            // Learners wait until the epoch has started.
            Phase::Recovering { .. } if !has_answered(&self.voters[index]) => {}
            // Step 3: late answers count until step 5. A voter that has more than the authority is a better one.
            Phase::Recovering { authority }
                if !self.voters[index].unfit && self.rank(index) > self.rank(authority) =>
            {
                quoin_types::mark!("attach.late_answer_has_more");
                self.authority_lost(authority, now, links);
            }
            Phase::Recovering { authority } => self.recover(index, authority, now, links),
            Phase::Starting | Phase::Running => self.catch_up(index, now, links),
            Phase::Fenced => {}
        }
    }

    /// A voter has made the start of the epoch durable, or refused it.
    pub fn on_start_epoch_reply(&mut self, reply: &StartEpochReply, now: Moment, links: &mut dyn Links) {
        let Some(index) = self.voter(reply.replica).filter(|_| reply.epoch == self.config.epoch) else {
            return;
        };
        let Some(base) = &self.base else { return };
        if !matches!(self.voters[index].stage(), Stage::Starting) {
            return;
        }
        match reply.result {
            Ok(()) => {
                let position = base.position;
                self.voters[index].go_live(position, position);
                self.went_live(index, now, links);
            }
            Err(Refusal::HigherEpoch(epoch)) if epoch > self.config.epoch => self.fence(),
            Err(Refusal::OtherInstance) => self.fence(),
            Err(_) => self.pause(index, now),
        }
    }

    pub(super) fn tick_attach(&mut self, now: Moment, links: &mut dyn Links) {
        if matches!(self.phase, Phase::Opening { .. }) {
            self.decide(now, links);
        }
    }

    /// If this voter is the authority from which others copy, begins the choice of the authority again.
    pub(super) fn authority_lost(&mut self, index: usize, now: Moment, links: &mut dyn Links) {
        if self.phase != (Phase::Recovering { authority: index }) {
            return;
        }
        quoin_types::mark!("attach.authority_chosen_again");
        self.phase = Phase::Opening { since: now, majority_since: None };
        self.accepts_loss = false;
        for other in 0..self.voters.len() {
            // A voter that still has to answer is not asked again, so that no answer describes an earlier state.
            let voter = &self.voters[other];
            if voter.is_open() && !matches!(voter.stage(), Stage::Paused(_)) {
                self.open(other, now, links);
            }
        }
    }

    /// The authority from which others copy, during step 4.
    pub(super) fn authority(&self) -> Option<usize> {
        match self.phase {
            Phase::Recovering { authority } => Some(authority),
            _ => None,
        }
    }

    /// A resync of step 4 is complete.
    pub(super) fn recovered(&mut self, index: usize, now: Moment, links: &mut dyn Links) {
        let Phase::Recovering { authority } = self.phase else { return };
        self.voters[index].enter(Stage::Equal);
        self.start_if_majority(authority, now, links);
    }

    /// A voter has become live.
    pub(super) fn went_live(&mut self, index: usize, now: Moment, links: &mut dyn Links) {
        self.voters[index].lacked_room = 0;
        self.pump(index, now, links);
        self.run_if_started();
        for other in 0..self.voters.len() {
            self.catch_up(other, now, links);
        }
        self.advance(now, links);
    }

    /// Attach: ends step 5 once the epoch has started on a majority.
    pub(super) fn run_if_started(&mut self) {
        if self.phase == Phase::Starting && self.is_majority(Voter::is_live) {
            self.phase = Phase::Running;
        }
    }

    fn open_refused(&mut self, index: usize, refusal: Refusal, now: Moment) {
        match refusal {
            Refusal::HigherEpoch(_) | Refusal::OtherInstance => self.fence(),
            // The learner's node may not know yet that it must create the replica.
            Refusal::UnknownReplica if !self.voters[index].role().votes() => {
                self.voters[index].progress.obstacle = Some(Obstacle::NotCreated);
                self.pause(index, now);
            }
            Refusal::HigherGeneration(_) => {
                self.voters[index].progress.obstacle = Some(Obstacle::HigherGeneration);
                self.pause(index, now);
            }
            Refusal::UnknownReplica | Refusal::OtherSegment => {
                self.voters[index].fail("its storage node no longer holds it".into());
            }
            Refusal::Disk => self.voters[index].fail("its disk failed".into()),
            _ => self.pause(index, now),
        }
    }

    /// Why a report is impossible, if it is: it has an epoch that has not started, or more writes than there can be.
    fn impossible(&self, report: &ReplicaReport) -> Option<String> {
        let end = end_point(&report.history, report.last);
        let epoch_max = if self.base.is_some() { self.config.epoch } else { self.config.epoch.previous() };
        let first_max = report.history.last().map_or(1, |start| start.first.0);
        let highest = report.last.max(report.version_bound);
        let possible = end.epoch <= epoch_max && highest < SEQ_MAX && first_max <= report.last.0 + 1;
        (!possible).then(|| format!("it reports an impossible write: {highest} of epoch {}", end.epoch))
    }

    /// W3: how a replica has broken its promise, if it lacks what it had made durable in this epoch.
    fn broken_promise(&self, index: usize, report: &ReplicaReport) -> Option<String> {
        let durable = self.voters[index].durable();
        let base = self.base.as_ref()?;
        if durable == Seq::ZERO || durable <= base.expect.seq {
            return None;
        }
        let end = end_point(&report.history, report.last);
        let kept = end.epoch == self.config.epoch && report.last >= durable;
        (!kept).then(|| format!("write {durable} was durable on it, but now it has only {}", report.last))
    }

    /// Step 3: chooses the authority once a majority has answered.
    fn decide(&mut self, now: Moment, links: &mut dyn Links) {
        let Phase::Opening { since, majority_since } = self.phase else { return };
        let may_lead = |voter: &Voter| has_answered(voter) && !voter.unfit;
        let remembers =
            |voter: &Voter| may_lead(voter) && voter.report().is_some_and(|report| !report.shaken);
        let reached = self.config.reached;
        let is_far_enough = |voter: &Voter| {
            may_lead(voter) && voter.report().is_some_and(|report| Self::reported_end(report) >= reached)
        };
        // L2: those without damage have every durable write if they meet every majority.
        let are_enough = joint::meets_majorities(&self.voters, Voter::role, may_lead)
            && self.voters.iter().any(is_far_enough);
        if !are_enough && self.passes_over_damage() && !self.put_up_with_damage(since, now) {
            return;
        }
        // C8: a disk was set back. What the others lack may be on a voter that has yet to answer.
        self.is_behind = self.is_majority(has_answered) && !self.voters.iter().any(is_far_enough);
        if self.is_behind {
            quoin_types::mark!("attach.all_answers_are_behind");
        }
        if self.is_behind || !self.is_majority(has_answered) {
            return;
        }
        let answered: Vec<usize> =
            (0..self.voters.len()).filter(|i| has_answered(&self.voters[*i])).collect();
        let majority_since = majority_since.unwrap_or(now);
        self.phase = Phase::Opening { since, majority_since: Some(majority_since) };
        let lossy = !joint::meets_majorities(&self.voters, Voter::role, remembers);
        // A2: accepted writes may be missing unless the unshaken answers meet every majority. More of them may come.
        let is_awaited = |voter: &Voter| voter.role().votes() && !voter.unfit && voter.report().is_none();
        let is_early = now.since(since) < self.config.timing.lossy_after;
        if lossy && is_early && self.voters.iter().any(is_awaited) {
            return;
        }
        // Each decision sets this again, because a late answer may have what was missing.
        self.lossy = lossy;
        // After the start, the replicas no longer show what they lacked. So the loss must be recorded before.
        if lossy && !self.loss_recorded {
            return;
        }
        let fit = answered.iter().filter(|index| !self.voters[**index].unfit);
        let authority = *fit.max_by_key(|index| self.rank(**index)).expect("a majority has answered");
        let is_equal = |voter: &Voter| has_answered(voter) && self.equal_reports(voter, authority);
        let more_may_come = self.voters.iter().any(|voter| matches!(voter.stage(), Stage::Opening))
            && now.since(majority_since) < self.config.timing.late_answers;
        if !self.is_majority(is_equal) && more_may_come {
            return;
        }
        self.phase = Phase::Recovering { authority };
        // The authority keeps its report until the others have their orders, which are made from it.
        for index in answered.into_iter().filter(|index| *index != authority) {
            self.recover(index, authority, now, links);
        }
        self.start_if_majority(authority, now, links);
    }

    fn report_of(&self, index: usize) -> Option<&ReplicaReport> {
        self.voters[index].report()
    }

    /// Step 3: the voter with the greatest rank is the authority.
    fn rank(&self, index: usize) -> Option<(Point, bool)> {
        self.report_of(index).map(|report| (end_point(&report.history, report.last), !report.mixed))
    }

    /// Whether a voter has reported the same state as the authority.
    fn equal_reports(&self, voter: &Voter, authority: usize) -> bool {
        let (Some(own), Some(best)) = (voter.report(), self.report_of(authority)) else { return false };
        voter.config.replica == self.voters[authority].config.replica
            || (!own.mixed
                && !best.mixed
                && end_point(&own.history, own.last) == end_point(&best.history, best.last))
    }

    /// Step 4 for one voter: it is equal to the authority, or pulls from it.
    fn recover(&mut self, index: usize, authority: usize, now: Moment, links: &mut dyn Links) {
        if self.equal_reports(&self.voters[index], authority) {
            self.voters[index].enter(Stage::Equal);
            return self.start_if_majority(authority, now, links);
        }
        let (Some(own), Some(best)) = (self.report_of(index), self.report_of(authority)) else { return };
        let order = Resync {
            replica: self.voters[index].config.replica,
            epoch: self.config.epoch,
            mode: ResyncMode::Join,
            common: crate::common_point((&own.history, own.last), (&best.history, best.last)),
            history: best.history.clone(),
            join_at: best.last.next(),
            source_mixed: best.mixed,
            source: self.voters[authority].source(),
            accepts_loss: self.accepts_loss,
        };
        quoin_types::mark!("attach.pull_from_authority");
        self.order_resync(index, order, PullKind::Recovery, now, links);
    }

    /// Step 5: starts the epoch once a majority is in the authority's state. This is final: an epoch has one start.
    fn start_if_majority(&mut self, authority: usize, now: Moment, links: &mut dyn Links) {
        let leader = self.voters[authority].config.replica;
        let is_equal =
            |voter: &Voter| matches!(voter.stage(), Stage::Equal) || voter.config.replica == leader;
        let Some(report) = self.report_of(authority).filter(|_| self.is_majority(is_equal)) else { return };
        if self.phase != (Phase::Recovering { authority }) {
            return;
        }
        let expect = end_point(&report.history, report.last);
        let history = started(&report.history, expect.seq, self.config.epoch);
        // A6: the epoch's seqs begin above every version that these voters may have.
        let bounds = self.voters.iter().filter(|voter| is_equal(voter)).map(|voter| voter.version_bound);
        let position = bounds.fold(expect.seq, Seq::max);
        let base = Base { history, expect, mixed: report.mixed, position };
        if base.mixed && base.skips() > 0 {
            quoin_types::mark!("attach.mixed_authority_has_later_versions");
        }
        if self.lossy {
            quoin_types::mark!("attach.lossy");
        }
        self.log = super::Log::new(position.next());
        (self.committed, self.durable) = (position, position);
        self.voters[authority].enter(Stage::Equal);
        self.base = Some(base);
        self.phase = Phase::Starting;
        for index in 0..self.voters.len() {
            match self.voters[index].stage() {
                Stage::Equal => self.send_start(index, now, links),
                // Copying from the authority is over. The voter joins the live stream instead.
                Stage::Pulling(_) => self.open(index, now, links),
                _ => self.catch_up(index, now, links),
            }
        }
    }

    pub(super) fn send_start(&mut self, index: usize, now: Moment, links: &mut dyn Links) {
        let Some(base) = &self.base else { return };
        let voter = &mut self.voters[index];
        voter.enter(Stage::Starting);
        voter.in_base_state = true;
        voter.requested_at = now;
        links.send(
            voter.config.node,
            Message::StartEpoch(StartEpoch {
                replica: voter.config.replica,
                epoch: self.config.epoch,
                history: base.history.clone(),
                expect: base.expect,
                allow_mixed: base.mixed,
                skips: base.skips(),
            }),
        );
    }

    /// The end of a voter's reported state.
    pub(super) fn reported_end(report: &ReplicaReport) -> Point {
        end_point(&report.history, report.last)
    }
}
