//! The messages between a gateway and a storage node, and between storage nodes during resync.
//!
//! Rules (W1, R0, A3 …) are explained in `docs/internals/replication.md`.

use crate::ZERO_BLOCK_CHECKSUM;
use crate::compare::{Compare, CompareReply, Distrust};
use crate::reader::{Changes, ChangesReply, ReadSnapshot};
use bytes::Bytes;
use quoin_types::block::{BlockRun, is_zeros};
use quoin_types::extent::{ExtentInfo, Loss, Marks};
#[cfg(doc)]
use quoin_types::limits::WRITE_BYTES_MAX;
use quoin_types::{
    BLOCK_BYTES, BootId, ClusterId, DiskId, Epoch, ExtentIndex, Generation, InstanceId, NodeId, ReplicaId,
    SegmentId, Seq, SessionId, SnapshotId, Version,
};
use std::time::Duration;

/// One frame.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs)] // each variant has the message of its name
pub enum Message {
    Hello(Hello),
    HelloReply(HelloReply),
    Open(Open),
    OpenReply(OpenReply),
    StartEpoch(StartEpoch),
    StartEpochReply(StartEpochReply),
    Settle(Settle),
    Write(Write),
    Zero(Zero),
    WriteZeros(WriteZeros),
    /// Zeroes whole extents, at most [`quoin_types::limits::ERASE_BYTES_MAX`]. Unlike [`Message::Zero`], it gives each a
    /// new version, even one without data (rule S3).
    Erase(Zero),
    Snapshot(Snapshot),
    /// Somebody waits for the writes to these replicas to become durable, so the node should sync now instead of gathering
    /// more. Without names, it is about all of them. Only a hint: the node soon syncs anyway.
    Sync(Vec<ReplicaId>),
    Positions(Positions),
    Refused(Refused),
    Read(Read),
    ReadReply(ReadReply),
    Heartbeat(Heartbeat),
    HeartbeatReply(HeartbeatReply),
    Release(Release),
    Resync(Resync),
    ResyncReport(ResyncReport),
    Repair(Repair),
    Damaged(Damaged),
    ListSnapshots(PullHeader),
    SnapshotList(SnapshotList),
    List(List),
    ListReply(ListReply),
    Fetch(Fetch),
    FetchReply(FetchReply),
    BlockStatus(BlockStatus),
    BlockStatusReply(BlockStatusReply),
    ReadSnapshot(ReadSnapshot),
    ReadSnapshotReply(ReadReply),
    Changes(Changes),
    ChangesReply(ChangesReply),
    Compare(Compare),
    CompareReply(CompareReply),
    Distrust(Distrust),
    /// A manager's signed permission for what follows, which this crate does not look into (rule G1).
    Grant(Bytes),
}

impl Message {
    /// The snapshot that it reads or asks about, if it needs no attachment (rule N7).
    pub fn snapshot_read(&self) -> Option<SnapshotId> {
        match self {
            Self::ReadSnapshot(read) => Some(read.snapshot),
            Self::Changes(asked) => asked.of.snapshot(),
            _ => None,
        }
    }

    /// The answer that refuses such a message. Its reader then asks the managers again.
    pub fn refusal_to_reader(&self) -> Option<Self> {
        match *self {
            Self::ReadSnapshot(ReadSnapshot { id, replica, .. }) => {
                Some(Self::ReadSnapshotReply(ReadReply {
                    id,
                    replica,
                    result: ReadResult::Refused(Refusal::WrongState),
                    times: None,
                }))
            }
            Self::Changes(Changes { id, replica, of, .. }) => Some(Self::ChangesReply(ChangesReply {
                id,
                replica,
                snapshot: Some(of.snapshot()?),
                result: Err(Refusal::WrongState),
            })),
            _ => None,
        }
    }
}

/// The side that opened a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Speaker {
    /// A gateway, with the instance id of its process.
    Gateway(InstanceId),
    /// Another storage node, pulling extents.
    Peer(NodeId),
    /// A program that only reads snapshots (rule N7).
    Reader,
}

