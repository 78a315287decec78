//! The bucket that holds the repository. It keeps only the promises that `quoin_backup` asks of a store: it delays and
//! reorders calls, refuses them, loses replies, and carries out writes and deletions long after they have failed.
//!
//! A call that was sent arrives even if its caller is gone by then.

use super::{Event, Process, World};
use crate::checker::backups_are_whole;
use crate::queue::{MILLISECOND, Nanos, SECOND};
use bytes::Bytes;
use quoin_backup::{BucketCall, Cause, Key, MemoryBucket, Series, Trouble};
use quoin_types::mark;
use quoin_types::random::Random;
use std::collections::BTreeMap;

/// The average delay of a slow call. Several jobs fit into that of a late one.
const SLOW: Nanos = 150 * MILLISECOND;
const LATE: Nanos = SECOND;

pub(crate) fn key_file() -> Key {
    Key::new([1; 32])
}

/// The series of an object, if it has one.
pub(crate) fn series_of(name: &str) -> Option<Series> {
    name.split('/').nth(1)?.parse().ok()
}

pub(crate) fn is_head(name: &str) -> bool {
    name.starts_with("heads/")
}

/// A write, or a deletion if it has no data.
struct Change {
    name: String,
    data: Option<Bytes>,
}

impl Change {
    fn of(call: &BucketCall) -> Option<Self> {
        match call {
            BucketCall::Put { name, data, .. } => Some(Self { name: name.clone(), data: Some(data.clone()) }),
            BucketCall::Delete { name, .. } => Some(Self { name: name.clone(), data: None }),
            BucketCall::Get { .. } | BucketCall::List { .. } => None,
        }
    }

    /// The series whose head it writes.
    fn head_of(&self) -> Option<Series> {
        series_of(&self.name).filter(|_| is_head(&self.name) && self.data.is_some())
    }
}

enum InFlight {
    Call(Process, BucketCall),
    /// Calling it answers a call.
    Answer(Process, Box<dyn FnOnce()>),
    /// Nobody waits for it any more.
    Late(Change),
}

/// What becomes of a call that arrives.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fate {
    Answered,
    Refused,
    ReplyLost,
    /// It fails, and takes effect later.
    Late,
    /// A second try succeeds, and the first one takes effect later.
    Repeated,
}

/// The objects, and what is on its way to and from them.
pub(crate) struct Store {
    pub(crate) objects: MemoryBucket,
    random: Random,
    in_flight: BTreeMap<u64, InFlight>,
    last_number: u64,
    /// Until then, every call fails.
    pub(crate) away_until: Nanos,
}

impl Store {
    pub(super) fn new(random: Random) -> Self {
        let (objects, in_flight) = Default::default();
        Self { objects, random, in_flight, last_number: 0, away_until: 0 }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// The process that something in flight is an answer for.
    pub(super) fn addressee(&self, number: u64) -> Option<Process> {
        match self.in_flight.get(&number)? {
            InFlight::Answer(caller, _) => Some(*caller),
            InFlight::Call(..) | InFlight::Late(_) => None,
        }
    }

    /// Nothing that movers have sent so far will take effect any more.
    pub(super) fn drop_movers_calls(&mut self) {
        self.in_flight
            .retain(|_, one| !matches!(one, InFlight::Call(Process::Mover(_), _) | InFlight::Late(_)));
    }
}

impl World {
    fn fly(&mut self, what: InFlight, delay: Nanos) {
        self.bucket.last_number += 1;
        let number = self.bucket.last_number;
        self.bucket.in_flight.insert(number, what);
        self.queue.push(self.now + delay, Event::Bucket { number });
    }

    fn bucket_delay(&mut self) -> Nanos {
        let is_slow = !self.healed && self.bucket.random.permille(self.setup.backups.trouble_permille);
        self.bucket.random.wait(if is_slow { SLOW } else { self.setup.backups.latency })
    }

    pub(super) fn call_bucket(&mut self, caller: Process, call: BucketCall) {
        let mut delay = self.bucket_delay();
        if let Some(series) = Change::of(&call).and_then(|change| change.head_of()) {
            delay += self.overtake_head(series);
        }
        // Otherwise a restore would be over before its clients have done much.
        let is_download = matches!(&call, BucketCall::Get { name, .. } if name.starts_with("data/"));
        if is_download && self.setup.has_restores && !self.healed && self.bucket.random.one_in(3) {
            delay += self.bucket.random.wait(SLOW);
        }
        self.fly(InFlight::Call(caller, call), delay);
    }

