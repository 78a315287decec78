//! Requests in progress, and the leader's own work: carries out each decision, then asks for the next one.

use super::Member;
use super::access::{Audience, Caller};
use super::admission::OWN_TICKET;
use super::request::{Answer, Call, Effect, Reply, Ticket};
use super::step::{Context, Next, Step, TIME_TO_ANSWER, Trigger, Until};
use crate::duties::CHECKS_PER_HEARTBEAT;
use crate::leader::Leader;
use crate::live::{AwaitedView, Surroundings};
use crate::raft::{RaftAnswer, Token};
use crate::refused::Refused;
use quoin_cluster::commands::{BeginChange, ChangeHealth, InitCluster, RaiseFormat, RecordMember};
use quoin_cluster::{Cause, Command, Outcome, Proposal, RequestId, State};
use quoin_types::{Moment, VolumeId};
use std::collections::BTreeSet;

/// A request in progress.
pub(super) struct Job {
    call: Call,
    /// Whether its caller is being put on record, so that its handler has not seen it yet.
    awaits_record: bool,
    /// Whether its handler has been told that its command was carried out.
    is_applied: bool,
    /// See [`Context::changed`].
    changed: BTreeSet<VolumeId>,
}

/// What a request waits for.
#[derive(Debug)]
pub(super) enum Stage {
    /// An answer from raft.
    Raft(Token),
    /// Something to happen.
    Until(Until),
    /// The end of a recovery. Then it begins again.
    Adoption,
    /// Gateways to apply its change. Then it gets this reply.
    Gateways(Vec<AwaitedView>, Box<Reply>),
}

/// Who waits for an answer from raft.
pub(super) enum Waiter {
    Job(Ticket),
    /// The leader's own work.
    Duty(Command),
}

impl Member {
    /// Starts a request.
    pub(super) fn begin(&mut self, ticket: Ticket, call: Call, now: Moment) {
        debug_assert!(!self.is_in_progress(ticket), "two requests have the same ticket");
        let mut job = Job { call, awaits_record: false, is_applied: false, changed: BTreeSet::new() };
        match self.record_caller(ticket, &job.call.caller, now) {
            Some(token) => {
                job.awaits_record = true;
                self.jobs.insert(ticket, (job, Stage::Raft(token)));
            }
            None => self.proceed(ticket, job, Trigger::Arrived, now),
        }
        // The request may have reported what others wait for.
        self.must_recheck = true;
    }

    /// Proposes to record a caller that the list of members lacks, so that nobody acts without appearing there.
    fn record_caller(&mut self, ticket: Ticket, caller: &Caller, now: Moment) -> Option<Token> {
        let Caller::Known(certified) = caller else { return None };
        let command = RecordMember::of(certified, &self.shared.state())?;
        let request = RequestId(self.random.bytes_16());
        self.propose(Waiter::Job(ticket), request, &Caller::Leader, command.into(), now).ok()
    }

    /// Decides the next step of a request, and does it.
    fn proceed(&mut self, ticket: Ticket, mut job: Job, trigger: Trigger, now: Moment) {
        let next = self.decide(&mut job, trigger, now);
        match next.and_then(|step| self.carry_out(ticket, &job, step, now)) {
            Ok(Some(stage)) => drop(self.jobs.insert(ticket, (job, stage))),
            Ok(None) => {}
            Err(refused) => self.answer(ticket, Answer::Refused(refused)),
        }
    }

