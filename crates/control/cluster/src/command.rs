//! The commands of the state machine, and their outcomes.

use crate::amendment::Amendment;
use crate::health::{ClusterTime, HealthChange};
use crate::labels::{Labels, Placement};
use crate::managers::Format;
use crate::node::Mode;
use crate::segment::Reason;
use quoin_types::{
    ClusterId, DirectoryId, DiskId, Durability, Epoch, GatewayId, Generation, HistoryId, InstanceId, NodeId,
    ReplicaId, SnapshotId, VolumeId,
};
use std::collections::{BTreeMap, BTreeSet};

/// The random id of a request. If it is proposed twice, it is carried out once.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct RequestId(pub [u8; 16]);

/// One entry of the log.
#[derive(Clone, PartialEq, Debug)]
pub struct Proposal {
    /// The id of the request.
    pub request: RequestId,
    /// The proposer's wall clock, in milliseconds since 1970, for [`crate::events`]; 0 if unknown.
    pub unix_ms: u64,
    /// The command to carry out.
    pub command: Command,
}

/// A node that may get replicas. The proposing leader lists them, because the state machine does not know which nodes
/// were heard from and how much space they have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Candidate {
    /// The node.
    pub node: NodeId,
    /// Its free space.
    pub free_bytes: u64,
    /// How many replicas it can hold in all; `None` if that is unknown, and before format 6.
    pub replicas_max: Option<u32>,
}

/// A segment as the proposer saw it. The command is refused if the configuration has changed since.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SegmentAt {
    /// Its index in the volume, from 0.
    pub index: u32,
    /// The generation of its configuration.
    pub generation: Generation,
}

/// A change of a segment's voters.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SegmentChange {
    /// The segment.
    pub at: SegmentAt,
    /// Nodes that get a new replica.
    pub add: Vec<NodeId>,
    /// Voters that leave.
    pub remove: Vec<ReplicaId>,
    /// Why the new replicas are made.
    pub reason: Reason,
}

