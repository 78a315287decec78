//! The gateway's side of one segment. Events come in; messages and completions go out.
//!
//! Create a [`Segment`]. For each voter's node, call [`Segment::session_up`] whenever a session is ready, and
//! [`Segment::session_down`] when it ends. Pass on what arrives with the `on_…` functions, and clients' requests with
//! [`Segment::submit`]. Call [`Segment::tick`] now and then: at least every [`Timing::hedge_min`] while something is
//! in flight. After each of these calls, [`Segment::completions`] has the answers for clients.
//!
//! Nothing is served before [`Segment::allow_serving`]. The volume calls it when all its segments are promised (attach,
//! step 6).

mod attach;
mod catch_up;
mod choice;
mod compare;
mod configure;
mod damage;
mod habit;
mod invariants;
mod lateness;
mod log;
mod memory;
mod pace;
mod progress;
mod reached;
mod read;
mod room;
mod snapshot;
mod status;
mod stream;
mod voter;
mod write;

pub use compare::{Comparison, Findings};
pub use log::Operation;
pub use progress::Obstacle;
pub use status::{VoterHealth, VoterStatus};
pub use voter::VoterConfig;

use crate::Distance;
use crate::flow::{Flow, Traffic};
use crate::timing::Timing;
use attach::Base;
use bytes::Bytes;
use compare::Sweep;
use habit::FlushHabit;
use log::Log;
use quoin_types::block::BlockRun;
use quoin_types::collections::HashMap;
use quoin_types::invariant::Broken;
use quoin_types::{
    Durability, Epoch, Generation, InstanceId, Moment, NodeId, ReplicaId, SegmentId, Seq, SnapshotId, joint,
};
use quoin_wire::{DiskFault, LeaseHolder, Message, NodeTimes, Open, Point, Position, Refusal, Refused};
use read::{AwaitingRepair, PendingRead, WaitingRead};
use room::InPlace;
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;
use voter::{Stage, Voter};

/// The number that the caller gave to a client's request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Token(pub u64);

/// A client's request to a segment. Offsets and lengths are in bytes within the segment, and cover whole blocks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    /// Replicates an operation.
    Replicate {
        /// The operation.
        operation: Operation,
        /// Whether it is answered only when it is durable on a majority (FUA).
        durable: bool,
    },
    /// Waits until every write acknowledged before is durable on a majority.
    Flush,
    /// Reads blocks.
    Read {
        /// The offset.
        offset: u64,
        /// The length, at most [`quoin_types::limits::READ_BYTES_MAX`].
        length: u32,
        /// Whether it must see every change submitted before it, answered or not, because the data will be changed and
        /// written back.
        in_order: bool,
    },
    /// Asks for the state of blocks, without their data.
    Status {
        /// The offset.
        offset: u64,
        /// The length. The answer may cover less.
        length: u64,
        /// Asks what has changed since this snapshot, or with `None`, what is allocated.
        since: Option<SnapshotId>,
    },
    /// Asks which extents have a version from after a snapshot. Unlike [`Request::Status`], it never guesses about a
    /// damaged map entry. It needs no lease, because the answer is about this epoch's own history and not for clients.
    Changes {
        /// The offset.
        offset: u64,
        /// The length. The answer may cover less.
        length: u64,
        /// The snapshot, or with `None`, the beginning.
        since: Option<SnapshotId>,
    },
    /// Waits until the segment may answer reads (rule R2), for data that comes from elsewhere.
    Lease,
}

/// How a request ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Completion {
    /// It was done.
    Done(Token),
    /// The data read, with its checksums verified.
    Read(Token, Bytes),
    /// The state of the blocks, from the first on: at least of one, perhaps not of all.
    Status(Token, Vec<BlockRun>),
    /// It failed.
    Failed(Token, Failure),
}

impl Completion {
    /// The request that has ended.
    pub fn token(&self) -> Token {
        match self {
            Completion::Done(token)
            | Completion::Read(token, _)
            | Completion::Status(token, _)
            | Completion::Failed(token, _) => *token,
        }
    }
}

/// Why a request failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Failure {
    /// No majority has room (rule W5). Nothing was changed.
    NoSpace,
    /// The volume now belongs to another gateway.
    Fenced,
    /// No replica has a good copy.
    Damaged,
    /// No replica in reach has a good copy, but one that is out of reach may.
    DamagedInReach,
    /// The snapshot to compare with no longer exists.
    NoSnapshot,
    /// The snapshot to read from no longer exists.
    SnapshotDeleted,
}

