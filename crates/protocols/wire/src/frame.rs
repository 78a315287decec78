//! Encodes and decodes frames: the header, and the meta of each message.

use crate::compare::{Compare, CompareReply, Distrust};
use crate::fields::{Fields, LIST_MAX, PutFields};
use crate::message::*;
use crate::reader::{Changes, ChangesReply, ReadSnapshot};
use bytes::{BufMut, Bytes, BytesMut};
use quoin_types::block::{BlockRun, BlockState};
use quoin_types::extent::{Loss, Marks, Others, inherited_blocks};
use quoin_types::limits::{BLOCK_RUNS_MAX, ERASE_BYTES_MAX, READ_BYTES_MAX, WRITE_BYTES_MAX};
use quoin_types::{
    BLOCK_BYTES, BootId, ClusterId, DiskId, EXTENT_BYTES, Epoch, ExtentIndex, Generation, InstanceId, NodeId,
    ReplicaId, SegmentId, SessionId, SnapshotId, VolumeId,
};
use std::time::Duration;

/// The size of a frame's header.
pub const HEADER_BYTES: usize = 32;
/// `QUO` and the version of the framing.
pub(crate) const MAGIC: [u8; 4] = *b"QUO\x02";
/// A flag in the header: the data does not follow but is in shared memory, at the place that the header names.
pub(crate) const FLAG_LENT: u8 = 1;
/// The most meta that a frame may have.
pub(crate) const META_BYTES_MAX: usize = 2 << 20;
/// The most data that a frame may have.
pub const DATA_BYTES_MAX: usize =
    if WRITE_BYTES_MAX > READ_BYTES_MAX { WRITE_BYTES_MAX } else { READ_BYTES_MAX } as usize;

/// The bytes are not a valid frame. Their connection must be closed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FrameError {
    /// The magic bytes are wrong: another protocol, or another version of this one.
    #[error("not a frame of this version of the data plane")]
    Magic,
    /// Larger than any frame.
    #[error("a frame beyond the size limit")]
    TooLarge,
    /// The checksum of header and meta does not match.
    #[error("a frame's checksum does not match")]
    Checksum,
    /// A kind of message that this version does not know.
    #[error("an unknown kind of message: {0}")]
    Kind(u8),
    /// Meta ends before the message does, or a list is longer than the rest of it.
    #[error("a message that ends early; if the peer runs a version before 0.5.0, upgrade it")]
    Short,
    /// The data is lent, but this connection shares no memory.
    #[error("a frame whose data is in memory that is not shared")]
    Lent,
    /// A field has a value that it cannot have.
    #[error("a message with an impossible {0}")]
    Value(&'static str),
}

pub(crate) mod kind {
    pub(super) const HELLO: u8 = 1;
    pub(super) const HELLO_REPLY: u8 = 2;
    pub(super) const OPEN: u8 = 3;
    pub(super) const OPEN_REPLY: u8 = 4;
    pub(super) const START_EPOCH: u8 = 5;
    pub(super) const START_EPOCH_REPLY: u8 = 6;
    pub(super) const SETTLE: u8 = 7;
    pub(super) const WRITE: u8 = 8;
    pub(super) const ZERO: u8 = 9;
    pub(super) const POSITIONS: u8 = 10;
    pub(super) const REFUSED: u8 = 11;
    pub(super) const READ: u8 = 12;
    pub(super) const READ_REPLY: u8 = 13;
    pub(super) const HEARTBEAT: u8 = 14;
    pub(super) const HEARTBEAT_REPLY: u8 = 15;
    pub(super) const RELEASE: u8 = 16;
    pub(super) const RESYNC: u8 = 17;
    pub(super) const RESYNC_REPORT: u8 = 18;
    pub(super) const REPAIR: u8 = 19;
    pub(super) const LIST: u8 = 20;
    pub(super) const LIST_REPLY: u8 = 21;
    pub(super) const FETCH: u8 = 22;
    pub(super) const FETCH_REPLY: u8 = 23;
    pub(super) const DAMAGED: u8 = 24;
    pub(super) const SNAPSHOT: u8 = 25;
    pub(super) const LIST_SNAPSHOTS: u8 = 26;
    pub(super) const SNAPSHOT_LIST: u8 = 27;
    pub(super) const SYNC: u8 = 28;
    pub(super) const BLOCK_STATUS: u8 = 29;
    pub(super) const BLOCK_STATUS_REPLY: u8 = 30;
    pub(crate) const RETURNED: u8 = 31;
    pub(super) const WRITE_ZEROS: u8 = 32;
    pub(super) const READ_SNAPSHOT: u8 = 33;
    pub(super) const READ_SNAPSHOT_REPLY: u8 = 34;
    pub(super) const CHANGES: u8 = 35;
    pub(super) const CHANGES_REPLY: u8 = 36;
    pub(super) const ERASE: u8 = 37;
    pub(super) const GRANT: u8 = 38;
    pub(super) const COMPARE: u8 = 39;
    pub(super) const COMPARE_REPLY: u8 = 40;
    pub(super) const DISTRUST: u8 = 41;
    pub(super) const WRITE_WITH_MARKS: u8 = 42;
    pub(super) const FETCH_REPLY_WITH_MARKS: u8 = 43;
}

