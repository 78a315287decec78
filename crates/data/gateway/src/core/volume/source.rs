//! A volume with a source: a clone, or a volume that was rolled back or restored (rules F1–F6, F8, F9).
//!
//! An extent that has no version from after the mark is *inherited*, and is read from the source. All others are the
//! volume's *own*, except for blocks that they mark as inherited. The gateway asks a replica, and remembers the answer in
//! [`facts`].
//!
//! Each piece of a request is either carried out at once, or names the first thing that it lacks, a [`Need`]. Then it
//! waits, and is tried again from the start when something has happened to its extents.
//!
//! This module does not know what a source is made of. It gives [`SourceOrder`]s, and gets answers.

mod background;
mod changes;
mod facts;
mod fill;
mod losses;
mod questions;
mod reads;
mod window;

pub use background::FillReport;
pub(super) use reads::Overlay;

use super::{LinkTable, Volume};
use crate::core::SizedSnapshot;
use background::Background;
use facts::{Facts, Topic};
use losses::Remnants;
use quoin_replication::reader::{self, Answer, SnapshotRef};
use quoin_replication::writer::{Completion, Failure, Token};
use quoin_types::block::mask_of;
use quoin_types::collections::{HashMap, HashSet};
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES, Moment};
use reads::Look;
use std::collections::BTreeMap;
use std::ops::Range;

/// A volume's source, as the cluster managers describe it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SourceSpec {
    /// The snapshot that inherited extents are read from.
    pub snapshot: SnapshotRef,
    /// Its size, in bytes. Beyond that, inherited extents are zeros.
    pub size_bytes: u64,
    /// After a rollback, the volume's last state before it. The source is then an earlier snapshot of the same volume,
    /// or a backup. `None` is the beginning.
    pub mark: Option<SizedSnapshot>,
    /// Whether to fill the volume in the background.
    pub fill: bool,
    /// Whether `snapshot` stands for a backup, which is slow to read and shares no history with the volume.
    pub is_backup: bool,
}

/// What a volume wants from its source.
#[derive(Debug)]
pub(in crate::core) enum SourceOrder {
    Open,
    /// Answer with [`Volume::on_source_answer`].
    Ask(Token, reader::Request),
    /// The same, if no client waits for it.
    AskInBackground(Token, reader::Request),
    Cancel(Token),
    /// Cancels everything, too.
    Close,
}

/// Where an extent's content is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Content {
    Own,
    /// It is inherited and the source has data there, or it inherits some of its blocks.
    Data,
    /// It is inherited, and all zeros.
    Hole,
}

/// What must happen before a piece can be carried out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Need {
    /// Something must be found out about this extent.
    Fact(Topic, u64),
    /// This extent must be filled.
    Fill(u64),
    /// Something that has already begun must end.
    Wait,
}

/// Whom a write to inherited extents serves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Cause {
    /// It is a client's change.
    Request,
    /// It is a fill that a change of part of the extent may wait for.
    PartialChange,
    Background,
}

/// Something that was asked of a segment or of the source. Extents are numbered through the whole volume.
#[derive(Debug)]
enum Task {
    Learn {
        topic: Topic,
        extents: Range<u64>,
    },
    /// Reads the source for a client.
    Read {
        request: u64,
        bytes: Range<u64>,
    },
    /// Reads the source for a fill.
    Fetch {
        extents: Range<u64>,
        cause: Cause,
    },
    /// F9: reads one block for a fill that has met damage. The fill's own task has the token `fetch`.
    FetchBlock {
        fetch: Token,
        offset: u64,
    },
    /// A write that makes these bytes the volume's own, if it completes.
    Claim {
        bytes: Range<u64>,
        cause: Cause,
    },
    /// F4: the flush after the last fill.
    Flush,
}

/// The state of a volume while it has one source.
#[derive(Debug)]
pub(super) struct Source {
    spec: SourceSpec,
    facts: Facts,
    tasks: BTreeMap<Token, Task>,
    /// F1: for each extent, the number of [`Task::Claim`]s that touch it.
    claims: HashMap<u64, u32>,
    /// The extents that are being fetched for partial changes.
    fetching: HashSet<u64>,
    /// What each [`Task::Fetch`] has gathered that goes block by block.
    remnants: HashMap<Token, Remnants>,
    /// Reads and questions of clients that wait, with their requests. Changes wait in `Volume::delayed`, in order.
    waiting: Vec<(u64, Look)>,
    /// What has just failed. It is set only while the pieces that may have waited for it are tried again.
    failed: Option<(Need, Failure)>,
    /// Whether the managers seem to have removed this source. Whatever needs it waits for their next view.
    is_removed: bool,
    background: Background,
}

impl Source {
    fn new(spec: SourceSpec, segment_bytes: u64, now: Moment) -> Self {
        Self {
            spec,
            facts: Facts::new(segment_bytes / EXTENT_BYTES),
            tasks: BTreeMap::new(),
            claims: HashMap::default(),
            fetching: HashSet::default(),
            remnants: HashMap::default(),
            waiting: Vec::new(),
            failed: None,
            is_removed: false,
            background: Background::new(now),
        }
    }