/// The sessions with the storage nodes, shared by all segments.
pub trait Links {
    /// Queues a message on the ordered session with a node. Without a session it is dropped.
    fn send(&mut self, node: NodeId, message: Message);
    /// Whether the node has granted credit for this many extents.
    fn credit(&self, node: NodeId, extents: u64) -> Credit;
    /// What is known about the link to a node, unless nothing limits it.
    fn flow(&self, _node: NodeId) -> Option<&Flow> {
        None
    }
    /// O1: whether the link to a node has room for this now. If not, [`Segment::on_credit`] is called when it has.
    fn admit(&mut self, _node: NodeId, _transfer: Transfer) -> bool {
        true
    }
    /// Like [`Links::send`], for a write or a read that the link must carry.
    fn send_data(&mut self, node: NodeId, message: Message, _now: Moment) {
        self.send(node, message);
    }
    /// When a node last delivered data, to any segment.
    fn delivered_at(&self, _node: NodeId) -> Moment {
        Moment::ZERO
    }
    /// Uses up credit.
    fn spend(&mut self, node: NodeId, extents: u64);
    /// W2: takes memory for a write that is about to get its seq. If there is none, the write waits for a tick, or for
    /// [`Segment::on_memory`].
    fn take_memory(&mut self, _segment: SegmentId, _bytes: usize) -> bool {
        true
    }
    /// Asks a node to sync a replica's writes without waiting for more, because a client waits for it, or soon will.
    /// This is only a hint, sent once for everything that is sent with it.
    fn sync(&mut self, _node: NodeId, _replica: ReplicaId) {}
    /// Ends the session with a node that does not answer.
    fn cut(&mut self, node: NodeId, reason: &'static str);
    /// For measurements: the completions of this event follow from this answer.
    fn note_answer(&mut self, _answer: TimedAnswer) {}
    /// For measurements: some request has to wait, because copies are still busy with earlier ones.
    fn note_backlog(&mut self) {}
}

/// A write or a read that needs room on a link.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Transfer {
    /// The replica that it is for.
    pub replica: ReplicaId,
    /// Its direction.
    pub traffic: Traffic,
    /// Its size.
    pub bytes: u64,
    /// About how much the segment has in flight in that direction already.
    pub in_flight_bytes: u64,
}

/// How long a node took to answer a read or some writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TimedAnswer {
    /// The node.
    pub node: NodeId,
    /// Since the read was sent, or the oldest write that it accepts. `None` if it only makes writes durable.
    pub round_trip: Option<Duration>,
    /// Whether it makes writes durable, which may have been sent earlier than that.
    pub is_sync: bool,
    /// What the node says.
    pub times: Option<NodeTimes>,
}

/// Whether a node can take a write that touches new extents (rule W5).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Credit {
    /// Yes.
    Enough,
    /// Not yet: more credit will come.
    Later,
    /// Its disk is full.
    Full,
}

/// The parameters of a segment's attachment.
#[derive(Clone, Debug)]
pub struct SegmentConfig {
    /// The segment.
    pub id: SegmentId,
    /// The generation of its configuration.
    pub generation: Generation,
    /// The members of its configuration, learners included; at most [`quoin_types::limits::MEMBERS_MAX`].
    pub voters: Vec<VoterConfig>,
    /// C8: a write that the cluster managers know to have been durable on a majority.
    pub reached: Point,
    /// When plain writes are acknowledged.
    pub durability: Durability,
    /// The epoch of the attachment.
    pub epoch: Epoch,
    /// The id of this process.
    pub instance: InstanceId,
    /// A former lease whose holder is proven gone.
    pub void: Option<LeaseHolder>,
    /// Whether a lossy attachment begins only after [`Segment::loss_is_recorded`].
    pub records_loss: bool,
    /// The most bytes kept for replicas that come back, and the most that may be written before it is durable.
    pub retained_bytes_max: usize,
    /// When reads are spread, each voter gets parts of this size in turn. Not zero.
    pub stripe_bytes: u64,
    /// The protocol's times.
    pub timing: Timing,
}

/// The progress of the attachment.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Phase {
    /// Steps 2 and 3: promises and reports are collected.
    Opening { since: Moment, majority_since: Option<Moment> },
    /// Step 4: voters are brought to the state of the authority (an index into the voters).
    Recovering { authority: usize },
    /// Step 5: the epoch is being started.
    Starting,
    /// A majority is in the epoch.
    Running,
    /// The attachment has ended.
    Fenced,
}

