//! Reads ready snapshots from any of their copies, without an attachment (rule N7).
//!
//! One [`Reader`] serves all snapshots of a process. Call [`Reader::open`] for each, and [`Reader::submit`] for requests.
//! Pass on what storage nodes and cluster managers say with the `on_…` functions. After each batch of calls, carry out
//! [`Reader::outputs`], and set the timer for [`Reader::tick`] to [`Reader::next_tick`].
//!
//! A request waits for as long as no copy can be reached. It fails only if the managers say that its snapshot is
//! deleted, or if the copies that answer are damaged.

mod chain;
pub mod convert;
mod fetcher;
mod link;
mod location;
mod origins;
mod piece;

pub use location::{Holder, Level, Located, Location, SizedSnapshot, SnapshotRef};

use crate::Nearby;
use crate::timing::Timing;
use crate::writer::Failure;
use bytes::Bytes;
use chain::{Chain, Part, Progress};
use fetcher::{Event, Fetcher};
use link::Link;
use quoin_types::block::BlockRun;
use quoin_types::collections::HashMap;
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES, Moment, NodeId, SnapshotId};
use quoin_wire::{Message, Point};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

/// How often the managers are asked where a snapshot is, because repair, drain and balance move copies.
const LOCATE_EVERY: Duration = Duration::from_secs(30);
/// The same while copies refuse or cannot be reached.
const LOCATE_IN_DOUBT_EVERY: Duration = Duration::from_secs(1);

/// A request to a snapshot. Offsets and lengths are bytes of the volume, and cover one or more whole blocks. Beyond the
/// snapshot's size there are only holes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Request {
    /// Reads blocks.
    Read {
        /// The offset.
        offset: u64,
        /// The length.
        length: u64,
    },
    /// Asks for the state of blocks, without their data.
    Status {
        /// The offset.
        offset: u64,
        /// The length. The answer may cover less.
        length: u64,
        /// One of [`Location::earlier`]. Blocks whose extents have not changed since then are reported as `Unchanged`.
        since: Option<SnapshotId>,
    },
    /// Like [`Request::Status`], but compares with a snapshot that may have been deleted since.
    Changes {
        /// The offset.
        offset: u64,
        /// The length. The answer may cover less, and ends with the segment.
        length: u64,
        /// What an earlier snapshot of the volume has answered for this segment. If no copy in reach knows that point,
        /// no block is reported as `Unchanged`.
        since: Option<Point>,
    },
}

impl Request {
    /// The bytes that it is about.
    pub fn range(self) -> Range<u64> {
        let (Self::Read { offset, length }
        | Self::Status { offset, length, .. }
        | Self::Changes { offset, length, .. }) = self;
        offset..offset.saturating_add(length)
    }
}

/// The answer to a [`Request`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    /// The data in order, with its checksums verified.
    Read(Vec<Bytes>),
    /// The blocks from the first on, at least one: `Data`, `Zero` or `Hole`, unless they are `Unchanged`.
    Status(Vec<BlockRun>),
    /// The answer to [`Request::Changes`].
    Changes {
        /// As in [`Answer::Status`].
        runs: Vec<BlockRun>,
        /// The snapshot's own point in this segment, if the copy still knows it.
        point: Option<Point>,
    },
}

/// What the shell must do.
#[derive(Debug)]
pub enum Output<T> {
    /// Keep a session with the storage node at this address. Call [`Reader::on_session_up`] whenever one is ready.
    Connect(NodeId, String),
    /// Send a message to a node in the current session.
    Send(NodeId, Message),
    /// End the session with a node that does not answer, and begin a new one.
    Disconnect(NodeId, &'static str),
    /// Ask the managers once where the snapshot is, and pass their answer to [`Reader::on_located`]. If there is none,
    /// do nothing: this comes again.
    Locate(SnapshotRef),
    /// The request with this token has ended.
    Done(T, Result<Answer, Failure>),
}

/// What is known about a snapshot's location.
enum Whereabouts {
    Unknown,
    Known(Chain),
    Deleted,
}

struct Opened {
    users: usize,
    whereabouts: Whereabouts,
    located_at: Moment,
    /// Whether a copy has failed to deliver since then.
    is_in_doubt: bool,
}

impl Opened {
    fn next_locate(&self) -> Moment {
        let is_in_doubt = self.is_in_doubt || matches!(self.whereabouts, Whereabouts::Unknown);
        self.located_at + if is_in_doubt { LOCATE_IN_DOUBT_EVERY } else { LOCATE_EVERY }
    }
}

/// A request that is not answered yet.
struct Job<T> {
    of: SnapshotRef,
    token: T,
    request: Request,
    is_background: bool,
    progress: Progress,
}

/// What a piece is fetched for.
#[derive(Clone, Copy)]
struct Purpose {
    of: SnapshotRef,
    job: u64,
    part: Part,
}

/// Reads snapshots. `T` tells the caller's requests apart.
pub struct Reader<T> {
    timing: Timing,
    opened: BTreeMap<SnapshotRef, Opened>,
    /// Invariant: their snapshots are open and not deleted.
    jobs: BTreeMap<u64, Job<T>>,
    last_job: u64,
    fetcher: Fetcher<Purpose>,
    addresses: HashMap<NodeId, String>,
    /// The snapshots whose present grants were shown in each node's session.
    shown: BTreeSet<(SnapshotId, NodeId)>,
    /// No snapshot has to be located before this.
    next_locate: Option<Moment>,
    fetcher_ticked_at: Moment,
    outputs: Vec<Output<T>>,
}

impl<T> std::fmt::Debug for Reader<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut fields = f.debug_struct("Reader");
        fields.field("opened", &self.opened.keys()).field("jobs", &self.jobs.len()).finish_non_exhaustive()
    }
}

