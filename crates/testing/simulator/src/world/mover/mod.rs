//! A mover's process. It stands in for the mover's shell; all decisions are made by `quoin_mover` and `quoin_backup`.

mod attempt;
mod links;
pub(super) mod opening;
mod reading;
mod serving;

use super::manager::reply;
use super::network::ConnId;
use super::{Event, Machine, Process, World};
use crate::clock::Clock;
use crate::faults::{Fault, Kind};
use crate::queue::{Nanos, SECOND};
use attempt::Attempt;
use opening::Configured;
use quoin_api::v1;
use quoin_backup::{Bucket, BucketCall, Calls, Task};
use quoin_cluster_manager::member::{Answer, Reply, Request};
use quoin_mover::{Lookout, Mover, Output, Profile, Repositories, Server, Tended};
use quoin_types::random::Random;
use quoin_types::{InstanceId, Moment, NodeId, mark};
use reading::{Opener, Reading};
use serving::{Host, Session};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

pub(super) const REPOSITORY: &str = "main";
/// What a long pause is to the mover's own clock. For the others it is long enough if they take over its jobs.
const DAYS: Duration = Duration::from_secs(3 * 24 * 3600);
/// About as many calls to the bucket as a backup takes.
const JOB_CALLS: u64 = 16;

/// What a mover's timer is for. Readings are known by their numbers.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Due {
    /// The number tells the current timer from those that it has replaced.
    Heartbeat(u64),
    Tick(u64),
    Connect(u64, NodeId),
    ConnectTimeout(ConnId),
    /// A fault that has waited for the middle of a job.
    Fault(Kind, Nanos),
}

/// State that is lost when the process ends.
struct Running {
    core: Mover,
    bucket: Bucket,
    calls: Calls<BucketCall>,
    repositories: Repositories,
    tending: Option<Task<'static, Tended>>,
    tend_at: Moment,
    attempts: BTreeMap<u64, Attempt>,
    server: Rc<Server<Host>>,
    sessions: BTreeMap<ConnId, Session>,
    opener: Opener,
    readings: Vec<Reading>,
    readings_begun: u64,
    lookout: Lookout,
    looks: Vec<Task<'static, v1::Sighting>>,
    write_trial: Option<Task<'static, v1::WriteTrial>>,
    heartbeat_timer: u64,
    /// Heartbeats follow each other, so their replies keep their order.
    is_reporting: bool,
    /// Whether the next heartbeat is due as soon as that one is answered.
    has_news: bool,
    /// A fault and its duration, which begins after so many more calls to the bucket.
    doom: Option<(u64, Kind, Nanos)>,
}

/// One mover.
pub(crate) struct MoverProcess {
    pub(crate) machine: Machine,
    clock: Clock,
    /// What long pauses have added to that clock.
    slept: Duration,
    running: Option<Running>,
    pub(crate) incarnation: u64,
    pub(crate) paused_until: Nanos,
}

impl MoverProcess {
    pub(super) fn new(machine: Machine, random: &mut Random) -> Self {
        let clock = Clock::random(random);
        Self { machine, clock, slept: Duration::ZERO, running: None, incarnation: 0, paused_until: 0 }
    }

    pub(super) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// Whether it could take a job, and has none.
    pub(super) fn is_idle(&self) -> bool {
        self.running
            .as_ref()
            .is_some_and(|running| running.repositories.is_open(REPOSITORY) && running.attempts.is_empty())
    }
}

impl World {
    fn running_mover(&mut self, index: usize) -> Option<&mut Running> {
        self.movers[index].running.as_mut()
    }

    fn mover_moment(&self, index: usize) -> Moment {
        self.movers[index].clock.at(self.now) + self.movers[index].slept
    }

    fn arm_mover(&mut self, mover: usize, wait: Duration, due: Due) {
        let MoverProcess { clock, incarnation, .. } = self.movers[mover];
        let at = clock.reaches(clock.at(self.now) + wait, self.now);
        self.queue.push(at, Event::MoverTimer { mover, incarnation, due });
    }

    pub(super) fn start_mover_later(&mut self, mover: usize, away: Nanos) {
        let incarnation = self.movers[mover].incarnation;
        self.queue.push(self.now + away, Event::MoverStart { mover, incarnation });
    }