    /// Returns what the request waits for next, unless it is answered.
    fn carry_out(
        &mut self,
        ticket: Ticket,
        Job { call, changed, .. }: &Job,
        step: Step<Reply>,
        now: Moment,
    ) -> Result<Option<Stage>, Refused> {
        let waiter = Waiter::Job(ticket);
        let token = match step {
            _ if self.has_to_await_adoption(&step) => return Ok(Some(Stage::Adoption)),
            Step::Answer(reply) => {
                let awaited = |id| self.view(now, |view| view.live.awaited_views(view.state, id));
                let awaited = changed.iter().copied().flat_map(awaited).collect();
                return Ok(self.reply_after(awaited, ticket, call, reply, now));
            }
            Step::Wait(until) if call.deadline > now => return Ok(Some(Stage::Until(until))),
            Step::Wait(_) | Step::TryAgain => {
                self.answer_try_again(ticket);
                return Ok(None);
            }
            Step::Resign(successor) => {
                match successor {
                    Some(member) => self.consensus.hand_over_to(member),
                    None => self.consensus.step_aside(),
                }
                self.answer_try_again(ticket);
                return Ok(None);
            }
            Step::Read => {
                let token = self.token_for(waiter);
                self.consensus.read(token, now);
                token
            }
            Step::Propose(command) => self.propose(waiter, call.request_id, &call.caller, command, now)?,
            Step::ProposeAlso(command) => {
                let request = RequestId(self.random.bytes_16());
                self.propose(waiter, request, &call.caller, command, now)?
            }
            Step::ConfirmMembers => {
                let (token, request) = (self.token_for(waiter), RequestId(self.random.bytes_16()));
                self.consensus.confirm_members(token, request, now);
                token
            }
            Step::Change(change) => {
                let (token, request) = (self.token_for(waiter), RequestId(self.random.bytes_16()));
                let actor = call.caller.actor();
                self.consensus.change_member(token, request, actor, &change, now);
                token
            }
        };
        Ok(Some(Stage::Raft(token)))
    }

    /// C10: no volume is changed on an outdated state. Nor is a manager added, so that the recovery can be repeated.
    fn has_to_await_adoption(&self, step: &Step<Reply>) -> bool {
        let is_held = match step {
            Step::Propose(command) | Step::ProposeAlso(command) => !command.may_precede_adoption(),
            Step::Change(_) => true,
            _ => false,
        };
        is_held && self.shared.state().adoption().is_some()
    }

    /// Continues a request once the recovery is finished. If time runs out first, people are told why, and roles retry.
    fn recheck_adoption(&mut self, ticket: Ticket, job: Job, now: Moment) {
        let Some(why) = self.view(now, |view| view.unfinished_recovery()) else {
            return self.proceed(ticket, job, Trigger::Arrived, now);
        };
        if job.call.deadline.since(now) > TIME_TO_ANSWER {
            self.jobs.insert(ticket, (job, Stage::Adoption));
        } else if matches!(
            job.call.request.audience(),
            Audience::Nodes | Audience::Gateways | Audience::Movers
        ) {
            self.answer_try_again(ticket);
        } else {
            let refused = Refused::precondition("recovery_unfinished", why.text, &why.advice);
            self.answer(ticket, Answer::Refused(refused));
        }
    }

    /// Replies once gateways have applied these views, so that the next client sees the change. If time runs out first,
    /// the change is still recorded, and callers can follow the attachment's `applied_revision`.
    fn reply_after(
        &mut self,
        mut awaited: Vec<AwaitedView>,
        ticket: Ticket,
        call: &Call,
        reply: Reply,
        now: Moment,
    ) -> Option<Stage> {
        awaited.retain(|view| self.shared.leader(now).live.is_pending(view));
        if !awaited.is_empty() && call.deadline.since(now) > TIME_TO_ANSWER {
            return Some(Stage::Gateways(awaited, Box::new(reply)));
        }
        self.answer(ticket, Answer::Reply(reply));
        None
    }