/// One segment of an attached volume.
#[derive(Clone, Debug)]
pub struct Segment {
    config: SegmentConfig,
    voters: Vec<Voter>,
    /// Invariants: an authority votes, and still has the report that the orders to the others are made from (A2). After
    /// the fence, no request is left without an answer.
    phase: Phase,
    /// Never changed once decided, because a second start under one epoch would fork its history.
    ///
    /// Invariants: it is decided from step 5 on. Before that, no write has a seq and no voter takes any (A1). It is
    /// decided for a lossy attachment only when the loss is on record (A2).
    base: Option<Base>,
    /// Invariants: it has every write that is not `durable` (W2).
    log: Log,
    /// W5: what can be overwritten even if the disks are full.
    in_place: InPlace,
    /// W1: everything up to here may be acknowledged.
    ///
    /// Invariants: it is between `durable` and the last seq, and includes all that a majority has accepted.
    committed: Seq,
    /// Everything up to here is durable on a majority. Invariants: it includes the base, and all that a majority has
    /// reported as durable.
    durable: Seq,
    /// Requests that wait for `committed`, and for `durable`. Invariants: none waits for what has been reached, and
    /// none starts before the segment is served (attach, step 6).
    acknowledge_accepted: VecDeque<(Seq, Token)>,
    acknowledge_durable: BTreeSet<(Seq, Token)>,
    flush_habit: FlushHabit,
    /// Changes, flushes and reads in order that could not start yet.
    waiting: VecDeque<(Token, Request)>,
    /// Reads that could not start yet. They do not wait for changes, because unanswered ones have no order yet.
    waiting_reads: VecDeque<WaitingRead>,
    /// Invariants: for each, the answer of some member is still expected.
    reads: HashMap<u64, PendingRead>,
    /// Reads that found every copy damaged, and will be tried again.
    awaiting_repair: Vec<AwaitingRepair>,
    next_read: u64,
    /// The voter that reads go to, unless they are spread.
    usual_reader: Option<ReplicaId>,
    /// C1: the last seq that was given before the present configuration came into use.
    last_before_change: Seq,
    /// The last write that was withdrawn too late. Reads of its blocks must show it.
    withdrawn: Seq,
    /// R1: reads that have their data, but wait until a write that they saw is committed.
    reads_to_commit: Vec<(Seq, Completion)>,
    completions: Vec<Completion>,
    serving_allowed: bool,
    /// N8: whether writes wait for the other members of a group of snapshots.
    are_writes_paused: bool,
    /// R2: from then on, no other gateway can have leases.
    serve_from: Moment,
    lossy: bool,
    /// Whether the managers have recorded that it is lossy, or need not.
    loss_recorded: bool,
    /// C8: whether a majority has answered, but none of them has come as far as the managers know.
    is_behind: bool,
    /// The invariant whose failure has ended the attachment.
    broken: Option<Broken>,
    /// L2: whether the voters go on without the blocks that the authority cannot supply.
    accepts_loss: bool,
    /// The comparison of the replicas that is in progress or has ended last.
    sweep: Option<Box<Sweep>>,
    statistics: Statistics,
}

/// Counters, for metrics.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Statistics {
    /// Reads sent to a second replica because the first was late.
    pub hedged_reads: u64,
    /// Reads that met damage: a block, or the map entry of its extent, did not match its checksum.
    pub damaged_reads: u64,
    /// Replicas brought back from memory.
    pub resends: u64,
    /// Replicas brought back by pulling from a peer.
    pub resyncs: u64,
}

impl Segment {
    /// Begins the attachment of a segment.
    pub fn new(config: SegmentConfig, now: Moment) -> Self {
        let voters = config.voters.iter().cloned().map(Voter::new).collect();
        let next_read = config.epoch.0 << 32;
        let loss_recorded = !config.records_loss;
        Self {
            config,
            voters,
            phase: Phase::Opening { since: now, majority_since: None },
            base: None,
            log: Log::new(Seq(1)),
            in_place: InPlace::default(),
            committed: Seq::ZERO,
            durable: Seq::ZERO,
            acknowledge_accepted: VecDeque::new(),
            acknowledge_durable: BTreeSet::new(),
            flush_habit: FlushHabit::default(),
            waiting: VecDeque::new(),
            waiting_reads: VecDeque::new(),
            reads: HashMap::default(),
            awaiting_repair: Vec::new(),
            // A late answer to a read of an earlier epoch must not match a read of this one.
            next_read,
            usual_reader: None,
            last_before_change: Seq::ZERO,
            withdrawn: Seq::ZERO,
            reads_to_commit: Vec::new(),
            completions: Vec::new(),
            serving_allowed: false,
            are_writes_paused: false,
            serve_from: now,
            lossy: false,
            loss_recorded,
            is_behind: false,
            broken: None,
            accepts_loss: false,
            sweep: None,
            statistics: Statistics::default(),
        }
    }