/// Appends a message's header and meta to `out`. Returns the data to send behind them; it may be empty.
pub fn encode(message: &Message, out: &mut BytesMut) -> Bytes {
    encode_lending(message, out, |_| None)
}

/// Like [`encode`], but `lend` may lend the data: it returns the data's place in memory that is shared with the receiver. The
/// header then names that place, and no data follows. `lend` is not called if there is no data.
pub fn encode_lending(
    message: &Message,
    out: &mut BytesMut,
    lend: impl FnOnce(&Bytes) -> Option<u64>,
) -> Bytes {
    let start = out.len();
    out.put_bytes(0, HEADER_BYTES);
    let (kind, data) = put_meta(message, out);
    let lent = if data.is_empty() { None } else { lend(&data) };
    seal(start, kind, data.len(), lent, out);
    if lent.is_some() { Bytes::new() } else { data }
}

/// Appends a frame that gives lent data back. Each piece is named by the place where it was lent.
pub fn encode_returned(offsets: &[u64], out: &mut BytesMut) {
    let start = out.len();
    out.put_bytes(0, HEADER_BYTES);
    out.list(offsets, |out, offset| out.put_u64_le(*offset));
    seal(start, kind::RETURNED, 0, None, out);
}

/// Fills in the header, after the meta has been written behind it.
fn seal(start: usize, kind: u8, data_bytes: usize, lent: Option<u64>, out: &mut BytesMut) {
    let meta_bytes = out.len() - start - HEADER_BYTES;
    debug_assert!(meta_bytes <= META_BYTES_MAX && data_bytes <= DATA_BYTES_MAX);
    let header = &mut out[start..start + HEADER_BYTES];
    header[0..4].copy_from_slice(&MAGIC);
    header[4] = kind;
    header[8..12].copy_from_slice(&(meta_bytes as u32).to_le_bytes());
    header[12..16].copy_from_slice(&(data_bytes as u32).to_le_bytes());
    if let Some(offset) = lent {
        header[5] = FLAG_LENT;
        header[20..28].copy_from_slice(&offset.to_le_bytes());
    }
    let checksum = crc32fast::hash(&out[start..]);
    out[start + 16..start + 20].copy_from_slice(&checksum.to_le_bytes());
}

fn put_meta(message: &Message, out: &mut BytesMut) -> (u8, Bytes) {
    match message {
        Message::Write(write) => return put_write(write, out),
        Message::Zero(zero) => return (put_zero(zero, kind::ZERO, out), Bytes::new()),
        Message::ReadReply(reply) => return (kind::READ_REPLY, put_read_reply(reply, out)),
        Message::ReadSnapshotReply(reply) => return (kind::READ_SNAPSHOT_REPLY, put_read_reply(reply, out)),
        Message::FetchReply(reply) => return put_fetch_reply(reply, out),
        _ => {}
    }
    let kind = match message {
        Message::Hello(hello) => put_hello(hello, out),
        Message::HelloReply(reply) => put_hello_reply(reply, out),
        Message::Open(open) => put_open(open, out),
        Message::OpenReply(reply) => put_open_reply(reply, out),
        Message::StartEpoch(start) => put_start_epoch(start, out),
        Message::StartEpochReply(reply) => {
            out.put_u64_le(reply.replica.0);
            out.put_u64_le(reply.epoch.0);
            out.result(&reply.result, |_, ()| {});
            kind::START_EPOCH_REPLY
        }
        Message::Settle(settle) => {
            out.put_u64_le(settle.replica.0);
            out.put_u64_le(settle.epoch.0);
            out.put_u64_le(settle.seq.0);
            kind::SETTLE
        }
        Message::WriteZeros(zeros) => put_write_zeros(zeros, out),
        Message::Erase(erase) => put_zero(erase, kind::ERASE, out),
        Message::Snapshot(snapshot) => put_snapshot(snapshot, out),
        Message::Sync(replicas) => put_sync(replicas, out),
        Message::Grant(signed) => {
            out.list(signed, |out, byte| out.put_u8(*byte));
            kind::GRANT
        }
        Message::Positions(positions) => put_positions(positions, out),
        Message::Refused(refused) => {
            out.put_u64_le(refused.replica.0);
            out.put_u64_le(refused.epoch.0);
            out.put_u64_le(refused.seq.0);
            out.refusal(refused.reason);
            kind::REFUSED
        }
        Message::Read(read) => put_read(read, out),
        Message::Heartbeat(heartbeat) => {
            out.put_u64_le(heartbeat.stamp);
            out.put_slice(heartbeat.instance.as_bytes());
            put_held(&heartbeat.replicas, out);
            kind::HEARTBEAT
        }
        Message::HeartbeatReply(reply) => {
            out.put_u64_le(reply.stamp);
            put_held(&reply.granted, out);
            put_disk_fault(reply.disk_fault, out);
            kind::HEARTBEAT_REPLY
        }
        Message::Release(release) => {
            out.put_u64_le(release.replica.0);
            out.holder(release.holder);
            kind::RELEASE
        }
        Message::Resync(resync) => put_resync(resync, out),
        Message::ResyncReport(report) => put_resync_report(report, out),
        Message::Repair(repair) => {
            out.put_u64_le(repair.replica.0);
            out.put_u64_le(repair.epoch.0);
            out.put_u32_le(repair.extent.0);
            out.known_version(repair.version);
            out.source(&repair.source);
            out.view(repair.snapshot);
            kind::REPAIR
        }
        Message::Damaged(damaged) => {
            out.put_u64_le(damaged.replica.0);
            out.put_u64_le(damaged.epoch.0);
            out.put_u32_le(damaged.extent.0);
            out.known_version(damaged.version);
            out.list(&damaged.tried, |out, replica| out.put_u64_le(replica.0));
            out.view(damaged.snapshot);
            kind::DAMAGED
        }
        Message::ListSnapshots(header) => {
            put_pull_header(header, out);
            kind::LIST_SNAPSHOTS
        }
        Message::SnapshotList(reply) => {
            out.put_u64_le(reply.replica.0);
            out.result(&reply.result, |out, (position, snapshots)| {
                out.put_u64_le(position.0);
                out.snapshots(snapshots);
            });
            kind::SNAPSHOT_LIST
        }
        Message::List(list) => put_list(list, out),
        Message::ListReply(reply) => {
            out.put_u64_le(reply.replica.0);
            out.result(&reply.result, |out, (position, extents)| {
                out.put_u64_le(position.0);
                out.list(extents, |out, extent| out.put_u32_le(extent.0));
            });
            kind::LIST_REPLY
        }
        Message::Fetch(fetch) => put_fetch(fetch, out),
        Message::BlockStatus(status) => put_block_status(status, out),
        Message::BlockStatusReply(reply) => put_block_status_reply(reply, out),
        Message::ReadSnapshot(read) => {
            read.put(out);
            kind::READ_SNAPSHOT
        }
        Message::Changes(changes) => {
            changes.put(out);
            kind::CHANGES
        }
        Message::ChangesReply(reply) => {
            reply.put(out);
            kind::CHANGES_REPLY
        }
        Message::Compare(compare) => {
            compare.put(out);
            kind::COMPARE
        }
        Message::CompareReply(reply) => {
            reply.put(out);
            kind::COMPARE_REPLY
        }
        Message::Distrust(order) => {
            order.put(out);
            kind::DISTRUST
        }
        Message::Write(_)
        | Message::Zero(_)
        | Message::ReadReply(_)
        | Message::ReadSnapshotReply(_)
        | Message::FetchReply(_) => {
            unreachable!("encoded above")
        }
    };
    (kind, Bytes::new())
}

