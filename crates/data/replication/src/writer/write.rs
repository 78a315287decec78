//! Writes: from a client's request to its acknowledgement (rules W1, W2, W5).

use super::habit::Change;
use super::read::WaitingRead;
use super::{Completion, Credit, Failure, Links, Operation, Phase, Request, Segment, Token, Transfer, Voter};
use crate::flow::Traffic;
use quoin_types::invariant::{Broken, ensure};
use quoin_types::{Durability, Moment, Seq, joint};

impl Segment {
    /// Takes a client's request. It completes at once or later.
    pub fn submit(&mut self, token: Token, request: Request, now: Moment, links: &mut dyn Links) {
        if self.phase == Phase::Fenced {
            self.completions.push(Completion::Failed(token, Failure::Fenced));
        } else if let Some(read) = WaitingRead::out_of_order(token, &request) {
            self.waiting_reads.push_back(self.behind_withdrawn(read));
            self.start_waiting_reads(now, links);
        } else if !self.waiting.is_empty() || !self.may_serve(now) {
            self.waiting.push_back((token, request));
        } else if let Some(request) = self.try_start(token, request, now, links) {
            self.waiting.push_back((token, request));
        }
    }

    /// Whether a flush would succeed at once, now and until the next change is submitted.
    pub fn is_flushed(&self) -> bool {
        self.phase == Phase::Running && self.waiting.is_empty() && self.durable == self.log.last()
    }

    /// Says before a change how many flushes the volume has had, including those that this segment was spared.
    pub fn note_flushes(&mut self, count: u64) {
        self.flush_habit.flushes(count);
    }

    /// Takes back the chosen requests that have not started, and returns their tokens. The others complete as usual.
    pub fn withdraw(
        &mut self,
        is_chosen: impl Fn(Token) -> bool,
        now: Moment,
        links: &mut dyn Links,
    ) -> Vec<Token> {
        let numbered = self.acknowledge_accepted.iter().chain(&self.acknowledge_durable);
        let too_late = numbered.filter(|(_, token)| is_chosen(*token)).map(|(seq, _)| *seq);
        self.withdrawn = too_late.fold(self.withdrawn, Seq::max);
        let mut taken = Vec::new();
        let mut stays = |token| {
            taken.extend(is_chosen(token).then_some(token));
            !is_chosen(token)
        };
        self.waiting.retain(|(token, _)| stays(*token));
        self.waiting_reads.retain(|read| stays(read.token));
        self.start_waiting(now, links);
        taken
    }

    /// Starts the waiting requests that can start now.
    pub(super) fn start_waiting(&mut self, now: Moment, links: &mut dyn Links) {
        self.start_waiting_reads(now, links);
        while self.may_serve(now) {
            let Some((token, request)) = self.waiting.pop_front() else { return };
            if let Some(request) = self.try_start(token, request, now, links) {
                self.waiting.push_front((token, request));
                return;
            }
        }
    }

    /// Starts a request, or returns it if it cannot start yet.
    fn try_start(
        &mut self,
        token: Token,
        request: Request,
        now: Moment,
        links: &mut dyn Links,
    ) -> Option<Request> {
        match request {
            Request::Replicate { operation, durable } => {
                match self.room_for(&operation, now, links) {
                    Credit::Enough => self.replicate(token, operation, durable, now, links),
                    Credit::Later => {
                        // W2: a sync frees memory, because durable writes need not be kept.
                        if self.log.bytes() > self.config.retained_bytes_max {
                            self.request_sync(links);
                        }
                        if !self.are_writes_paused {
                            links.note_backlog();
                        }
                        return Some(Request::Replicate { operation, durable });
                    }
                    Credit::Full => self.completions.push(Completion::Failed(token, Failure::NoSpace)),
                }
                None
            }
            Request::Flush => {
                self.await_durable(self.committed, token, links);
                None
            }
            Request::Read { offset, length, .. } => {
                let read = WaitingRead::in_order(token, offset, length, self.log.last());
                let started = self.start_read(&read, now, links);
                (!started).then_some(request)
            }
            Request::Status { .. } | Request::Changes { .. } | Request::Lease => {
                unreachable!("it waits among the reads")
            }
        }
    }

    /// W5: decides about space before an operation gets a seq. `Later` may also mean that writes are paused, that there
    /// are too few live voters or too much in memory, that the links are busy, or that a voter must first be asked whether
    /// the operation needs space at all.
    fn room_for(&mut self, operation: &Operation, now: Moment, links: &mut dyn Links) -> Credit {
        match self.credit_for(operation, links) {
            Credit::Full if !self.knows_room_for(operation, now, links) => Credit::Later,
            Credit::Enough if self.waits_for_links(now, links) || !self.take_memory(operation, links) => {
                Credit::Later
            }
            credit => credit,
        }
    }

