//! Requests in progress, and the leader's own work: carries out each decision, then asks for the next one.

use super::Member;
use super::duties::{self, CHECKS_PER_HEARTBEAT};
use super::place::UNASKED;
use super::request::{Answer, Asked, Refused, Ticket};
use super::step::{Context, Point, Step, Until, step};
use crate::raft::{Asker, Heard};
use quoin_cluster::{Command, Proposal, RequestId};
use quoin_types::{ClusterId, Moment};

/// A request in progress.
pub(super) struct Job {
    asked: Asked,
    stage: Stage,
}

/// What a request waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// An answer from raft.
    Raft(Asker),
    /// Something to happen.
    Until(Until),
}

/// Who asked raft for something.
pub(super) enum Caller {
    Job(Ticket),
    /// The leader's own work.
    Duty(Command),
}

impl Member {
    /// Starts a request.
    pub(super) fn begin(&mut self, ticket: Ticket, asked: Asked, now: Moment) {
        self.proceed(ticket, asked, Point::Begun, now);
        // The request may have reported what others wait for.
        self.look = true;
    }

    /// Decides the next step of a request, and does it.
    fn proceed(&mut self, ticket: Ticket, asked: Asked, point: Point, now: Moment) {
        let next = match self.decide(&asked, point, now) {
            Ok(next) => next,
            Err(refused) => return self.answer(ticket, Answer::Refused(refused)),
        };
        let stage = match next {
            Step::Answer(reply) => return self.answer(ticket, Answer::Reply(reply)),
            Step::TryAgain => return self.answer_try_again(ticket),
            Step::Resign => {
                self.consensus.step_aside();
                return self.answer_try_again(ticket);
            }
            Step::ResignTo(member) => {
                self.consensus.hand_over_to(member);
                return self.answer_try_again(ticket);
            }
            Step::Wait(_) if asked.deadline <= now => return self.answer_try_again(ticket),
            Step::Wait(until) => Stage::Until(until),
            Step::Read => {
                let asker = self.ask(Caller::Job(ticket));
                self.consensus.read(asker, now);
                Stage::Raft(asker)
            }
            Step::Propose(command) => {
                let request = asked.request_id;
                Stage::Raft(self.propose(Caller::Job(ticket), request, command, now))
            }
            Step::ProposeAlso(command) => {
                let request = RequestId(self.random.bytes_16());
                Stage::Raft(self.propose(Caller::Job(ticket), request, command, now))
            }
            Step::Settle => {
                let (asker, request) = (self.ask(Caller::Job(ticket)), RequestId(self.random.bytes_16()));
                self.consensus.settle_members(asker, request, now);
                Stage::Raft(asker)
            }
            Step::Change(change) => {
                let (asker, request) = (self.ask(Caller::Job(ticket)), RequestId(self.random.bytes_16()));
                self.consensus.change_member(asker, request, &change, now);
                Stage::Raft(asker)
            }
        };
        self.jobs.insert(ticket, Job { asked, stage });
    }

    fn decide(&mut self, asked: &Asked, point: Point, now: Moment) -> Result<Step, Refused> {
        let mut live = self.shared.live(now);
        let state = self.shared.state();
        let mut context = Context {
            id: self.identity.member.unwrap_or_default(),
            request: asked.request_id,
            state: &state,
            live: &mut live,
            consensus: &self.consensus,
            circle: &self.circle,
            now,
            left: asked.deadline.since(now),
            hurry: false,
            check_address: None,
        };
        let next = step(&asked.request, point, &mut context);
        let (hurry, check_address) = (context.hurry, context.check_address);
        drop((live, state));
        if hurry {
            self.duties_at = now;
        }
        if let Some(address) = check_address {
            self.circle.check_address(&address, now);
        }
        next
    }

    /// Whether a request is still unanswered.
    pub(super) fn is_under_way(&self, ticket: Ticket) -> bool {
        self.jobs.contains_key(&ticket)
    }

    /// Whether an operator's request to change the managers is still unanswered.
    pub(super) fn changes_managers(&self) -> bool {
        self.jobs.values().any(|job| job.asked.request.changes_managers())
    }