fn put_hello(hello: &Hello, out: &mut BytesMut) -> u8 {
    out.put_slice(hello.cluster.as_bytes());
    out.put_u64_le(hello.node.0);
    match hello.speaker {
        Speaker::Gateway(instance) => {
            out.put_u8(1);
            out.put_slice(instance.as_bytes());
        }
        Speaker::Peer(node) => {
            out.put_u8(2);
            out.put_u64_le(node.0);
        }
        Speaker::Reader => out.put_u8(3),
    }
    kind::HELLO
}

fn put_hello_reply(reply: &HelloReply, out: &mut BytesMut) -> u8 {
    out.put_u64_le(reply.node.0);
    out.put_slice(reply.disk.as_bytes());
    out.put_u64_le(reply.session.0);
    out.put_slice(reply.boot.as_bytes());
    // Without these, version 0.5.0 would send no writes of zeros, grants or reads of snapshots.
    out.flag(true);
    out.flag(true);
    kind::HELLO_REPLY
}

fn put_open(open: &Open, out: &mut BytesMut) -> u8 {
    out.put_u64_le(open.replica.0);
    out.put_u64_le(open.segment.volume.0);
    out.put_u32_le(open.segment.index);
    out.put_u64_le(open.epoch.0);
    out.put_u64_le(open.generation.0);
    out.put_slice(open.instance.as_bytes());
    out.flag(open.void.is_some());
    if let Some(holder) = open.void {
        out.holder(holder);
    }
    kind::OPEN
}

fn put_open_reply(reply: &OpenReply, out: &mut BytesMut) -> u8 {
    out.put_u64_le(reply.replica.0);
    out.put_u64_le(reply.epoch.0);
    out.result(&reply.result, |out, report| {
        out.history(&report.history);
        out.put_u64_le(report.last.0);
        out.put_u64_le(report.lease_remainder.as_nanos() as u64);
        out.flag(report.mixed);
        out.flag(report.shaken);
        out.put_u64_le(report.version_bound.0);
        if let Some(sources) = &report.damaged_sources {
            out.damaged_sources(sources);
        }
    });
    kind::OPEN_REPLY
}

fn put_start_epoch(start: &StartEpoch, out: &mut BytesMut) -> u8 {
    out.put_u64_le(start.replica.0);
    out.put_u64_le(start.epoch.0);
    out.history(&start.history);
    out.point(start.expect);
    out.flag(start.allow_mixed);
    if start.skips > 0 {
        out.put_u64_le(start.skips);
    }
    kind::START_EPOCH
}