/// The first frame from the side that connects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Hello {
    /// The sender's cluster. A node of another cluster refuses it.
    pub cluster: ClusterId,
    /// Who connects.
    pub speaker: Speaker,
    /// The storage node that the sender wants to reach. Any other node refuses.
    pub node: NodeId,
}

/// The storage node's first frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HelloReply {
    /// The node that answers.
    pub node: NodeId,
    /// Its disk.
    pub disk: DiskId,
    /// The session's id; every position belongs to one session (rule W3).
    pub session: SessionId,
    /// The boot of the kernel that the node runs on.
    pub boot: BootId,
}

/// A point in a segment's history: a seq within an epoch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Point {
    /// The epoch.
    pub epoch: Epoch,
    /// The last seq in it.
    pub seq: Seq,
}

/// Where an epoch began in a segment.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct EpochStart {
    /// The epoch.
    pub epoch: Epoch,
    /// The seq of its first write.
    pub first: Seq,
}

/// The holder of a read lease.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct LeaseHolder {
    /// The process.
    pub instance: InstanceId,
    /// The epoch that it held the lease under.
    pub epoch: Epoch,
}

/// Asks a replica to promise an epoch (attach, step 2), or to continue under it in a new session.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Open {
    /// The replica.
    pub replica: ReplicaId,
    /// The segment that the replica should hold.
    pub segment: SegmentId,
    /// The epoch to promise.
    pub epoch: Epoch,
    /// The segment's configuration.
    pub generation: Generation,
    /// The process that the epoch belongs to (rule W4).
    pub instance: InstanceId,
    /// A lease that is void, because its holder is proven gone or has released it (rule R2).
    pub void: Option<LeaseHolder>,
}

/// Answer to [`Open`], sent when everything in it is durable.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OpenReply {
    /// The replica.
    pub replica: ReplicaId,
    /// The requested epoch.
    pub epoch: Epoch,
    /// Its state, or why it refuses.
    pub result: Result<ReplicaReport, Refusal>,
}

/// The state of a replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplicaReport {
    /// The epochs in its state, ascending; the last is the one that was last started on it. Empty for a new replica.
    pub history: Vec<EpochStart>,
    /// The last seq in its state; for a mixed replica, the seq of the common point (rule A3).
    pub last: Seq,
    /// How long leases that it granted to others may still run after this answer was sent (rule R2).
    pub lease_remainder: Duration,
    /// Whether it is in the middle of a resync (rule A3).
    pub mixed: bool,
    /// Whether it may have lost accepted writes to a loss of power (rule A2).
    pub shaken: bool,
    /// A version that none of its extents exceeds (rule A6).
    pub version_bound: Version,
    /// Who could not supply its resync (rule L2).
    pub damaged_sources: Option<DamagedSources>,
}

/// The replicas from which a pull has failed because they have damage.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DamagedSources {
    /// Their ids.
    pub replicas: Vec<ReplicaId>,
    /// The time since the first of those failures.
    pub tried_for: Duration,
}

/// Why a replica refuses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Refusal {
    /// It has promised a higher epoch.
    HigherEpoch(Epoch),
    /// The epoch belongs to another process (rule W4).
    OtherInstance,
    /// It knows a higher generation.
    HigherGeneration(Generation),
    /// It does not hold this replica (rule C2).
    UnknownReplica,
    /// It holds this replica for another segment.
    OtherSegment,
    /// The session is no longer the one that opened the replica.
    StaleSession,
    /// The seq does not follow the replica's last one, which is given.
    Gap(Seq),
    /// It is not in the state that the request requires.
    WrongState,
    /// It is incomplete, or behind the requested position (rules R0, S2).
    Behind,
    /// Its disk is full.
    NoSpace,
    /// Its disk failed, or the requested data is damaged.
    Disk,
    /// The data that it should pull is damaged on the peer's disk.
    PeerDamaged,
    /// It lacks a snapshot: the one to read from, or one that it must have before it joins (rule N5).
    LacksSnapshot,
}

