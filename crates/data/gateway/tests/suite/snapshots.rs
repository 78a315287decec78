//! Snapshots of a volume with several segments: when they count as durable (rule N2). The test plays the storage nodes.

mod freezes;

use quoin_gateway::core::{
    Attachment, ClientOperation, Core, GroupOrder, Output, Pause, Reply, SizedSnapshot, StatusExtent, Ticket,
    View, ViewedVolume, VolumeSpec,
};
use quoin_nbd::freeze::Order;
use quoin_replication::Timing;
use quoin_replication::writer::{Failure, VoterConfig, VoterHealth};
use quoin_types::block::{BlockRun, BlockState};
use quoin_types::{
    Durability, Epoch, Generation, InstanceId, Moment, NodeId, Purpose, ReplicaId, ReplicaRole, Seq,
    SnapshotId, VolumeId,
};
use quoin_wire::{
    BlockStatusReply, DiskFault, HeartbeatReply, Message, OpenReply, Position, Positions, Refusal,
    ReplicaReport, StartEpochReply,
};
use std::time::Duration;

const VOLUME: VolumeId = VolumeId(1);
const EPOCH: Epoch = Epoch(1);
const INSTANCE: InstanceId = InstanceId([1; 16]);
const NOW: Moment = Moment::from_nanos(1_000_000_000);
const SEGMENT_BYTES: u64 = 1 << 30;
const BEFORE_GROWTH: SizedSnapshot = SizedSnapshot { id: SnapshotId(3), size_bytes: SEGMENT_BYTES };

/// A volume with two segments. Replicas 11 to 13 of the first are on nodes 1 to 3, and 24 to 26 of the second on nodes
/// 4 to 6.
struct Gateway {
    core: Core,
    /// The snapshots that each replica was sent, with their seqs.
    placed: Vec<(ReplicaId, SnapshotId, Seq)>,
    /// The lengths that the first replica of each segment was told to zero.
    zeroed: Vec<u64>,
    replies: Vec<Result<Reply, Failure>>,
    /// What was sent to clients that offer to freeze.
    orders: Vec<Option<Order>>,
}

fn replica(segment: u64, node: u64) -> ReplicaId {
    ReplicaId((segment + 1) * 10 + node)
}

/// The volume, as the cluster managers describe it.
fn spec(has_snapshots: bool) -> VolumeSpec {
    let voter = |segment: u64, node: u64| VoterConfig {
        node: NodeId(node),
        name: format!("node-{node}"),
        address: node.to_string(),
        replica: replica(segment, node),
        role: ReplicaRole::Voter,
    };
    let voters = |segment: u64| (1..=3).map(|node| voter(segment, 3 * segment + node)).collect();
    VolumeSpec {
        source: None,
        trim: false,
        encryption: None,
        id: VOLUME,
        limits: Default::default(),
        size_bytes: 2 * SEGMENT_BYTES,
        segment_bytes: SEGMENT_BYTES,
        durability: Durability::Flush,
        segments: (0..2).map(|segment| (Generation(1), voters(segment))).collect(),
        snapshots: Vec::from_iter(has_snapshots.then_some(BEFORE_GROWTH)),
        reached: Default::default(),
        comparison: None,
    }
}

impl Gateway {
    fn new() -> Self {
        Self::with_snapshots(false)
    }

    fn with_snapshots(has_snapshots: bool) -> Self {
        Self::attach(Core::new(INSTANCE, 1 << 20, Timing::default()), spec(has_snapshots))
    }

    fn attach(core: Core, spec: VolumeSpec) -> Self {
        let mut gateway =
            Self { core, placed: Vec::new(), zeroed: Vec::new(), replies: Vec::new(), orders: Vec::new() };
        let attachment = Attachment {
            epoch: EPOCH,
            unbroken_since: EPOCH,
            void: None,
            purpose: Purpose::Clients,
            revision: 1,
        };
        gateway.core.attach(spec, attachment, NOW);
        for node in 1..=6 {
            gateway.core.on_session_up(NodeId(node), false, NOW);
        }
        gateway.settle();
        gateway
    }