    fn decide(&mut self, job: &mut Job, trigger: Trigger, now: Moment) -> Next<Reply> {
        let mut leader = self.shared.leader(now);
        let Leader { live, duties, .. } = &mut *leader;
        let state = self.shared.state();
        // A repeated request must not be planned again: the plan would meet its own effects.
        let outcome = state.answer_to(job.call.request_id).filter(|_| !job.is_applied);
        job.is_applied |= outcome.is_some();
        let trigger = outcome.map_or(trigger, |outcome| Trigger::Applied(Ok(outcome)));
        if let Trigger::Applied(Ok(Outcome::Volume(volume))) = trigger
            && matches!(
                job.call.request.audience(),
                Audience::Admins | Audience::Controllers | Audience::Borrowers
            )
        {
            job.changed.insert(volume);
        }
        let mut context = Context {
            trigger,
            changed: &mut job.changed,
            request_id: job.call.request_id,
            caller: &job.call.caller,
            id: self.identity.member.unwrap_or_default(),
            state: &state,
            live,
            duties,
            consensus: &self.consensus,
            peers: &self.peers,
            managers: self.manager_list(now),
            now,
            unix_ms: (self.config.wall_clock)(),
            keep_in_bin: self.config.keep_in_bin,
            left: job.call.deadline.since(now),
            hurry: false,
            check_address: None,
        };
        let next = job.call.request.handle(&mut context);
        let (hurry, check_address) = (context.hurry, context.check_address);
        drop((leader, state));
        if hurry {
            self.duties_at = now;
        }
        if let Some(address) = check_address {
            self.peers.check_address(&address, now);
        }
        next
    }

    /// Drops a request without an answer. What raft still says about it must not reach the next one with its ticket.
    pub(super) fn abandon(&mut self, ticket: Ticket) {
        if let Some((_, Stage::Raft(token))) = self.jobs.remove(&ticket) {
            self.waiters.remove(&token);
        }
    }

    /// Whether a request is still unanswered.
    pub(super) fn is_in_progress(&self, ticket: Ticket) -> bool {
        self.jobs.contains_key(&ticket)
    }

    /// Whether an operator's request to change the managers is still unanswered.
    pub(super) fn changes_managers(&self) -> bool {
        self.jobs.values().any(|(job, _)| job.call.request.effect() == Effect::ChangesManagers)
    }

    fn token_for(&mut self, waiter: Waiter) -> Token {
        self.last_token += 1;
        self.waiters.insert(Token(self.last_token), waiter);
        Token(self.last_token)
    }

    /// Every command passes here on its way into the log, so none gets there before all managers know it.
    fn propose(
        &mut self,
        waiter: Waiter,
        request: RequestId,
        caller: &Caller,
        command: Command,
        now: Moment,
    ) -> Result<Token, Refused> {
        if command.needs() > self.shared.state().format() {
            let hint = "upgrade all managers first, and start those that are not running";
            return Err(Refused::precondition("manager_too_old", "a manager runs an older version", hint));
        }
        let (token, unix_ms) = (self.token_for(waiter), (self.config.wall_clock)());
        let actor = caller.actor();
        let elapsed_ms = self.view(now, |view| view.live.elapsed_ms(view.state)).unwrap_or(0);
        self.consensus.propose(token, &Proposal { request, unix_ms, elapsed_ms, actor, command }, now);
        Ok(token)
    }

    /// Passes an answer from raft to whoever waits for it.
    pub(super) fn on_raft_answer(&mut self, token: Token, answer: RaftAnswer, now: Moment) {
        match self.waiters.remove(&token) {
            Some(Waiter::Duty(command)) => {
                self.duties_in_flight -= 1;
                if matches!(answer, RaftAnswer::Applied(Ok(_))) {
                    log_done(&command, &self.shared.state());
                    // Everything else has waited for this step.
                    if matches!(
                        command,
                        Command::InitCluster(_)
                            | Command::Upgrade(_)
                            | Command::RaiseFormat(_)
                            | Command::OpenSnapshotReserve(_)
                    ) {
                        self.duties_at = now;
                    }
                }
            }
            Some(Waiter::Job(ticket)) => {
                let Some((mut job, stage)) = self.jobs.remove(&ticket) else { return };
                debug_assert!(
                    matches!(stage, Stage::Raft(asked) if asked == token),
                    "the answer is for another question"
                );
                let is_recorded = std::mem::take(&mut job.awaits_record);
                let trigger = match answer {
                    RaftAnswer::Applied(_) if is_recorded => Trigger::Arrived,
                    RaftAnswer::Applied(result) => Trigger::Applied(result),
                    RaftAnswer::Current => Trigger::Current,
                    RaftAnswer::MembersConfirmed => Trigger::Recheck(Until::MembersConfirmed),
                    RaftAnswer::TryAgain => return self.answer_try_again(ticket),
                };
                self.proceed(ticket, job, trigger, now);
            }
            None => {}
        }
    }

