//! Reads of data and of block states: from one live voter, and from a second one if that is late (rules R0–R3).
//! [`super::choice`] says which of the voters that may serve a read is asked, and when it is late.

use super::stream::Stream;
use super::{Completion, Failure, Links, Request, Segment, TimedAnswer, Token, Transfer, Voter};
use crate::flow::Traffic;
use quoin_types::{BLOCK_BYTES, Epoch, Moment, NodeId, ReplicaId, Seq, SnapshotId, Version};
use quoin_wire::{
    BlockStatus, BlockStatusReply, Changes, ChangesReply, Message, Read, ReadReply, ReadResult, Refusal,
    Since, Subject,
};
use std::time::Duration;

/// A read that no voter is being asked for.
#[derive(Clone, Copy, Debug)]
pub(super) struct WaitingRead {
    pub(super) token: Token,
    offset: u64,
    length: u64,
    kind: ReadKind,
    /// The last write that it must see, answered or not.
    covers: Seq,
    /// When it first found every copy damaged.
    damaged_since: Option<Moment>,
    /// The version of the damaged extent that it met last, if that is known.
    damaged_version: Option<Version>,
}

/// What to read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ReadKind {
    Data,
    Status {
        since: Option<SnapshotId>,
    },
    Changes {
        since: Option<SnapshotId>,
    },
    /// Nothing: it only waits for the leases.
    Lease,
}

/// A read that voters are being asked for.
#[derive(Clone, Debug)]
pub(super) struct PendingRead {
    read: WaitingRead,
    attempts: Vec<Attempt>,
}

/// A read that found every copy damaged, and that a repair or another voter may yet serve.
#[derive(Clone, Copy, Debug)]
pub(super) struct AwaitingRepair {
    read: WaitingRead,
    again_at: Moment,
}

#[derive(Clone, Debug)]
struct Attempt {
    voter: ReplicaId,
    sent_at: Moment,
    outcome: Outcome,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Outcome {
    Open,
    Refused,
    Damaged,
    /// It lacks the snapshot to compare with.
    NoSnapshot,
}

impl WaitingRead {
    pub(super) fn data(token: Token, offset: u64, length: u32) -> Self {
        Self::new(token, offset, u64::from(length), ReadKind::Data)
    }

    /// A read of data that will be changed: it must see every write before it.
    pub(super) fn in_order(token: Token, offset: u64, length: u32, last: Seq) -> Self {
        Self { covers: last, ..Self::data(token, offset, length) }
    }

    fn new(token: Token, offset: u64, length: u64, kind: ReadKind) -> Self {
        Self { token, offset, length, kind, covers: Seq::ZERO, damaged_since: None, damaged_version: None }
    }

    /// The read that a request asks for, unless it must wait for changes that were submitted before it.
    pub(super) fn out_of_order(token: Token, request: &Request) -> Option<Self> {
        match *request {
            Request::Read { offset, length, in_order: false } => Some(Self::data(token, offset, length)),
            Request::Status { offset, length, since } => {
                Some(Self::new(token, offset, length, ReadKind::Status { since }))
            }
            Request::Changes { offset, length, since } => {
                Some(Self::new(token, offset, length, ReadKind::Changes { since }))
            }
            Request::Lease => Some(Self::new(token, 0, 0, ReadKind::Lease)),
            _ => None,
        }
    }

    fn asks_for_changes(&self) -> bool {
        matches!(self.kind, ReadKind::Changes { .. })
    }

    /// The request to a voter. The answer must include everything that was sent to it.
    fn message(&self, id: u64, epoch: Epoch, voter: &Voter) -> Message {
        let (replica, after, offset) = (voter.config.replica, voter.sent(), self.offset);
        match self.kind {
            ReadKind::Data => {
                Message::Read(Read { id, replica, epoch, after, offset, length: self.length as u32 })
            }
            ReadKind::Status { since } => Message::BlockStatus(BlockStatus {
                id,
                replica,
                epoch,
                after,
                offset,
                length: self.length,
                since,
                for_write: false,
            }),
            ReadKind::Changes { since } => Message::Changes(Changes {
                id,
                replica,
                of: Subject::Live { epoch, after },
                since: since.map_or(Since::Beginning, Since::Snapshot),
                offset,
                length: self.length,
            }),
            ReadKind::Lease => unreachable!("no voter is asked"),
        }
    }
}

impl AwaitingRepair {
    pub(super) fn token(&self) -> Token {
        self.read.token
    }
}

impl PendingRead {
    pub(super) fn token(&self) -> Token {
        self.read.token
    }

