//! What a mover tells the managers, and what it does about their replies. It does not know what the attempts are for.

use crate::stall::{StallLimits, Watch};
use crate::work::{KINDS, failed};
use crate::write_trials::Trials;
use quoin_api::v1;
use quoin_types::units::duration::human;
use quoin_types::{InstanceId, Moment};
use std::collections::BTreeMap;
use std::time::Duration;

/// When orders are likely, so many heartbeats follow quickly. Together they take half an interval, and the leader looks
/// for work twice in that time.
const QUICK_HEARTBEATS: u32 = 8;

/// Who a mover is.
#[derive(Clone, Debug)]
pub struct Profile {
    /// Its name, for people.
    pub name: String,
    /// Random, for each start.
    pub instance: InstanceId,
    /// Where its service is reached.
    pub address: String,
    /// How many jobs it does at once.
    pub jobs_max: u32,
    /// After how long an attempt records what it has done, so that a failure does not undo all of it.
    pub wrap_up_after: Duration,
}

/// What the shell must do. Attempts are known by their numbers.
#[derive(Clone, PartialEq, Debug)]
pub enum Output {
    /// Make this attempt, and pass its result to [`Mover::on_ended`].
    Begin(Box<v1::BackupOrder>),
    /// Ask an attempt to end soon, with what it has.
    WrapUp(u64),
    /// Drop an attempt, whose head would not be accepted.
    Stop(u64),
}

#[derive(Debug)]
enum Attempt {
    /// It has no time any more once it was asked to wrap up.
    Running {
        wrap_up_at: Option<Moment>,
        watch: Watch,
    },
    Ended(Box<v1::AttemptResult>),
}

/// What a mover tells about one of its repositories.
#[derive(Debug)]
struct Known {
    /// Its id, or why it is not open. That is empty at first.
    opened: Result<[u8; 16], String>,
    read_back: Option<v1::ReadBackTerms>,
    trials: Trials,
}

/// A mover's side of its heartbeats.
#[derive(Debug)]
pub struct Mover {
    profile: Profile,
    repositories: BTreeMap<String, Known>,
    attempts: BTreeMap<u64, Attempt>,
    last_begun: u64,
    quick_heartbeats: u32,
}

impl Mover {
    /// A mover whose repositories have these names, and are not open yet.
    pub fn new(profile: Profile, repositories: impl IntoIterator<Item = String>) -> Self {
        let unopened = || Known { opened: Err(String::new()), read_back: None, trials: Trials::default() };
        let repositories = repositories.into_iter().map(|name| (name, unopened())).collect();
        Self { profile, repositories, attempts: BTreeMap::new(), last_begun: 0, quick_heartbeats: 0 }
    }

    /// Offers to read a repository back on these terms.
    pub fn offer_read_back(&mut self, name: &str, terms: v1::ReadBackTerms) {
        if let Some(known) = self.repositories.get_mut(name) {
            known.read_back = Some(terms);
        }
    }

    /// A repository was opened and has this id, or could not be opened. Returns whether that is news.
    pub fn on_opened(&mut self, name: &str, opened: Result<[u8; 16], String>) -> bool {
        let Some(known) = self.repositories.get_mut(name).filter(|known| known.opened != opened) else {
            return false;
        };
        known.opened = opened;
        known.trials.doubt();
        true
    }

    /// The names and ids of the repositories in which to [try writing](crate::Repositories::try_writing) now. Pass each result to
    /// [`Mover::on_write_trial`].
    pub fn due_write_trials(&mut self, now: Moment) -> Vec<(String, [u8; 16])> {
        let due = self.repositories.iter_mut().filter_map(|(name, known)| {
            let id = *known.opened.as_ref().ok()?;
            known.trials.begin(now).then(|| (name.clone(), id))
        });
        due.collect()
    }

    /// A test object was written and read, or could not be.
    pub fn on_write_trial(&mut self, name: &str, result: v1::WriteTrial) {
        if let Some(known) = self.repositories.get_mut(name) {
            known.trials.end(result);
        }
    }

    /// An attempt has ended. Send a heartbeat soon, because somebody may be waiting for that.
    pub fn on_ended(&mut self, number: u64, result: v1::AttemptResult) {
        if result.end() == v1::AttemptEnd::Failed {
            self.repositories.values_mut().for_each(|known| known.trials.doubt());
        }
        if let Some(attempt) = self.attempts.get_mut(&number) {
            *attempt = Attempt::Ended(Box::new(result));
        }
        self.expect_orders();
    }

    /// Orders may come soon, for which somebody waits: a restore begins with a listing, and goes on when its pin is done.
    pub fn expect_orders(&mut self) {
        self.quick_heartbeats = QUICK_HEARTBEATS;
    }

    /// How long to wait until the next heartbeat. Call this once for each.
    pub fn next_pause(&mut self, interval: Duration) -> Duration {
        let Some(left) = self.quick_heartbeats.checked_sub(1) else { return interval };
        self.quick_heartbeats = left;
        interval / (2 * QUICK_HEARTBEATS)
    }

    /// Call this before each heartbeat, with each attempt's [`quoin_backup::Progress::pulse`]. Returns those that have
    /// made no progress for too long: drop them, and pass these results to [`Mover::on_ended`].
    pub fn find_stalled(
        &mut self,
        limits: StallLimits,
        pulse: impl Fn(u64) -> u64,
        now: Moment,
    ) -> Vec<(u64, v1::AttemptResult)> {
        const HINT: &str = "see the mover's log, and check whether the repository or its filesystem hangs";
        let stalled = self.attempts.iter_mut().filter_map(|(number, attempt)| {
            let Attempt::Running { watch, .. } = attempt else { return None };
            let time = human(watch.look(pulse(*number), limits, now)?);
            Some((
                *number,
                failed(&format!("it made no progress on mover {} for {time}", self.profile.name), HINT),
            ))
        });
        stalled.collect()
    }

