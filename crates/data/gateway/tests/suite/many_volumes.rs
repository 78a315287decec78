//! What volumes cost each other in memory and work. The tests play three storage nodes.

use bytes::Bytes;
use quoin_gateway::core::{Attachment, Budget, ClientOperation, Core, Output, Ticket, VolumeSpec};
use quoin_replication::Timing;
use quoin_replication::writer::VoterConfig;
use quoin_types::{
    Durability, Epoch, Generation, InstanceId, Moment, NodeId, Purpose, ReplicaId, ReplicaRole, Seq, VolumeId,
};
use quoin_wire::{Message, OpenReply, Position, Positions, ReplicaReport, StartEpochReply};
use std::collections::VecDeque;
use std::time::Duration;

const SEGMENTS: u64 = 8;
const SEGMENT_BYTES: u64 = 1 << 30;
const WRITE_BYTES: usize = 64 << 10;
const BUDGET_BYTES: usize = 2 << 20;

fn budget() -> Budget {
    Budget::new(BUDGET_BYTES, BUDGET_BYTES)
}

struct Shard {
    core: Core,
    now: Moment,
    /// The answers to the writes that the nodes have got.
    unanswered: VecDeque<(NodeId, Position)>,
    /// The segment of each write that a client got an answer for.
    done: Vec<u64>,
    leases_requested: usize,
    syncs: usize,
}

impl Shard {
    fn new(budget: &Budget, volumes: u64) -> Self {
        let mut shard = Self {
            core: Core::new(InstanceId([1; 16]), 64 << 20, Timing::default()).with_budget(budget.clone()),
            now: Moment::ZERO,
            unanswered: VecDeque::new(),
            done: Vec::new(),
            leases_requested: 0,
            syncs: 0,
        };
        for node in (1..=3).map(NodeId) {
            // Within a machine, only memory bounds what is in flight.
            shard.core.on_session_up(node, true, shard.now);
            shard.report(node, Vec::new());
        }
        (0..volumes).for_each(|volume| shard.attach(volume));
        shard
    }

    fn attach(&mut self, volume: u64) {
        let voter = |segment: u64, node: u64| VoterConfig {
            node: NodeId(node),
            name: node.to_string(),
            address: node.to_string(),
            replica: ReplicaId(100 * volume + 10 * segment + node),
            role: ReplicaRole::Voter,
        };
        let voters = |segment| (1..=3).map(|node| voter(segment, node)).collect();
        let spec = VolumeSpec {
            id: VolumeId(volume),
            size_bytes: SEGMENTS * SEGMENT_BYTES,
            segment_bytes: SEGMENT_BYTES,
            durability: Durability::Flush,
            limits: Default::default(),
            segments: (0..SEGMENTS).map(|segment| (Generation(1), voters(segment))).collect(),
            snapshots: Vec::new(),
            source: None,
            trim: false,
            encryption: None,
            reached: Default::default(),
            comparison: None,
        };
        let epoch = Epoch(1);
        let attachment =
            Attachment { epoch, unbroken_since: epoch, void: None, purpose: Purpose::Clients, revision: 1 };
        self.core.attach(spec, attachment, self.now);
        self.carry_out();
        self.pass(Duration::ZERO);
    }

    fn pass(&mut self, time: Duration) {
        self.now = self.now + time;
        self.core.tick(self.now);
        self.carry_out();
    }

    fn carry_out(&mut self) {
        for output in self.core.outputs() {
            match output {
                Output::Send(node, message) => self.receive(node, message),
                Output::Reply(Ticket(segment), Ok(_)) => self.done.push(segment),
                _ => {}
            }
        }
    }