    /// The voters that were asked and have not answered.
    pub(super) fn expected_answers(&self) -> impl Iterator<Item = ReplicaId> {
        self.attempts.iter().filter(|attempt| attempt.outcome == Outcome::Open).map(|attempt| attempt.voter)
    }

    pub(super) fn offset(&self) -> u64 {
        self.read.offset
    }

    fn is_open(&self) -> bool {
        self.expected_answers().next().is_some()
    }
}

impl Segment {
    /// Nobody waits for the answer to a withdrawn write, so a client may take it as over. If it has a seq, a read must
    /// not show the old data, which would change afterwards.
    pub(super) fn behind_withdrawn(&self, read: WaitingRead) -> WaitingRead {
        let last = self.log.last_overlapping((self.committed, self.withdrawn), read.offset, read.length);
        WaitingRead { covers: last.unwrap_or(read.covers), ..read }
    }

    /// Starts the waiting reads that can start now. One that must see more writes may have to wait longer than others.
    pub(super) fn start_waiting_reads(&mut self, now: Moment, links: &mut dyn Links) {
        let (mut index, mut plain_ones_wait) = (0, false);
        while let Some(read) = self.waiting_reads.get(index).copied().filter(|_| self.may_serve(now)) {
            let is_plain = read.covers == Seq::ZERO;
            if !(is_plain && plain_ones_wait) && self.start_read(&read, now, links) {
                self.waiting_reads.remove(index);
            } else {
                plain_ones_wait |= is_plain;
                index += 1;
            }
        }
    }

    /// Starts a read. Returns `false` if no voter can serve it now.
    pub(super) fn start_read(&mut self, read: &WaitingRead, now: Moment, links: &mut dyn Links) -> bool {
        if !read.asks_for_changes() && !self.has_lease(now) {
            return false;
        }
        if read.kind == ReadKind::Lease {
            self.completions.push(Completion::Done(read.token));
            return true;
        }
        let id = self.next_read;
        self.reads.insert(id, PendingRead { read: *read, attempts: Vec::with_capacity(1) });
        if self.ask(id, now, links) {
            self.next_read += 1;
            return true;
        }
        self.reads.remove(&id);
        false
    }

    /// A voter has answered a read.
    pub fn on_read_reply(&mut self, reply: ReadReply, now: Moment, links: &mut dyn Links) {
        if let (Some(index), ReadResult::Data { .. }) = (self.voter(reply.replica), &reply.result) {
            self.voters[index].delivered(reply.times, now);
        }
        let Some((index, read)) = self.answered(reply.id, reply.replica) else { return };
        let outcome = match &reply.result {
            ReadResult::Data { checksums, data } => {
                let fits = read.kind == ReadKind::Data && data.len() as u64 == read.length;
                if fits && quoin_wire::first_mismatch(data, checksums).is_none() {
                    let (node, round_trip) =
                        (self.voters[index].config.node, self.measure(reply.id, reply.replica, now));
                    links.note_answer(TimedAnswer { node, round_trip, is_sync: false, times: reply.times });
                    let ReadResult::Data { data, .. } = reply.result else { unreachable!("matched above") };
                    self.finish_read(reply.id, index, Completion::Read(read.token, data), now);
                    return;
                }
                Outcome::Damaged
            }
            ReadResult::Refused(Refusal::HigherEpoch(epoch)) if *epoch > self.config.epoch => {
                self.fence();
                return;
            }
            ReadResult::Refused(_) => Outcome::Refused,
            ReadResult::Mismatch { version, .. } => {
                self.reads
                    .entry(reply.id)
                    .and_modify(|it| it.read.damaged_version = version.or(it.read.damaged_version));
                Outcome::Damaged
            }
        };
        // The node asks for the repair itself, as after a scrub: see `on_damaged`.
        self.statistics.damaged_reads += u64::from(matches!(reply.result, ReadResult::Mismatch { .. }));
        self.attempt_failed(reply.id, reply.replica, outcome, now, links);
    }