    /// The segment's id.
    pub fn id(&self) -> SegmentId {
        self.config.id
    }

    /// Its voters and learners.
    pub fn voters(&self) -> impl Iterator<Item = &VoterConfig> {
        self.voters.iter().map(|voter| &voter.config)
    }

    /// The replicas on a node that must be asked for leases.
    pub fn leases_wanted(&self, node: NodeId) -> impl Iterator<Item = (ReplicaId, Epoch)> {
        self.all_leases_wanted().filter(move |(at, _)| *at == node).map(|(_, lease)| lease)
    }

    /// The same for all nodes.
    pub fn all_leases_wanted(&self) -> impl Iterator<Item = (NodeId, (ReplicaId, Epoch))> {
        let open = self.voters.iter().filter(|voter| voter.is_open());
        open.map(|voter| (voter.config.node, (voter.config.replica, self.config.epoch)))
    }

    /// Takes the answers for clients.
    pub fn completions(&mut self) -> impl Iterator<Item = Completion> {
        self.completions.drain(..)
    }

    /// Whether a majority has promised the epoch (attach, step 2).
    pub fn is_promised(&self) -> bool {
        !matches!(self.phase, Phase::Opening { .. } | Phase::Fenced)
    }

    /// Whether the attachment has ended.
    pub fn is_fenced(&self) -> bool {
        self.phase == Phase::Fenced
    }

    /// Whether accepted writes may have been lost to a loss of power (rule A2).
    pub fn is_lossy(&self) -> bool {
        self.lossy
    }

    /// The managers have recorded that this attachment is lossy, so the next gateway will know (rule A2). It may begin,
    /// with the next tick.
    pub fn loss_is_recorded(&mut self) {
        self.loss_recorded = true;
    }

    /// Whether a majority takes writes.
    pub fn is_available(&self) -> bool {
        self.phase == Phase::Running && self.is_majority(Voter::is_live)
    }

    /// Whether it is certainly all zeros, because nobody has ever written to it or is about to. Without leases,
    /// another gateway may have written since (R2).
    pub fn is_untouched(&self, now: Moment) -> bool {
        self.log.last() == Seq::ZERO && self.waiting.is_empty() && self.may_serve(now) && self.has_lease(now)
    }

    /// Whether something is in flight that needs frequent ticks.
    pub fn is_busy(&self) -> bool {
        !self.reads.is_empty()
            || !self.awaiting_repair.is_empty()
            || !self.waiting.is_empty()
            || !self.waiting_reads.is_empty()
            || self.committed < self.log.last()
            || self.log.is_copying()
            || self.is_comparing()
            || !matches!(self.phase, Phase::Running)
            || self.voters.iter().any(Voter::is_catching_up)
    }

    /// Whether nothing is in flight, not even with a voter that the others do not wait for. Until an event comes, it
    /// needs ticks only every [`Timing::heartbeat`], and more credit means nothing to it.
    pub fn is_idle(&self) -> bool {
        let last = self.log.last();
        !self.is_busy()
            && self.acknowledge_durable.is_empty()
            && self.reads_to_commit.is_empty()
            && self.voters.iter().all(|voter| !voter.is_live() || voter.accepted() == last)
    }

    /// Whether it is served and every voter is live.
    pub fn is_whole(&self) -> bool {
        self.phase == Phase::Running && self.voters.iter().all(Voter::is_live)
    }

    /// The status of its voters.
    pub fn status(&self) -> Vec<VoterStatus> {
        self.voters.iter().map(|voter| voter.status(self.committed, self.config.reached)).collect()
    }

    /// The size of the writes kept in memory, in bytes (rule W2).
    pub fn retained_bytes(&self) -> usize {
        self.log.bytes()
    }

    /// The counters.
    pub fn statistics(&self) -> Statistics {
        self.statistics
    }

    /// Allows serving, because all segments of the volume are promised (attach, step 6).
    pub fn allow_serving(&mut self, now: Moment, links: &mut dyn Links) {
        if !self.serving_allowed {
            self.serving_allowed = true;
            self.start_waiting(now, links);
        }
    }