    fn credit_for(&self, operation: &Operation, links: &dyn Links) -> Credit {
        // N8: every write passes here just before it gets its seq, including those that have waited already.
        if self.are_writes_paused {
            return Credit::Later;
        }
        if !self.is_majority(Voter::is_live) || self.log.bytes() > self.config.retained_bytes_max {
            return Credit::Later;
        }
        let extents = self.in_place.space_for(operation);
        if extents == 0 {
            // Even if it waits behind writes without room, because it may free space.
            return Credit::Enough;
        }
        // A voter's credit must also cover what it has not been sent yet.
        let credit =
            |voter: &Voter| links.credit(voter.config.node, self.log.credit_after(voter.sent()) + extents);
        if self.is_majority(|voter| voter.is_live() && credit(voter) == Credit::Enough) {
            Credit::Enough
        } else if self.is_majority(|voter| voter.is_live() && credit(voter) != Credit::Full) {
            Credit::Later
        } else {
            Credit::Full
        }
    }

    /// Gives an operation the next seq.
    pub(super) fn number(&mut self, operation: Operation) -> Seq {
        let space = self.in_place.space_for(&operation);
        self.in_place.note(&operation);
        self.log.push(operation, space)
    }

    fn replicate(
        &mut self,
        token: Token,
        operation: Operation,
        durable: bool,
        now: Moment,
        links: &mut dyn Links,
    ) {
        let large_bytes = operation.large_bytes();
        self.owe_lagging_voters(operation.memory_bytes());
        let seq = self.number(operation);
        let durable = durable || self.config.durability == Durability::WriteThrough;
        self.flush_habit.writes(Change {
            seq,
            large_bytes,
            is_durable: durable,
            answered: self.visible(),
            meets_flush: !self.acknowledge_durable.is_empty(),
        });
        if durable {
            self.acknowledge_durable.insert((seq, token));
        } else {
            self.acknowledge_accepted.push_back((seq, token));
        }
        for index in 0..self.voters.len() {
            self.pump(index, now, links);
        }
        // Spare writes make way now. Otherwise, while a voter is away, each write would wait for the one before it.
        if self.log.bytes() > self.config.retained_bytes_max {
            self.trim();
        }
        if durable || self.flush_habit.expects_flush() {
            self.request_sync(links);
        }
    }

    fn await_durable(&mut self, seq: Seq, token: Token, links: &mut dyn Links) {
        if seq <= self.durable {
            self.completions.push(Completion::Done(token));
        } else {
            self.acknowledge_durable.insert((seq, token));
            self.request_sync(links);
        }
    }

    /// Asks all live voters to sync without waiting for more writes.
    pub(super) fn request_sync(&self, links: &mut dyn Links) {
        for voter in self.voters.iter().filter(|voter| voter.is_live()) {
            links.sync(voter.config.node, voter.config.replica);
        }
    }

    /// Sends a voter what it has not been sent, as far as its window, its credit and its link allow.
    pub(super) fn pump(&mut self, index: usize, now: Moment, links: &mut dyn Links) {
        let voter = &mut self.voters[index];
        let (node, replica, is_joining) = (voter.config.node, voter.config.replica, voter.is_joining());
        let Some(stream) = voter.stream_mut().filter(|stream| !stream.pauses_for_room(now)) else { return };
        while stream.sent() < self.log.last() && stream.has_window() {
            let seq = stream.sent().next();
            let Some(operation) = self.log.get(seq) else {
                quoin_types::mark!("stream.write_not_retained");
                // The write is no longer in memory: the voter lags, and the others continue without it.
                return self.open(index, now, links);
            };
            if is_joining && matches!(operation, Operation::Snapshot(_)) {
                quoin_types::mark!("resync.join_aborted_by_snapshot");
                // N3: the voter is incomplete, and so would its snapshot be. A round will bring the snapshot.
                return self.open(index, now, links);
            }
            // A joining voter may still lack extents that are in place on the others.
            let touched = operation.extents_touched();
            let extents = if is_joining { touched } else { self.log.space(seq) };
            let needs_credit = extents > 0 && seq > stream.overdraws_to;
            if needs_credit && links.credit(node, extents) != Credit::Enough {
                stream.starved_since.get_or_insert(now);
                return;
            }
            stream.starved_since = None;
            let (bytes, in_flight_bytes) =
                (operation.memory_bytes() as u64, stream.unanswered_bytes() as u64);
            if !links.admit(node, Transfer { replica, traffic: Traffic::Writes, bytes, in_flight_bytes }) {
                break;
            }
            // The node counts every extent touched, and grants credit again for those that needed no space.
            links.spend(node, touched);
            // What a voter gets to catch up is a stream.
            let is_of_commit = seq == self.log.last() && self.flush_habit.commits_little();
            links.send_data(node, operation.message(replica, self.config.epoch, seq, is_of_commit), now);
            // If the write has waited for the window or for credit, the first request for a sync came too early.
            if !is_joining && self.acknowledge_durable.last().is_some_and(|(awaited, _)| seq <= *awaited) {
                links.sync(node, replica);
            }
            stream.sent_write(now, seq, operation.memory_bytes());
            if let Some(sweep) = &mut self.sweep {
                sweep.was_sent(node, replica, seq, links);
            }
        }
        if stream.sent() < self.log.last() {
            links.note_backlog();
        }
    }

