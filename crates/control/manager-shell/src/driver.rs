//! The task that runs a member. Events arrive through a channel, and answers go to whoever waits for them. The time
//! comes in here.
//!
//! The task shares its thread with the sockets, so that taking a message and answering it cost one wake-up. Another
//! thread takes over only while this one waits for the disk ([`crate::directory`]).

use quoin_api::v1;
use quoin_cluster::RequestId;
use quoin_cluster_manager::member::{
    Answer, Call, Caller, Greeted, Member, MemberError, OutboundMessage, Request, Ticket,
};
use quoin_os::clock;
use quoin_service::alarm::Alarm;
use quoin_types::Moment;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::sync::oneshot;

/// How many events may wait for the task. Beyond that, raft messages are dropped, and requests are told to try again.
const EVENTS_MAX: usize = 8192;
/// How many events are taken in one round, so that a flood of them cannot keep entries from becoming durable.
const EVENTS_PER_ROUND: usize = 1024;

/// There is no answer here. The request may or may not have been carried out; repeating it at the present leader tells.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct TryAgain;

/// An event for the task.
enum Event {
    Message(Box<v1::RaftEnvelope>),
    Greeting(Box<v1::Greeting>, oneshot::Sender<v1::Greeting>),
    Greeted(String, Greeted),
    Request(Box<Call>, oneshot::Sender<Answer>),
    Unreachable(u64),
    SnapshotSent(u64, bool),
    Authorities(Vec<v1::Authority>),
    Stop,
    Wake,
}

/// How everybody else talks to the member.
#[derive(Clone)]
pub(crate) struct Handle {
    events: Sender<Event>,
    killed: Arc<AtomicBool>,
}

impl Handle {
    /// Passes on a message from another member. It is dropped if the task is behind: raft sends it again.
    pub(crate) fn message(&self, message: v1::RaftEnvelope) -> Result<(), TryAgain> {
        match self.events.try_send(Event::Message(Box::new(message))) {
            Ok(()) | Err(TrySendError::Full(_)) => Ok(()),
            Err(TrySendError::Closed(_)) => Err(TryAgain),
        }
    }

    /// Has the member answer a greeting.
    pub(crate) async fn greet(&self, greeting: v1::Greeting) -> Result<v1::Greeting, TryAgain> {
        let (reply, answer) = oneshot::channel();
        self.events.try_send(Event::Greeting(Box::new(greeting), reply)).map_err(|_| TryAgain)?;
        answer.await.map_err(|_| TryAgain)
    }

    /// Passes on the result of the member's greeting to an address.
    pub(crate) fn greeted(&self, address: String, greeted: Greeted) {
        let _ = self.events.try_send(Event::Greeted(address, greeted));
    }

    /// Asks the member, and waits at most `within` for the answer.
    pub(crate) async fn ask(
        &self,
        request_id: RequestId,
        caller: Caller,
        within: Duration,
        request: Request,
    ) -> Answer {
        let call = Call { request_id, caller, deadline: clock::now() + within, request };
        let (reply, answer) = oneshot::channel();
        let try_again = Answer::TryAgain { leader: None };
        if self.events.try_send(Event::Request(Box::new(call), reply)).is_err() {
            return try_again;
        }
        answer.await.unwrap_or(try_again)
    }

    /// The last message to a member did not arrive.
    pub(crate) fn unreachable(&self, member: u64) {
        let _ = self.events.try_send(Event::Unreachable(member));
    }

    /// Whether a snapshot has arrived at a member.
    pub(crate) fn snapshot_sent(&self, member: u64, arrived: bool) {
        let _ = self.events.try_send(Event::SnapshotSent(member, arrived));
    }

    /// Says which CAs this manager has now.
    pub(crate) async fn set_authorities(&self, all: Vec<v1::Authority>) {
        // If the task has ended, so does the manager.
        let _ = self.events.send(Event::Authorities(all)).await;
    }

    /// Asks the task to hand over leadership and end.
    pub(crate) fn stop(&self) {
        let _ = self.events.try_send(Event::Stop);
    }

    /// Has the member look at what it shares with the services.
    pub(crate) fn wake(&self) {
        // If there is no room for the event, the task is awake anyway.
        let _ = self.events.try_send(Event::Wake);
    }

    /// Ends the task where it is, as a crash would.
    pub(crate) fn kill(&self) {
        self.killed.store(true, Ordering::Relaxed);
        self.wake();
    }
}

/// Takes messages for other members. Must not block.
pub(crate) type Outbox = Box<dyn FnMut(OutboundMessage) + Send>;

/// Everything the task owns.
pub(crate) struct Driver {
    member: Member,
    ticks: Ticks,
    alarm: Alarm,
    events: Receiver<Event>,
    killed: Arc<AtomicBool>,
    outbox: Outbox,
    waiting: BTreeMap<Ticket, oneshot::Sender<Answer>>,
    last_ticket: u64,
}

impl Driver {
    /// Must be called within a tokio runtime.
    pub(crate) fn new(member: Member, tick: Duration, outbox: Outbox) -> (Self, Handle) {
        let (sender, events) = channel(EVENTS_MAX);
        let killed = Arc::new(AtomicBool::new(false));
        let handle = Handle { events: sender, killed: killed.clone() };
        let (waiting, ticks, alarm) = (BTreeMap::new(), Ticks::new(tick, clock::now()), Alarm::new());
        (Self { member, ticks, alarm, events, killed, outbox, waiting, last_ticket: 0 }, handle)
    }