    /// Answers the gateway's messages, except for positions, which the tests send themselves.
    fn settle(&mut self) {
        loop {
            let outputs = self.core.outputs();
            if outputs.is_empty() {
                return;
            }
            for output in outputs {
                let (node, message) = match output {
                    Output::Send(node, message) => (node, message),
                    Output::Reply(_, reply) => {
                        self.replies.push(reply);
                        continue;
                    }
                    Output::Freezer(_, order) => {
                        self.orders.push(order);
                        continue;
                    }
                    _ => continue,
                };
                match message {
                    Message::Open(open) => {
                        let report = ReplicaReport {
                            history: Vec::new(),
                            last: Seq::ZERO,
                            lease_remainder: Duration::ZERO,
                            mixed: false,
                            shaken: false,
                            version_bound: Seq::ZERO,
                            damaged_sources: None,
                        };
                        let (replica, epoch) = (open.replica, open.epoch);
                        let reply = OpenReply { replica, epoch, result: Ok(report) };
                        self.core.on_message(node, Message::OpenReply(reply), NOW);
                    }
                    Message::StartEpoch(start) => {
                        let (replica, epoch) = (start.replica, start.epoch);
                        let reply = StartEpochReply { replica, epoch, result: Ok(()) };
                        self.core.on_message(node, Message::StartEpochReply(reply), NOW);
                    }
                    Message::Zero(zero) if [replica(0, 1), replica(1, 4)].contains(&zero.replica) => {
                        self.zeroed.push(zero.length);
                    }
                    Message::Snapshot(sent) => self.placed.push((sent.replica, sent.snapshot, sent.seq)),
                    Message::Heartbeat(heartbeat) => {
                        let reply = HeartbeatReply {
                            stamp: heartbeat.stamp,
                            granted: heartbeat.replicas,
                            disk_fault: None,
                        };
                        self.core.on_message(node, Message::HeartbeatReply(reply), NOW);
                    }
                    // No replica has any snapshot, and all have the same four blocks.
                    Message::BlockStatus(asked) => {
                        let states = [BlockState::Hole, BlockState::Data, BlockState::Zero, BlockState::Hole];
                        let runs = states.map(|state| BlockRun { blocks: 1, state }).to_vec();
                        let result =
                            if asked.since.is_some() { Err(Refusal::LacksSnapshot) } else { Ok(runs) };
                        let reply = BlockStatusReply { id: asked.id, replica: asked.replica, result };
                        self.core.on_message(node, Message::BlockStatusReply(reply), NOW);
                    }
                    _ => {}
                }
            }
        }
    }

    /// Sends a replica's position to the gateway.
    fn told(&mut self, segment: u64, node: u64, accepted: u64, durable: u64) {
        let node = 3 * segment + node;
        let position = Position {
            replica: replica(segment, node),
            epoch: EPOCH,
            accepted: Seq(accepted),
            durable: Seq(durable),
            times: None,
        };
        let positions = Positions { credit: 100, replicas: vec![position], ..Positions::default() };
        self.core.on_message(NodeId(node), Message::Positions(positions), NOW);
        self.settle();
    }

    fn durable(&self) -> Vec<SnapshotId> {
        self.core.reports().into_iter().flat_map(|report| report.snapshots).map(|taken| taken.id).collect()
    }
}