fn put_write(write: &Write, out: &mut BytesMut) -> (u8, Bytes) {
    out.numbers([write.replica.0, write.epoch.0, write.seq.0, write.offset]);
    out.list(&write.checksums, |out, sum| out.put_u32_le(*sum));
    // A field would not do, because a node that ignores it would serve wrong data.
    if write.marks != Marks::NONE {
        out.put_u16_le(write.marks.lost);
        out.put_u8(match write.marks.others {
            Others::Kept => 0,
            Others::Zeroed => 1,
            Others::Inherited => 2,
        });
        return (kind::WRITE_WITH_MARKS, write.data.clone());
    }
    if write.prefers_journal {
        out.flag(true);
    }
    (kind::WRITE, write.data.clone())
}

fn put_sync(replicas: &[ReplicaId], out: &mut BytesMut) -> u8 {
    // If there are too many to name, it asks for all.
    if (1..=LIST_MAX).contains(&replicas.len()) {
        out.list(replicas, |out, replica| out.put_u64_le(replica.0));
    }
    kind::SYNC
}

fn put_zero(zero: &Zero, kind: u8, out: &mut BytesMut) -> u8 {
    out.put_u64_le(zero.replica.0);
    out.put_u64_le(zero.epoch.0);
    out.put_u64_le(zero.seq.0);
    out.put_u64_le(zero.offset);
    out.put_u64_le(zero.length);
    kind
}

fn put_write_zeros(zeros: &WriteZeros, out: &mut BytesMut) -> u8 {
    out.put_u64_le(zeros.replica.0);
    out.put_u64_le(zeros.epoch.0);
    out.put_u64_le(zeros.seq.0);
    out.put_u64_le(zeros.offset);
    out.put_u64_le(zeros.length);
    kind::WRITE_ZEROS
}

fn put_snapshot(snapshot: &Snapshot, out: &mut BytesMut) -> u8 {
    out.put_u64_le(snapshot.replica.0);
    out.put_u64_le(snapshot.epoch.0);
    out.put_u64_le(snapshot.seq.0);
    out.put_u64_le(snapshot.snapshot.0);
    kind::SNAPSHOT
}

fn put_positions(positions: &Positions, out: &mut BytesMut) -> u8 {
    out.numbers([positions.credit, positions.used]);
    out.flag(positions.full);
    out.list(&positions.replicas, |out, position| {
        out.numbers([position.replica.0, position.epoch.0, position.accepted.0, position.durable.0]);
    });
    // The entries above have a fixed size, so what came later follows them all.
    if positions.replicas.iter().any(|position| position.times.is_some()) {
        positions.replicas.iter().for_each(|position| out.times(position.times));
    }
    kind::POSITIONS
}

fn put_read(read: &Read, out: &mut BytesMut) -> u8 {
    out.numbers([read.id, read.replica.0, read.epoch.0, read.after.0, read.offset]);
    out.put_u32_le(read.length);
    kind::READ
}

fn put_read_reply(reply: &ReadReply, out: &mut BytesMut) -> Bytes {
    out.numbers([reply.id, reply.replica.0]);
    let mut data = Bytes::new();
    match &reply.result {
        ReadResult::Data { checksums, data: blocks } => {
            out.put_u8(0);
            out.list(checksums, |out, sum| out.put_u32_le(*sum));
            data = blocks.clone();
        }
        ReadResult::Refused(refusal) => {
            out.put_u8(1);
            out.refusal(*refusal);
        }
        ReadResult::Mismatch { extent, version } => {
            out.put_u8(2);
            out.put_u32_le(extent.0);
            out.known_version(*version);
        }
    }
    if reply.times.is_some() {
        out.times(reply.times);
    }
    data
}

fn put_block_status(status: &BlockStatus, out: &mut BytesMut) -> u8 {
    out.put_u64_le(status.id);
    out.put_u64_le(status.replica.0);
    out.put_u64_le(status.epoch.0);
    out.put_u64_le(status.after.0);
    out.put_u64_le(status.offset);
    out.put_u64_le(status.length);
    out.view(status.since);
    out.put_u8(u8::from(status.for_write));
    kind::BLOCK_STATUS
}

fn put_block_status_reply(reply: &BlockStatusReply, out: &mut BytesMut) -> u8 {
    out.put_u64_le(reply.id);
    out.put_u64_le(reply.replica.0);
    out.result(&reply.result, |out, runs| put_block_runs(runs, out));
    kind::BLOCK_STATUS_REPLY
}

pub(crate) fn put_block_runs(runs: &[BlockRun], out: &mut BytesMut) {
    out.list(runs, |out, run| {
        out.put_u32_le(run.blocks);
        out.put_u8(match run.state {
            BlockState::Data => 0,
            BlockState::Zero => 1,
            BlockState::Hole => 2,
            BlockState::Changed => 3,
            BlockState::Unchanged => 4,
            BlockState::InPlace => 5,
            BlockState::Inherited => 6,
        });
    });
}

fn put_held(replicas: &[(ReplicaId, Epoch)], out: &mut BytesMut) {
    out.list(replicas, |out, (replica, epoch)| {
        out.put_u64_le(replica.0);
        out.put_u64_le(epoch.0);
    });
}