    fn ask(&mut self, caller: Caller) -> Asker {
        self.last_asker += 1;
        let asker = Asker(self.last_asker);
        self.callers.insert(asker, caller);
        asker
    }

    fn propose(&mut self, caller: Caller, request: RequestId, command: Command, now: Moment) -> Asker {
        let asker = self.ask(caller);
        let unix_ms = (self.config.wall_clock)();
        self.consensus.propose(asker, &Proposal { request, unix_ms, command }, now);
        asker
    }

    /// Passes an answer from raft to whoever waits for it.
    pub(super) fn hear(&mut self, asker: Asker, heard: Heard, now: Moment) {
        match self.callers.remove(&asker) {
            Some(Caller::Duty(command)) => {
                self.duties_under_way -= 1;
                if matches!(heard, Heard::Applied(Ok(_))) {
                    duties::log_done(&command, &self.shared.state());
                }
            }
            Some(Caller::Job(ticket)) => {
                let Some(job) = self.jobs.remove(&ticket) else { return };
                match heard {
                    Heard::Applied(result) => self.proceed(ticket, job.asked, Point::Applied(result), now),
                    Heard::Current => self.proceed(ticket, job.asked, Point::Current, now),
                    Heard::Settled => self.proceed(ticket, job.asked, Point::Look(Until::Settled), now),
                    Heard::TryAgain => self.answer_try_again(ticket),
                }
            }
            None => {}
        }
    }

    /// Looks again at requests that wait for something to happen, if something has, and at those whose time is up.
    pub(super) fn look_at_jobs(&mut self, now: Moment) {
        let revision = self.shared.state().revision();
        if !std::mem::take(&mut self.look) && revision == self.seen {
            return;
        }
        self.seen = revision;
        let is_ripe = |job: &Job| matches!(job.stage, Stage::Until(_)) || job.asked.deadline <= now;
        let ripe: Vec<Ticket> =
            self.jobs.iter().filter(|(_, job)| is_ripe(job)).map(|(ticket, _)| *ticket).collect();
        for ticket in ripe {
            let Some(job) = self.jobs.remove(&ticket) else { continue };
            match job.stage {
                Stage::Until(until) => self.proceed(ticket, job.asked, Point::Look(until), now),
                Stage::Raft(asker) => {
                    self.callers.remove(&asker);
                    self.answer_try_again(ticket);
                }
            }
        }
    }

    /// Tells the caller to ask another member, or this one again.
    pub(super) fn answer_try_again(&mut self, ticket: Ticket) {
        let leader = self.leader();
        self.answer(ticket, Answer::TryAgain { leader });
    }

    fn answer(&mut self, ticket: Ticket, answer: Answer) {
        if ticket == UNASKED {
            self.seating_answered(&answer);
        } else {
            self.answers.push((ticket, answer));
        }
    }

    /// This member no longer leads, so it cannot answer any request.
    pub(super) fn answer_all_try_again(&mut self) {
        self.callers.retain(|_, caller| matches!(caller, Caller::Duty(_)));
        for ticket in std::mem::take(&mut self.jobs).into_keys() {
            self.answer_try_again(ticket);
        }
    }

    /// Does the leader's own work, if it is time and the last of it is done.
    pub(super) fn do_duties(&mut self, now: Moment) {
        if !self.consensus.is_leading() || self.duties_under_way > 0 || now < self.duties_at {
            return;
        }
        self.seat_newcomers(now);
        self.duties_at = now + self.config.heartbeat_interval / CHECKS_PER_HEARTBEAT;
        let commands = if self.shared.state().cluster_id().is_some() {
            let mut live = self.shared.live(now);
            let mut due = duties::due(&self.shared.state(), &mut live, now, self.config.replace_after);
            drop(live);
            due.extend(self.manager_duties());
            due
        } else {
            let managers = self.config.members.clone();
            vec![Command::InitCluster { cluster_id: ClusterId(self.random.bytes_16()), managers }]
        };
        for command in commands {
            let request = RequestId(self.random.bytes_16());
            self.duties_under_way += 1;
            self.propose(Caller::Duty(command.clone()), request, command, now);
        }
    }
}
