//! Large writes join the journal when their data is in its place. Who waits for them, and who does not.

use crate::support::messages::{gateway, open, start};
use crate::support::{assignment, node};
use bytes::Bytes;
use quoin_storage_node::node::{Node, Output};
use quoin_store::{PlaceJob, SyncJob};
use quoin_types::{Epoch, Moment, ReplicaId, Seq, SessionId};
use quoin_wire::{Marks, Message, Others, Read, ReadResult, Write};

const NOW: Moment = Moment::ZERO;
const LARGE: ReplicaId = ReplicaId(1);
const SMALL: ReplicaId = ReplicaId(2);
const EPOCH: Epoch = Epoch(1);
const EXTENT: u64 = 64 << 10;

/// What the node has asked for. Syncs, and work on the data file, are done at once; data for new slots waits for
/// [`World::place`].
struct World {
    node: Node,
    session: SessionId,
    places: Vec<PlaceJob>,
    told: Vec<Message>,
}

impl World {
    /// A node with two replicas that one gateway writes to.
    fn new() -> Self {
        let mut node = node(100);
        let assignments = [assignment(LARGE, 8), assignment(SMALL, 1)];
        node.on_assignments(&assignments, NOW).unwrap();
        let session = node.on_session(gateway(1));
        let mut world = Self { node, session, places: Vec::new(), told: Vec::new() };
        world.settle();
        for id in [LARGE, SMALL] {
            world.say([Message::Open(open(id, 1, EPOCH))]);
            world.say([Message::StartEpoch(start(id, EPOCH))]);
        }
        world.told.clear();
        world
    }

    fn say(&mut self, messages: impl IntoIterator<Item = Message>) {
        for message in messages {
            self.node.on_message(self.session, message, NOW).unwrap();
        }
        self.node.end_batch(NOW).unwrap();
        self.settle();
    }

    fn settle(&mut self) {
        loop {
            let mut syncs: Vec<SyncJob> = Vec::new();
            for output in self.node.outputs() {
                match output {
                    Output::Send(_, message) => self.told.push(message),
                    Output::Place(job) => self.places.push(job),
                    Output::Sync(job) => syncs.push(job),
                    Output::Apply(job) => self.node.on_applied(job.run(), NOW).unwrap(),
                    Output::Read(mut job) => {
                        job.run();
                        self.node.on_read_done(job, NOW).unwrap();
                    }
                    _ => {}
                }
            }
            if syncs.is_empty() {
                return;
            }
            syncs.into_iter().for_each(|job| self.node.on_synced(job.run(), NOW).unwrap());
        }
    }

    /// The data reaches its place. Beside another volume's commits, a job that syncs it follows.
    fn place(&mut self) {
        while !self.places.is_empty() {
            for job in std::mem::take(&mut self.places) {
                self.node.on_placed(job.run(), NOW).unwrap();
            }
            self.settle();
        }
    }

    /// The last accepted write of a replica.
    fn accepted(&self, id: ReplicaId) -> Seq {
        let told = self.told.iter().filter_map(|message| match message {
            Message::Positions(positions) => positions.replicas.iter().find(|told| told.replica == id),
            _ => None,
        });
        told.last().map_or(Seq::ZERO, |position| position.accepted)
    }

    /// Reads one block after all writes up to `after`: the number that it is filled with, `None` if there is no answer
    /// yet.
    fn read(&mut self, id: ReplicaId, after: u64, offset: u64) -> Option<u8> {
        let read = Read { id: 9, replica: id, epoch: EPOCH, after: Seq(after), offset, length: 4096 };
        self.say([Message::Read(read)]);
        self.answer()
    }

    fn answer(&mut self) -> Option<u8> {
        let answers = std::mem::take(&mut self.told).into_iter().filter_map(|message| match message {
            Message::ReadReply(reply) => Some(reply.result),
            _ => None,
        });
        answers.last().map(|result| match result {
            ReadResult::Data { data, .. } => data[0],
            other => panic!("{other:?}"),
        })
    }
}

fn write(replica: ReplicaId, seq: u64, offset: u64, bytes: u64) -> Message {
    let data = Bytes::from(vec![seq as u8; bytes as usize]);
    let checksums = data.chunks(4096).map(crc32fast::hash).collect();
    Message::Write(Write {
        replica,
        epoch: EPOCH,
        seq: Seq(seq),
        offset,
        checksums,
        data,
        prefers_journal: false,
        marks: Marks::NONE,
    })
}