    /// The next heartbeat. `done_bytes` tells how far an attempt is. Add [`Server::troubles`](crate::Server::troubles).
    pub fn heartbeat(&self, done_bytes: impl Fn(u64) -> u64) -> v1::MoverHeartbeatRequest {
        let repositories = self.repositories.iter().map(|(name, known)| v1::MoverRepository {
            name: name.clone(),
            id: known.opened.as_ref().map(|id| id.to_vec()).unwrap_or_default(),
            trouble: known.opened.clone().err().unwrap_or_default(),
            read_back: known.read_back,
            write_trial: known.trials.last.clone(),
        });
        let attempts = self.attempts.iter().map(|(number, attempt)| v1::AttemptReport {
            number: *number,
            done_bytes: done_bytes(*number),
            stalled_ms: match attempt {
                Attempt::Running { watch, .. } => watch.shown.as_millis() as u64,
                Attempt::Ended(_) => 0,
            },
            result: match attempt {
                Attempt::Running { .. } => None,
                Attempt::Ended(result) => Some((**result).clone()),
            },
        });
        v1::MoverHeartbeatRequest {
            name: self.profile.name.clone(),
            instance: self.profile.instance.0.to_vec(),
            address: self.profile.address.clone(),
            jobs_max: self.profile.jobs_max,
            kinds: KINDS.map(i32::from).to_vec(),
            repositories: repositories.collect(),
            attempts: attempts.collect(),
            leaving: false,
            host: None,
            exposed_files: Vec::new(),
            restore_troubles: Vec::new(),
            sightings: Vec::new(),
        }
    }

    /// Takes the orders in the reply to a heartbeat. Without replies, the attempts continue.
    pub fn on_orders(&mut self, mut orders: Vec<v1::BackupOrder>, now: Moment) -> Vec<Output> {
        let mut outputs = Vec::new();
        self.attempts.retain(|number, attempt| {
            let is_ordered = orders.iter().any(|order| order.number == *number);
            if let Attempt::Running { wrap_up_at, .. } = attempt {
                if !is_ordered {
                    outputs.push(Output::Stop(*number));
                } else if wrap_up_at.take_if(|at| *at <= now).is_some() {
                    outputs.push(Output::WrapUp(*number));
                }
            }
            is_ordered
        });
        orders.retain(|order| !self.attempts.contains_key(&order.number));
        orders.sort_by_key(|order| order.number);
        for order in orders {
            // B1: it may have been begun and forgotten, and two heads must never have the same number.
            if order.number <= self.last_begun {
                let result = failed("the mover has been given the same number twice", "restart the mover");
                self.attempts.insert(order.number, Attempt::Ended(Box::new(result)));
                continue;
            }
            self.last_begun = order.number;
            let wrap_up_at = Some(now + self.profile.wrap_up_after);
            self.attempts.insert(order.number, Attempt::Running { wrap_up_at, watch: Watch::new(now) });
            outputs.push(Output::Begin(Box::new(order)));
        }
        outputs
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    fn mover() -> Mover {
        let (name, address) = Default::default();
        Mover::new(
            Profile { name, instance: InstanceId([1; 16]), address, jobs_max: 2, wrap_up_after: HOUR },
            [],
        )
    }

    fn order(number: u64) -> v1::BackupOrder {
        v1::BackupOrder { number, ..Default::default() }
    }

    fn results(mover: &Mover) -> Vec<(u64, Option<v1::AttemptEnd>)> {
        let attempts = mover.heartbeat(|_| 0).attempts.into_iter();
        attempts.map(|one| (one.number, one.result.map(|result| result.end()))).collect()
    }

    #[test]
    fn an_attempt_is_begun_and_wrapped_up_once_and_reported_until_it_is_no_longer_ordered() {
        let (mut mover, later) = (mover(), Moment::ZERO + HOUR);
        let begun = [7, 8].map(|number| Output::Begin(Box::new(order(number))));
        assert_eq!(mover.on_orders(vec![order(8), order(7)], Moment::ZERO), begun);
        mover.on_ended(7, failed("it broke", ""));
        assert_eq!(mover.on_orders(vec![order(7), order(8)], later), [Output::WrapUp(8)]);
        assert!(mover.on_orders(vec![order(7), order(8)], later).is_empty());
        assert_eq!(results(&mover), [(7, Some(v1::AttemptEnd::Failed)), (8, None)]);
        assert_eq!(mover.on_orders(Vec::new(), later), [Output::Stop(8)]);
        mover.on_ended(8, failed("too late", ""));
        assert!(results(&mover).is_empty());
    }

    #[test]
    fn heartbeats_are_quick_only_for_a_while_after_an_attempt() {
        let mut mover = mover();
        assert_eq!(mover.next_pause(HOUR), HOUR);
        mover.on_orders(vec![order(7)], Moment::ZERO);
        mover.on_ended(7, failed("it broke", ""));
        let quick = (0..100).map(|_| mover.next_pause(HOUR)).take_while(|pause| *pause < HOUR);
        assert_eq!(quick.sum::<Duration>(), HOUR / 2);
    }

    #[test]
    fn a_number_is_never_used_twice() {
        let mut mover = mover();
        mover.on_orders(vec![order(7)], Moment::ZERO);
        mover.on_orders(Vec::new(), Moment::ZERO);
        assert!(mover.on_orders(vec![order(7)], Moment::ZERO).is_empty());
        assert_eq!(results(&mover), [(7, Some(v1::AttemptEnd::Failed))]);
    }
}
