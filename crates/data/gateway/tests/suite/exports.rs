//! Snapshots that a gateway serves without an attachment, with the test as their only storage node.

use bytes::Bytes;
use quoin_gateway::core::*;
use quoin_replication::Timing;
use quoin_replication::reader::{Holder, Level};
use quoin_replication::writer::Failure;
use quoin_types::block::{BlockRun, BlockState};
use quoin_types::{EXTENT_BYTES, InstanceId, Moment, NodeId, ReplicaId, SnapshotId, VolumeId};
use quoin_wire::{ChangedBlocks, ChangesReply, Message, ReadReply, ReadResult, block_checksums};

const NOW: Moment = Moment::from_nanos(1_000_000_000);
const NODE: NodeId = NodeId(1);
const OF: SnapshotRef = SnapshotRef { volume: VolumeId(1), snapshot: SnapshotId(5) };
const EARLIER: SnapshotId = SnapshotId(4);
const TICKET: Ticket = Ticket(1);

/// Two segments of one extent each.
fn location(address: &str) -> Location {
    let holder = |replica| vec![Holder { replica: ReplicaId(replica), node: NODE, address: address.into() }];
    let (size_bytes, segments) = (2 * EXTENT_BYTES, vec![holder(1), holder(2)]);
    let level = Level { snapshot: OF.snapshot, size_bytes, segment_bytes: EXTENT_BYTES, segments };
    Location {
        levels: vec![level],
        earlier: vec![SizedSnapshot { id: EARLIER, size_bytes }],
        grant: Default::default(),
    }
}

fn core() -> Core {
    let mut core = Core::new(InstanceId([1; 16]), 1 << 20, Timing::default());
    core.open_snapshot(OF, location("here"), None, NOW);
    core.on_session_up(NODE, false, NOW);
    core
}

/// Each segment is filled with its replica's id, and has changed in its first three blocks.
fn answer(message: &Message) -> Message {
    match *message {
        Message::ReadSnapshot(read) => {
            let data = Bytes::from(vec![read.replica.0 as u8; read.length as usize]);
            let result = ReadResult::Data { checksums: block_checksums(&data), data };
            Message::ReadSnapshotReply(ReadReply { id: read.id, replica: read.replica, result, times: None })
        }
        Message::Changes(asked) => {
            let states = [BlockState::Data, BlockState::Zero, BlockState::Hole, BlockState::Unchanged];
            let runs = states.map(|state| BlockRun { blocks: 1, state }).to_vec();
            let (snapshot, result) = (asked.of.snapshot(), Ok(ChangedBlocks { runs, point: None }));
            Message::ChangesReply(ChangesReply { id: asked.id, replica: asked.replica, snapshot, result })
        }
        _ => panic!("{message:?}"),
    }
}

/// Answers all messages, and returns the replies to clients.
fn replies(core: &mut Core) -> Vec<Result<Reply, Failure>> {
    let mut replies = Vec::new();
    while let outputs = core.outputs()
        && !outputs.is_empty()
    {
        for output in outputs {
            match output {
                Output::Send(node, message) => core.on_message(node, answer(&message), NOW),
                Output::Reply(_, reply) => replies.push(reply),
                _ => {}
            }
        }
    }
    replies
}

#[test]
fn answers_are_cut_to_the_byte() {
    let mut core = core();
    assert!(core.submit_to_snapshot(
        OF,
        TICKET,
        ClientOperation::Read { offset: EXTENT_BYTES - 2, length: 5 },
        NOW
    ));
    assert_eq!(core.snapshot_in_flight_bytes(OF), 5);
    assert_eq!(replies(&mut core), [Ok(Reply::Read(vec![vec![1; 2].into(), vec![2; 3].into()]))]);

    let status = ClientOperation::Status { offset: 96, length: 16_000, about: vec![None, Some(EARLIER)] };
    assert!(core.submit_to_snapshot(OF, TICKET, status, NOW));
    let extent = |length, state| StatusExtent { length, state };
    let allocated =
        vec![extent(4000, BlockState::Data), extent(4096, BlockState::Zero), extent(7904, BlockState::Hole)];
    let changed = vec![extent(12_192, BlockState::Changed), extent(3808, BlockState::Unchanged)];
    assert_eq!(replies(&mut core), [Ok(Reply::Status(vec![allocated, changed]))]);
    assert_eq!(core.snapshot_in_flight_bytes(OF), 0);
}

#[test]
fn a_request_is_answered_once_however_it_ends() {
    type End = fn(&mut Core);
    let ends: [(End, _); 3] = [
        (|core| core.withdraw_from_snapshot(TICKET, NOW), Ok(Reply::Withdrawn)),
        (|core| core.on_located(OF, Located::Deleted, NOW), Err(Failure::SnapshotDeleted)),
        (|core| core.close_snapshot(OF, NOW), Err(Failure::SnapshotDeleted)),
    ];
    for (end, reply) in ends {
        let mut core = core();
        let status = ClientOperation::Status { offset: 0, length: 16_384, about: vec![None, Some(EARLIER)] };
        assert!(core.submit_to_snapshot(OF, TICKET, status, NOW));
        end(&mut core);
        assert_eq!(replies(&mut core), [reply]);
        assert_eq!(core.snapshot_in_flight_bytes(OF), 0);
    }
}

#[test]
fn a_snapshot_takes_no_changes_and_no_requests_after_its_last_client() {
    let mut core = core();
    let trim = ClientOperation::Trim { offset: 0, length: 4096, durable: false };
    assert!(!core.submit_to_snapshot(OF, TICKET, trim, NOW));
    core.open_snapshot(OF, location("here"), None, NOW);
    for is_open in [true, false] {
        core.close_snapshot(OF, NOW);
        assert_eq!(core.submit_to_snapshot(OF, TICKET, ClientOperation::Flush, NOW), is_open);
    }
    assert_eq!(replies(&mut core), [Ok(Reply::Done)]);
}

/// The view may not come again for a long time, and volumes depend on the session.
#[test]
fn a_location_moves_a_node_only_if_the_view_does_not_name_it() {
    let mut core = core();
    let connects = |core: &mut Core| -> Vec<String> {
        let address = |output| if let Output::Connect(_, address) = output { Some(address) } else { None };
        core.outputs().into_iter().filter_map(address).collect()
    };
    core.on_located(OF, Located::At(location("there")), NOW);
    assert_eq!(connects(&mut core), ["here", "there"]);
    core.on_view(&View { nodes: vec![(NODE, "there".into())], ..View::default() }, NOW);
    core.on_located(OF, Located::At(location("here")), NOW);
    assert_eq!(connects(&mut core), [""; 0]);
}

#[test]
fn a_node_that_is_gone_is_abandoned_until_it_is_needed_again() {
    let mut core = core();
    let abandons = |core: &mut Core, seconds| {
        core.tick(NOW + std::time::Duration::from_secs(seconds));
        core.outputs().iter().any(|output| matches!(output, Output::Abandon(NODE)))
    };
    core.on_session_down(NODE, NOW);
    assert!(!abandons(&mut core, 1));
    core.close_snapshot(OF, NOW);
    assert!(abandons(&mut core, 2));
    core.open_snapshot(OF, location("here"), None, NOW);
    assert!(core.outputs().iter().any(|output| matches!(output, Output::Connect(NODE, _))));
}