#[test]
fn small_writes_to_other_replicas_do_not_wait() {
    let mut world = World::new();
    world.say([write(LARGE, 1, 0, 2 * EXTENT), write(SMALL, 1, 0, 4096), Message::Sync(Vec::new())]);
    assert_eq!((world.accepted(LARGE), world.accepted(SMALL)), (Seq(0), Seq(1)));
    world.place();
    assert_eq!(world.accepted(LARGE), Seq(1));
    assert_eq!(world.read(LARGE, 1, EXTENT), Some(1));
}

#[test]
fn writes_to_the_same_replica_keep_their_order() {
    let mut world = World::new();
    world.say([write(LARGE, 1, 0, EXTENT), write(LARGE, 2, 4096, 4096), write(LARGE, 3, 0, 2 * EXTENT)]);
    assert_eq!((world.accepted(LARGE), world.places.len()), (Seq(0), 1));
    world.place();
    assert_eq!(world.accepted(LARGE), Seq(3));
    for offset in [0, 4096, EXTENT] {
        assert_eq!(world.read(LARGE, 3, offset), Some(3));
    }
}

/// A read must see what was written before it, but waits only for writes to the same data.
#[test]
fn reads_wait_only_for_the_data_that_they_read() {
    let mut world = World::new();
    world.say([write(LARGE, 1, 4 * EXTENT, 4096)]);
    world.say([write(LARGE, 2, 0, EXTENT), write(LARGE, 3, EXTENT, 4096)]);
    assert_eq!(world.read(LARGE, 3, 4 * EXTENT), Some(1));
    assert_eq!(world.read(LARGE, 3, 0), None);
    assert_eq!(world.read(LARGE, 3, EXTENT), None);
    assert_eq!(world.read(LARGE, 1, 0), Some(0), "it need not see the second write");
    world.place();
    let answers = world.told.iter().filter(|message| matches!(message, Message::ReadReply(_))).count();
    assert_eq!((answers, world.answer()), (2, Some(3)));
}

/// F6: such a write changes its whole extent.
#[test]
fn reads_wait_for_a_write_that_marks_their_blocks() {
    let mut world = World::new();
    world.say([write(LARGE, 1, 4 * EXTENT, 2 * 4096)]);
    let Message::Write(small) = write(LARGE, 3, 4 * EXTENT, 4096) else { unreachable!() };
    let marking = Write { marks: Marks { lost: 0, others: Others::Inherited }, ..small };
    world.say([write(LARGE, 2, 0, EXTENT), Message::Write(marking)]);
    assert_eq!(world.read(LARGE, 3, 4 * EXTENT + 4096), None);
    world.place();
    assert_eq!(world.answer(), Some(0));
}

/// Its slots are free again, and the messages of other sessions go on.
#[test]
fn writes_of_a_session_that_ends_are_forgotten() {
    let mut world = World::new();
    let used = world.node.engine().space().used_bytes;
    world.say([write(LARGE, 1, 0, 3 * EXTENT)]);
    world.node.on_session_closed(world.session);
    world.session = world.node.on_session(gateway(2));
    world.say([Message::Open(open(LARGE, 2, Epoch(2)))]);
    world.place();
    assert_eq!(world.node.engine().space().used_bytes, used);
    let is_opened = |message: &Message| matches!(message, Message::OpenReply(reply) if reply.result.is_ok());
    assert!(world.told.iter().any(is_opened));
}

/// A client that waits for a large write to be durable does not wait for the next regular sync.
#[test]
fn a_sync_that_was_asked_for_follows_the_data() {
    let mut world = World::new();
    let small = (1..=20).map(|seq| write(SMALL, seq, 0, 4096));
    world.say([write(LARGE, 1, 0, EXTENT), Message::Sync(Vec::new())].into_iter().chain(small));
    world.place();
    let durable = world.told.iter().filter_map(|message| match message {
        Message::Positions(positions) => positions.replicas.iter().find(|told| told.replica == LARGE),
        _ => None,
    });
    assert_eq!(durable.last().map(|position| position.durable), Some(Seq(1)));
}

/// No checkpoint ends here, so write-back falls behind.
#[test]
fn commits_of_whole_extents_go_through_the_journal_while_it_can_spare_the_room() {
    let mut world = World::new();
    let first_placed = (1..1000).find(|seq| {
        let Message::Write(write) = write(LARGE, *seq, 0, EXTENT) else { unreachable!() };
        world.say([Message::Write(Write { prefers_journal: true, ..write }), Message::Sync(vec![LARGE])]);
        !world.places.is_empty()
    });
    let journaled = first_placed.unwrap() - 1;
    assert!(journaled > 0);
    assert_eq!((world.accepted(LARGE), world.node.held_batches()), (Seq(journaled), 0));
    assert_eq!(world.read(LARGE, journaled, 0), Some(journaled as u8));
}