/// Makes an epoch part of the history of a replica that is in the authority's state (attach, step 5).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StartEpoch {
    /// The replica.
    pub replica: ReplicaId,
    /// The epoch. It begins with the last entry of `history`.
    pub epoch: Epoch,
    /// The whole new history: the authority's, and this epoch.
    pub history: Vec<EpochStart>,
    /// The state that the replica must be in.
    pub expect: Point,
    /// Whether the replica may be mixed, because the authority was.
    pub allow_mixed: bool,
    /// How many of the epoch's first seqs count as used, because extents may have them as versions (rule A6).
    pub skips: u64,
}

/// Answer to [`StartEpoch`], sent when the start is durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StartEpochReply {
    /// The replica.
    pub replica: ReplicaId,
    /// The epoch.
    pub epoch: Epoch,
    /// Whether the epoch was started.
    pub result: Result<(), Refusal>,
}

/// Tells a shaken replica that its gateway has sent it everything up to `seq` again (rule A2).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Settle {
    /// The replica.
    pub replica: ReplicaId,
    /// The epoch.
    pub epoch: Epoch,
    /// The position at which it is no longer shaken.
    pub seq: Seq,
}

/// A write. Its data is whole blocks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Write {
    /// The replica.
    pub replica: ReplicaId,
    /// The gateway's epoch.
    pub epoch: Epoch,
    /// Its number, one above the write before it.
    pub seq: Seq,
    /// Where in the segment, in bytes; a multiple of 4,096.
    pub offset: u64,
    /// One per block.
    pub checksums: Vec<u32>,
    /// The blocks.
    pub data: Bytes,
    /// A hint that it belongs to a commit and not to a stream, so even whole extents should go through the journal.
    pub prefers_journal: bool,
    /// What it records besides the data.
    pub marks: Marks,
}

impl Write {
    /// The offset and length of what it changes.
    pub fn changed(&self) -> (u64, u64) {
        self.marks.changed(self.offset, self.data.len() as u64)
    }

    /// The same write without its data, if all data is zeros.
    pub fn without_zeros(&self) -> Option<WriteZeros> {
        // For other data, the checksums nearly always decide it.
        let may_be = self.marks == Marks::NONE
            && self.checksums.iter().all(|checksum| *checksum == ZERO_BLOCK_CHECKSUM);
        (may_be && is_zeros(&self.data)).then(|| WriteZeros {
            replica: self.replica,
            epoch: self.epoch,
            seq: self.seq,
            offset: self.offset,
            length: self.data.len() as u64,
        })
    }
}

/// A [`Write`] whose data is zeros and is not sent. Unlike after a [`Zero`], the blocks take space.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WriteZeros {
    /// The replica.
    pub replica: ReplicaId,
    /// The gateway's epoch.
    pub epoch: Epoch,
    /// Its number in the stream of writes.
    pub seq: Seq,
    /// Where in the segment, in bytes; a multiple of 4,096.
    pub offset: u64,
    /// The length in bytes; a multiple of 4,096, at most [`WRITE_BYTES_MAX`].
    pub length: u64,
}

impl From<WriteZeros> for Write {
    fn from(zeros: WriteZeros) -> Self {
        Self {
            replica: zeros.replica,
            epoch: zeros.epoch,
            seq: zeros.seq,
            offset: zeros.offset,
            checksums: vec![ZERO_BLOCK_CHECKSUM; (zeros.length / BLOCK_BYTES) as usize],
            data: crate::zeros(zeros.length),
            prefers_journal: false,
            marks: Marks::NONE,
        }
    }
}

/// A trim or write-zeroes of whole blocks: they read as zeros, and whole extents are freed (rule S3).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Zero {
    /// The replica.
    pub replica: ReplicaId,
    /// The gateway's epoch.
    pub epoch: Epoch,
    /// Its number in the stream of writes.
    pub seq: Seq,
    /// Where in the segment, in bytes; a multiple of 4,096.
    pub offset: u64,
    /// The length in bytes; a multiple of 4,096.
    pub length: u64,
}

/// A snapshot, in the stream of writes: the replica keeps its state at this seq (rule N1).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Snapshot {
    /// The replica.
    pub replica: ReplicaId,
    /// The gateway's epoch.
    pub epoch: Epoch,
    /// Its number in the stream of writes.
    pub seq: Seq,
    /// Which snapshot of the volume.
    pub snapshot: SnapshotId,
}