impl<T> Reader<T> {
    /// Creates a reader without snapshots and sessions.
    pub fn new(timing: Timing) -> Self {
        Self {
            timing,
            opened: BTreeMap::new(),
            jobs: BTreeMap::new(),
            last_job: 0,
            fetcher: Fetcher::new(timing),
            addresses: HashMap::default(),
            shown: BTreeSet::new(),
            next_locate: None,
            fetcher_ticked_at: Moment::ZERO,
            outputs: Vec::new(),
        }
    }

    /// Adds a user of a snapshot, who may have just asked the managers for its location.
    pub fn open(&mut self, of: SnapshotRef, location: Option<Location>, now: Moment) {
        let new =
            || Opened { users: 0, whereabouts: Whereabouts::Unknown, located_at: now, is_in_doubt: false };
        let opened = self.opened.entry(of).or_insert_with(new);
        opened.users += 1;
        match location {
            Some(location) => self.on_located(of, Located::At(location), now),
            None if opened.users == 1 => self.outputs.push(Output::Locate(of)),
            None => {}
        }
        self.plan_locate(of);
    }

    /// Whether a snapshot has users.
    pub fn is_open(&self, of: SnapshotRef) -> bool {
        self.opened.contains_key(&of)
    }

    /// Removes a user of a snapshot. With the last one, the requests that are left fail as if it were deleted.
    pub fn close(&mut self, of: SnapshotRef) {
        let Some(opened) = self.opened.get_mut(&of) else { return };
        opened.users -= 1;
        if opened.users == 0 {
            if let Some(Opened { whereabouts: Whereabouts::Known(chain), .. }) = self.opened.remove(&of) {
                forget_shown(&mut self.shown, &chain.location);
            }
            self.fail(Failure::SnapshotDeleted, |_, job| job.of == of);
        }
    }

    /// The managers have said where a snapshot is. A location that is not valid is ignored.
    pub fn on_located(&mut self, of: SnapshotRef, located: Located, now: Moment) {
        let Some(opened) = self.opened.get_mut(&of) else { return };
        let location = match located {
            Located::At(location) if location.is_valid() && location.levels[0].snapshot == of.snapshot => {
                location
            }
            Located::At(_) => return,
            Located::Deleted => {
                opened.whereabouts = Whereabouts::Deleted;
                return self.fail(Failure::SnapshotDeleted, |_, job| job.of == of);
            }
        };
        forget_shown(&mut self.shown, &location);
        for holder in location.levels.iter().flat_map(|level| level.segments.iter().flatten()) {
            if self.addresses.get(&holder.node) != Some(&holder.address) {
                self.addresses.insert(holder.node, holder.address.clone());
                self.outputs.push(Output::Connect(holder.node, holder.address.clone()));
            }
        }
        let own = self.jobs.iter().filter(|(_, job)| job.of == of);
        match &mut opened.whereabouts {
            Whereabouts::Known(chain) if chain.location.has_chain_of(&location) => {
                chain.location = location;
                let levels = &chain.location.levels;
                let holders = |Purpose { of: other, part, .. }: &Purpose| {
                    (*other == of).then(|| levels[part.level].holders(part.start))
                };
                self.fetcher.relocate(holders, now);
                let lost: Vec<u64> =
                    own.filter(|(_, job)| !chain.can_answer(job.request)).map(|(id, _)| *id).collect();
                self.fail(Failure::NoSnapshot, |id, _| lost.binary_search(&id).is_ok());
            }
            whereabouts => {
                *whereabouts = Whereabouts::Known(Chain::new(location));
                self.fetcher.retain(|purpose| purpose.of != of);
                own.map(|(id, _)| *id).collect::<Vec<_>>().into_iter().for_each(|id| self.begin(id, now));
            }
        }
        self.take_events(now);
    }

