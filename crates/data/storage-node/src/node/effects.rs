//! Effects, mostly answers, that must wait until a record is durable.

use super::stopwatch::Stopwatch;
use super::{Fatal, Node, Output};
use quoin_store::Lsn;
use quoin_types::{Epoch, Moment, ReplicaId, Seq, SessionId};
use quoin_wire::{Message, OpenReply, Refusal, ResyncReport, ResyncState, StartEpochReply};
use std::collections::VecDeque;

/// What happens when a record is durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Effect {
    /// The replica's writes up to here are durable.
    Durable(ReplicaId, Seq, Stopwatch),
    /// `Open` is answered, because the promise and everything reported are durable.
    Opened { session: SessionId, replica: ReplicaId, epoch: Epoch },
    /// `StartEpoch` is answered.
    Started { session: SessionId, replica: ReplicaId, epoch: Epoch },
    /// The end of a resync is reported (rule S2).
    Resynced { session: SessionId, report: ResyncReport },
    /// The cluster managers are told that the replica exists.
    Created(ReplicaId),
    /// The cluster managers are told that the replica is gone.
    Dropped(ReplicaId),
}

impl Effect {
    fn is_awaited(self) -> bool {
        !matches!(self, Self::Durable(..))
    }
}

/// Effects that wait for their records, in the order of the journal.
#[derive(Debug, Default)]
pub(super) struct Effects {
    waiting: VecDeque<(Lsn, Effect)>,
    /// The number of those that somebody waits for: all but the durability of writes.
    awaited: usize,
}

impl Effects {
    pub(super) fn at(&mut self, lsn: Lsn, effect: Effect) {
        debug_assert!(self.waiting.back().is_none_or(|(last, _)| *last <= lsn), "the journal's order");
        self.awaited += usize::from(effect.is_awaited());
        self.waiting.push_back((lsn, effect));
    }

    pub(super) fn durable_at(&mut self, lsn: Lsn, replica: ReplicaId, seq: Seq, stopwatch: Stopwatch) {
        self.at(lsn, Effect::Durable(replica, seq, stopwatch));
    }

    /// Whether an effect is still waiting.
    fn contains(&self, effect: Effect) -> bool {
        self.waiting.iter().any(|(_, waiting)| *waiting == effect)
    }

    fn next(&mut self, durable: Lsn) -> Option<Effect> {
        let (_, effect) = self.waiting.pop_front_if(|(lsn, _)| *lsn <= durable)?;
        self.awaited -= usize::from(effect.is_awaited());
        Some(effect)
    }

    /// Whether somebody waits for a record other than a write to become durable.
    pub(super) fn are_awaited(&self) -> bool {
        self.awaited > 0
    }
}

impl Node {
    /// Reports again what the cluster managers have asked for before. If the record is not durable yet, its effect will
    /// report it, because the managers rely on what they are told.
    pub(super) fn report_again(&mut self, done: Effect, report: Output) {
        if !self.effects.contains(done) {
            self.outputs.push(report);
        }
    }

    /// Carries out every effect whose record is durable.
    pub(super) fn carry_out_effects(&mut self, now: Moment) -> Result<(), Fatal> {
        let durable = self.engine.durable();
        while let Some(effect) = self.effects.next(durable) {
            match effect {
                Effect::Durable(id, seq, stopwatch) => {
                    if let Some(replica) = self.replicas.get_mut(&id) {
                        replica.made_durable(seq);
                        self.moved.insert_timed(id, stopwatch.resumed(self.work.sync_wanted));
                    }
                }
                Effect::Opened { session, replica, epoch } => self.answer_open(session, replica, epoch, now),
                Effect::Started { session, replica, epoch } => {
                    if let Some(state) = self.replicas.get_mut(&replica) {
                        state.made_durable(state.position());
                    }
                    let reply = StartEpochReply { replica, epoch, result: Ok(()) };
                    self.send(session, Message::StartEpochReply(reply));
                }
                Effect::Resynced { session, report } => {
                    if report.state == ResyncState::Complete {
                        self.moved.insert(report.replica);
                    }
                    self.send(session, Message::ResyncReport(report));
                }
                Effect::Created(id) => self.outputs.push(Output::Created(id)),
                Effect::Dropped(id) => self.outputs.push(Output::Dropped(id)),
            }
        }
        self.report_positions(now);
        Ok(())
    }

    fn answer_open(&mut self, session: SessionId, id: ReplicaId, epoch: Epoch, now: Moment) {
        let Some(replica) = self.replicas.get_mut(&id) else { return };
        if replica.check_promise(session, epoch).is_err() {
            // Another `Open` has arrived meanwhile, and gets its own answer.
            return;
        }
        replica.made_durable(replica.position());
        replica.forget_old_failures(now);
        let bound = self.engine.version_bound(id).map_err(|_| Refusal::UnknownReplica);
        let reply = OpenReply { replica: id, epoch, result: bound.map(|bound| replica.report(bound, now)) };
        self.send(session, Message::OpenReply(reply));
    }
}