fn put_resync(resync: &Resync, out: &mut BytesMut) -> u8 {
    out.put_u64_le(resync.replica.0);
    out.put_u64_le(resync.epoch.0);
    out.flag(resync.mode == ResyncMode::Round);
    out.point(resync.common);
    out.history(&resync.history);
    out.put_u64_le(resync.join_at.0);
    out.flag(resync.source_mixed);
    out.source(&resync.source);
    if resync.accepts_loss {
        out.flag(true);
    }
    kind::RESYNC
}

fn put_resync_report(report: &ResyncReport, out: &mut BytesMut) -> u8 {
    out.put_u64_le(report.replica.0);
    out.put_u64_le(report.epoch.0);
    out.put_u64_le(report.done_bytes);
    out.put_u64_le(report.total_bytes);
    match report.state {
        ResyncState::Running => out.put_u8(0),
        ResyncState::Complete => out.put_u8(1),
        ResyncState::RoundDone => out.put_u8(2),
        ResyncState::Failed(refusal) => {
            out.put_u8(3);
            out.refusal(refusal);
        }
    }
    kind::RESYNC_REPORT
}

fn put_disk_fault(fault: Option<DiskFault>, out: &mut BytesMut) {
    out.put_u8(match fault {
        None => 0,
        Some(DiskFault::ReadsHang) => 1,
        Some(DiskFault::WritesHang) => 2,
        Some(DiskFault::ReadsFail) => 3,
    });
}

fn put_pull_header(header: &PullHeader, out: &mut BytesMut) {
    out.put_u64_le(header.replica.0);
    out.put_u64_le(header.epoch.0);
    out.put_u64_le(header.last_epoch.0);
    out.flag(header.allow_mixed);
    out.put_u64_le(header.after.0);
}

fn put_list(list: &List, out: &mut BytesMut) -> u8 {
    put_pull_header(&list.header, out);
    out.put_u64_le(list.since.0);
    out.put_u32_le(list.from.0);
    out.put_u32_le(list.max);
    out.view(list.view);
    kind::LIST
}

fn put_fetch(fetch: &Fetch, out: &mut BytesMut) -> u8 {
    put_pull_header(&fetch.header, out);
    out.put_u32_le(fetch.extent.0);
    out.view(fetch.view);
    // Without this, version 0.5.0 would refuse an extent that has lost blocks.
    out.flag(true);
    kind::FETCH
}

fn put_fetch_reply(reply: &FetchReply, out: &mut BytesMut) -> (u8, Bytes) {
    out.put_u64_le(reply.replica.0);
    out.put_u32_le(reply.extent.0);
    out.result(&reply.result, |out, fetched| {
        out.put_u64_le(fetched.position.0);
        out.put_u64_le(fetched.version.0);
        out.put_u16_le(fetched.zero_mask);
        fetched.checksums.iter().for_each(|sum| out.put_u32_le(*sum));
        if fetched.loss.is_some() {
            out.put_u16_le(fetched.loss.blocks);
            out.flag(fetched.loss.is_version_unknown);
        }
    });
    let Ok(fetched) = &reply.result else { return (kind::FETCH_REPLY, Bytes::new()) };
    // A node that does not know the marks would store zeros in their place.
    let has_marks = inherited_blocks(fetched.zero_mask, &fetched.checksums) != 0;
    (if has_marks { kind::FETCH_REPLY_WITH_MARKS } else { kind::FETCH_REPLY }, fetched.data.clone())
}