/// Policies skip a volume on this report, so a single write in any segment must end it.
#[test]
fn a_volume_is_reported_as_unchanged_since_a_snapshot_until_something_is_written() {
    let mut gateway = Gateway::with_snapshots(true);
    let unchanged_since = |gateway: &Gateway| gateway.core.reports()[0].unchanged_since.map(|id| id.0);
    let place = |gateway: &mut Gateway, id| {
        gateway.core.place_snapshots(VOLUME, &[SnapshotId(id)], NOW);
        gateway.settle();
        unchanged_since(gateway)
    };
    assert_eq!(unchanged_since(&gateway), None);
    assert_eq!([7, 8].map(|id| place(&mut gateway, id)), [Some(7); 2]);
    let trim = ClientOperation::Trim { offset: SEGMENT_BYTES, length: 1 << 20, durable: false };
    assert!(gateway.core.submit(VOLUME, Ticket(1), trim, NOW));
    gateway.settle();
    assert_eq!((gateway.zeroed.len(), unchanged_since(&gateway)), (1, None));
    assert_eq!(place(&mut gateway, 9), Some(9));
}

/// The cluster managers commit what they are told. So they must not be told before every segment has a majority that
/// would restore the record after a loss of power.
#[test]
fn a_snapshot_is_reported_once_it_is_durable_on_a_majority_of_every_segment() {
    let mut gateway = Gateway::new();
    let id = SnapshotId(7);
    gateway.core.place_snapshots(VOLUME, &[id], NOW);
    gateway.settle();
    let placed: Vec<ReplicaId> = gateway.placed.iter().map(|(replica, ..)| *replica).collect();
    assert_eq!(placed.len(), 6, "in all segments, to all voters: {placed:?}");
    assert!(gateway.placed.iter().all(|(_, snapshot, seq)| (*snapshot, *seq) == (id, Seq(1))));
    for node in 1..=3 {
        gateway.told(0, node, 1, 1);
    }
    assert_eq!(gateway.durable(), [], "the other segment has not reported anything");
    for node in 1..=3 {
        gateway.told(1, node, 1, 0);
    }
    assert_eq!(gateway.durable(), [], "accepted everywhere, durable nowhere");
    gateway.told(1, 2, 1, 1);
    assert_eq!(gateway.durable(), [], "on one of three");
    gateway.told(1, 3, 1, 1);
    assert_eq!(gateway.durable(), [id]);
}

/// The managers answer a request for the volume, but the answer is delayed. Meanwhile somebody asks for a snapshot.
#[test]
fn a_snapshot_that_was_asked_for_before_the_attachment_began_is_taken() {
    let mut core = Core::new(INSTANCE, 1 << 20, Timing::default());
    let shown = ViewedVolume {
        freeze: Default::default(),
        spec: spec(false),
        epoch: EPOCH,
        instance: INSTANCE,
        purpose: Purpose::Clients,
        lossy: false,
        taking: vec![SnapshotId(7)],
        grouped: Default::default(),
    };
    core.on_view(&View { revision: 1, volumes: vec![shown], ..Default::default() }, NOW);
    let gateway = Gateway::attach(core, spec(false));
    assert_eq!(gateway.placed.len(), 6, "in all segments, to all voters");
}

/// In the other order. What a voter reported as durable still counts after its session has ended.
#[test]
fn segments_may_make_a_snapshot_durable_in_any_order() {
    let mut gateway = Gateway::new();
    gateway.core.place_snapshots(VOLUME, &[SnapshotId(7), SnapshotId(8)], NOW);
    gateway.settle();
    for node in 1..=2 {
        gateway.told(1, node, 2, 2);
        gateway.told(0, node, 2, 1);
    }
    assert_eq!(gateway.durable(), [SnapshotId(7)], "the first segment has the later one only accepted");
    gateway.core.on_session_down(NodeId(1), NOW);
    gateway.settle();
    assert_eq!(gateway.durable(), [SnapshotId(7)]);
    gateway.told(0, 2, 2, 2);
    assert_eq!(gateway.durable(), [SnapshotId(7)], "only one of the two others has it");
    gateway.told(0, 3, 2, 2);
    assert_eq!(gateway.durable(), [SnapshotId(7), SnapshotId(8)]);
}