    fn receive(&mut self, node: NodeId, message: Message) {
        let epoch = Epoch(1);
        match message {
            Message::Open(open) => {
                let result = Ok(ReplicaReport {
                    history: Vec::new(),
                    last: Seq::ZERO,
                    lease_remainder: Duration::ZERO,
                    mixed: false,
                    shaken: false,
                    version_bound: Seq::ZERO,
                    damaged_sources: None,
                });
                self.send(node, Message::OpenReply(OpenReply { replica: open.replica, epoch, result }));
            }
            Message::StartEpoch(start) => {
                let reply = StartEpochReply { replica: start.replica, epoch, result: Ok(()) };
                self.send(node, Message::StartEpochReply(reply));
            }
            Message::Write(quoin_wire::Write { replica, seq, .. }) => {
                let position = Position { replica, epoch, accepted: seq, durable: seq, times: None };
                self.unanswered.push_back((node, position));
            }
            Message::Sync(_) => self.syncs += 1,
            Message::Heartbeat(heartbeat) => self.leases_requested += heartbeat.replicas.len(),
            _ => {}
        }
    }

    fn send(&mut self, node: NodeId, message: Message) {
        self.core.on_message(node, message, self.now);
        self.carry_out();
    }

    fn report(&mut self, node: NodeId, replicas: Vec<Position>) {
        self.send(node, Message::Positions(Positions { credit: 1 << 20, replicas, ..Positions::default() }));
    }

    /// Returns whether a request to the first volume is answered at once.
    fn request(&mut self, operation: ClientOperation) -> bool {
        self.done.clear();
        assert!(self.core.submit(VolumeId(0), Ticket(0), operation, self.now));
        self.carry_out();
        !self.done.is_empty()
    }

    fn write_block(&mut self, segment: u64) {
        let data = Bytes::from(vec![1; 4096]);
        self.request(ClientOperation::Write { offset: segment * SEGMENT_BYTES, data, durable: false });
    }

    /// Returns the buffer that the data is a slice of.
    fn write(&mut self, volume: u64, segment: u64) -> Bytes {
        let buffer = Bytes::from(vec![1; 2 * WRITE_BYTES]);
        let data = buffer.slice(..WRITE_BYTES);
        let write = ClientOperation::Write { offset: segment * SEGMENT_BYTES, data, durable: false };
        assert!(self.core.submit(VolumeId(volume), Ticket(segment), write, self.now));
        self.carry_out();
        buffer
    }

    fn write_everywhere(&mut self, volumes: u64) {
        for turn in 0..4 * SEGMENTS * volumes {
            self.write(turn % volumes, turn / volumes % SEGMENTS);
        }
    }

    fn answer(&mut self) {
        while let Some((node, position)) = self.unanswered.pop_front() {
            self.report(node, vec![position]);
        }
    }

    fn retained_bytes(&self) -> usize {
        self.core.reports().iter().map(|report| report.retained_bytes).sum()
    }
}

#[test]
fn all_shards_share_what_is_kept_for_an_absent_node() {
    let budget = budget();
    let kept = || {
        let shards = [(); 2].map(|()| {
            let mut shard = Shard::new(&budget, 3);
            shard.core.on_session_down(NodeId(3), shard.now);
            shard.write_everywhere(3);
            shard.answer();
            assert_eq!(shard.done.len(), 96);
            shard
        });
        shards.iter().map(Shard::retained_bytes).sum::<usize>()
    };
    let bytes = kept();
    assert!((BUDGET_BYTES / 8..=BUDGET_BYTES / 4).contains(&bytes), "{bytes}");
    assert_eq!(kept(), bytes, "the former volumes have given their memory back");
}

#[test]
fn volumes_whose_nodes_hang_are_bounded_and_stop_no_others() {
    let budget = budget();
    let mut hung = Shard::new(&budget, 20);
    hung.write_everywhere(20);
    assert!(hung.retained_bytes() <= BUDGET_BYTES / 2 + 20 * WRITE_BYTES);
    let mut other = Shard::new(&budget, 1);
    assert!(hung.core.is_full(VolumeId(0)) && !other.core.is_full(VolumeId(0)));
    other.write_everywhere(1);
    other.answer();
    hung.answer();
    assert_eq!((other.done.len(), hung.done.len(), hung.retained_bytes()), (32, 640, 0));
}

