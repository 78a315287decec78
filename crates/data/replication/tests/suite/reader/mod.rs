//! The reader of snapshots (rule N7), with models of their copies.

mod chains;
mod copies;

use bytes::Bytes;
use quoin_replication::Timing;
use quoin_replication::reader::*;
use quoin_replication::writer::Failure;
use quoin_types::block::{BlockRun, BlockRuns, BlockState};
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES, Moment, NodeId, ReplicaId, SnapshotId, VolumeId};
use quoin_wire::{
    ChangedBlocks, ChangesReply, Message, ReadReply, ReadResult, Refusal, Since, Subject, block_checksums,
};
use std::collections::BTreeMap;
use std::time::Duration;

const SNAPSHOT: SnapshotId = SnapshotId(100);
const OF: SnapshotRef = SnapshotRef { volume: VolumeId(1), snapshot: SNAPSHOT };
const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// One level, as all its copies have it. A snapshot's id is also its seq.
#[derive(Clone, Debug)]
struct Model {
    size_bytes: u64,
    segment_bytes: u64,
    /// The version of each extent that has one, and the byte that fills it; 0 for a hole.
    extents: BTreeMap<u64, (u64, u8)>,
}

impl Model {
    /// One segment, in which each extent is filled with its number, counted from 1.
    fn full(extents: u64) -> Self {
        let bytes = extents * EXTENT_BYTES;
        let extents = (0..extents).map(|extent| (extent, (1, extent as u8 + 1))).collect();
        Self { size_bytes: bytes, segment_bytes: bytes, extents }
    }

    fn extent(&self, at: u64) -> (u64, u8) {
        self.extents.get(&(at / EXTENT_BYTES)).copied().unwrap_or_default()
    }
}

struct Rig {
    reader: Reader<u32>,
    now: Moment,
    levels: Vec<Model>,
    earlier: Vec<SizedSnapshot>,
    sent: Vec<(NodeId, Message)>,
    done: Vec<(u32, Result<Answer, Failure>)>,
    locates: usize,
    disconnected: Vec<NodeId>,
}

impl Rig {
    /// A reader that has opened the first level, and has no session yet.
    fn new(levels: Vec<Model>, earlier: Vec<SizedSnapshot>) -> Self {
        let (reader, now) = (Reader::new(Timing::default()), Moment::from_nanos(1 << 40));
        let (sent, done, disconnected) = (Vec::new(), Vec::new(), Vec::new());
        let mut rig = Self { reader, now, levels, earlier, sent, done, locates: 0, disconnected };
        rig.reader.open(OF, Some(rig.location(&NODES)), now);
        rig
    }

    /// The same with sessions, of which that with the first node is local.
    fn connected(levels: Vec<Model>, earlier: Vec<SizedSnapshot>) -> Self {
        let mut rig = Self::new(levels, earlier);
        NODES.into_iter().for_each(|node| rig.up(node));
        rig
    }

    /// A replica's id tells its level, segment and node.
    fn location(&self, nodes: &[NodeId]) -> Location {
        let level = |(index, model): (u64, &Model)| {
            let holders = |segment: u64| {
                let replica = |node: &NodeId| ReplicaId(index << 32 | segment << 8 | (node.0 & 0xff));
                nodes
                    .iter()
                    .map(|node| Holder { replica: replica(node), node: *node, address: node.to_string() })
                    .collect()
            };
            let Model { size_bytes, segment_bytes, .. } = *model;
            let segments = (0..size_bytes.div_ceil(segment_bytes)).map(holders).collect();
            Level { snapshot: SnapshotId(SNAPSHOT.0 + index), size_bytes, segment_bytes, segments }
        };
        Location {
            levels: (0..).zip(&self.levels).map(level).collect(),
            earlier: self.earlier.clone(),
            grant: Default::default(),
        }
    }

    fn up(&mut self, node: NodeId) {
        self.reader.on_session_up(node, node == NODES[0], self.now);
        self.collect();
    }

    fn locate(&mut self, located: Located) {
        self.reader.on_located(OF, located, self.now);
        self.collect();
    }

    fn submit(&mut self, token: u32, request: Request) {
        self.reader.submit(OF, token, request, self.now);
        self.collect();
    }

    fn collect(&mut self) {
        for output in self.reader.outputs() {
            match output {
                Output::Connect(..) => {}
                Output::Send(node, message) => self.sent.push((node, message)),
                Output::Disconnect(node, _) => self.disconnected.push(node),
                Output::Locate(_) => self.locates += 1,
                Output::Done(token, result) => self.done.push((token, result)),
            }
        }
    }

    /// Lets time pass, with only the ticks that the reader asks for. `act` follows each.
    fn pass_with(&mut self, time: Duration, mut act: impl FnMut(&mut Self)) {
        let end = self.now + time;
        while let Some(next) = self.reader.next_tick().filter(|next| *next <= end) {
            self.now = self.now.max(next);
            self.reader.tick(self.now);
            self.collect();
            act(self);
        }
        self.now = end;
    }