/// A storage node hands the data that snapshots must keep over to them, extent by extent. It must not do that for a
/// whole segment at once.
#[test]
fn a_long_trim_is_one_write_for_each_segment_unless_there_are_snapshots() {
    for (has_snapshots, expected) in [(false, vec![SEGMENT_BYTES; 2]), (true, vec![SEGMENT_BYTES / 4; 8])] {
        let mut gateway = Gateway::with_snapshots(has_snapshots);
        let trim = ClientOperation::Trim { offset: 0, length: 2 * SEGMENT_BYTES, durable: false };
        assert!(gateway.core.submit(VOLUME, Ticket(1), trim, NOW));
        gateway.settle();
        assert_eq!(gateway.zeroed, expected);
    }
}

#[test]
fn a_snapshot_is_reported_with_the_size_that_the_volume_had_when_it_was_placed() {
    let sized = |size_bytes| VolumeSpec { size_bytes, ..spec(false) };
    let mut gateway =
        Gateway::attach(Core::new(INSTANCE, 1 << 20, Timing::default()), sized(SEGMENT_BYTES + 4096));
    gateway.core.update(&sized(SEGMENT_BYTES + 8192), NOW);
    gateway.core.place_snapshots(VOLUME, &[SnapshotId(7)], NOW);
    gateway.core.update(&sized(2 * SEGMENT_BYTES), NOW);
    for (segment, node) in [(0, 1), (0, 2), (1, 1), (1, 2)] {
        gateway.told(segment, node, 1, 1);
    }
    let report = quoin_gateway::convert::attachment_report(&gateway.core.reports()[0]);
    assert_eq!(report.snapshot_bytes, [(7, SEGMENT_BYTES + 8192)].into());
}

#[test]
fn a_segment_that_is_newer_than_a_snapshot_is_compared_with_its_beginning() {
    let mut gateway = Gateway::with_snapshots(true);
    gateway.core.tick(NOW);
    gateway.settle();
    let mut changes = |segment: u64, snapshot| {
        let (offset, about) = (segment * SEGMENT_BYTES, vec![Some(snapshot)]);
        assert!(gateway.core.submit(
            VOLUME,
            Ticket(1),
            ClientOperation::Status { offset, length: 4 * 4096, about },
            NOW
        ));
        gateway.settle();
        gateway.replies.pop().expect("an answer")
    };
    let expected =
        [(4096, BlockState::Unchanged), (8192, BlockState::Changed), (4096, BlockState::Unchanged)];
    let expected = expected.map(|(length, state)| StatusExtent { length, state }).to_vec();
    assert_eq!(changes(1, BEFORE_GROWTH.id), Ok(Reply::Status(vec![expected])));
    assert_eq!(changes(0, BEFORE_GROWTH.id), Err(Failure::NoSnapshot), "this one had it, so it was deleted");
    assert_eq!(changes(1, SnapshotId(2)), Err(Failure::NoSnapshot));
}

#[test]
fn a_disk_fault_is_reported_through_new_sessions_until_the_node_takes_it_back() {
    let mut gateway = Gateway::new();
    let say = |gateway: &mut Gateway, disk_fault| {
        let reply = HeartbeatReply { stamp: 0, granted: Vec::new(), disk_fault };
        gateway.core.on_message(NodeId(3), Message::HeartbeatReply(reply), NOW);
    };
    say(&mut gateway, Some(DiskFault::WritesHang));
    gateway.core.on_session_down(NodeId(3), NOW);
    gateway.core.on_session_up(NodeId(3), false, NOW);
    gateway.settle();
    let packed = quoin_gateway::convert::attachment_report(&gateway.core.reports()[0]).packed();
    let unusual: Vec<_> = packed.replicas.iter().map(|copy| (copy.replica, copy.detail.as_str())).collect();
    assert_eq!(unusual, [(replica(0, 3).0, "its disk hangs on writes")]);
    say(&mut gateway, None);
    assert_eq!(gateway.core.reports()[0].replicas[2].health, VoterHealth::InSync);
}

const MEMBER: SnapshotId = SnapshotId(7);

impl Gateway {
    /// Shows a view with a member of a group, or without any.
    fn order(&mut self, order: Option<GroupOrder>, now: Moment) {
        self.show(spec(false), order, now);
    }