/// A change of the state.
#[derive(Clone, PartialEq, Debug)]
pub enum Command {
    /// Gives the cluster its id, once.
    InitCluster {
        /// A random id.
        cluster_id: ClusterId,
        /// The first managers: raft id and address.
        managers: BTreeMap<u64, String>,
    },
    /// Switches to format 5, which every member knows by now. From here on the log may use it.
    Upgrade {
        /// A random id.
        history: HistoryId,
        /// Each member's directory. Refused if the members are others by now.
        directories: BTreeMap<u64, DirectoryId>,
    },
    /// Switches from format 5 or later to a newer one, which every member knows by now.
    RaiseFormat {
        /// The new format.
        format: Format,
        /// The members that were asked. Refused if the members are others by now.
        members: BTreeSet<u64>,
    },
    /// Records an event that only the leader can see, unless it repeats the last one about its subject. From format 6 on.
    Note {
        /// What happened, in a word for programs.
        kind: String,
        /// The name of the storage node or volume that it happened to.
        subject: String,
        /// What happened, in a sentence.
        text: String,
    },
    /// Changes a manager's address.
    RelocateManager {
        /// The member.
        id: u64,
        /// `host:port`.
        address: String,
    },
    /// Registers a storage node that has started.
    RegisterNode(RegisterNode),
    /// Forgets a storage node that is gone for good, and the replicas it was to drop. Only allowed if
    /// [`may_use`](crate::machine::may_use) says so.
    RemoveNode {
        /// The node.
        node: NodeId,
        /// The disk that the node had when the proposer looked.
        disk: DiskId,
        /// The start that it was at. Refused if the node has started again since.
        start_count: u64,
    },
    /// Sets whether a storage node gets new replicas, and whether it keeps those that it has. Only allowed if
    /// [`may_use`](crate::machine::may_use) says so.
    SetNodeMode {
        /// The node.
        node: NodeId,
        /// What its operator wants of it.
        mode: Mode,
    },
    /// Changes the labels of a storage node. Only allowed if [`may_use`](crate::machine::may_use) says so.
    LabelNode {
        /// The node.
        node: NodeId,
        /// The labels to set.
        set: Labels,
        /// The keys of the labels to remove.
        remove: Vec<String>,
    },
    /// Announces that storage nodes will be away for a while. Only allowed if [`may_use`](crate::machine::may_use) says
    /// so.
    ExcuseNodes {
        /// The nodes: all those of a machine.
        nodes: Vec<NodeId>,
        /// The leader's cluster time.
        at: ClusterTime,
        /// When their absence begins to count; `at` if they are no longer excused.
        until: ClusterTime,
    },
    /// Records replicas that a storage node has durably created or dropped.
    ReportReplicas {
        /// The node.
        node: NodeId,
        /// Its disk. Replicas that were placed on another disk are not touched.
        disk: DiskId,
        /// Replicas that exist now.
        created: Vec<ReplicaId>,
        /// Replicas that no longer exist.
        dropped: Vec<ReplicaId>,
    },
    /// Creates a volume, placed on the candidates.
    CreateVolume {
        /// Unique among volumes that are not being deleted.
        name: String,
        /// A multiple of 4096.
        size_bytes: u64,
        /// A multiple of 65536.
        segment_bytes: u64,
        /// Copies of each segment.
        replicas: u32,
        /// The fewest copies that the volume may run with, if its owner sets it (rule C3).
        min_replicas: Option<u32>,
        /// When a write is acknowledged.
        durability: Durability,
        /// Where its owner wants its copies. Set only if [`may_use`](crate::machine::may_use) allows it.
        placement: Placement,
        /// Its labels. Only from format 5 on.
        labels: Labels,
        /// Whether it can only be opened under a publication. Only from format 5 on.
        guarded: bool,
        /// Nodes that may get replicas.
        candidates: Vec<Candidate>,
    },
    /// Turns a volume into a tombstone; its name is free at once.
    DeleteVolume {
        /// The volume.
        name: String,
        /// Refused unless this is still the last epoch: the proposer checked the clients of that attachment, not of a
        /// later one. Without it, even a published volume is deleted.
        expected_epoch: Option<Epoch>,
    },
    /// Changes a volume's settings, or who may use it. Only allowed if [`may_use`](crate::machine::may_use) says so.
    AmendVolume {
        /// The volume.
        volume: VolumeId,
        /// The change.
        amendment: Amendment,
    },
    /// Grows a volume.
    ResizeVolume {
        /// The volume.
        name: String,
        /// The new size.
        size_bytes: u64,
        /// Nodes that may get replicas of the new segments.
        candidates: Vec<Candidate>,
    },
    /// Attaches a volume to a gateway under a new epoch, taking it from any other gateway.
    Attach {
        /// The volume's name.
        volume: String,
        /// The gateway.
        gateway: GatewayId,
        /// Its process.
        instance: InstanceId,
        /// Refused unless this is still the last epoch (see [`Command::DeleteVolume`]).
        expected_epoch: Epoch,
    },
    /// Ends an attachment, if it is still the current one.
    Detach {
        /// The volume's name.
        volume: String,
        /// The gateway that detaches.
        gateway: GatewayId,
        /// Its epoch.
        epoch: Epoch,
        /// Whether every replica is complete. If not, a steward has to check (rule C4).
        clean: bool,
    },
    /// Makes a gateway the steward of a volume under a new epoch (rule C4). The volume is detached or has a steward.
    AssignSteward {
        /// The volume.
        volume: VolumeId,
        /// The gateway.
        gateway: GatewayId,
        /// Its process.
        instance: InstanceId,
        /// Refused unless this is still the last epoch.
        expected_epoch: Epoch,
    },
    /// Records that an attachment began without proof that it has every accepted write (rule A2).
    MarkLossy {
        /// The volume.
        volume: VolumeId,
        /// The attachment.
        epoch: Epoch,
    },
    /// Begins to change the voters of segments (rule C1): new replicas are placed and filled as learners.
    BeginChange {
        /// The volume.
        volume: VolumeId,
        /// Refused unless this is still the last epoch.
        epoch: Epoch,
        /// The new number of copies, if it changes. Every segment must end up with that many voters.
        replicas: Option<u32>,
        /// The changes. Either all begin or none.
        segments: Vec<SegmentChange>,
    },
    /// Lets the learners of segments vote jointly with the former voters. The proposer has seen that they are filled.
    EnterJoint {
        /// The volume.
        volume: VolumeId,
        /// The attachment whose gateway reported this. Refused unless it is the present one.
        epoch: Epoch,
        /// The segments.
        segments: Vec<SegmentAt>,
    },
    /// Ends the joint configuration of segments. Their gateway has confirmed that it uses that configuration, and that
    /// everything acknowledged before is durable on a majority of the next voters.
    FinishChange {
        /// The volume.
        volume: VolumeId,
        /// The attachment whose gateway reported this. Refused unless it is the present one.
        epoch: Epoch,
        /// The segments.
        segments: Vec<SegmentAt>,
    },
    /// Gives up changes whose learners are still being filled.
    AbortChange {
        /// The volume.
        volume: VolumeId,
        /// Refused unless this is still the last epoch.
        epoch: Epoch,
        /// The segments.
        segments: Vec<SegmentAt>,
    },
    /// Goes on with one of two voters, at once (rule C3). The proposer has seen that this voter has every acknowledged
    /// write.
    Shrink {
        /// The volume.
        volume: VolumeId,
        /// The attachment whose gateway reported this. Refused unless it is the present one.
        epoch: Epoch,
        /// The segment.
        segment: SegmentAt,
        /// The voter that is given up. Its node is unreachable.
        remove: ReplicaId,
    },
    /// Creates a snapshot, to be taken by the present attachment or the next one.
    BeginSnapshot {
        /// The volume's name.
        volume: String,
        /// Unique within the volume.
        name: String,
    },
    /// Keeps a snapshot: its gateway has reported that it is durable on a majority of every segment.
    CommitSnapshot {
        /// The volume.
        volume: VolumeId,
        /// The snapshot.
        snapshot: SnapshotId,
        /// The attachment that took it. Refused if that has ended.
        epoch: Epoch,
        /// The volume's size when it was taken, if known. Since format 6.
        size_bytes: Option<u64>,
    },
    /// Deletes a snapshot, even while it is being taken.
    DeleteSnapshot {
        /// The volume's name.
        volume: String,
        /// The snapshot's name.
        name: String,
    },
    /// Limits the size of volumes. Only allowed if [`may_use`](crate::machine::may_use) says so.
    SetQuota {
        /// The beginning of their names.
        prefix: String,
        /// The most that they may have together; `None` for any size.
        bytes: Option<u64>,
    },
    /// Limits what all copies may take together. Only allowed if [`may_use`](crate::machine::may_use) says so.
    SetOvercommit {
        /// In percent of the size of all disks; `None` for any amount.
        percent: Option<u32>,
    },
    /// Records which storage nodes are unreachable or online again. One command covers all nodes that a leader finds at
    /// once, such as those behind a failed switch.
    ChangeHealth {
        /// The leader's cluster time.
        at: ClusterTime,
        /// What the leader has concluded. Empty if only the time is to be recorded.
        changes: Vec<HealthChange>,
    },
}