    /// Counts positions, and answers clients accordingly.
    pub(super) fn advance(&mut self, now: Moment, links: &mut dyn Links) {
        if self.base.is_none() {
            return;
        }
        let accepted = joint::position(&self.voters, Voter::role, Voter::accepted);
        let before = (self.committed, self.durable);
        self.durable = self.durable.max(self.durable_on_majority());
        self.committed = self.committed.max(accepted).max(self.durable);
        if let Err(broken) = self.check_progress(before) {
            self.broken = Some(broken);
            return self.fence();
        }
        self.acknowledge();
        self.trim();
        self.start_waiting(now, links);
    }

    /// Counts again, in another way, what is about to be acknowledged. What was reached before stays so whoever has left since.
    fn check_progress(&self, (committed, durable): (Seq, Seq)) -> Result<(), Broken> {
        let has_accepted = |voter: &Voter| voter.accepted().max(voter.durable()) >= self.committed;
        ensure(self.committed <= self.log.last(), "W1: only writes that exist are acknowledged")?;
        ensure(
            self.committed == committed || self.is_majority(has_accepted),
            "W1: a majority has an acknowledged write",
        )?;
        let is_durable = self.durable == durable || self.is_majority(|voter| voter.durable() >= self.durable);
        ensure(is_durable, "W1: a flushed write is durable on a majority")?;
        ensure(self.log.floor() <= durable.next(), "W2: a write stays in memory until it is durable")
    }

    /// The last write that is durable on a majority of the present configuration.
    pub(super) fn durable_on_majority(&self) -> Seq {
        joint::position(&self.voters, Voter::role, Voter::durable).min(self.log.last())
    }

    /// Changes when further writes are acknowledged.
    pub fn set_durability(&mut self, durability: Durability, links: &mut dyn Links) {
        if std::mem::replace(&mut self.config.durability, durability) != durability {
            // Reads may have to wait for earlier writes now.
            self.request_sync(links);
        }
    }

    /// The last write that reads may show, because no takeover can undo it (rule R1).
    pub(super) fn visible(&self) -> Seq {
        match self.config.durability {
            Durability::Flush => self.committed,
            Durability::WriteThrough => self.durable,
        }
    }

    fn acknowledge(&mut self) {
        while let Some((_, token)) = self.acknowledge_accepted.pop_front_if(|(seq, _)| *seq <= self.committed)
        {
            self.completions.push(Completion::Done(token));
        }
        while self.acknowledge_durable.first().is_some_and(|(seq, _)| *seq <= self.durable) {
            let (_, token) = self.acknowledge_durable.pop_first().expect("it is not empty");
            self.completions.push(Completion::Done(token));
        }
        let visible = self.visible();
        if !self.reads_to_commit.is_empty() {
            let ready = self.reads_to_commit.extract_if(.., |(seq, _)| *seq <= visible);
            self.completions.extend(ready.map(|(_, read)| read));
        }
    }

    /// W2: drops writes that are durable on a majority, unless a voter lacks them and memory is within its bound.
    fn trim(&mut self) {
        let counted = self.voters.iter().filter(|voter| !voter.has_failed());
        let everywhere = counted.map(Voter::durable).min().unwrap_or_default();
        while self.log.floor() <= self.durable
            && self.log.floor() < self.log.next()
            && (self.log.floor() <= everywhere || self.log.bytes() > self.config.retained_bytes_max)
        {
            self.log.drop_front();
        }
    }
}