    /// A session with a node is ready. Positions from earlier sessions no longer count (rule W3).
    pub fn session_up(&mut self, node: NodeId, now: Moment, links: &mut dyn Links) {
        self.session_down(node, now, links);
        for index in self.voters_at(node) {
            self.open(index, now, links);
        }
    }

    /// The session with a node has ended.
    pub fn session_down(&mut self, node: NodeId, now: Moment, links: &mut dyn Links) {
        for index in self.voters_at(node) {
            self.voters[index].lost_session();
            self.authority_lost(index, now, links);
            self.retry_reads_of(index, now, links);
        }
    }

    /// Sets how far away a node is. Reads prefer the nearest.
    pub fn set_distance(&mut self, node: NodeId, distance: Distance) {
        for index in self.voters_at(node) {
            self.voters[index].distance = distance;
        }
    }

    /// Sets what a node says about its disk. Data is read from a faulty one only if no other has it.
    pub fn set_disk_fault(&mut self, node: NodeId, fault: Option<DiskFault>) {
        for index in self.voters_at(node) {
            let voter = &mut self.voters[index];
            if std::mem::replace(&mut voter.disk_fault, fault).is_some() && fault.is_none() {
                voter.unfit = false;
            }
        }
    }

    /// A node has a new address.
    pub fn set_address(&mut self, node: NodeId, address: &str) {
        for index in self.voters_at(node) {
            address.clone_into(&mut self.voters[index].config.address);
        }
    }

    /// R2: a replica has granted a lease to the heartbeat that was sent at `sent_at`.
    pub fn on_lease(&mut self, replica: ReplicaId, sent_at: Moment, now: Moment, links: &mut dyn Links) {
        let had = self.has_lease(now);
        let until = sent_at + self.config.timing.lease_held();
        if let Some(index) = self.voter(replica) {
            let voter = &mut self.voters[index];
            voter.lease_until = voter.lease_until.max(until);
        }
        if !had && self.has_lease(now) {
            self.start_waiting(now, links);
        }
    }

    /// Whether a request waits to start, or a write to be sent. Otherwise [`Segment::on_credit`] does nothing.
    pub fn has_backlog(&self) -> bool {
        !self.waiting.is_empty()
            || !self.waiting_reads.is_empty()
            || self.voters.iter().filter_map(Voter::stream).any(|stream| stream.sent() < self.log.last())
    }

    /// W5, O1: a node has granted more credit, or its link has room.
    pub fn on_credit(&mut self, node: NodeId, now: Moment, links: &mut dyn Links) {
        for index in self.voters_at(node) {
            self.pump(index, now, links);
        }
        self.start_waiting(now, links);
    }

    /// W1: a position arrived on the present session.
    pub fn on_position(&mut self, position: &Position, now: Moment, links: &mut dyn Links) {
        let Some(index) = self.voter(position.replica).filter(|_| position.epoch == self.config.epoch) else {
            return;
        };
        let (reported, last) = (position.accepted, self.log.last());
        let voter = &mut self.voters[index];
        links.note_answer(TimedAnswer {
            node: voter.config.node,
            round_trip: voter.stream().and_then(|stream| stream.round_trip(reported, now)),
            is_sync: position.durable > voter.durable(),
            times: position.times,
        });
        if reported > last {
            // A joining voter may have sent it before it got the order to join. Then it includes a tail that the resync
            // removes.
            if voter.is_live() {
                voter.fail(format!("it reports write {reported}, but {last} is the last one"));
                self.retry_reads_of(index, now, links);
            }
        } else if voter.reached(reported, position.durable) {
            self.send_settle(index, links);
            self.advance(now, links);
        }
    }

