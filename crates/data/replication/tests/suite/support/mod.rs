//! Set-up for tests that exchange messages with a segment. Node and replica `n` have the same number.

pub(crate) mod replica;

use quoin_replication::Timing;
use quoin_replication::writer::*;
use quoin_types::*;
use quoin_wire::*;
use std::collections::BTreeMap;
use std::time::Duration;

/// The messages that a segment has sent, in order, the nodes without room, and the credit that others have granted, in
/// extents. All other nodes have granted enough.
#[derive(Default)]
pub(crate) struct Sent {
    pub(crate) messages: Vec<(NodeId, Message)>,
    /// How often a node was asked to sync.
    pub(crate) syncs: usize,
    pub(crate) full: Vec<NodeId>,
    pub(crate) granted: BTreeMap<NodeId, u64>,
}

impl Links for Sent {
    fn send(&mut self, node: NodeId, message: Message) {
        self.messages.push((node, message));
    }
    fn credit(&self, node: NodeId, extents: u64) -> Credit {
        if extents > 0 && self.full.contains(&node) {
            Credit::Full
        } else if self.granted.get(&node).is_some_and(|granted| *granted < extents) {
            Credit::Later
        } else {
            Credit::Enough
        }
    }
    fn spend(&mut self, node: NodeId, extents: u64) {
        self.granted.entry(node).and_modify(|granted| *granted = granted.saturating_sub(extents));
    }
    fn sync(&mut self, _node: NodeId, _replica: ReplicaId) {
        self.syncs += 1;
    }
    fn cut(&mut self, _node: NodeId, _reason: &'static str) {}
}

impl Sent {
    /// The resyncs that were ordered.
    pub(crate) fn resyncs(&self) -> Vec<&Resync> {
        let orders = self.messages.iter().filter_map(|(_, message)| match message {
            Message::Resync(order) => Some(order),
            _ => None,
        });
        orders.collect()
    }
}

pub(crate) fn at(milliseconds: u64) -> Moment {
    Moment::ZERO + Duration::from_millis(milliseconds)
}

pub(crate) fn member(number: u64, role: ReplicaRole) -> VoterConfig {
    VoterConfig {
        node: NodeId(number),
        name: format!("n{number}"),
        address: String::new(),
        replica: ReplicaId(number),
        role,
    }
}

/// An attachment in the first generation that acknowledges accepted writes.
pub(crate) fn config(epoch: u64, voters: Vec<VoterConfig>, retained_bytes_max: usize) -> SegmentConfig {
    SegmentConfig {
        id: SegmentId::default(),
        generation: Generation(1),
        voters,
        durability: Durability::Flush,
        epoch: Epoch(epoch),
        instance: InstanceId([1; 16]),
        void: None,
        records_loss: false,
        retained_bytes_max,
        stripe_bytes: limits::STRIPE_BYTES,
        timing: Timing::default(),
        reached: Default::default(),
    }
}

/// The report of a healthy replica: its history as (epoch, first seq), and its last write.
pub(crate) fn report(history: &[(u64, u64)], last: u64) -> ReplicaReport {
    let start = |(epoch, first): &(u64, u64)| EpochStart { epoch: Epoch(*epoch), first: Seq(*first) };
    let history = history.iter().map(start).collect();
    ReplicaReport {
        history,
        last: Seq(last),
        lease_remainder: Duration::ZERO,
        mixed: false,
        shaken: false,
        version_bound: Seq(last),
        damaged_sources: None,
    }
}

/// Three voters, which were asked to promise the epoch.
pub(crate) fn opening(links: &mut Sent, epoch: u64, retained_bytes_max: usize) -> Segment {
    let voters = (0..3).map(|number| member(number, ReplicaRole::Voter)).collect();
    let mut segment = Segment::new(config(epoch, voters, retained_bytes_max), at(0));
    (0..3).for_each(|node| segment.session_up(NodeId(node), at(0), links));
    segment
}

/// Three voters that had this state, all live under the epoch and with leases.
pub(crate) fn running(
    links: &mut Sent,
    epoch: u64,
    before: &ReplicaReport,
    retained_bytes_max: usize,
) -> Segment {
    let mut segment = opening(links, epoch, retained_bytes_max);
    (0..3).for_each(|replica| opened(&mut segment, links, epoch, replica, before.clone()));
    (0..3).for_each(|replica| started(&mut segment, links, epoch, replica));
    (0..3).for_each(|replica| segment.on_lease(ReplicaId(replica), at(1), at(1), links));
    segment.allow_serving(at(1), links);
    segment
}

pub(crate) fn opened(
    segment: &mut Segment,
    links: &mut Sent,
    epoch: u64,
    replica: u64,
    report: ReplicaReport,
) {
    let reply = OpenReply { replica: ReplicaId(replica), epoch: Epoch(epoch), result: Ok(report) };
    segment.on_open_reply(reply, at(1), links);
}

pub(crate) fn started(segment: &mut Segment, links: &mut Sent, epoch: u64, replica: u64) {
    let reply = StartEpochReply { replica: ReplicaId(replica), epoch: Epoch(epoch), result: Ok(()) };
    segment.on_start_epoch_reply(&reply, at(1), links);
}

/// A position under epoch 1.
pub(crate) fn position(segment: &mut Segment, links: &mut Sent, replica: u64, accepted: u64, durable: u64) {
    let (replica, accepted, durable) = (ReplicaId(replica), Seq(accepted), Seq(durable));
    segment.on_position(&Position { replica, epoch: Epoch(1), accepted, durable, times: None }, at(2), links);
}

/// What a replica reports about its resync.
pub(crate) fn resynced(replica: u64, epoch: u64, state: ResyncState) -> ResyncReport {
    ResyncReport { replica: ReplicaId(replica), epoch: Epoch(epoch), done_bytes: 0, total_bytes: 0, state }
}

pub(crate) fn write_zeros(segment: &mut Segment, links: &mut Sent, token: u64) {
    let operation = Operation::Zero { offset: 0, length: BLOCK_BYTES };
    segment.submit(Token(token), Request::Replicate { operation, durable: false }, at(2), links);
}