    /// A voter has answered with the state of blocks.
    pub fn on_block_status_reply(&mut self, reply: BlockStatusReply, now: Moment, links: &mut dyn Links) {
        if self.on_room_reply(&reply, now, links) {
            return;
        }
        let Some((index, read)) = self.answered(reply.id, reply.replica) else { return };
        let refusal = match reply.result {
            Ok(runs) => {
                let blocks: u64 = runs.iter().map(|run| u64::from(run.blocks)).sum();
                if matches!(read.kind, ReadKind::Status { .. }) && blocks * BLOCK_BYTES <= read.length {
                    return self.finish_read(reply.id, index, Completion::Status(read.token, runs), now);
                }
                Refusal::WrongState
            }
            Err(refusal) => refusal,
        };
        match refusal {
            Refusal::HigherEpoch(epoch) if epoch > self.config.epoch => self.fence(),
            // The voter has everything that was sent to it, so it would have the snapshot if it were still wanted.
            Refusal::LacksSnapshot => {
                self.reads.remove(&reply.id);
                self.completions.push(Completion::Failed(read.token, Failure::NoSnapshot));
            }
            _ => self.attempt_failed(reply.id, reply.replica, Outcome::Refused, now, links),
        }
    }

    /// A voter has said which extents have changed.
    pub fn on_changes_reply(&mut self, reply: ChangesReply, now: Moment, links: &mut dyn Links) {
        let Some((index, read)) = self.answered(reply.id, reply.replica) else { return };
        let outcome = match reply.result {
            Ok(changed) => {
                let blocks: u64 = changed.runs.iter().map(|run| u64::from(run.blocks)).sum();
                if read.asks_for_changes() && (1..=read.length).contains(&(blocks * BLOCK_BYTES)) {
                    let answer = Completion::Status(read.token, changed.runs);
                    return self.finish_read(reply.id, index, answer, now);
                }
                Outcome::Refused
            }
            Err(Refusal::HigherEpoch(epoch)) if epoch > self.config.epoch => return self.fence(),
            // This voter cannot tell, but another one may.
            Err(Refusal::Disk) => Outcome::Damaged,
            Err(Refusal::LacksSnapshot) => Outcome::NoSnapshot,
            Err(_) => Outcome::Refused,
        };
        self.attempt_failed(reply.id, reply.replica, outcome, now, links);
    }

    /// The voter and the read of the open attempt that an answer belongs to.
    fn answered(&self, id: u64, replica: ReplicaId) -> Option<(usize, WaitingRead)> {
        let index = self.voter(replica)?;
        let read = self.reads.get(&id)?;
        read.expected_answers().any(|voter| voter == replica).then_some((index, read.read))
    }

    /// Notes how long the voter that has served a read took, and that another one takes even longer than it has so far.
    /// Returns the first of these times.
    fn measure(&mut self, id: u64, served_by: ReplicaId, now: Moment) -> Option<Duration> {
        let mut round_trip = None;
        let attempts = self.reads.get(&id).into_iter().flat_map(|read| &read.attempts);
        for attempt in attempts.filter(|attempt| attempt.outcome == Outcome::Open) {
            let waited = now.since(attempt.sent_at);
            if let Some(voter) = self.voters.iter_mut().find(|voter| voter.config.replica == attempt.voter)
                && (attempt.voter == served_by || waited > voter.latency)
            {
                voter.measured(waited, now, &self.config.timing);
            }
            if attempt.voter == served_by {
                round_trip = Some(waited);
            }
        }
        round_trip
    }

