//! Frames, byte by byte. If one of these tests fails, the format has changed: it needs a new version, not a new
//! expectation.

use bytes::{Bytes, BytesMut};
use quoin_types::block::{BlockRun, BlockState};
use quoin_types::limits::LAYERS_MAX;
use quoin_types::{
    BLOCK_BYTES, BootId, ClusterId, DiskId, Epoch, ExtentIndex, NodeId, ReplicaId, Seq, SessionId, SnapshotId,
};
use quoin_wire::*;

/// Header and meta in hexadecimal, 16 bytes a line, and the length of the data that follows.
fn dump(message: &Message) -> (String, usize) {
    let mut bytes = BytesMut::new();
    let data = encode(message, &mut bytes);
    let line = |row: &[u8]| row.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(" ");
    (bytes.chunks(16).map(line).collect::<Vec<_>>().join("\n"), data.len())
}

fn block() -> Bytes {
    vec![0x5a; BLOCK_BYTES as usize].into()
}

fn expect(message: &Message, head: &str, data_bytes: usize) {
    let (shown, data) = dump(message);
    assert_eq!(shown, head.trim(), "the format has changed:\n{shown}");
    assert_eq!(data, data_bytes);
}

#[test]
fn a_write() {
    let data = block();
    let write = Write {
        replica: ReplicaId(0x0102),
        epoch: Epoch(3),
        seq: Seq(0x0405),
        offset: 8192,
        checksums: block_checksums(&data),
        data,
        prefers_journal: false,
        marks: Marks::NONE,
    };
    expect(&Message::Write(write), include_str!("golden/write.hex"), 4096);
}

#[test]
fn a_write_of_zeros() {
    let data = zeros(2 * BLOCK_BYTES);
    let (replica, epoch, seq) = (ReplicaId(0x0102), Epoch(3), Seq(0x0405));
    let write = Write {
        replica,
        epoch,
        seq,
        offset: 8192,
        checksums: block_checksums(&data),
        data,
        prefers_journal: false,
        marks: Marks::NONE,
    };
    let without_data = write.without_zeros().unwrap();
    assert_eq!(Write::from(without_data), write);
    expect(&Message::WriteZeros(without_data), include_str!("golden/write-zeros.hex"), 0);
    for at in [0, 4095, 4096, 8191] {
        let mut data = vec![0; 8192];
        data[at] = 1;
        let checksums = block_checksums(&data);
        assert_eq!(Write { checksums, data: data.into(), ..write.clone() }.without_zeros(), None, "{at}");
    }
}

#[test]
fn a_greeting() {
    let (node, session) = (NodeId(0x0102), SessionId(4));
    let reply = HelloReply { node, disk: DiskId([3; 16]), session, boot: BootId([5; 16]) };
    expect(&Message::HelloReply(reply), include_str!("golden/hello-reply.hex"), 0);
}

/// Its answer could have lost blocks, which that version does not know.
#[test]
fn a_fetch_of_version_0_4_0_ends_the_connection_and_names_the_remedy() {
    let mut bytes = BytesMut::from(&unhex(include_str!("golden/fetch-0.4.0.hex"))[..]);
    let error = Decoder::default().next(&mut bytes).unwrap_err();
    assert!(error.to_string().contains("before 0.5.0, upgrade it"), "{error}");
}

#[test]
fn a_read_of_a_snapshot() {
    let hello = Hello { cluster: ClusterId([7; 16]), speaker: Speaker::Reader, node: NodeId(0x0102) };
    expect(&Message::Hello(hello), include_str!("golden/hello-reader.hex"), 0);
    let (id, replica, snapshot) = (0xabcd, ReplicaId(2), SnapshotId(0x0607));
    let read = ReadSnapshot { id, replica, snapshot, offset: 65_536, length: 12_288 };
    expect(&Message::ReadSnapshot(read), include_str!("golden/read-snapshot.hex"), 0);
    let result = ReadResult::Data { checksums: block_checksums(&block()), data: block() };
    let reply = Message::ReadSnapshotReply(ReadReply { id, replica, result, times: None });
    expect(&reply, include_str!("golden/read-snapshot-reply.hex"), 4096);
}