/// The positions of replicas. They are cumulative.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Positions {
    /// How many extents this session may touch with writes, counted from its start (rule W5).
    pub credit: u64,
    /// How many extents the writes that arrived in this session have touched.
    pub used: u64,
    /// Whether the disk is full. If not, answers that are on their way may bring more credit.
    pub full: bool,
    /// The replicas whose positions changed.
    pub replicas: Vec<Position>,
}

/// The position of one replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Position {
    /// The replica.
    pub replica: ReplicaId,
    /// Its epoch.
    pub epoch: Epoch,
    /// All writes up to here survive a crash of the storage node's process.
    pub accepted: Seq,
    /// All writes up to here survive a loss of power.
    pub durable: Seq,
    /// How long the oldest write took on the node that this makes durable, or else accepted.
    pub times: Option<NodeTimes>,
}

/// What a storage node has spent on a request since it arrived, in microseconds. Only measurements depend on it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct NodeTimes {
    /// Waiting because the disk does not keep up.
    pub held_back_us: u32,
    /// Reading, and writing whole extents.
    pub disk_us: u32,
    /// Writing to the journal.
    pub journal_us: u32,
    /// Waiting for a sync.
    pub sync_us: u32,
}

/// A write, zero, snapshot or settle was refused. Nothing after it in that replica's stream is taken either.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Refused {
    /// The replica.
    pub replica: ReplicaId,
    /// The epoch of the refused message.
    pub epoch: Epoch,
    /// The seq of the refused message.
    pub seq: Seq,
    /// The reason.
    pub reason: Refusal,
}

/// Reads whole blocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Read {
    /// Chosen by the sender; returned with the answer.
    pub id: u64,
    /// The replica.
    pub replica: ReplicaId,
    /// The gateway's epoch.
    pub epoch: Epoch,
    /// The replica must have everything up to here (rule R0).
    pub after: Seq,
    /// Where in the segment, in bytes; a multiple of 4,096.
    pub offset: u64,
    /// The length in bytes; a multiple of 4,096.
    pub length: u32,
}

/// Answer to [`Read`] or [`ReadSnapshot`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReadReply {
    /// The id from the request.
    pub id: u64,
    /// The replica.
    pub replica: ReplicaId,
    /// The outcome.
    pub result: ReadResult,
    /// How long it took on the node. Reads of snapshots are not measured.
    pub times: Option<NodeTimes>,
}

/// The outcome of a read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReadResult {
    /// The blocks, with their stored checksums.
    Data {
        /// One per block.
        checksums: Vec<u32>,
        /// The blocks.
        data: Bytes,
    },
    /// The replica refused the read.
    Refused(Refusal),
    /// A block is damaged on the disk, or the map entry that locates it (rule R3).
    Mismatch {
        /// The extent with the damage.
        extent: ExtentIndex,
        /// The extent's version on this replica; `None` if its map entry is damaged and the version unknown.
        version: Option<Version>,
    },
}

/// Asks for the state of blocks, without their data. The same rules apply as for [`Read`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BlockStatus {
    /// Chosen by the sender; returned with the answer.
    pub id: u64,
    /// The replica.
    pub replica: ReplicaId,
    /// The gateway's epoch.
    pub epoch: Epoch,
    /// The replica must have everything up to here (rule R0).
    pub after: Seq,
    /// Where in the segment, in bytes; a multiple of 4,096.
    pub offset: u64,
    /// The length in bytes; a multiple of 4,096.
    pub length: u64,
    /// Asks what has changed since this snapshot. `None`: asks what is allocated.
    pub since: Option<SnapshotId>,
    /// Asks instead which extents already have their place, where a write takes no more space (rule W5). They are
    /// reported as [`BlockState::InPlace`]; a write to any other may take space.
    ///
    /// [`BlockState::InPlace`]: quoin_types::block::BlockState::InPlace
    pub for_write: bool,
}