    pub(super) fn start_mover(&mut self, index: usize, incarnation: u64) {
        let process = &self.movers[index];
        if process.incarnation != incarnation || process.is_running() || !self.machine_is_up(process.machine)
        {
            return;
        }
        let profile = Profile {
            name: format!("mover-{index}"),
            instance: InstanceId(self.id_random.bytes_16()),
            address: process.machine.to_string(),
            jobs_max: self.setup.backups.jobs_max,
            wrap_up_after: self.setup.backups.wrap_up_after,
        };
        let (bucket, calls) = Bucket::new();
        let repositories = Repositories::default();
        let opener = Opener::default();
        let host = Host { repositories: repositories.clone(), opener: opener.clone() };
        let server = Rc::new(Server::new(host, self.mover_moment(index)));
        self.movers[index].running = Some(Running {
            core: Mover::new(profile, [REPOSITORY.to_owned()]),
            bucket,
            calls,
            repositories,
            tending: None,
            tend_at: Moment::ZERO,
            attempts: BTreeMap::new(),
            server,
            sessions: BTreeMap::new(),
            opener,
            readings: Vec::new(),
            readings_begun: 0,
            lookout: Lookout::default(),
            looks: Vec::new(),
            write_trial: None,
            heartbeat_timer: 0,
            is_reporting: false,
            has_news: false,
            doom: None,
        });
        self.mover_heartbeat(index);
    }

    pub(super) fn end_mover(&mut self, index: usize, power_lost: bool) {
        self.close_all_of(Process::Mover(index), power_lost);
        let process = &mut self.movers[index];
        (process.running, process.paused_until) = (None, 0);
        process.incarnation += 1;
    }

    pub(super) fn on_mover_timer(&mut self, index: usize, incarnation: u64, due: Due) {
        let process = &self.movers[index];
        let Some(running) = process.running.as_ref().filter(|_| process.incarnation == incarnation) else {
            return;
        };
        match due {
            Due::Heartbeat(timer) if timer == running.heartbeat_timer => self.mover_heartbeat(index),
            Due::Heartbeat(_) => {}
            Due::Tick(number) => self.tick_reading(index, number),
            Due::Connect(number, node) => self.connect_reader(index, number, node),
            Due::ConnectTimeout(conn) => self.on_reader_timeout(index, conn),
            Due::Fault(kind, time) => self.strike_mover(index, kind, time),
        }
    }

    fn arm_mover_heartbeat(&mut self, index: usize, wait: Duration) {
        let Some(running) = self.running_mover(index) else { return };
        running.heartbeat_timer += 1;
        let due = Due::Heartbeat(running.heartbeat_timer);
        self.arm_mover(index, wait, due);
    }

    fn mover_heartbeat(&mut self, index: usize) {
        let (now, interval) = (self.mover_moment(index), self.setup.backups.heartbeat);
        let (every_ms, random) =
            (self.setup.backups.read_back_every.as_millis() as u64, self.id_random.bytes_16());
        let Some(running) = self.running_mover(index) else { return };
        running.core.offer_read_back(REPOSITORY, v1::ReadBackTerms { every_ms, bytes_per_second: 1 << 30 });
        for (_, id) in running.core.due_write_trials(now) {
            let repositories = running.repositories.clone();
            running.write_trial = Some(Task::new(async move { repositories.try_writing(&id, random).await }));
        }
        running.has_news = running.is_reporting;
        if std::mem::replace(&mut running.is_reporting, true) {
            return;
        }
        running.server.tick(now);
        let done_bytes = |number| running.attempts.get(&number).map_or(0, |one| one.progress.offset());
        let request = v1::MoverHeartbeatRequest {
            restore_troubles: running.server.troubles(),
            sightings: running.lookout.sightings(),
            ..running.core.heartbeat(done_bytes)
        };
        // The pauses after failures would take most of a run.
        if running.tending.is_none() && (now >= running.tend_at || !running.repositories.is_open(REPOSITORY))
        {
            let repositories = running.repositories.clone();
            let access = Configured { bucket: running.bucket.clone(), location: 0 };
            running.tending = Some(Task::new(async move { repositories.tend(REPOSITORY, &access).await }));
        }
        let pause = running.core.next_pause(interval);
        self.call_manager(Process::Mover(index), Request::MoverHeartbeat(request));
        self.arm_mover_heartbeat(index, pause);
        self.advance_mover(index);
    }

