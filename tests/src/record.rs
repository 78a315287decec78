//! Clients that share blocks and record what they see, so that `quoin-history` can check it.
//!
//! Every write has its own value. Clients of several gateways can share a record, since they have the same clock.

use crate::clock::{now, think};
use crate::nbd::{Command, Nbd, NbdError};
use crate::pattern::{self, BLOCK, mix};
use quoin_history::{History, Operation, What};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// How often a client that waits for an answer checks whether it should stop.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// What clients have seen so far.
#[derive(Clone)]
pub struct Record {
    shared: Arc<Shared>,
}

struct Shared {
    origin: Instant,
    next_value: AtomicU64,
    next_client: AtomicU64,
    history: Mutex<History>,
}

impl Default for Record {
    fn default() -> Self {
        let (next_value, next_client) = (AtomicU64::new(1), AtomicU64::new(0));
        Self {
            shared: Arc::new(Shared { origin: now(), next_value, next_client, history: Mutex::default() }),
        }
    }
}

impl Record {
    /// Converts a moment to the history's time.
    pub fn ns(&self, at: Instant) -> u64 {
        u64::try_from(at.duration_since(self.shared.origin).as_nanos()).expect("a short test")
    }

    /// Starts clients of a volume.
    #[track_caller]
    pub fn clients(&self, address: SocketAddr, export: &str, plan: Plan) -> Clients {
        let (stop, count) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let threads = (0..plan.clients)
            .map(|_| {
                let nbd = Nbd::open(address, export).unwrap_or_else(|error| panic!("{export}: {error}"));
                let number = self.shared.next_client.fetch_add(1, Ordering::Relaxed);
                let (record, stop, count) = (self.clone(), stop.clone(), count.clone());
                let client =
                    Client { nbd, record, plan, number, random: mix(number), operations: Vec::new(), stop };
                std::thread::spawn(move || client.run(&count))
            })
            .collect();
        Clients { stop, count, threads }
    }

    /// What stopped clients saw.
    pub fn history(&self) -> History {
        self.shared.history.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Reads every block, checks everything that was seen, and returns the values of the blocks.
    ///
    /// # Panics
    /// If no single disk can have answered so; the message has the operations. If `E2E_HISTORY` names a directory, the
    /// history is written there first.
    #[track_caller]
    pub fn judge(&self, nbd: &mut Nbd, blocks: u64) -> Vec<u64> {
        let mut reads = Vec::new();
        let mut values = Vec::new();
        for block in 0..blocks {
            let begun = now();
            let content = nbd.read(block * BLOCK as u64, BLOCK as u32).expect("a read at the end");
            let value = pattern::version(block, &content).unwrap_or_else(|problem| panic!("{problem}"));
            reads.push(self.operation(u64::MAX, What::Read { block, value }, begun, true));
            values.push(value);
        }
        self.add(&reads);
        let history = self.history();
        if let Some(dir) = std::env::var_os("E2E_HISTORY") {
            let test = std::thread::current().name().unwrap_or("history").replace("::", "-");
            let path = Path::new(&dir).join(format!("{test}.jsonl"));
            let file = std::fs::File::create(path).expect("a file for the history");
            quoin_history::write(&history, std::io::BufWriter::new(file)).expect("a history on disk");
        }
        if let Err(violation) = quoin_history::check(&history) {
            panic!("{violation}");
        }
        values
    }

    fn operation(&self, client: u64, what: What, begun: Instant, answered: bool) -> Operation {
        let end_ns = answered.then(|| self.ns(now()));
        Operation { client, epoch: 0, what, start_ns: self.ns(begun), end_ns }
    }

    fn add(&self, operations: &[Operation]) {
        let mut history = self.shared.history.lock().unwrap_or_else(PoisonError::into_inner);
        operations.iter().for_each(|operation| history.push(*operation));
    }
}

/// What clients do.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// How many clients there are. Each has one request in flight at a time.
    pub clients: u64,
    /// The first block that they share.
    pub first_block: u64,
    /// How many blocks they share.
    pub blocks: u64,
    /// How many of ten requests are reads.
    pub reads_of_ten: u64,
    /// Whether every write must be durable before it is answered.
    pub fua: bool,
    /// How long each client waits before its next request.
    pub think: Duration,
}