/// Answer to [`BlockStatus`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BlockStatusReply {
    /// The id from the request.
    pub id: u64,
    /// The replica.
    pub replica: ReplicaId,
    /// The state of the blocks from the offset on: 1 to [`quoin_types::limits::BLOCK_RUNS_MAX`] runs, which may cover
    /// less than the requested range but never more.
    pub result: Result<Vec<BlockRun>, Refusal>,
}

/// Requests read leases, and shows that the gateway is alive.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Heartbeat {
    /// The sender's clock when it sent this; returned unchanged.
    pub stamp: u64,
    /// The process.
    pub instance: InstanceId,
    /// The replicas, each with the epoch under which the gateway holds it.
    pub replicas: Vec<(ReplicaId, Epoch)>,
}

/// Answer to [`Heartbeat`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HeartbeatReply {
    /// The stamp from the heartbeat.
    pub stamp: u64,
    /// The replicas that granted the lease, with the epoch.
    pub granted: Vec<(ReplicaId, Epoch)>,
    /// What is wrong with the node's disk, if anything.
    pub disk_fault: Option<DiskFault>,
}

/// Why the replicas on a disk are of no use, although their node answers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskFault {
    /// A read has had no answer for a long time.
    ReadsHang,
    /// A write or sync has had no answer for a long time.
    WritesHang,
    /// Reads fail, and not only in a few places.
    ReadsFail,
}

impl std::fmt::Display for DiskFault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            DiskFault::ReadsHang => "its disk hangs on reads",
            DiskFault::WritesHang => "its disk hangs on writes",
            DiskFault::ReadsFail => "its disk fails on reads",
        })
    }
}

/// Gives a lease back (rule R2). The gateway answers no more reads under it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Release {
    /// The replica.
    pub replica: ReplicaId,
    /// The holder of the lease.
    pub holder: LeaseHolder,
}

/// The replica to pull from.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Source {
    /// The storage node.
    pub node: NodeId,
    /// Its address.
    pub address: String,
    /// Its replica of the segment.
    pub replica: ReplicaId,
}

/// How a resync relates to the live stream, and so how it ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ResyncMode {
    /// The replica also gets the live stream. It is complete once its own position has reached the highest one that the
    /// peer stated (rule S2).
    Join,
    /// The replica gets no live stream. It ends with `pulled through`, and is not complete (rule S4).
    Round,
}

/// Orders a replica to pull what it lacks from a peer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Resync {
    /// The replica that is behind.
    pub replica: ReplicaId,
    /// The gateway's epoch.
    pub epoch: Epoch,
    /// How it ends.
    pub mode: ResyncMode,
    /// The last point that both replicas share; everything after it is pulled (rule A3).
    pub common: Point,
    /// The source's history. It replaces the replica's own when the resync is complete.
    pub history: Vec<EpochStart>,
    /// The seq of the first live write that will be sent. The source must have everything below it (rule S1).
    pub join_at: Seq,
    /// Whether the source itself is mixed, as an authority may be. The replica then stays mixed, too.
    pub source_mixed: bool,
    /// Where to pull from.
    pub source: Source,
    /// Whether blocks that the source cannot supply are recorded as lost, instead of ending the resync (rule L2).
    pub accepts_loss: bool,
}

/// The progress of a resync.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ResyncReport {
    /// The replica.
    pub replica: ReplicaId,
    /// The epoch of the order.
    pub epoch: Epoch,
    /// Bytes pulled, including what the replica still has from earlier pulls of the same resync.
    pub done_bytes: u64,
    /// Bytes to pull, as known so far.
    pub total_bytes: u64,
    /// Whether it is still running.
    pub state: ResyncState,
}

/// The state of a resync.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ResyncState {
    /// Still running.
    Running,
    /// Complete and durable: from now on the replica counts (rule S2).
    Complete,
    /// A round has ended; `pulled through` is durable (rule S4).
    RoundDone,
    /// It failed; the replica stays mixed.
    Failed(Refusal),
}