#[test]
fn volumes_that_hang_one_after_another_leave_others_several_writes_at_once() {
    let budget = Budget::new(512 << 20, 256 << 20);
    let data = Bytes::from(vec![1; 1 << 20]);
    let mut hung = Shard::new(&budget, 12);
    for volume in (0..12).map(VolumeId) {
        while !hung.core.is_full(volume) {
            let write = ClientOperation::Write { offset: 0, data: data.clone(), durable: false };
            assert!(hung.core.submit(volume, Ticket(0), write, hung.now));
        }
    }
    let mut other = Shard::new(&budget, 1);
    for segment in 0..3 {
        other.write(0, segment);
    }
    assert!(!other.core.is_full(VolumeId(0)));
    assert_eq!(other.unanswered.len(), 3 * 3);
}

#[test]
fn segments_take_turns_while_memory_is_short() {
    let mut shard = Shard::new(&budget(), 1);
    for segment in [0; 50].into_iter().chain([1]) {
        shard.write(0, segment);
    }
    shard.answer();
    assert!(shard.done[..12].contains(&1), "{:?}", shard.done);
}

#[test]
fn only_a_write_that_stays_is_copied_out_of_its_buffer() {
    let mut shard = Shard::new(&budget(), 1);
    let buffer = shard.write(0, 0);
    shard.unanswered.pop_back();
    shard.answer();
    let is_free = [(); 2].map(|()| {
        shard.pass(Timing::default().heartbeat);
        buffer.is_unique()
    });
    assert_eq!(is_free, [false, true], "the third node is slow");

    shard.core.on_session_down(NodeId(3), shard.now);
    let buffer = shard.write(0, 0);
    shard.answer();
    assert!(buffer.is_unique() && shard.retained_bytes() > 2 * WRITE_BYTES);
}

#[test]
fn an_attachment_requests_only_its_own_leases() {
    assert_eq!(Shard::new(&budget(), 10).leases_requested as u64, 10 * 3 * SEGMENTS);
}

#[test]
fn a_flush_goes_only_to_segments_with_writes_that_are_not_durable() {
    let mut shard = Shard::new(&budget(), 1);
    let unflushed = |shard: &Shard| shard.core.unflushed_segments(VolumeId(0)) as u64;
    assert_eq!(unflushed(&shard), SEGMENTS, "earlier attachments may have written anywhere");
    assert!(shard.request(ClientOperation::Flush));
    (0..SEGMENTS).for_each(|segment| shard.write_block(segment));
    assert_eq!(unflushed(&shard), SEGMENTS);
    shard.answer();
    assert_eq!(unflushed(&shard), 0);

    // This write has to wait for credit, and is then accepted without being durable.
    (1..=3).for_each(|node| shard.send(NodeId(node), Message::Positions(Positions::default())));
    shard.write_block(5);
    assert_eq!((unflushed(&shard), shard.unanswered.len()), (1, 0));
    (1..=3).for_each(|node| shard.report(NodeId(node), Vec::new()));
    for (node, position) in shard.unanswered.clone() {
        shard.report(node, vec![Position { durable: Seq(1), ..position }]);
    }
    assert_eq!((unflushed(&shard), shard.done.len()), (1, 1));
    assert!(!shard.request(ClientOperation::Flush));
    shard.answer();
    assert_eq!((unflushed(&shard), shard.done.len()), (0, 1));
}

#[test]
fn flushes_with_nothing_to_do_keep_writes_synced_early() {
    let mut shard = Shard::new(&budget(), 1);
    for _ in 0..10 {
        shard.write_block(0);
        shard.answer();
        assert!(shard.request(ClientOperation::Flush));
    }
    assert_eq!(shard.syncs, 3 * 6, "each node is asked with all but the first four writes");
}