    /// B2: the worst moment for a late head is when a later job has ignored it, but has not written its own yet. Returns
    /// for how long that one is held up.
    fn overtake_head(&mut self, series: Series) -> Nanos {
        let is_meant = |one: &InFlight| matches!(one, InFlight::Late(late) if late.head_of() == Some(series));
        let late = self.bucket.in_flight.iter().rfind(|(_, one)| is_meant(one)).map(|(number, _)| *number);
        let Some(number) = late.filter(|_| !self.healed && self.bucket.random.permille(700)) else {
            return 0;
        };
        self.queue.push(self.now, Event::Bucket { number });
        SLOW
    }

    pub(super) fn on_bucket_event(&mut self, number: u64) {
        match self.bucket.in_flight.remove(&number) {
            Some(InFlight::Call(caller, call)) => self.call_arrives(caller, call),
            Some(InFlight::Answer(caller, answer)) => {
                answer();
                match caller {
                    Process::Mover(index) => self.advance_mover(index),
                    _ => self.advance_visitor(),
                }
            }
            Some(InFlight::Late(change)) => {
                match &change.data {
                    Some(data) => self.bucket.objects.objects.insert(change.name.clone(), data.clone()),
                    None => self.bucket.objects.objects.remove(&change.name),
                };
                self.bucket_has_changed(&change);
                if let Some(series) = change.head_of() {
                    mark!("bucket.late_head");
                    self.visitor_collects(series);
                }
            }
            None => {}
        }
    }

    fn draw_fate(&mut self, change: Option<&Change>) -> Fate {
        let (setup, random) = (&self.setup.backups, &mut self.bucket.random);
        match change {
            _ if self.healed => Fate::Answered,
            _ if self.now < self.bucket.away_until => Fate::Refused,
            Some(change) if change.data.is_none() && random.permille(setup.refusals_permille) => {
                Fate::Refused
            }
            Some(change) if change.head_of().is_some() && random.permille(setup.late_heads_permille) => {
                Fate::Late
            }
            _ if random.permille(setup.trouble_permille) => {
                random.pick(&[Fate::Refused, Fate::ReplyLost, Fate::Late, Fate::Repeated])
            }
            _ => Fate::Answered,
        }
    }

    fn call_arrives(&mut self, caller: Process, call: BucketCall) {
        let (change, late) = (Change::of(&call), Change::of(&call));
        let fate = self.draw_fate(change.as_ref());
        let answer: Box<dyn FnOnce()> = match fate {
            Fate::Answered | Fate::Repeated => self.bucket.objects.apply(call),
            Fate::ReplyLost => {
                let answer = self.bucket.objects.apply(call);
                Box::new(|| drop(answer))
            }
            Fate::Refused => Box::new(|| call.fail(Trouble { cause: Cause::Denied, detail: String::new() })),
            Fate::Late => Box::new(|| drop(call)),
        };
        let delay = self.bucket_delay();
        self.fly(InFlight::Answer(caller, answer), delay);
        let Some(change) = change else { return };
        self.trace.line(self.now, || format!("{caller:?} changes {}: {fate:?}", change.name));
        if let Some(late) = late.filter(|_| matches!(fate, Fate::Late | Fate::Repeated)) {
            let delay = self.bucket.random.wait(LATE);
            self.fly(InFlight::Late(late), delay);
        }
        if !matches!(fate, Fate::Refused | Fate::Late) {
            self.bucket_has_changed(&change);
        }
        // Otherwise the next attempt would write much the same head.
        if let Some(series) = change.head_of().filter(|_| fate == Fate::Late && self.bucket.random.one_in(2))
        {
            self.cancel_job(series.volume);
        }
    }

    fn bucket_has_changed(&mut self, change: &Change) {
        let what = if change.data.is_some() { "written" } else { "deleted" };
        self.trace.bytes(change.name.as_bytes());
        self.trace.line(self.now, || format!("{} is {what}", change.name));
        if let Some(series) =
            series_of(&change.name).filter(|_| change.data.is_none() || is_head(&change.name))
        {
            let result = backups_are_whole::check(self, series);
            self.fail_if(result.map_err(|problem| format!("after {} was {what}, {problem}", change.name)));
        }
    }
}