    /// Rechecks the requests that wait for something to happen, if something has, and those whose time is up.
    pub(super) fn recheck_jobs(&mut self, now: Moment) {
        let revision = self.shared.state().revision();
        if !std::mem::take(&mut self.must_recheck) && revision == self.checked_revision {
            return;
        }
        self.checked_revision = revision;
        let is_due =
            |(job, stage): &(Job, Stage)| !matches!(stage, Stage::Raft(_)) || job.call.deadline <= now;
        let due: Vec<Ticket> =
            self.jobs.iter().filter(|(_, job)| is_due(job)).map(|(ticket, _)| *ticket).collect();
        for ticket in due {
            match self.jobs.remove(&ticket) {
                Some((job, Stage::Until(until))) => self.proceed(ticket, job, Trigger::Recheck(until), now),
                Some((job, Stage::Adoption)) => self.recheck_adoption(ticket, job, now),
                Some((job, Stage::Gateways(awaited, reply))) => {
                    if let Some(stage) = self.reply_after(awaited, ticket, &job.call, *reply, now) {
                        self.jobs.insert(ticket, (job, stage));
                    }
                }
                Some((_, Stage::Raft(token))) => {
                    self.waiters.remove(&token);
                    self.answer_try_again(ticket);
                }
                None => {}
            }
        }
    }

    /// Tells the caller to ask another member, or this one again.
    pub(super) fn answer_try_again(&mut self, ticket: Ticket) {
        let leader = self.leader();
        self.answer(ticket, Answer::TryAgain { leader });
    }

    pub(super) fn answer(&mut self, ticket: Ticket, answer: Answer) {
        if ticket == OWN_TICKET {
            self.admission_answered(&answer);
        } else {
            self.answers.push((ticket, answer));
        }
    }

    /// This member no longer leads, so it cannot answer any request.
    pub(super) fn answer_all_try_again(&mut self) {
        self.waiters.retain(|_, waiter| matches!(waiter, Waiter::Duty(_)));
        for ticket in std::mem::take(&mut self.jobs).into_keys() {
            self.answer_try_again(ticket);
        }
    }

    /// Does the leader's own work, if it is time and the last of it is done.
    pub(super) fn do_duties(&mut self, now: Moment) {
        if !self.consensus.is_leading() || self.duties_in_flight > 0 || now < self.duties_at {
            return;
        }
        debug_assert!(
            self.waiters.values().all(|waiter| matches!(waiter, Waiter::Job(_))),
            "duties must see the effects of their last commands"
        );
        self.duties_at = now + self.config.heartbeat_interval / CHECKS_PER_HEARTBEAT;
        let is_raised = self.shared.state().is_raised();
        let commands = if is_raised { self.due_commands(now) } else { vec![self.raise_state()] };
        for command in commands {
            let request = RequestId(self.random.bytes_16());
            match self.propose(Waiter::Duty(command.clone()), request, &Caller::Leader, command, now) {
                Ok(_) => self.duties_in_flight += 1,
                Err(refused) => {
                    debug_assert!(false, "a duty has not checked its feature: {}", refused.message);
                }
            }
        }
    }

    fn pass_on_exposed_files(&mut self, now: Moment) {
        let own = (self.identity.member.unwrap_or_default(), (self.config.exposed_files)());
        let state = self.shared.state();
        for (member, files) in std::mem::take(&mut self.exposed_files).into_iter().chain([own]) {
            if let Some(number) = state.managers().get(&member).map(|manager| manager.number) {
                self.shared.leader(now).live.hear_exposed_files(format_args!("manager {number}"), &files);
            }
        }
    }