    fn attempt_failed(
        &mut self,
        id: u64,
        replica: ReplicaId,
        outcome: Outcome,
        now: Moment,
        links: &mut dyn Links,
    ) {
        let attempts = self.reads.get_mut(&id).into_iter().flat_map(|read| &mut read.attempts);
        attempts.filter(|attempt| attempt.voter == replica).for_each(|attempt| attempt.outcome = outcome);
        self.next_attempt(id, now, links);
    }

    /// Asks other voters for the reads that were sent to this one, because its session has ended.
    pub(super) fn retry_reads_of(&mut self, index: usize, now: Moment, links: &mut dyn Links) {
        let mut stranded = Vec::new();
        let replica = self.voters[index].config.replica;
        for (id, read) in &mut self.reads {
            for attempt in read.attempts.iter_mut().filter(|attempt| attempt.voter == replica) {
                attempt.outcome = Outcome::Refused;
            }
            if !read.is_open() {
                stranded.push(*id);
            }
        }
        stranded.sort_unstable();
        stranded.into_iter().for_each(|id| self.next_attempt(id, now, links));
    }

    pub(super) fn tick_reads(&mut self, now: Moment, links: &mut dyn Links) {
        self.retry_after_damage(now, links);
        let limit = self.config.timing.unanswered_max;
        let late = |read: &PendingRead| {
            let Some((last, earlier)) = read.attempts.split_last() else { return false };
            // A node that delivers other reads is not disconnected, so nothing else would end the wait for two of them.
            (earlier.is_empty() || now.since(last.sent_at) > limit)
                && last.outcome == Outcome::Open
                && self.is_read_late(last.voter, last.sent_at, now, links)
        };
        let mut hedged: Vec<u64> =
            self.reads.iter().filter(|(_, read)| late(read)).map(|(id, _)| *id).collect();
        hedged.sort_unstable();
        for id in hedged {
            if self.ask(id, now, links) {
                self.statistics.hedged_reads += 1;
                links.note_backlog();
            }
        }
        for read in self.reads.values() {
            for attempt in read.attempts.iter().filter(|attempt| attempt.outcome == Outcome::Open) {
                // O3: as long as a node delivers, the read only waits behind others.
                if now.since(attempt.sent_at) > limit
                    && let Some(index) = self.voter(attempt.voter)
                    && now.since(links.delivered_at(self.voters[index].config.node)) > limit
                    && self.can_do_without(index)
                {
                    links.cut(self.voters[index].config.node, "it does not answer reads");
                }
            }
        }
    }

    fn finish_read(&mut self, id: u64, index: usize, answer: Completion, now: Moment) {
        let Some(PendingRead { read, .. }) = self.reads.remove(&id) else { return };
        // R2: the lease is checked when data arrives, not when it was asked for.
        if !read.asks_for_changes() && !self.has_lease(now) {
            quoin_types::mark!("read.lease_ended_in_flight");
            self.waiting_reads.push_front(read);
            return;
        }
        // R1: data that may contain writes which a takeover could undo is held back until they are committed.
        // It cannot contain writes that the voter was not sent. If the stream to it has ended since, it may have any.
        let sent = self.voters[index].stream().map_or(self.log.last(), Stream::sent);
        let seen = (self.visible(), sent);
        match self.log.last_overlapping(seen, read.offset, read.length) {
            Some(seq) => self.reads_to_commit.push((seq, answer)),
            None => self.completions.push(answer),
        }
    }

    /// After a failed attempt: asks another voter, or waits, or fails the read if every copy is damaged.
    fn next_attempt(&mut self, id: u64, now: Moment, links: &mut dyn Links) {
        if self.reads.get(&id).is_none_or(PendingRead::is_open) || self.ask(id, now, links) {
            return;
        }
        let Some(PendingRead { mut read, attempts }) = self.reads.remove(&id) else { return };
        let has_had = |outcome| attempts.iter().any(|attempt| attempt.outcome == outcome);
        if has_had(Outcome::Refused) {
            self.waiting_reads.push_back(read);
            return;
        }
        let since = *read.damaged_since.get_or_insert(now);
        if self.may_be_repaired(read.damaged_version, since, now) {
            let again_at = now + self.config.timing.retry;
            self.awaiting_repair.push(AwaitingRepair { read, again_at });
        } else {
            let voters = self.voters.iter().filter(|voter| voter.role().votes()).count();
            let everywhere = attempts.len() == voters;
            let failure = match everywhere {
                _ if has_had(Outcome::NoSnapshot) => Failure::NoSnapshot,
                true => Failure::Damaged,
                false => Failure::DamagedInReach,
            };
            self.completions.push(Completion::Failed(read.token, failure));
        }
    }