    /// Takes a request to an open snapshot. It ends with [`Output::Done`], unless it is withdrawn.
    ///
    /// # Panics
    /// If it is not for one or more whole blocks.
    pub fn submit(&mut self, of: SnapshotRef, token: T, request: Request, now: Moment) {
        self.add(Job { of, token, request, is_background: false, progress: Progress::default() }, now);
    }

    /// Like [`Reader::submit`], for a request that no client waits for.
    pub fn submit_in_background(&mut self, of: SnapshotRef, token: T, request: Request, now: Moment) {
        self.add(Job { of, token, request, is_background: true, progress: Progress::default() }, now);
    }

    fn add(&mut self, job: Job<T>, now: Moment) {
        let request = job.request;
        let Range { start, end } = request.range();
        assert!(start < end && (start | end).is_multiple_of(BLOCK_BYTES), "not whole blocks: {request:?}");
        self.last_job += 1;
        self.jobs.insert(self.last_job, job);
        self.begin(self.last_job, now);
        self.take_events(now);
    }

    /// Forgets the requests with these tokens. They are never answered.
    pub fn withdraw(&mut self, mut is_meant: impl FnMut(&T) -> bool) {
        self.jobs.retain(|_, job| !is_meant(&job.token));
        self.fetcher.retain(|purpose| self.jobs.contains_key(&purpose.job));
        self.outputs.retain(|output| !matches!(output, Output::Done(token, _) if is_meant(token)));
    }

    /// Sets which storage nodes are near. Reads prefer them.
    pub fn set_nearby(&mut self, nearby: Nearby) {
        self.fetcher.set_nearby(nearby);
    }

    /// A session with a storage node is ready. `local`: the connection shows that the node is on this machine.
    pub fn on_session_up(&mut self, node: NodeId, local: bool, now: Moment) {
        self.shown.retain(|(_, other)| *other != node);
        self.fetcher.set_link(node, Some(Link::new(node, local, now)), now);
        self.take_events(now);
    }

    /// O1: asks a node for no more than this at once, in the present session.
    pub fn set_window(&mut self, node: NodeId, bytes: u64) {
        self.fetcher.set_window(node, bytes);
    }

    /// The session with a storage node has ended.
    pub fn on_session_down(&mut self, node: NodeId, now: Moment) {
        self.fetcher.set_link(node, None, now);
        self.take_events(now);
    }

    /// Forgets a node, unless an open snapshot has a copy there. Returns whether no session with it is needed until the next
    /// [`Output::Connect`].
    pub fn abandon(&mut self, node: NodeId) -> bool {
        let levels = self.opened.values().flat_map(|opened| match &opened.whereabouts {
            Whereabouts::Known(chain) => chain.location.levels.as_slice(),
            Whereabouts::Unknown | Whereabouts::Deleted => &[],
        });
        let is_used =
            levels.flat_map(|level| level.segments.iter().flatten()).any(|holder| holder.node == node);
        if !is_used {
            self.addresses.remove(&node);
        }
        !is_used
    }

    /// A message has arrived from a storage node.
    pub fn on_message(&mut self, node: NodeId, message: Message, now: Moment) {
        self.fetcher.on_message(node, message, now);
        self.take_events(now);
    }

    /// When [`Reader::tick`] is needed next. Any call may bring it forward.
    pub fn next_tick(&self) -> Option<Moment> {
        self.next_fetcher_tick().into_iter().chain(self.next_locate).min()
    }

    fn next_fetcher_tick(&self) -> Option<Moment> {
        self.fetcher.is_busy().then(|| self.fetcher_ticked_at + self.timing.hedge_max / 2)
    }

    /// Lets time pass.
    pub fn tick(&mut self, now: Moment) {
        if self.next_fetcher_tick().is_some_and(|at| at <= now) {
            self.fetcher_ticked_at = now;
            self.fetcher.tick(now);
            self.take_events(now);
        }
        if self.next_locate.is_some_and(|at| at <= now) {
            for (of, opened) in self.opened.iter_mut().filter(|(_, opened)| opened.next_locate() <= now) {
                (opened.located_at, opened.is_in_doubt) = (now, false);
                self.outputs.push(Output::Locate(*of));
            }
            self.next_locate = self.opened.values().map(Opened::next_locate).min();
        }
    }

    /// Takes what the shell must do, in order.
    pub fn outputs(&mut self) -> Vec<Output<T>> {
        std::mem::take(&mut self.outputs)
    }