    fn pass(&mut self, time: Duration) {
        self.pass_with(time, |_| {});
    }

    /// Answers the messages that were sent, and those that follow from the answers.
    fn answer_with(&mut self, mut reply: impl FnMut(&Self, NodeId, &Message) -> Message) {
        while !self.sent.is_empty() {
            let (node, message) = self.sent.remove(0);
            self.reader.on_message(node, reply(self, node, &message), self.now);
            self.collect();
        }
    }

    fn answer(&mut self) {
        self.answer_with(|rig, _, message| rig.reply(message, u64::MAX));
    }

    /// A good copy's answer, which describes at most so many extents.
    fn reply(&self, message: &Message, extents_max: u64) -> Message {
        let find = |replica: ReplicaId, snapshot: SnapshotId, offset: u64, length: u64| {
            let model = &self.levels[(replica.0 >> 32) as usize];
            let start = (replica.0 >> 8 & 0xff_ffff) * model.segment_bytes;
            assert_eq!(snapshot.0, SNAPSHOT.0 + (replica.0 >> 32));
            assert!(offset + length <= model.segment_bytes.min(model.size_bytes - start), "{message:?}");
            (model, start, (start + offset..start + offset + length).step_by(BLOCK_BYTES as usize))
        };
        match *message {
            Message::ReadSnapshot(read) => {
                let (model, _, blocks) = find(read.replica, read.snapshot, read.offset, read.length.into());
                let blocks: Vec<_> =
                    blocks.map(|at| vec![model.extent(at).1; BLOCK_BYTES as usize]).collect();
                let data = Bytes::from(blocks.concat());
                let result = ReadResult::Data { checksums: block_checksums(&data), data };
                Message::ReadSnapshotReply(ReadReply {
                    id: read.id,
                    replica: read.replica,
                    result,
                    times: None,
                })
            }
            Message::Changes(asked) => {
                let Subject::Snapshot(snapshot) = asked.of else { panic!("{asked:?}") };
                let (model, start, blocks) = find(asked.replica, snapshot, asked.offset, asked.length);
                let since = match asked.since {
                    Since::Snapshot(id) => {
                        let mut known = self.earlier.iter();
                        assert!(
                            known.any(|one| one.id == id && start < one.size_bytes),
                            "the segment lacks it"
                        );
                        id.0
                    }
                    Since::Point(point) => point.seq.0,
                    Since::Beginning => 0,
                };
                let first = (start + asked.offset) / EXTENT_BYTES;
                let mut runs = BlockRuns::default();
                for at in blocks.take_while(|at| at / EXTENT_BYTES - first < extents_max) {
                    let (version, fill) = model.extent(at);
                    runs.push(1, if version <= since { BlockState::Unchanged } else { state_of(fill) });
                }
                let result = Ok(ChangedBlocks { runs: runs.into_vec(), point: Some(point(snapshot.0)) });
                let (id, replica) = (asked.id, asked.replica);
                Message::ChangesReply(ChangesReply { id, replica, snapshot: Some(snapshot), result })
            }
            _ => panic!("a reader may not send {message:?}"),
        }
    }

    /// The nodes to which the unanswered messages went.
    fn asked(&self) -> Vec<NodeId> {
        self.sent.iter().map(|(node, _)| *node).collect()
    }

    /// The byte that fills each block of the only answer.
    fn fills(&mut self) -> Vec<u8> {
        let done = std::mem::take(&mut self.done);
        let [(_, Ok(Answer::Read(pieces)))] = done.as_slice() else { panic!("{done:?}") };
        pieces.concat().into_iter().step_by(BLOCK_BYTES as usize).collect()
    }

    /// The state of each block in the only answer.
    fn states(&mut self) -> Vec<BlockState> {
        let done = std::mem::take(&mut self.done);
        let [(_, Ok(Answer::Status(runs)))] = done.as_slice() else { panic!("{done:?}") };
        assert!(!runs.is_empty() && runs.windows(2).all(|pair| pair[0].state != pair[1].state), "{runs:?}");
        runs.iter().flat_map(|BlockRun { blocks, state }| vec![*state; *blocks as usize]).collect()
    }
}

fn point(seq: u64) -> quoin_wire::Point {
    quoin_wire::Point { epoch: quoin_types::Epoch(1), seq: quoin_types::Seq(seq) }
}

fn state_of(fill: u8) -> BlockState {
    if fill == 0 { BlockState::Hole } else { BlockState::Data }
}

fn refusal(message: &Message, refusal: Refusal) -> Message {
    match *message {
        Message::ReadSnapshot(read) => {
            let result = ReadResult::Refused(refusal);
            Message::ReadSnapshotReply(ReadReply { id: read.id, replica: read.replica, result, times: None })
        }
        Message::Changes(asked) => {
            let (id, replica, snapshot) = (asked.id, asked.replica, asked.of.snapshot());
            Message::ChangesReply(ChangesReply { id, replica, snapshot, result: Err(refusal) })
        }
        _ => panic!("a reader may not send {message:?}"),
    }
}