pub(crate) fn get_message(kind: u8, mut fields: Fields, data: Bytes) -> Result<Message, FrameError> {
    let f = &mut fields;
    if !data.is_empty()
        && !matches!(
            kind,
            kind::WRITE
                | kind::WRITE_WITH_MARKS
                | kind::READ_REPLY
                | kind::READ_SNAPSHOT_REPLY
                | kind::FETCH_REPLY
                | kind::FETCH_REPLY_WITH_MARKS
        )
    {
        return Err(FrameError::Value("amount of data"));
    }
    Ok(match kind {
        kind::WRITE => {
            let write = get_write(f, data)?;
            Message::Write(Write { prefers_journal: !f.is_empty() && f.flag()?, ..write })
        }
        kind::WRITE_WITH_MARKS => Message::Write(get_write_with_marks(f, data)?),
        kind::ZERO => Message::Zero(get_zero(f)?),
        kind::ERASE => Message::Erase(get_erase(f)?),
        kind::WRITE_ZEROS => Message::WriteZeros(get_write_zeros(f)?),
        kind::SNAPSHOT => Message::Snapshot(Snapshot {
            replica: f.replica()?,
            epoch: f.epoch()?,
            seq: f.seq()?,
            snapshot: SnapshotId(f.u64()?),
        }),
        kind::SYNC => Message::Sync(if f.is_empty() { Vec::new() } else { f.list(8, Fields::replica)? }),
        kind::GRANT => Message::Grant(f.list(1, Fields::u8)?.into()),
        kind::POSITIONS => Message::Positions(get_positions(f)?),
        kind::READ => Message::Read(get_read(f)?),
        kind::READ_REPLY => Message::ReadReply(get_read_reply(f, data)?),
        kind::HEARTBEAT => Message::Heartbeat(Heartbeat {
            stamp: f.u64()?,
            instance: InstanceId(f.id16()?),
            replicas: get_held(f)?,
        }),
        kind::HEARTBEAT_REPLY => Message::HeartbeatReply(HeartbeatReply {
            stamp: f.u64()?,
            granted: get_held(f)?,
            disk_fault: get_disk_fault(f)?,
        }),
        kind::HELLO => Message::Hello(get_hello(f)?),
        kind::HELLO_REPLY => Message::HelloReply(HelloReply {
            node: NodeId(f.u64()?),
            disk: DiskId(f.id16()?),
            session: SessionId(f.u64()?),
            boot: BootId(f.id16()?),
        }),
        kind::OPEN => Message::Open(get_open(f)?),
        kind::OPEN_REPLY => Message::OpenReply(OpenReply {
            replica: f.replica()?,
            epoch: f.epoch()?,
            result: f.result(|f| {
                Ok(ReplicaReport {
                    history: f.history()?,
                    last: f.seq()?,
                    lease_remainder: Duration::from_nanos(f.u64()?),
                    mixed: f.flag()?,
                    shaken: f.flag()?,
                    version_bound: f.seq()?,
                    damaged_sources: f.damaged_sources()?,
                })
            })?,
        }),
        kind::START_EPOCH => Message::StartEpoch(StartEpoch {
            replica: f.replica()?,
            epoch: f.epoch()?,
            history: f.history()?,
            expect: f.point()?,
            allow_mixed: f.flag()?,
            skips: if f.is_empty() { 0 } else { f.u64()? },
        }),
        kind::START_EPOCH_REPLY => Message::StartEpochReply(StartEpochReply {
            replica: f.replica()?,
            epoch: f.epoch()?,
            result: f.result(|_| Ok(()))?,
        }),
        kind::SETTLE => Message::Settle(Settle { replica: f.replica()?, epoch: f.epoch()?, seq: f.seq()? }),
        kind::REFUSED => Message::Refused(Refused {
            replica: f.replica()?,
            epoch: f.epoch()?,
            seq: f.seq()?,
            reason: f.refusal()?,
        }),
        kind::RELEASE => Message::Release(Release { replica: f.replica()?, holder: f.holder()? }),
        kind::RESYNC => Message::Resync(get_resync(f)?),
        kind::RESYNC_REPORT => Message::ResyncReport(get_resync_report(f)?),
        kind::REPAIR => Message::Repair(Repair {
            replica: f.replica()?,
            epoch: f.epoch()?,
            extent: ExtentIndex(f.u32()?),
            version: f.known_version()?,
            source: f.source()?,
            snapshot: f.view()?,
        }),
        kind::DAMAGED => Message::Damaged(Damaged {
            replica: f.replica()?,
            epoch: f.epoch()?,
            extent: ExtentIndex(f.u32()?),
            version: f.known_version()?,
            tried: f.list(8, Fields::replica)?,
            snapshot: f.view()?,
        }),
        kind::LIST_SNAPSHOTS => Message::ListSnapshots(get_pull_header(f)?),
        kind::SNAPSHOT_LIST => Message::SnapshotList(SnapshotList {
            replica: f.replica()?,
            result: f.result(|f| Ok((f.seq()?, f.snapshots()?)))?,
        }),
        kind::LIST => Message::List(get_list(f)?),
        kind::LIST_REPLY => Message::ListReply(ListReply {
            replica: f.replica()?,
            result: f.result(|f| Ok((f.seq()?, f.list(4, |f| f.u32().map(ExtentIndex))?)))?,
        }),
        kind::FETCH => Message::Fetch(get_fetch(f)?),
        kind::FETCH_REPLY | kind::FETCH_REPLY_WITH_MARKS => Message::FetchReply(get_fetch_reply(f, data)?),
        kind::BLOCK_STATUS => Message::BlockStatus(get_block_status(f)?),
        kind::BLOCK_STATUS_REPLY => Message::BlockStatusReply(BlockStatusReply {
            id: f.u64()?,
            replica: f.replica()?,
            result: f.result(get_block_runs)?,
        }),
        kind::READ_SNAPSHOT => Message::ReadSnapshot(ReadSnapshot::get(f)?),
        kind::READ_SNAPSHOT_REPLY => Message::ReadSnapshotReply(get_read_reply(f, data)?),
        kind::CHANGES => Message::Changes(Changes::get(f)?),
        kind::CHANGES_REPLY => Message::ChangesReply(ChangesReply::get(f)?),
        kind::COMPARE => Message::Compare(Compare::get(f)?),
        kind::COMPARE_REPLY => Message::CompareReply(CompareReply::get(f)?),
        kind::DISTRUST => Message::Distrust(Distrust::get(f)?),
        other => return Err(FrameError::Kind(other)),
    })
}

fn get_hello(f: &mut Fields) -> Result<Hello, FrameError> {
    let cluster = ClusterId(f.id16()?);
    let node = NodeId(f.u64()?);
    let speaker = match f.u8()? {
        1 => Speaker::Gateway(InstanceId(f.id16()?)),
        2 => Speaker::Peer(NodeId(f.u64()?)),
        3 => Speaker::Reader,
        _ => return Err(FrameError::Value("speaker")),
    };
    Ok(Hello { cluster, speaker, node })
}