/// Reports a damaged extent to the gateway, so that it orders a [`Repair`]. Repeated until the extent is repaired.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Damaged {
    /// The replica with the damage.
    pub replica: ReplicaId,
    /// The gateway's epoch.
    pub epoch: Epoch,
    /// The extent.
    pub extent: ExtentIndex,
    /// The damaged version; `None` if the map entry is damaged and the version unknown.
    pub version: Option<Version>,
    /// Replicas that were already asked and have no good copy either.
    pub tried: Vec<ReplicaId>,
    /// The snapshot that keeps the extent; `None`: the present state.
    pub snapshot: Option<SnapshotId>,
}

/// Orders a replica to fetch one damaged extent from a peer (rule R3). Applies only while the extent has the given
/// version.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Repair {
    /// The replica with the damage.
    pub replica: ReplicaId,
    /// The gateway's epoch.
    pub epoch: Epoch,
    /// The extent.
    pub extent: ExtentIndex,
    /// The damaged version; `None` if the map entry is damaged and the version unknown.
    pub version: Option<Version>,
    /// The replica with a good copy.
    pub source: Source,
    /// The snapshot that [`Damaged`] has named.
    pub snapshot: Option<SnapshotId>,
}

/// A snapshot that a replica has.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct SnapshotPoint {
    /// Its id.
    pub id: SnapshotId,
    /// The seq of its record. It contains the writes up to there.
    pub seq: Seq,
}

/// The start of every request to a peer: which replica to pull from, and the state that it must be in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PullHeader {
    /// The peer's replica.
    pub replica: ReplicaId,
    /// The epoch that both have promised.
    pub epoch: Epoch,
    /// The last epoch that must be in the peer's history.
    pub last_epoch: Epoch,
    /// Whether the peer may itself be mixed.
    pub allow_mixed: bool,
    /// The peer must have everything up to here.
    pub after: Seq,
}

/// Answer to [`Message::ListSnapshots`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SnapshotList {
    /// The peer's replica.
    pub replica: ReplicaId,
    /// The peer's position when it answered, and its snapshots up to there: at most
    /// [`quoin_types::limits::LAYERS_MAX`], with rising seqs.
    pub result: Result<(Seq, Vec<SnapshotPoint>), Refusal>,
}

/// Asks a peer which extents changed (rule S1).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct List {
    /// The peer's replica, and its expected state.
    pub header: PullHeader,
    /// List only extents with a version above this.
    pub since: Version,
    /// The first extent to look at.
    pub from: ExtentIndex,
    /// The most to list.
    pub max: u32,
    /// The snapshot to look at; `None`: the present state.
    pub view: Option<SnapshotId>,
}

/// Answer to [`List`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListReply {
    /// The peer's replica.
    pub replica: ReplicaId,
    /// The peer's position when it made the list, and the extents in ascending order.
    pub result: Result<(Seq, Vec<ExtentIndex>), Refusal>,
}

/// Asks a peer for one whole extent (rule S1).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fetch {
    /// The peer's replica, and its expected state.
    pub header: PullHeader,
    /// The extent.
    pub extent: ExtentIndex,
    /// The snapshot to read from; `None`: the present state.
    pub view: Option<SnapshotId>,
}

/// Answer to [`Fetch`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetchReply {
    /// The peer's replica.
    pub replica: ReplicaId,
    /// The requested extent.
    pub extent: ExtentIndex,
    /// The extent, or the reason for a refusal.
    pub result: Result<FetchedExtent, Refusal>,
}

/// One extent as it is on a peer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetchedExtent {
    /// The peer's position when it read the extent.
    pub position: Seq,
    /// The extent's version; zero for one that was never written.
    pub version: Version,
    /// One bit per block. Blocks whose bit is set read as zeros, and have no data here.
    pub zero_mask: u16,
    /// One per block of the extent.
    pub checksums: [u32; 16],
    /// What the peer cannot supply.
    pub loss: Loss,
    /// The blocks that are neither zero nor lost, in order.
    pub data: Bytes,
}

impl FetchedExtent {
    /// Everything but the data.
    pub fn info(&self) -> ExtentInfo {
        let Self { version, zero_mask, checksums, loss, .. } = *self;
        ExtentInfo { version, zero_mask, checksums, loss }
    }
}