    fn plan_locate(&mut self, of: SnapshotRef) {
        self.next_locate =
            self.opened.get(&of).map(Opened::next_locate).into_iter().chain(self.next_locate).min();
    }

    /// Begins a job, or begins it again, unless it has to wait for its snapshot's location.
    fn begin(&mut self, id: u64, now: Moment) {
        let Some(job) = self.jobs.get(&id) else { return };
        match self.opened.get(&job.of).map(|opened| &opened.whereabouts) {
            Some(Whereabouts::Unknown) => {}
            Some(Whereabouts::Known(chain)) if chain.can_answer(job.request) => {
                self.step(id, now, |chain, request, progress| *progress = chain.begin(request));
            }
            Some(Whereabouts::Known(_)) => self.fail(Failure::NoSnapshot, |other, _| other == id),
            Some(Whereabouts::Deleted) | None => self.fail(Failure::SnapshotDeleted, |other, _| other == id),
        }
    }

    /// Advances a job. Then fetches what it needs next, or answers it.
    fn step(&mut self, id: u64, now: Moment, step: impl FnOnce(&mut Chain, Request, &mut Progress)) {
        let Some(job) = self.jobs.get_mut(&id) else { return };
        let Some(Opened { whereabouts: Whereabouts::Known(chain), .. }) = self.opened.get_mut(&job.of) else {
            return;
        };
        step(chain, job.request, &mut job.progress);
        let mut needs = VecDeque::from(std::mem::take(&mut job.progress.needs));
        while let Some((part, mut piece)) = needs.pop_front() {
            let holders = chain.location.levels[part.level].holders(part.start);
            let piece_bytes = self.fetcher.piece_bytes(holders);
            if piece.since.is_none() && piece.length > piece_bytes {
                needs.extend(chain.divide(part, piece_bytes));
                continue;
            }
            piece.is_background = job.is_background;
            self.fetcher.fetch(Purpose { of: job.of, job: id, part }, piece, holders, now);
        }
        if let Some(answer) = job.progress.answer(job.request) {
            self.outputs.extend(self.jobs.remove(&id).map(|job| Output::Done(job.token, Ok(answer))));
        }
    }

    fn fail(&mut self, failure: Failure, is_meant: impl Fn(u64, &Job<T>) -> bool) {
        let failed = self.jobs.extract_if(.., |id, job| is_meant(*id, job));
        self.outputs.extend(failed.map(|(_, job)| Output::Done(job.token, Err(failure))));
        self.fetcher.retain(|purpose| self.jobs.contains_key(&purpose.job));
    }

    /// G1: sends the grant that a message needs, unless its session has had it.
    fn show_grant(&mut self, node: NodeId, message: &Message) {
        let Some(snapshot) = message.snapshot_read().filter(|id| self.shown.insert((*id, node))) else {
            return;
        };
        let locations = self.opened.values().filter_map(|opened| match &opened.whereabouts {
            Whereabouts::Known(chain) => Some(&chain.location),
            Whereabouts::Unknown | Whereabouts::Deleted => None,
        });
        let mut granting = locations.filter(|location| !location.grant.is_empty());
        let found = granting.find(|location| location.levels.iter().any(|level| level.snapshot == snapshot));
        self.outputs.extend(found.map(|location| Output::Send(node, Message::Grant(location.grant.clone()))));
    }

    fn take_events(&mut self, now: Moment) {
        while let Some(event) = self.fetcher.next_event() {
            match event {
                Event::Send(node, message) => {
                    self.show_grant(node, &message);
                    self.outputs.push(Output::Send(node, message));
                }
                Event::Silent(node) => {
                    self.outputs.push(Output::Disconnect(node, "it does not answer reads"));
                }
                Event::Fetched(Purpose { job, part, .. }, content) => {
                    self.step(job, now, |chain, request, progress| {
                        chain.take(request, part, content, progress);
                    });
                }
                Event::Divide(Purpose { job, part, .. }) => {
                    self.step(job, now, |chain, _, progress| {
                        progress.needs.extend(chain.divide(part, EXTENT_BYTES));
                    });
                }
                Event::Failed(purpose, failure) => self.fail(failure, |id, _| id == purpose.job),
                Event::Doubt(Purpose { of, .. }) => {
                    self.opened.entry(of).and_modify(|opened| opened.is_in_doubt = true);
                    self.plan_locate(of);
                }
            }
        }
    }
}

fn forget_shown(shown: &mut BTreeSet<(SnapshotId, NodeId)>, location: &Location) {
    for level in &location.levels {
        shown
            .extract_if((level.snapshot, NodeId(0))..=(level.snapshot, NodeId(u64::MAX)), |_| true)
            .for_each(drop);
    }
}