#[test]
fn changes() {
    let (id, replica, epoch, snapshot) = (0xabcd, ReplicaId(2), Epoch(3), SnapshotId(0x0608));
    let (of, since) = (Subject::Live { epoch, after: Seq(77) }, Since::Snapshot(SnapshotId(0x0607)));
    let live = Changes { id, replica, of, since, offset: 65_536, length: 1 << 32 };
    expect(&Message::Changes(live), include_str!("golden/changes-live.hex"), 0);
    let (of, since) = (Subject::Snapshot(snapshot), Since::Point(Point { epoch, seq: Seq(0x11) }));
    expect(&Message::Changes(Changes { of, since, ..live }), include_str!("golden/changes-snapshot.hex"), 0);
    let runs = [(32, BlockState::Unchanged), (16, BlockState::Hole)];
    let runs = runs.map(|(blocks, state)| BlockRun { blocks, state }).to_vec();
    let result = Ok(ChangedBlocks { runs, point: Some(Point { epoch, seq: Seq(0x22) }) });
    let reply = ChangesReply { id, replica, snapshot: Some(snapshot), result };
    expect(&Message::ChangesReply(reply), include_str!("golden/changes-reply.hex"), 0);
}

fn unhex(text: &str) -> Vec<u8> {
    text.split_whitespace().map(|byte| u8::from_str_radix(byte, 16).unwrap()).collect()
}

#[test]
fn positions() {
    let position = Position {
        replica: ReplicaId(2),
        epoch: Epoch(3),
        accepted: Seq(0x1122),
        durable: Seq(0x1100),
        times: None,
    };
    let positions = Positions { credit: 640, used: 633, full: true, replicas: vec![position] };
    expect(&Message::Positions(positions), include_str!("golden/positions.hex"), 0);
}

#[test]
fn times_follow_all_other_fields() {
    let times = Some(NodeTimes { held_back_us: 1, disk_us: 2, journal_us: 3, sync_us: 0x0405 });
    let meta = |message| unhex(&dump(&message).0).split_off(HEADER_BYTES);
    let encoded = unhex("01 01 00 00 00 02 00 00 00 03 00 00 00 05 04 00 00");
    let position =
        |times| Position { replica: ReplicaId(2), epoch: Epoch(3), accepted: Seq(5), durable: Seq(4), times };
    let positions = |times| {
        meta(Message::Positions(Positions {
            credit: 1,
            used: 1,
            full: false,
            replicas: vec![position(None), position(times)],
        }))
    };
    assert_eq!(positions(times), [positions(None), vec![0], encoded.clone()].concat());
    let reply = |times| {
        meta(Message::ReadReply(ReadReply {
            id: 1,
            replica: ReplicaId(2),
            result: ReadResult::Refused(Refusal::Behind),
            times,
        }))
    };
    assert_eq!(reply(times), [reply(None), encoded].concat());
}

#[test]
fn a_read() {
    let read = Read {
        id: 0xabcd,
        replica: ReplicaId(2),
        epoch: Epoch(3),
        after: Seq(77),
        offset: 65_536,
        length: 12_288,
    };
    expect(&Message::Read(read), include_str!("golden/read.hex"), 0);
}

#[test]
fn a_read_reply() {
    let data = block();
    let result = ReadResult::Data { checksums: block_checksums(&data), data };
    let reply = ReadReply { id: 0xabcd, replica: ReplicaId(2), result, times: None };
    expect(&Message::ReadReply(reply), include_str!("golden/read-reply.hex"), 4096);
    let refused =
        ReadReply { id: 1, replica: ReplicaId(2), result: ReadResult::Refused(Refusal::Behind), times: None };
    expect(&Message::ReadReply(refused), include_str!("golden/read-refused.hex"), 0);
}

#[test]
fn a_start_of_an_epoch() {
    let history =
        [(1, 1), (4, 12)].map(|(epoch, first)| EpochStart { epoch: Epoch(epoch), first: Seq(first) });
    let expected = Point { epoch: Epoch(1), seq: Seq(11) };
    let (replica, epoch, history) = (ReplicaId(2), Epoch(4), history.to_vec());
    let start = StartEpoch { replica, epoch, history, expect: expected, allow_mixed: false, skips: 0 };
    expect(&Message::StartEpoch(start), include_str!("golden/start-epoch.hex"), 0);
}