fn get_open(f: &mut Fields) -> Result<Open, FrameError> {
    Ok(Open {
        replica: f.replica()?,
        segment: SegmentId { volume: VolumeId(f.u64()?), index: f.u32()? },
        epoch: f.epoch()?,
        generation: Generation(f.u64()?),
        instance: InstanceId(f.id16()?),
        void: if f.flag()? { Some(f.holder()?) } else { None },
    })
}

fn get_write(f: &mut Fields, data: Bytes) -> Result<Write, FrameError> {
    let write = Write {
        replica: f.replica()?,
        epoch: f.epoch()?,
        seq: f.seq()?,
        offset: f.u64()?,
        checksums: f.list(4, Fields::u32)?,
        data,
        prefers_journal: false,
        marks: Marks::NONE,
    };
    check_blocks(write.offset, write.data.len() as u64)?;
    if write.data.is_empty() || write.checksums.len() as u64 * BLOCK_BYTES != write.data.len() as u64 {
        return Err(FrameError::Value("number of checksums"));
    }
    Ok(write)
}

fn get_write_with_marks(f: &mut Fields, data: Bytes) -> Result<Write, FrameError> {
    let write = get_write(f, data)?;
    let lost = f.u16()?;
    let others = match f.u8()? {
        0 => Others::Kept,
        1 => Others::Zeroed,
        2 => Others::Inherited,
        _ => return Err(FrameError::Value("marks")),
    };
    let is_one_extent = write.offset % EXTENT_BYTES + write.data.len() as u64 <= EXTENT_BYTES;
    if !is_one_extent || lost.checked_ilog2().is_some_and(|last| last as usize >= write.checksums.len()) {
        return Err(FrameError::Value("marks"));
    }
    Ok(Write { marks: Marks { lost, others }, ..write })
}

fn get_zero(f: &mut Fields) -> Result<Zero, FrameError> {
    let zero =
        Zero { replica: f.replica()?, epoch: f.epoch()?, seq: f.seq()?, offset: f.u64()?, length: f.u64()? };
    check_blocks(zero.offset, zero.length)?;
    if zero.length == 0 {
        return Err(FrameError::Value("length"));
    }
    Ok(zero)
}

fn get_erase(f: &mut Fields) -> Result<Zero, FrameError> {
    let erase = get_zero(f)?;
    let is_whole = erase.offset.is_multiple_of(EXTENT_BYTES) && erase.length.is_multiple_of(EXTENT_BYTES);
    if !is_whole || erase.length > ERASE_BYTES_MAX {
        return Err(FrameError::Value("range"));
    }
    Ok(erase)
}

fn get_write_zeros(f: &mut Fields) -> Result<WriteZeros, FrameError> {
    let zeros = WriteZeros {
        replica: f.replica()?,
        epoch: f.epoch()?,
        seq: f.seq()?,
        offset: f.u64()?,
        length: f.u64()?,
    };
    check_blocks(zeros.offset, zeros.length)?;
    if zeros.length == 0 || zeros.length > WRITE_BYTES_MAX {
        return Err(FrameError::Value("length"));
    }
    Ok(zeros)
}

fn get_read(f: &mut Fields) -> Result<Read, FrameError> {
    let read = Read {
        id: f.u64()?,
        replica: f.replica()?,
        epoch: f.epoch()?,
        after: f.seq()?,
        offset: f.u64()?,
        length: f.u32()?,
    };
    check_blocks(read.offset, u64::from(read.length))?;
    if read.length == 0 || u64::from(read.length) > READ_BYTES_MAX {
        return Err(FrameError::Value("length"));
    }
    Ok(read)
}

/// Checks that a range covers whole blocks and its end does not overflow. Only the storage node knows whether it is
/// within the segment.
pub(crate) fn check_blocks(offset: u64, length: u64) -> Result<(), FrameError> {
    if !offset.is_multiple_of(BLOCK_BYTES) || !length.is_multiple_of(BLOCK_BYTES) {
        Err(FrameError::Value("alignment"))
    } else if offset.checked_add(length).is_none() {
        Err(FrameError::Value("offset"))
    } else {
        Ok(())
    }
}

fn get_read_reply(f: &mut Fields, data: Bytes) -> Result<ReadReply, FrameError> {
    let (id, replica) = (f.u64()?, f.replica()?);
    let result = match f.u8()? {
        0 => ReadResult::Data { checksums: f.list(4, Fields::u32)?, data },
        _ if !data.is_empty() => return Err(FrameError::Value("amount of data")),
        1 => ReadResult::Refused(f.refusal()?),
        2 => ReadResult::Mismatch { extent: ExtentIndex(f.u32()?), version: f.known_version()? },
        _ => return Err(FrameError::Value("outcome")),
    };
    Ok(ReadReply { id, replica, result, times: if f.is_empty() { None } else { f.times()? } })
}

fn get_positions(f: &mut Fields) -> Result<Positions, FrameError> {
    let (credit, used, full) = (f.u64()?, f.u64()?, f.flag()?);
    let mut replicas = f.list(32, |f| {
        let (replica, epoch) = (f.replica()?, f.epoch()?);
        Ok(Position { replica, epoch, accepted: f.seq()?, durable: f.seq()?, times: None })
    })?;
    if !f.is_empty() {
        for position in &mut replicas {
            position.times = f.times()?;
        }
    }
    Ok(Positions { credit, used, full, replicas })
}