    fn due_commands(&mut self, now: Moment) -> Vec<Command> {
        self.admit_newcomers(now);
        self.shared.sample_usage(now);
        let (unix_ms, are_managers_full) = ((self.config.wall_clock)(), self.full_managers(now).is_some());
        let surroundings = Surroundings { unix_ms, are_managers_full };
        self.shared.leader(now).live.set_manager_hosts(&self.hosts);
        let clocks = std::mem::take(&mut self.clocks).into_iter();
        self.shared.leader(now).live.hear_manager_clocks(self.identity.member.unwrap_or_default(), clocks);
        self.pass_on_exposed_files(now);
        let mut due = self.shared.leader(now).due(&self.shared.state(), surroundings);
        due.extend(self.announce_leadership());
        due.extend(self.manager_duties());
        due.extend(self.name_cluster());
        due.extend(self.record_authority());
        due
    }
}

/// Logs a duty's command that was carried out.
fn log_done(command: &Command, state: &State) {
    match command {
        Command::InitCluster(InitCluster { cluster_id, .. }) => {
            tracing::info!(%cluster_id, "the cluster is initialised");
        }
        Command::RaiseFormat(RaiseFormat { format, .. }) => {
            tracing::info!(format = *format as u32, "the format of the managers' state is raised");
        }
        Command::Adopt(_) => tracing::info!("the recovery is finished"),
        Command::ChangeHealth(ChangeHealth { changes, .. }) => {
            for change in changes {
                let node = state.nodes().get(&change.node).map_or("", |node| node.name.as_str());
                match change.absent {
                    None => tracing::info!(node, "a storage node is online again"),
                    Some(Cause::Left) => tracing::info!(node, "a storage node was stopped"),
                    Some(Cause::Silent) => tracing::warn!(node, "a storage node is unreachable"),
                }
            }
        }
        Command::BeginChange(BeginChange { volume, segments, .. }) => {
            let volume = state.volumes().get(volume).map_or("", |volume| volume.name.as_str());
            let copies: usize = segments.iter().map(|change| change.add.len()).sum();
            tracing::info!(volume, copies, "new copies are being made");
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::{ConfirmMembers, MemberConfig, Request};
    use quoin_api::v1;
    use quoin_cluster::Naming;
    use quoin_disk::MemDir;
    use std::time::Duration;

    const TICK: Duration = Duration::from_millis(100);

    fn sole_leader(directory: &MemDir) -> Member {
        let config = MemberConfig {
            id: 1,
            members: [(1, "manager-1:1".to_owned())].into(),
            join_only: false,
            host: Default::default(),
            seed: 1,
            tick: TICK,
            heartbeat_interval: 10 * TICK,
            replace_after: 6000 * TICK,
            keep_in_bin: Duration::ZERO,
            naming: Naming::default(),
            cluster_name: None,
            wall_clock: || 0,
            exposed_files: Vec::new,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            authorities: Vec::new(),
        };
        let mut member = Member::open(config, directory, Moment::ZERO).unwrap();
        for ticks in 1..=200_u32 {
            let now = Moment::ZERO + ticks * TICK;
            member.tick(now);
            member.advance(now, &mut drop).unwrap();
        }
        assert!(member.has_confirmed_members());
        member
    }

    #[test]
    fn the_answer_to_an_abandoned_request_does_not_reach_the_next_one_with_its_ticket() {
        let directory = MemDir::new();
        let mut member = sole_leader(&directory);
        let now = member.now;
        let call = |id: u8, request: Request| Call {
            request_id: RequestId([id; 16]),
            caller: Caller::Anonymous,
            deadline: now + 100 * TICK,
            request,
        };
        member.begin(OWN_TICKET, call(1, ConfirmMembers.into()), now);
        let Stage::Raft(abandoned) = member.jobs[&OWN_TICKET].1 else { panic!("it has not asked raft") };
        member.request(Ticket(1), call(2, v1::RemoveManagerRequest { id: 1 }.into()), now);
        assert!(!member.is_in_progress(OWN_TICKET), "an operator's request displaces it");

        member.begin(OWN_TICKET, call(3, ConfirmMembers.into()), now);
        member.on_raft_answer(abandoned, RaftAnswer::MembersConfirmed, now);
        assert!(!member.has_confirmed_members());
        member.advance(now, &mut drop).unwrap();
        assert!(member.has_confirmed_members());
    }
}