    fn show(&mut self, spec: VolumeSpec, order: Option<GroupOrder>, now: Moment) {
        let shown = ViewedVolume {
            freeze: Default::default(),
            spec,
            epoch: EPOCH,
            instance: INSTANCE,
            purpose: Purpose::Clients,
            lossy: false,
            taking: order.iter().map(|_| MEMBER).collect(),
            grouped: order.into_iter().map(|order| (MEMBER, order)).collect(),
        };
        self.core.on_view(&View { revision: 1, volumes: vec![shown], ..Default::default() }, now);
        self.settle();
    }

    /// Places the member, and then trims a block in each segment.
    fn paused() -> Self {
        let mut gateway = Self::new();
        gateway.order(Some(GroupOrder::Pause), NOW);
        let trim = ClientOperation::Trim { offset: SEGMENT_BYTES - 4096, length: 8192, durable: false };
        gateway.core.submit(VOLUME, Ticket(1), trim, NOW);
        gateway.core.tick(NOW + Duration::from_millis(999));
        gateway.settle();
        assert_eq!((gateway.placed.len(), gateway.progress()), (6, (Some(Pause::Waiting(NOW)), 0)));
        gateway
    }

    /// The pause, and how many pieces of the trim have been sent.
    fn progress(&self) -> (Option<Pause>, usize) {
        (self.core.reports()[0].pauses.get(&MEMBER).copied(), self.zeroed.len())
    }
}

#[test]
fn writes_wait_for_the_release_of_a_group() {
    let mut gateway = Gateway::paused();
    // The second is the view of a manager that lags.
    for order in [GroupOrder::Release, GroupOrder::Pause] {
        gateway.order(Some(order), NOW + Duration::from_millis(999));
        assert_eq!(gateway.progress(), (Some(Pause::Waited), 2));
    }
}

#[test]
fn a_pause_that_ended_early_never_counts_as_waited() {
    let later = NOW + Duration::from_secs(1);
    let (mut expired, mut cancelled) = (Gateway::paused(), Gateway::paused());
    expired.core.tick(later);
    expired.settle();
    cancelled.order(None, NOW + Duration::from_millis(999));
    for mut gateway in [expired, cancelled] {
        assert_eq!(gateway.progress(), (Some(Pause::GaveUp), 2));
        gateway.order(Some(GroupOrder::Release), later);
        assert_eq!(gateway.progress(), (Some(Pause::GaveUp), 2));
    }
    let mut late = Gateway::new();
    late.order(Some(GroupOrder::Release), NOW);
    assert_eq!(late.progress(), (None, 0));
}

#[test]
fn a_segment_that_is_added_during_a_pause_waits_too_and_is_no_part_of_the_snapshot() {
    let mut small = VolumeSpec { size_bytes: SEGMENT_BYTES, ..spec(false) };
    small.segments.truncate(1);
    let mut gateway = Gateway::attach(Core::new(INSTANCE, 1 << 20, Timing::default()), small.clone());
    gateway.show(small, Some(GroupOrder::Pause), NOW);
    gateway.order(Some(GroupOrder::Pause), NOW);
    let trim = ClientOperation::Trim { offset: SEGMENT_BYTES, length: 4096, durable: false };
    assert!(gateway.core.submit(VOLUME, Ticket(1), trim, NOW));
    gateway.settle();
    assert!(gateway.core.reports()[0].available);
    assert_eq!(gateway.progress(), (Some(Pause::Waiting(NOW)), 0));
    gateway.order(Some(GroupOrder::Release), NOW);
    assert_eq!((gateway.placed.len(), gateway.progress()), (3, (Some(Pause::Waited), 1)));
    (1..=2).for_each(|node| gateway.told(0, node, 1, 1));
    assert_eq!(
        gateway.core.reports()[0].snapshots,
        [SizedSnapshot { id: MEMBER, size_bytes: SEGMENT_BYTES }]
    );
}