    fn fact(&self, topic: Topic, extent: u64) -> Result<bool, Need> {
        if topic == Topic::Data && extent * EXTENT_BYTES >= self.spec.size_bytes {
            return Ok(false);
        }
        self.facts.get(topic, extent).ok_or(Need::Fact(topic, extent))
    }

    fn is_own(&self, extent: u64) -> bool {
        self.facts.get(Topic::Own, extent) == Some(true)
    }

    /// F1: whether a write to the extent is in flight, so that it is neither inherited nor the volume's own.
    fn is_claimed(&self, extent: u64) -> bool {
        self.claims.contains_key(&extent) && !self.is_own(extent)
    }

    fn content(&self, extent: u64) -> Result<Content, Need> {
        if self.is_claimed(extent) {
            return Err(Need::Wait);
        }
        if self.fact(Topic::Own, extent)? {
            return Ok(Content::Own);
        }
        let has_data = self.facts.own_blocks(extent) != 0 || self.fact(Topic::Data, extent)?;
        Ok(if has_data { Content::Data } else { Content::Hole })
    }
}

/// The value for the first of these extents or blocks, and those from there on that have the same.
fn run_of<T: PartialEq>(all: Range<u64>, value_of: impl Fn(u64) -> T) -> (Range<u64>, T) {
    let value = value_of(all.start);
    let end = (all.start + 1..all.end).find(|other| value_of(*other) != value);
    (all.start..end.unwrap_or(all.end), value)
}

/// The extents that these bytes touch.
fn extents_of(bytes: &Range<u64>) -> Range<u64> {
    bytes.start / EXTENT_BYTES..bytes.end.div_ceil(EXTENT_BYTES)
}

/// The blocks of an extent that these bytes cover, one bit each.
fn blocks_in(extent: u64, bytes: &Range<u64>) -> u16 {
    let start = extent * EXTENT_BYTES;
    let block = |at: u64| ((at.clamp(start, start + EXTENT_BYTES) - start) / BLOCK_BYTES) as u32;
    mask_of(block(bytes.start)..block(bytes.end))
}

fn bytes_of(extents: &Range<u64>) -> Range<u64> {
    extents.start * EXTENT_BYTES..extents.end * EXTENT_BYTES
}

/// Within an attachment, a source with a mark can only give way to one without, and that to none. So this never falls,
/// except in an outdated view.
fn age(source: Option<SourceSpec>) -> u8 {
    source.map_or(2, |source| u8::from(source.mark.is_none()))
}

impl Volume {
    pub(super) fn open_source(&mut self, spec: Option<SourceSpec>, now: Moment) {
        self.source = spec.map(|spec| Box::new(Source::new(spec, self.spec.segment_bytes, now)));
        self.order(SourceOrder::Open);
    }

    /// The source that is open.
    pub(in crate::core) fn source(&self) -> Option<SnapshotRef> {
        self.source.as_ref().map(|source| source.spec.snapshot)
    }

    /// Takes the orders for sources, in order.
    pub(in crate::core) fn source_orders(&mut self) -> Vec<(SnapshotRef, SourceOrder)> {
        std::mem::take(&mut self.source_orders)
    }

    fn order(&mut self, order: SourceOrder) {
        let source = self.source();
        self.source_orders.extend(source.map(|source| (source, order)));
    }

    /// Applies what a view says about the source.
    pub(super) fn follow_source(&mut self, shown: Option<SourceSpec>, now: Moment, links: &mut LinkTable) {
        let known = self.filled.or(self.source.as_ref().map(|source| source.spec));
        if age(shown) > age(known) {
            self.filled = None;
            self.replace_source(shown, now, links);
        } else if age(shown) == age(known)
            && let (Some(shown), Some(source)) = (shown, &mut self.source)
        {
            source.spec.fill |= shown.fill;
        }
    }

    /// The volume contains the same before and after. What is its own stays so, and writes in flight keep their claims.
    fn replace_source(&mut self, next: Option<SourceSpec>, now: Moment, links: &mut LinkTable) {
        self.order(SourceOrder::Close);
        let Some(former) = self.source.take() else { return };
        let Source { mut tasks, claims, mut waiting, .. } = *former;
        for task in tasks.values() {
            if let Task::Read { request, bytes } = task {
                waiting.push((*request, Look::Read(bytes.clone())));
            }
        }
        self.open_source(next, now);
        if let Some(source) = &mut self.source {
            tasks.retain(|_, task| matches!(task, Task::Claim { .. }));
            (source.tasks, source.claims) = (tasks, claims);
        }
        self.retry_looks(waiting, now, links);
        self.resume_delayed(now, links);
    }

    /// Begins to get what a piece needs, unless that has begun already. Fails if that has just failed.
    fn obtain(&mut self, need: Need, now: Moment, links: &mut LinkTable) -> Result<(), Failure> {
        let Some(source) = self.source.as_ref().filter(|source| !source.is_removed) else { return Ok(()) };
        match (need, source.failed) {
            (_, Some((failed, failure))) if failed == need => return Err(failure),
            (Need::Fact(topic, extent), _) => self.learn(topic, extent, now, links),
            (Need::Fill(extent), _) => self.fill_for_change(extent, now, links),
            (Need::Wait, _) => {}
        }
        Ok(())
    }