fn get_block_status(f: &mut Fields) -> Result<BlockStatus, FrameError> {
    let status = BlockStatus {
        id: f.u64()?,
        replica: f.replica()?,
        epoch: f.epoch()?,
        after: f.seq()?,
        offset: f.u64()?,
        length: f.u64()?,
        since: f.view()?,
        for_write: f.flag()?,
    };
    check_blocks(status.offset, status.length)?;
    if status.length == 0 {
        return Err(FrameError::Value("length"));
    }
    Ok(status)
}

pub(crate) fn get_block_runs(f: &mut Fields) -> Result<Vec<BlockRun>, FrameError> {
    let runs = f.list(5, |f| {
        let blocks = f.u32()?;
        let state = match f.u8()? {
            0 => BlockState::Data,
            1 => BlockState::Zero,
            2 => BlockState::Hole,
            3 => BlockState::Changed,
            4 => BlockState::Unchanged,
            5 => BlockState::InPlace,
            6 => BlockState::Inherited,
            _ => return Err(FrameError::Value("block state")),
        };
        Ok(BlockRun { blocks, state })
    })?;
    if runs.is_empty() || runs.len() > BLOCK_RUNS_MAX || runs.iter().any(|run| run.blocks == 0) {
        return Err(FrameError::Value("number of blocks"));
    }
    Ok(runs)
}

fn get_held(f: &mut Fields) -> Result<Vec<(ReplicaId, Epoch)>, FrameError> {
    f.list(16, |f| Ok((f.replica()?, f.epoch()?)))
}

fn get_resync(f: &mut Fields) -> Result<Resync, FrameError> {
    Ok(Resync {
        replica: f.replica()?,
        epoch: f.epoch()?,
        mode: if f.flag()? { ResyncMode::Round } else { ResyncMode::Join },
        common: f.point()?,
        history: f.history()?,
        join_at: f.seq()?,
        source_mixed: f.flag()?,
        source: f.source()?,
        accepts_loss: !f.is_empty() && f.flag()?,
    })
}

/// Storage nodes are upgraded before gateways, so a fault that only a later version knows must not end the session.
fn get_disk_fault(f: &mut Fields) -> Result<Option<DiskFault>, FrameError> {
    Ok(match f.u8()? {
        1 => Some(DiskFault::ReadsHang),
        2 => Some(DiskFault::WritesHang),
        3 => Some(DiskFault::ReadsFail),
        _ => None,
    })
}

fn get_resync_report(f: &mut Fields) -> Result<ResyncReport, FrameError> {
    Ok(ResyncReport {
        replica: f.replica()?,
        epoch: f.epoch()?,
        done_bytes: f.u64()?,
        total_bytes: f.u64()?,
        state: match f.u8()? {
            0 => ResyncState::Running,
            1 => ResyncState::Complete,
            2 => ResyncState::RoundDone,
            3 => ResyncState::Failed(f.refusal()?),
            _ => return Err(FrameError::Value("resync state")),
        },
    })
}

fn get_pull_header(f: &mut Fields) -> Result<PullHeader, FrameError> {
    Ok(PullHeader {
        replica: f.replica()?,
        epoch: f.epoch()?,
        last_epoch: f.epoch()?,
        allow_mixed: f.flag()?,
        after: f.seq()?,
    })
}

fn get_list(f: &mut Fields) -> Result<List, FrameError> {
    Ok(List {
        header: get_pull_header(f)?,
        since: f.seq()?,
        from: ExtentIndex(f.u32()?),
        max: f.u32()?,
        view: f.view()?,
    })
}

fn get_fetch(f: &mut Fields) -> Result<Fetch, FrameError> {
    let fetch = Fetch { header: get_pull_header(f)?, extent: ExtentIndex(f.u32()?), view: f.view()? };
    // A peer that lacks this flag would not understand lost blocks in the answer.
    if f.flag()? { Ok(fetch) } else { Err(FrameError::Value("flag")) }
}

fn get_fetch_reply(f: &mut Fields, data: Bytes) -> Result<FetchReply, FrameError> {
    let replica = f.replica()?;
    let extent = ExtentIndex(f.u32()?);
    let result = f.result(|f| {
        let (position, version, zero_mask) = (f.seq()?, f.seq()?, f.u16()?);
        let mut checksums = [0; 16];
        for sum in &mut checksums {
            *sum = f.u32()?;
        }
        let loss =
            if f.is_empty() { Loss::NONE } else { Loss { blocks: f.u16()?, is_version_unknown: f.flag()? } };
        if !loss.fits(zero_mask) {
            return Err(FrameError::Value("loss"));
        }
        if data.len() as u64 != u64::from((zero_mask | loss.blocks).count_zeros()) * BLOCK_BYTES {
            return Err(FrameError::Value("amount of data"));
        }
        Ok(FetchedExtent { position, version, zero_mask, checksums, loss, data })
    })?;
    Ok(FetchReply { replica, extent, result })
}