#[test]
fn damage() {
    let damaged = Damaged {
        replica: ReplicaId(2),
        epoch: Epoch(3),
        extent: ExtentIndex(0x0506),
        version: None,
        tried: vec![ReplicaId(7)],
        snapshot: Some(SnapshotId(0x0607)),
    };
    expect(&Message::Damaged(damaged), include_str!("golden/damaged-snapshot.hex"), 0);
}

#[test]
fn a_snapshot() {
    let snapshot =
        Snapshot { replica: ReplicaId(2), epoch: Epoch(3), seq: Seq(0x0405), snapshot: SnapshotId(0x0607) };
    expect(&Message::Snapshot(snapshot), include_str!("golden/snapshot.hex"), 0);
}

#[test]
fn a_list_of_snapshots() {
    let points = [(0x0607, 0x11), (0x0608, 0x22)];
    let points = points.map(|(id, seq)| SnapshotPoint { id: SnapshotId(id), seq: Seq(seq) });
    let list = SnapshotList { replica: ReplicaId(2), result: Ok((Seq(0x33), points.to_vec())) };
    expect(&Message::SnapshotList(list), include_str!("golden/snapshot-list.hex"), 0);
}

#[test]
fn a_grant() {
    expect(&Message::Grant(vec![0xa1, 0xa2, 0xa3].into()), include_str!("golden/grant.hex"), 0);
}

#[test]
fn an_erasure() {
    let (replica, epoch, seq) = (ReplicaId(2), Epoch(3), Seq(0x0405));
    let erase = Zero { replica, epoch, seq, offset: 1 << 16, length: 2 << 16 };
    expect(&Message::Erase(erase), include_str!("golden/erase.hex"), 0);
}

#[test]
fn a_fetch_from_a_snapshot() {
    let fetch = Fetch {
        header: PullHeader {
            replica: ReplicaId(2),
            epoch: Epoch(3),
            last_epoch: Epoch(3),
            allow_mixed: false,
            after: Seq(77),
        },
        extent: ExtentIndex(0x0506),
        view: Some(SnapshotId(0x0607)),
    };
    expect(&Message::Fetch(fetch), include_str!("golden/fetch.hex"), 0);
}

/// No replica can have more snapshots than allowed, or seqs that do not rise.
#[test]
fn impossible_lists_of_snapshots_are_refused() {
    let decode = |seqs: &[u64]| {
        let point = |seq: &u64| SnapshotPoint { id: SnapshotId(*seq), seq: Seq(*seq) };
        let result = Ok((Seq(9), seqs.iter().map(point).collect()));
        let mut bytes = BytesMut::new();
        encode(&Message::SnapshotList(SnapshotList { replica: ReplicaId(2), result }), &mut bytes);
        Decoder::default().next(&mut bytes)
    };
    let most: Vec<u64> = (1..=LAYERS_MAX as u64).collect();
    assert!(decode(&most).is_ok());
    let many: Vec<u64> = (1..=LAYERS_MAX as u64 + 1).collect();
    for impossible in [&many[..], &[5, 5], &[5, 4]] {
        assert_eq!(decode(impossible), Err(FrameError::Value("list of snapshots")));
    }
}

#[test]
fn malformed_frames_are_refused() {
    let mut bytes = BytesMut::new();
    let read = Read { id: 1, replica: ReplicaId(2), epoch: Epoch(3), after: Seq(4), offset: 0, length: 4096 };
    encode(&Message::Read(read), &mut bytes);
    let decode = |change: &dyn Fn(&mut BytesMut)| {
        let mut changed = bytes.clone();
        change(&mut changed);
        Decoder::default().next(&mut changed)
    };
    assert_eq!(decode(&|_| {}), Ok(Some(Message::Read(read))));
    assert_eq!(decode(&|b| b[3] = 1), Err(FrameError::Magic), "another version of the framing");
    assert_eq!(decode(&|b| b[16] ^= 1), Err(FrameError::Checksum));
    assert_eq!(decode(&|b| b[8..12].copy_from_slice(&u32::MAX.to_le_bytes())), Err(FrameError::TooLarge));
    assert_eq!(
        decode(&|b| b[12..16].copy_from_slice(&(2_u32 << 20).to_le_bytes())),
        Err(FrameError::TooLarge)
    );
    assert_eq!(decode(&|b| b.truncate(40)), Ok(None), "more is to come");
    assert_eq!(decode(&|b| b.truncate(3)), Ok(None));
}