/// What some clients did, and the errors that they got.
#[derive(Default, Debug)]
pub struct Outcome {
    /// All their operations.
    pub operations: Vec<Operation>,
    /// The errors that ended clients: each has at most one.
    pub errors: Vec<String>,
}

/// Clients that run until they are stopped or get an error.
pub struct Clients {
    stop: Arc<AtomicBool>,
    count: Arc<AtomicU64>,
    threads: Vec<JoinHandle<Outcome>>,
}

impl Clients {
    /// How many requests have been answered.
    pub fn answered(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    /// Waits until this many more requests have been answered, or all clients have ended.
    #[track_caller]
    pub fn until_more(&self, requests: u64, within: Duration) {
        let goal = self.answered() + requests;
        crate::until("requests to be answered", within, || {
            let over = self.answered() >= goal || self.have_ended();
            if over { Ok(()) } else { Err(format!("{} of {goal}", self.answered())) }
        });
    }

    /// Whether all clients have ended because of an error.
    pub fn have_ended(&self) -> bool {
        self.threads.iter().all(JoinHandle::is_finished)
    }

    /// Stops the clients, even while they wait for an answer, and returns what they saw.
    pub fn stop(self) -> Outcome {
        self.stop.store(true, Ordering::Relaxed);
        let mut all = Outcome::default();
        for thread in self.threads {
            let outcome = thread.join().expect("a client does not panic");
            all.operations.extend(outcome.operations);
            all.errors.extend(outcome.errors);
        }
        all
    }
}

struct Client {
    nbd: Nbd,
    record: Record,
    plan: Plan,
    number: u64,
    random: u64,
    operations: Vec<Operation>,
    stop: Arc<AtomicBool>,
}

impl Client {
    fn run(mut self, count: &AtomicU64) -> Outcome {
        let mut errors = Vec::new();
        while !self.stop.load(Ordering::Relaxed) {
            match self.request() {
                Ok(true) => {
                    count.fetch_add(1, Ordering::Relaxed);
                    if !self.plan.think.is_zero() {
                        think(self.plan.think);
                    }
                }
                Ok(false) => break,
                Err(error) => {
                    errors.push(error);
                    break;
                }
            }
        }
        self.record.add(&self.operations);
        Outcome { operations: self.operations, errors }
    }

    /// Makes one request; `false` if the client was stopped while it waited for the answer.
    fn request(&mut self) -> Result<bool, String> {
        self.random = mix(self.random);
        let block = self.plan.first_block + self.random % self.plan.blocks;
        let offset = block * BLOCK as u64;
        let begun = now();
        if (self.random >> 32) % 10 < self.plan.reads_of_ten {
            let sent = self.nbd.send(Command::Read(BLOCK as u32), offset, &[]);
            let Some(content) = self.answer(sent).map_err(|error| format!("read: {error}"))? else {
                return Ok(false);
            };
            let value = pattern::version(block, &content)?;
            self.operations.push(self.record.operation(
                self.number,
                What::Read { block, value },
                begun,
                true,
            ));
            return Ok(true);
        }
        let value = self.record.shared.next_value.fetch_add(1, Ordering::Relaxed);
        let content = pattern::block(block, value);
        let begun = now();
        let sent = self.nbd.send(Command::Write { fua: self.plan.fua }, offset, &content);
        let answer = self.answer(sent);
        let answered = matches!(answer, Ok(Some(_)));
        let what = What::Write { block, value, durable: self.plan.fua && answered };
        // After an error, the write may still have taken effect.
        self.operations.push(self.record.operation(self.number, what, begun, answered));
        answer.map(|answer| answer.is_some()).map_err(|error| format!("write: {error}"))
    }

    /// Waits for the answer to the only request in flight; `None` if the client is stopped first.
    fn answer(&mut self, sent: Result<u64, NbdError>) -> Result<Option<Vec<u8>>, NbdError> {
        let cookie = sent?;
        while !self.nbd.answers_within(LOOK_EVERY)? {
            if self.stop.load(Ordering::Relaxed) {
                return Ok(None);
            }
        }
        let (answered, answer) = self.nbd.receive()?;
        assert_eq!(answered, cookie, "the answer to another request");
        answer.map(Some)
    }
}