    /// A node has refused something in the stream. Usually, the voter is then asked again what it has.
    pub fn on_refused(&mut self, refused: &Refused, now: Moment, links: &mut dyn Links) {
        let Some(index) = self.voter(refused.replica).filter(|_| refused.epoch == self.config.epoch) else {
            return;
        };
        match refused.reason {
            Refusal::HigherEpoch(epoch) if epoch > self.config.epoch => self.fence(),
            Refusal::OtherInstance => self.fence(),
            // It refuses something that was sent before the voter was asked again.
            _ if !self.voters[index].is_open() => {}
            Refusal::StaleSession => {}
            // A node of version 0.5.0 whose disk is not raised yet refuses a partial write onto a damaged map entry. Sending
            // it again would meet the same damage, which a round replaces.
            Refusal::Disk => self.leave_stream(index, now, links),
            Refusal::NoSpace if self.can_do_without(index) => self.leave_stream_for_room(index, now, links),
            Refusal::NoSpace if self.voters[index].waits_for(refused.seq) => {
                // No majority can take the write without this voter. Reads continue, and the write is sent again.
                let again_at = now + self.config.timing.retry;
                if let Some(stream) = self.voters[index].stream_mut() {
                    stream.stall(refused.seq, now, again_at);
                }
            }
            Refusal::Gap(_) if self.voters[index].is_behind_a_stall(refused.seq) => {}
            _ => {
                self.voters[index].lost_session();
                self.pause(index, now);
                self.authority_lost(index, now, links);
                self.retry_reads_of(index, now, links);
            }
        }
    }

    /// Handles timeouts and retries.
    pub fn tick(&mut self, now: Moment, links: &mut dyn Links) {
        if self.phase == Phase::Fenced {
            return;
        }
        self.tick_attach(now, links);
        self.tick_voters(now, links);
        self.tick_reads(now, links);
        self.continue_comparison(now, links);
        self.log.continue_copying();
        self.start_waiting(now, links);
    }

    /// Why it has ended the attachment itself, if a bug has made it.
    pub fn broken(&self) -> Option<Broken> {
        self.broken
    }

    /// Ends the attachment: every unanswered request fails, and the segment can no longer be used.
    pub fn fence(&mut self) {
        self.phase = Phase::Fenced;
        let tokens = self.waiting.drain(..).map(|(token, _)| token);
        let tokens = tokens.chain(self.waiting_reads.drain(..).map(|read| read.token));
        let tokens = tokens.chain(self.acknowledge_accepted.drain(..).map(|(_, token)| token));
        let tokens =
            tokens.chain(std::mem::take(&mut self.acknowledge_durable).into_iter().map(|(_, token)| token));
        let tokens = tokens.chain(self.reads.drain().map(|(_, read)| read.token()));
        let tokens = tokens.chain(self.awaiting_repair.drain(..).map(|read| read.token()));
        let tokens = tokens.chain(self.reads_to_commit.drain(..).map(|(_, read)| read.token()));
        self.completions.extend(tokens.map(|token| Completion::Failed(token, Failure::Fenced)));
    }

    /// Whether the voters for which `yes` holds are a majority: of both halves, if the configuration is joint (rule
    /// C1).
    fn is_majority(&self, yes: impl Fn(&Voter) -> bool) -> bool {
        joint::is_majority(&self.voters, Voter::role, yes)
    }

    fn voter(&self, replica: ReplicaId) -> Option<usize> {
        self.voters.iter().position(|voter| voter.config.replica == replica)
    }

    fn voters_at(&self, node: NodeId) -> Vec<usize> {
        (0..self.voters.len()).filter(|index| self.voters[*index].config.node == node).collect()
    }

    fn has_lease(&self, now: Moment) -> bool {
        self.is_majority(|voter| voter.lease_until > now)
    }

    /// Whether the epoch has started and the leases of others have ended (rules A1, R2).
    pub fn is_exclusive(&self, now: Moment) -> bool {
        self.phase == Phase::Running && now >= self.serve_from
    }

    fn may_serve(&self, now: Moment) -> bool {
        self.serving_allowed && self.is_exclusive(now)
    }

    fn open(&mut self, index: usize, now: Moment, links: &mut dyn Links) {
        let voter = &mut self.voters[index];
        if voter.has_failed() || self.phase == Phase::Fenced {
            return;
        }
        voter.enter(Stage::Opening);
        voter.requested_at = now;
        links.send(
            voter.config.node,
            Message::Open(Open {
                replica: voter.config.replica,
                segment: self.config.id,
                epoch: self.config.epoch,
                generation: self.config.generation,
                instance: self.config.instance,
                void: self.config.void,
            }),
        );
    }

    /// Ends the session with a voter's node.
    fn cut(&mut self, index: usize, obstacle: Obstacle, reason: &'static str, links: &mut dyn Links) {
        self.voters[index].progress.obstacle = Some(obstacle);
        links.cut(self.voters[index].config.node, reason);
    }

    /// Leaves a voter alone for a little while, before asking it again what it has.
    fn pause(&mut self, index: usize, now: Moment) {
        self.voters[index].enter(Stage::Paused(now + self.config.timing.retry));
    }
}