/// What a storage node says about itself when it registers.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RegisterNode {
    /// The cluster that its disk belongs to.
    pub cluster_id: ClusterId,
    /// Chosen by its operator.
    pub name: String,
    /// Its disk.
    pub disk: DiskId,
    /// How often that disk has been started, including this start.
    pub start_count: u64,
    /// This process, if the node names it.
    pub instance: Option<InstanceId>,
    /// `host:port` of the data plane.
    pub data_address: String,
    /// `host:port` of health and metrics.
    pub admin_address: String,
    /// The failure domain.
    pub zone: String,
    /// The disk's size.
    pub capacity_bytes: u64,
    /// The software's version.
    pub version: String,
    /// The machine that the node runs on, if it names one. Set only if [`may_use`](crate::machine::may_use) allows it.
    pub machine: String,
}

/// The attachment that a new one replaced. Its lease need not be waited for if its process is proven gone (rule R2).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Previous {
    /// Its epoch.
    pub epoch: Epoch,
    /// Its process.
    pub instance: InstanceId,
}

/// The outcome of a command that was carried out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// Nothing to report.
    Done,
    /// The id of the registered node.
    Node(NodeId),
    /// The volume that was created, grown, changed or deleted.
    Volume(VolumeId),
    /// The snapshot that was created, kept or deleted.
    Snapshot(SnapshotId),
    /// The volume is attached.
    Attached {
        /// The volume.
        volume: VolumeId,
        /// Its new epoch.
        epoch: Epoch,
        /// The attachment that this one ended.
        previous: Option<Previous>,
    },
}