    /// Tries the pieces again that wait at these extents. Those that still need what has failed fail, too.
    fn resume(
        &mut self,
        extents: &Range<u64>,
        failed: Option<(Need, Failure)>,
        now: Moment,
        links: &mut LinkTable,
    ) {
        let Some(source) = &mut self.source else { return };
        source.failed = failed;
        let segment_bytes = self.spec.segment_bytes;
        let is_here = |(_, look): &mut (u64, Look)| extents.contains(&look.extent(segment_bytes));
        let looks = source.waiting.extract_if(.., is_here).collect();
        self.retry_looks(looks, now, links);
        self.resume_within(bytes_of(extents), now, links);
        self.continue_filling(now, links);
        if let Some(source) = &mut self.source {
            source.failed = None;
        }
    }

    /// What clients get if the source or the mark cannot be read. Once the gateway has reported the fill as durable,
    /// the managers may delete both at any time, so then they get nothing until the view has another source.
    fn unreadable(&mut self, failure: Failure) -> Option<Failure> {
        let source = self.source.as_mut()?;
        match failure {
            Failure::Fenced => Some(failure),
            _ if self.filled.is_some() => {
                source.is_removed = true;
                None
            }
            Failure::DamagedInReach => Some(failure),
            _ => Some(Failure::Damaged),
        }
    }

    fn add_task(&mut self, token: Token, task: Task) {
        if let Some(source) = &mut self.source {
            source.tasks.insert(token, task);
        }
    }

    fn ask_source(&mut self, task: Task, request: reader::Request) {
        let token = self.new_token();
        let order = match task {
            Task::Fetch { cause: Cause::Background, .. } => SourceOrder::AskInBackground(token, request),
            _ => SourceOrder::Ask(token, request),
        };
        self.add_task(token, task);
        self.order(order);
    }

    /// The source has answered.
    pub(in crate::core) fn on_source_answer(
        &mut self,
        token: Token,
        answer: Result<Answer, Failure>,
        now: Moment,
        links: &mut LinkTable,
    ) {
        let Some(task) = self.source.as_mut().and_then(|source| source.tasks.remove(&token)) else { return };
        let (data, runs) = match answer {
            Ok(Answer::Read(data)) => (Ok(data), Err(Failure::Damaged)),
            Ok(Answer::Status(runs) | Answer::Changes { runs, .. }) => (Err(Failure::Damaged), Ok(runs)),
            Err(failure) => (Err(failure), Err(failure)),
        };
        match task {
            Task::Learn { topic, extents } => {
                self.learned(topic, &extents, runs.as_deref().map_err(|failure| *failure), now, links);
            }
            Task::Read { request, bytes } => self.source_was_read(request, bytes, data, now, links),
            Task::Fetch { extents, cause } => self.fetched(&extents, cause, data, now, links),
            Task::FetchBlock { fetch, offset } => self.block_was_fetched(fetch, offset, data, now, links),
            Task::Claim { .. } | Task::Flush => unreachable!("only segments are asked for these"),
        }
    }

    /// A segment has answered, perhaps something that concerns the source.
    pub(super) fn task_completed(&mut self, completion: &Completion, now: Moment, links: &mut LinkTable) {
        let token = completion.token();
        let Some(task) = self.source.as_mut().and_then(|source| source.tasks.remove(&token)) else { return };
        let outcome = match completion {
            Completion::Status(_, runs) => Ok(runs.as_slice()),
            Completion::Failed(_, failure) => Err(*failure),
            Completion::Done(_) | Completion::Read(..) => Ok([].as_slice()),
        };
        match task {
            Task::Learn { topic, extents } => self.learned(topic, &extents, outcome, now, links),
            Task::Claim { bytes, cause } => self.claim_ended(&bytes, cause, outcome.map(drop), now, links),
            Task::Flush if outcome.is_ok() => self.fills_were_flushed(now, links),
            Task::Flush => {}
            Task::Read { .. } | Task::Fetch { .. } | Task::FetchBlock { .. } => {
                unreachable!("only the source is asked for these")
            }
        }
    }

    /// Lets time pass.
    pub(super) fn tick_source(&mut self, now: Moment, links: &mut LinkTable) {
        let share = &mut links.account(self.spec.id).facts;
        self.bound_facts(share.bytes_max());
        share.set(self.source.as_ref().map_or(0, |source| source.facts.memory_bytes()));
        self.tick_background(now, links);
    }

    /// The segment that has an extent, the extent's offset in it in bytes, and the first extent of the next segment.
    fn place_of(&self, extent: u64) -> (usize, u64, u64) {
        let per_segment = self.spec.segment_bytes / EXTENT_BYTES;
        let segment = extent / per_segment;
        (segment as usize, extent % per_segment * EXTENT_BYTES, (segment + 1) * per_segment)
    }
}