    /// Handles the managers' answer to a request. `None`: the call was abandoned.
    pub(super) fn mover_is_answered(&mut self, index: usize, request: &Request, answer: Option<Box<Answer>>) {
        if let Request::Locate(request) = request {
            return self.on_reading_located(index, request, answer.as_deref());
        }
        let now = self.mover_moment(index);
        let Some(running) = self.running_mover(index) else { return };
        running.is_reporting = false;
        let outputs = match reply(answer) {
            Some(Reply::MoverHeartbeat(reply)) => {
                running.server.on_orders(reply.restore_orders);
                for order in running.lookout.on_orders(reply.look_orders, now) {
                    let repositories = running.repositories.clone();
                    running.looks.push(Task::new(async move { repositories.look(order).await }));
                }
                running.core.on_orders(reply.backup_orders, now)
            }
            _ => Vec::new(),
        };
        if running.has_news {
            self.arm_mover_heartbeat(index, Duration::ZERO);
        }
        for output in outputs {
            self.trace.line(self.now, || format!("mover {index}: {output:?}"));
            let Some(running) = self.running_mover(index) else { return };
            match output {
                Output::Begin(order) => self.begin_attempt(index, *order),
                Output::WrapUp(number) => {
                    running.attempts.get(&number).into_iter().for_each(|one| one.progress.wrap_up());
                }
                Output::Stop(number) => {
                    mark!("mover.attempt_stopped");
                    running.attempts.remove(&number);
                }
            }
        }
        self.advance_mover(index);
    }

    /// Lets all tasks and readers go on as far as they can.
    pub(super) fn advance_mover(&mut self, index: usize) {
        let now = self.mover_moment(index);
        let Some(running) = self.running_mover(index) else { return };
        running.looks.retain_mut(|look| look.poll().map(|seen| running.lookout.on_seen(seen, now)).is_none());
        if let Some(result) = running.write_trial.as_mut().and_then(Task::poll) {
            running.write_trial = None;
            running.core.on_write_trial(REPOSITORY, result);
        }
        if let Some(Tended { news, pause }) = running.tending.as_mut().and_then(Task::poll) {
            running.tending = None;
            running.tend_at = now + pause;
            for (name, opened) in news {
                running.core.on_opened(&name, opened);
            }
        }
        while let Some(running) = self.running_mover(index) {
            let mut ended = Vec::new();
            running
                .attempts
                .retain(|number, one| one.task.poll().map(|end| ended.push((*number, end))).is_none());
            ended.into_iter().for_each(|(number, result)| self.attempt_has_ended(index, number, result));
            let has_replied = self.advance_sessions(index);
            if !self.advance_readings(index) && !has_replied {
                break;
            }
        }
        self.send_movers_calls(index);
    }

    fn send_movers_calls(&mut self, index: usize) {
        while let Some(running) = self.running_mover(index)
            && let Some(call) = running.calls.take()
        {
            running.doom.iter_mut().for_each(|(calls, ..)| *calls -= 1);
            if let Some((_, kind, time)) = running.doom.take_if(|(calls, ..)| *calls == 0) {
                self.arm_mover(index, Duration::ZERO, Due::Fault(kind, time));
            }
            self.call_bucket(Process::Mover(index), call);
        }
    }

    fn attempt_has_ended(&mut self, index: usize, number: u64, result: v1::AttemptResult) {
        self.trace.line(self.now, || format!("mover {index} ends attempt {number}: {result:?}"));
        if result.end() == v1::AttemptEnd::Partial {
            mark!("mover.partial_backup");
        }
        if result.highest_number != 0 {
            mark!("mover.superseded");
        }
        let Some(running) = self.running_mover(index) else { return };
        running.core.on_ended(number, result);
        self.arm_mover_heartbeat(index, Duration::ZERO);
    }

    /// Lets a fault hit any mover, mostly in the middle of a job: they are idle for most of the time.
    pub(crate) fn trouble_mover(&mut self, kind: Kind, time: Nanos) {
        if self.movers.is_empty() {
            return;
        }
        let (index, calls) = (self.fault_random.index(self.movers.len()), self.fault_random.below(JOB_CALLS));
        match self.running_mover(index) {
            Some(running) if calls > 0 => running.doom = Some((calls, kind, time)),
            _ => self.strike_mover(index, kind, time),
        }
    }

    fn strike_mover(&mut self, index: usize, kind: Kind, time: Nanos) {
        if self.healed {
            return;
        }
        self.trace.line(self.now, || format!("fault {kind:?} hits mover {index}"));
        let long = time + self.fault_random.below(2 * SECOND);
        match kind {
            Kind::KillMover => self.kill(Process::Mover(index), time),
            Kind::PauseMover => {
                self.pause(Process::Mover(index), long);
                self.movers[index].slept += DAYS;
                // Otherwise its first heartbeat stops its attempts before they have done much.
                if self.fault_random.one_in(2) {
                    self.cut_mover(index, long + time);
                }
            }
            _ => self.cut_mover(index, long),
        }
    }

    fn cut_mover(&mut self, index: usize, time: Nanos) {
        for member in 0..self.managers.members.len() {
            let (here, there) = (self.movers[index].machine, self.managers.members[member].machine);
            self.block(here, there);
            self.end_later(Fault::OneWay, here, there, time);
        }
    }
}