    fn retry_after_damage(&mut self, now: Moment, links: &mut dyn Links) {
        if !self.may_serve(now) {
            return;
        }
        for due in self.awaiting_repair.extract_if(.., |read| read.again_at <= now) {
            self.waiting_reads.push_back(due.read);
        }
        self.start_waiting_reads(now, links);
    }

    /// O1: the chosen voter, or the nearest other one whose link has room for a read.
    fn voter_with_room<'a>(
        &self,
        chosen: &'a Voter,
        candidates: &(impl Iterator<Item = &'a Voter> + Clone),
        read: &WaitingRead,
        links: &mut dyn Links,
    ) -> Option<&'a Voter> {
        let (bytes, in_flight_bytes) = (read.length, read.length * (self.reads.len() as u64 - 1));
        let mut admits = |voter: &Voter| {
            let transfer =
                Transfer { replica: voter.config.replica, traffic: Traffic::Reads, bytes, in_flight_bytes };
            links.admit(voter.config.node, transfer)
        };
        if admits(chosen) {
            return Some(chosen);
        }
        let is_usable = |voter: &&Voter| voter.disk_fault.is_none() || chosen.disk_fault.is_some();
        let mut others: Vec<_> = candidates.clone().filter(is_usable).collect();
        others.sort_by_key(|voter| voter.distance);
        others.into_iter().find(|voter| admits(voter))
    }

    /// Asks a voter that was not asked yet.
    fn ask(&mut self, id: u64, now: Moment, links: &mut dyn Links) -> bool {
        let Some(read) = self.reads.get(&id) else { return false };
        // R0: in this session, the voter must have been sent everything committed, and everything the read must see.
        let needed = self.committed.max(read.read.covers);
        if cfg!(debug_assertions)
            && self.voters.iter().any(|voter| voter.is_live() && voter.sent() < read.read.covers)
        {
            quoin_types::mark!("read.voter_lacks_earlier_write");
        }
        // O1: asking twice must not flood a link.
        let is_flooded = |node: &NodeId| links.flow(*node).is_some_and(|flow| !flow.has_room_for_late_read());
        let flooded: Vec<NodeId> = match read.is_open() {
            true => self.voters.iter().map(|voter| voter.config.node).filter(is_flooded).collect(),
            false => Vec::new(),
        };
        let may_serve = |voter: &&Voter| {
            voter.is_live()
                && voter.role().votes()
                && !flooded.contains(&voter.config.node)
                && voter.sent() >= needed
                && read.attempts.iter().all(|attempt| attempt.voter != voter.config.replica)
        };
        let candidates = self.voters.iter().filter(may_serve);
        let Some(usual) = self.usual_voter(&candidates, now) else { return false };
        let is_first = read.attempts.is_empty();
        let may_spread = is_first && read.read.kind == ReadKind::Data;
        let voter = match may_spread && self.is_worth_spreading(usual, read.offset()) {
            true => self.voter_of_stripe(&candidates, usual, read.offset(), now),
            false => usual,
        };
        // Second attempts do not wait for their turn, because the first may hang.
        let voter = if may_spread {
            self.voter_with_room(voter, &candidates, &read.read, links)
        } else {
            Some(voter)
        };
        let Some(voter) = voter else {
            links.note_backlog();
            return false;
        };
        links.send_data(voter.config.node, read.read.message(id, self.config.epoch, voter), now);
        let attempt = Attempt { voter: voter.config.replica, sent_at: now, outcome: Outcome::Open };
        if is_first {
            self.usual_reader = Some(usual.config.replica);
        }
        self.reads.entry(id).and_modify(|read| read.attempts.push(attempt));
        true
    }
}