    /// Runs until stopped or killed.
    pub(crate) async fn run(mut self) -> Result<(), MemberError> {
        let mut events = Vec::new();
        loop {
            self.member.advance(clock::now(), &mut *self.outbox)?;
            for (ticket, answer) in self.member.take_answers() {
                if let Some(reply) = self.waiting.remove(&ticket) {
                    // The caller may have gone.
                    let _ = reply.send(answer);
                }
            }
            if self.member.has_stopped() {
                return Ok(());
            }
            let quiet = self.member.quiet_ticks();
            let rings = self.alarm.until(self.ticks.after(quiet));
            let open = tokio::select! {
                biased;
                count = self.events.recv_many(&mut events, EVENTS_PER_ROUND) => count > 0,
                () = rings => true,
            };
            if !open || self.killed.load(Ordering::Relaxed) {
                return Ok(());
            }
            // The events are newer than the quiet ticks that have passed, so those come first. The last tick may have
            // an effect and comes after the events: if one of them is from the leader, no election is needed.
            let passed = self.ticks.passed(quiet, clock::now());
            (0..passed.quiet).for_each(|_| self.member.tick(clock::now()));
            if events.is_empty() {
                events.extend(std::iter::from_fn(|| self.events.try_recv().ok()).take(EVENTS_PER_ROUND));
            }
            events.drain(..).for_each(|event| self.on_event(event));
            if passed.last {
                self.member.tick(clock::now());
            }
        }
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::Message(message) => self.member.on_message(&message, clock::now()),
            Event::Greeting(greeting, reply) => {
                // The caller may have gone.
                let _ = reply.send(self.member.greet(&greeting, clock::now()));
            }
            Event::Greeted(address, greeted) => self.member.greeted(&address, &greeted, clock::now()),
            Event::Request(call, reply) => {
                self.last_ticket += 1;
                let ticket = Ticket(self.last_ticket);
                self.waiting.insert(ticket, reply);
                self.member.request(ticket, *call, clock::now());
            }
            Event::Unreachable(member) => self.member.unreachable(member),
            Event::SnapshotSent(member, arrived) => self.member.snapshot_sent(member, arrived),
            Event::Authorities(all) => self.member.set_authorities(all, clock::now()),
            Event::Stop => self.member.stop(),
            Event::Wake => {}
        }
    }
}

/// Which ticks have passed. Nobody is woken for a tick without an effect.
struct Ticks {
    tick: Duration,
    last: Moment,
    /// Whether the last check was more than a tick late.
    was_late: bool,
}

/// The ticks that have passed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Passed {
    /// How many of those without an effect.
    quiet: usize,
    /// Whether the one after them has passed, too.
    last: bool,
}

impl Ticks {
    fn new(tick: Duration, now: Moment) -> Self {
        Self { tick, last: now, was_late: false }
    }

    /// When the tick after `quiet` ones without an effect is over.
    fn after(&self, quiet: usize) -> Moment {
        let ticks = u32::try_from(quiet).unwrap_or(u32::MAX).saturating_add(1);
        self.last + self.tick.saturating_mul(ticks)
    }

    /// The ticks that have passed by now, if the next `quiet` ones have no effect.
    fn passed(&mut self, quiet: usize, now: Moment) -> Passed {
        if now >= self.after(quiet) {
            // Missed ticks (a slow disk, a suspended machine) are not made up for: they would only hasten an election
            // that nobody needs. A message from the leader may still be in a socket, and is read before the last tick.
            // If every check is late, every other one still delivers that tick.
            self.was_late = !self.was_late && now >= self.after(quiet) + self.tick;
            self.last = now;
            return Passed { quiet, last: !self.was_late };
        }
        let ticks = now.since(self.last).as_nanos() / self.tick.as_nanos().max(1);
        let ticks = u32::try_from(ticks).unwrap_or(u32::MAX);
        self.last = self.last + self.tick.saturating_mul(ticks);
        Passed { quiet: ticks as usize, last: false }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Duration = Duration::from_millis(50);

    fn after(millis: u64) -> Moment {
        Moment::ZERO + Duration::from_millis(millis)
    }

    #[test]
    fn quiet_ticks_are_counted_later_and_the_rest_of_one_is_kept() {
        let mut ticks = Ticks::new(TICK, after(0));
        assert_eq!(ticks.after(9), after(500));
        assert_eq!(ticks.passed(9, after(120)), Passed { quiet: 2, last: false });
        assert_eq!(ticks.passed(9, after(149)), Passed { quiet: 0, last: false });
        assert_eq!(ticks.passed(9, after(150)), Passed { quiet: 1, last: false });
        assert_eq!(ticks.after(0), after(200));
        assert_eq!(ticks.passed(0, after(200)), Passed { quiet: 0, last: true });
    }

    #[test]
    fn missed_ticks_are_not_made_up_for() {
        let mut ticks = Ticks::new(TICK, after(0));
        assert_eq!(ticks.passed(3, after(10_000)), Passed { quiet: 3, last: false });
        assert_eq!(ticks.after(0), after(10_050));
        assert_eq!(ticks.passed(0, after(10_060)), Passed { quiet: 0, last: true });
        // If every check is late, every other one delivers its last tick.
        let late = [20_000, 30_000, 40_000].map(|millis| ticks.passed(0, after(millis)).last);
        assert_eq!(late, [false, true, false]);
    }
}
