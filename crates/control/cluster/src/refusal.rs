//! Why a command was refused: a kind for programs, a message and a hint for people. A refused command changes nothing.

use quoin_types::{ClusterId, DiskId, GatewayId, NodeId, ReplicaId, SegmentId, VolumeId};

/// The kinds of refusals that callers may have to tell apart.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RefusalKind {
    /// The request is wrong in any state.
    Invalid,
    /// Something that the request names does not exist.
    NotFound,
    /// What the request would create already exists.
    AlreadyExists,
    /// The request is not possible in this state.
    Precondition,
    /// A limit is reached.
    Exhausted,
    /// The state has changed since the proposer looked. Look again and retry.
    Stale,
}

/// Why a command was refused.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Refusal {
    /// A name, size or count out of range.
    #[error("{0}")]
    Invalid(String, &'static str),
    /// No volume has this name.
    #[error("there is no volume `{0}`")]
    VolumeUnknown(String),
    /// Another volume has this name.
    #[error("volume `{0}` already exists")]
    VolumeExists(String),
    /// A gateway has a publication.
    #[error("volume `{0}` is published to gateway {1}")]
    Published(String, GatewayId),
    /// The gateway has it read-only instead of for writing, or the other way round.
    #[error("volume `{0}` is already published to gateway {1}, in the other mode")]
    PublishedOtherwise(String, GatewayId),
    /// The gateway has no publication.
    #[error("volume `{0}` is not published to gateway {1}")]
    NotPublished(String, GatewayId),
    /// The publication is withdrawn, but its gateway is not shut out yet.
    #[error("volume `{0}` is still being taken from gateway {1}")]
    Fencing(String, GatewayId),
    /// The gateway may have no more publications.
    #[error("gateway {0} already has {1} volumes, which is its limit")]
    TooManyPublished(GatewayId, u32),
    /// Only publications decide which gateway has the volume.
    #[error("volume `{0}` is guarded, so it cannot be handed over")]
    Guarded(String),
    /// The gateway's copy of the persistent reservations no longer counts.
    #[error("the attachment or the reservations of volume `{0}` have changed")]
    ReservationsOutdated(String),
    /// Rule P3.
    #[error("volume `{0}` is read-only or was handed out before, so it must not be formatted")]
    MayNotFormat(String),
    /// A gateway has the volume for clients.
    #[error("volume `{0}` is attached to gateway {1}")]
    Attached(String, GatewayId),
    /// The snapshots would be deleted with the volume.
    #[error("volume `{0}` has snapshots, which cannot outlive it")]
    HasSnapshots(String),
    /// The volume cannot be attached yet.
    #[error("volume `{0}` is not ready: some of its replicas have not been created yet")]
    VolumeNotReady(String),
    /// The volume is already growing, to more than was requested.
    #[error("volume `{name}` is already growing to {growing_to_bytes} bytes")]
    VolumeGrowing {
        /// The volume.
        name: String,
        /// The size it is growing to.
        growing_to_bytes: u64,
    },
    /// Volumes cannot shrink, because that would discard data.
    #[error("volume `{name}` has {size_bytes} bytes, and cannot shrink to {asked_bytes}")]
    Shrinking {
        /// The volume.
        name: String,
        /// Its present size.
        size_bytes: u64,
        /// The size requested.
        asked_bytes: u64,
    },
    /// There are fewer nodes than replicas.
    #[error("too few storage nodes for {replicas} replicas: {candidates} can take one now")]
    TooFewNodes {
        /// Replicas wanted.
        replicas: u32,
        /// Nodes that can take one.
        candidates: usize,
    },
    /// There are fewer nodes than replicas to add.
    #[error(
        "too few storage nodes without a replica of that segment: {replicas} are needed, and {candidates} can take one now"
    )]
    TooFewOtherNodes {
        /// Replicas to add.
        replicas: u32,
        /// Nodes that can take one.
        candidates: usize,
    },
    /// There are enough nodes, but they are at their limits on the number of replicas.
    #[error("the storage nodes cannot hold so many copies")]
    TooManyCopies,
    /// The volumes would be larger than their quota.
    #[error("{}would exceed their quota of {limit} bytes, of which {used} are used", quota_of(prefix))]
    OverQuota {
        /// The beginning of their names.
        prefix: String,
        /// The quota.
        limit: u64,
        /// What they have now.
        used: u64,
    },
    /// All copies together would be larger than allowed.
    #[error("all volumes with their copies would exceed {percent} % of the size of all disks")]
    Overcommitted {
        /// The limit.
        percent: u32,
    },
    /// No storage node has this id.
    #[error("there is no storage node {0}")]
    NodeUnknown(NodeId),
    /// The disk belongs to another cluster.
    #[error("the disk belongs to cluster {disk_of}, but this is cluster {this}")]
    OtherCluster {
        /// The disk's cluster.
        disk_of: ClusterId,
        /// The cluster that it tried to join.
        this: ClusterId,
    },
    /// The disk was rolled back or cloned (rule C2).
    #[error(
        "disk {disk} of node `{name}` reports start {start_count}, but start {known} is already known: it was rolled back or cloned"
    )]
    StartCountNotAbove {
        /// The node.
        name: String,
        /// The disk.
        disk: DiskId,
        /// The start that the disk reports.
        start_count: u64,
        /// The last start known.
        known: u64,
    },
    /// The disk was cloned, and another copy of it was started (rule C2).
    #[error(
        "start {start_count} of disk {disk} of node `{name}` was made by another copy of it: the disk was cloned"
    )]
    DiskCloned {
        /// The node.
        name: String,
        /// The disk.
        disk: DiskId,
        /// The start that both copies claim.
        start_count: u64,
    },
    /// The node came with another disk, but its known disk holds replicas (rule C2).
    #[error("node `{name}` came with {disk}, but {replicas} of its replicas are on disk {known}")]
    DiskReplaced {
        /// The node.
        name: String,
        /// The disk it came with, or that it is not formatted.
        disk: String,
        /// The disk that is known.
        known: DiskId,
        /// How many replicas are on the known disk.
        replicas: usize,
    },
    /// The node's disk was given up, but a volume has no majority without it (rule C2).
    #[error("volume `{volume}` has no majority of good copies without the old disk of `{name}`")]
    DiskStillNeeded {
        /// The node.
        name: String,
        /// The volume.
        volume: String,
    },
    /// The disk belongs to a node with another name.
    #[error("disk {disk} belongs to node `{owner}`, not to `{name}`")]
    DiskOfOtherNode {
        /// The disk.
        disk: DiskId,
        /// The node that it belongs to.
        owner: String,
        /// The node that came with it.
        name: String,
    },
    /// The disk was replaced, or its node was removed.
    #[error(
        "disk {0} cannot come back: it was replaced or its node was removed, and its replicas were given up"
    )]
    DiskRetired(DiskId),
    /// The report is about another disk than the node's.
    #[error("node {node} has disk {known}, not {disk}")]
    DiskMismatch {
        /// The node.
        node: NodeId,
        /// The disk that the report names.
        disk: DiskId,
        /// The disk that is known.
        known: DiskId,
    },
    /// The volume was attached since the proposer looked.
    #[error("volume `{0}` has been attached again in the meantime")]
    AttachedMeanwhile(String),
    /// The volume was deleted since the proposer looked.
    #[error("volume {0} no longer exists")]
    VolumeGone(VolumeId),
    /// The volume has no such segment, or it is not served yet.
    #[error("the volume has no segment {0}")]
    SegmentUnknown(SegmentId),
    /// The configuration was changed since the proposer looked.
    #[error("segment {0} has been changed in the meantime")]
    ChangedMeanwhile(SegmentId),
    /// The segment's voters are being changed.
    #[error("the replicas of segment {0} are already being changed")]
    Changing(SegmentId),
    /// No change is in progress, or it is at another stage.
    #[error("segment {0} cannot take this step of a change now")]
    NotAtThisStep(SegmentId),
    /// The new voters already count.
    #[error("the new replicas of segment {0} already count, so the change will be completed")]
    JointAlready(SegmentId),
    /// The replica does not vote in that segment.
    #[error("replica {replica} is not a voter of segment {segment}")]
    NoVoter {
        /// The segment.
        segment: SegmentId,
        /// The replica.
        replica: ReplicaId,
    },
    /// A node can have only one replica of a segment.
    #[error("storage node `{node}` already has a replica of segment {segment}")]
    NodeHasReplica {
        /// The segment.
        segment: SegmentId,
        /// The node.
        node: String,
    },
    /// The node has no voter that could be moved away.
    #[error("storage node `{node}` has no voting replica of this volume")]
    NodeHasNoReplica {
        /// The node.
        node: String,
    },
    /// Only online nodes get replicas.
    #[error("storage node `{0}` is not online")]
    NodeNotOnline(String),
    /// The node gets no new replicas.
    #[error("storage node `{0}` is cordoned or drained")]
    NodeClosed(String),
    /// The volume asks for a label that the node does not have.
    #[error("storage node `{node}` lacks the label {label}, which the volume asks for")]
    LabelMissing {
        /// The node.
        node: String,
        /// `key=value`.
        label: String,
    },
    /// No other machine can take the copies.
    #[error("copies of volume `{0}` share a machine, and no storage node on another machine has room")]
    NoOtherMachine(String),
    /// Only nodes that are gone can be removed.
    #[error("storage node `{0}` is online, or has just been restarted")]
    NodeStillThere(String),
    /// The node has replicas that are needed.
    #[error("storage node `{node}` still has {replicas} replicas that are needed")]
    NodeHoldsReplicas {
        /// The node.
        node: String,
        /// How many are needed.
        replicas: usize,
    },
    /// The node's disk may have all that is left of a volume (rule D1).
    #[error("the disk of `{node}` has an outdated copy of volume `{volume}`, whose other copies are missing")]
    LastResort {
        /// The node.
        node: String,
        /// The volume.
        volume: String,
    },
    /// It is not proven that the segment can go on with one voter (rule C3).
    #[error("segment {segment} cannot go on with one replica: {why}")]
    MayNotShrink {
        /// The segment.
        segment: SegmentId,
        /// Why.
        why: &'static str,
    },
    /// The volume has an attachment that is not a steward's.
    #[error("volume {0} is attached and needs no steward")]
    NoStewardNeeded(VolumeId),
    /// The volume has no snapshot with this name.
    #[error("volume `{volume}` has no snapshot `{name}`")]
    SnapshotUnknown {
        /// The volume.
        volume: String,
        /// The snapshot.
        name: String,
    },
    /// The volume already has a snapshot with this name.
    #[error("volume `{volume}` already has a snapshot `{name}`")]
    SnapshotExists {
        /// The volume.
        volume: String,
        /// The snapshot.
        name: String,
    },
    /// The volume has as many snapshots as it may have.
    #[error("volume `{0}` already has the maximum number of snapshots")]
    TooManySnapshots(String),
    /// The attachment that was to take the snapshot has ended, and the snapshot with it.
    #[error("the snapshot was given up because the volume's attachment ended")]
    SnapshotEnded,
    /// The cluster already has an id.
    #[error("this cluster is already initialised, as {0}")]
    ClusterExists(ClusterId),
    /// The cluster managers have changed since the proposer looked.
    #[error("the cluster managers have changed in the meantime")]
    OtherManagers,
    /// The cluster has no id yet.
    #[error("this cluster is not initialised yet")]
    ClusterNotInitialised,
}

impl Refusal {
    /// The kind of refusal.
    pub fn kind(&self) -> RefusalKind {
        match self {
            Refusal::Invalid(..) | Refusal::Shrinking { .. } => RefusalKind::Invalid,
            Refusal::VolumeUnknown(_)
            | Refusal::VolumeGone(_)
            | Refusal::NodeUnknown(_)
            | Refusal::SegmentUnknown(_)
            | Refusal::SnapshotUnknown { .. } => RefusalKind::NotFound,
            Refusal::VolumeExists(_)
            | Refusal::PublishedOtherwise(..)
            | Refusal::ClusterExists(_)
            | Refusal::SnapshotExists { .. } => RefusalKind::AlreadyExists,
            Refusal::AttachedMeanwhile(_) | Refusal::ChangedMeanwhile(_) | Refusal::OtherManagers => {
                RefusalKind::Stale
            }
            Refusal::TooManyPublished(..) | Refusal::TooManyCopies => RefusalKind::Exhausted,
            _ => RefusalKind::Precondition,
        }
    }

    /// What to do about it.
    pub fn hint(&self) -> &'static str {
        match self {
            Refusal::Invalid(_, hint) => hint,
            Refusal::Published(..) => {
                "stop using it there; outside Kubernetes, then run `quoin volume unpublish`"
            }
            Refusal::PublishedOtherwise(..) => {
                "unpublish it before you switch between read-only and writable"
            }
            Refusal::NotPublished(..) => {
                "Kubernetes does that for its pods; otherwise use `quoin volume publish`"
            }
            Refusal::Fencing(..) => {
                "that needs a running gateway and a majority of the copies: see `quoin status`"
            }
            Refusal::TooManyPublished(..) => "use another machine, or raise `volumes_per_node`",
            Refusal::Guarded(_) => "unpublish it, and publish it to the other gateway",
            Refusal::ReservationsOutdated(_) => "the gateway must attach the volume again",
            Refusal::MayNotFormat(..) => "for an empty filesystem, create a new volume",
            Refusal::Attached(..) => "`quoin volume delete` deletes it once its clients are gone",
            Refusal::HasSnapshots(..) => "delete its snapshots first",

            Refusal::VolumeUnknown(_) | Refusal::VolumeGone(_) => {
                "`quoin volume list` shows which volumes exist"
            }
            Refusal::VolumeExists(_) => "choose another name, or delete that volume first",
            Refusal::VolumeNotReady(_) => {
                "wait until its storage nodes are online and have created the replicas"
            }
            Refusal::VolumeGrowing { .. } => "wait until that is done, then resize again",
            Refusal::Shrinking { .. } => {
                "shrinking would discard data: create a smaller volume and copy what you need"
            }
            Refusal::TooFewNodes { .. } => {
                "start more storage nodes, bring back those that are unreachable or cordoned, or ask for fewer replicas"
            }
            Refusal::TooFewOtherNodes { .. } => {
                "start more storage nodes, or bring back those that are unreachable or cordoned"
            }
            Refusal::TooManyCopies => {
                "each segment (16 GiB by default) has its own copies, even while it is empty; ask for less, delete \
                 volumes, add storage nodes, or raise the limit (`LimitNOFILE` or `ulimit -Hn`, `vm.max_map_count`, \
                 memory) and restart the nodes"
            }
            Refusal::OverQuota { .. } => "delete volumes, or raise the quota with `quoin quota set`",
            Refusal::Overcommitted { .. } => {
                "delete volumes, add disks, or raise the limit with `quoin quota overcommit`"
            }
            Refusal::NodeUnknown(_) => "the storage node must register first",
            Refusal::OtherCluster { .. } => {
                "point the node at its own cluster's managers, or wipe the disk to use it here"
            }
            Refusal::StartCountNotAbove { .. } | Refusal::DiskCloned { .. } => {
                "use the original disk as it is; a restored or copied disk must be wiped before it is used"
            }
            Refusal::DiskReplaced { .. } => {
                "mount the old disk; if it is lost, run `quoin disk replace` with the node's name, and start the node again: its copies are then made anew"
            }
            Refusal::DiskStillNeeded { .. } => {
                "start the nodes of its other copies; if those are lost too, or it has no others, `quoin status` says what can be saved"
            }
            Refusal::DiskOfOtherNode { .. } => "start it under its own node's name",
            Refusal::DiskRetired(_) => "wipe the disk to use it again",
            Refusal::DiskMismatch { .. } => "the storage node must register again",
            Refusal::AttachedMeanwhile(_) => "look at the volume's attachment and try again",
            Refusal::SegmentUnknown(_) | Refusal::NoVoter { .. } | Refusal::NodeHasNoReplica { .. } => {
                "`quoin volume show` shows where the copies are"
            }
            Refusal::ChangedMeanwhile(_) | Refusal::NotAtThisStep(_) => "look at the volume and try again",
            Refusal::Changing(_) => {
                "wait until that is done (`quoin volume show` shows its progress), or give it up with `quoin volume abort-change`"
            }
            Refusal::JointAlready(_) => "wait until it is done, then change it back",
            Refusal::NodeHasReplica { .. } => "choose another node, or let the managers choose",
            Refusal::NoOtherMachine(_) => "start a storage node on another machine, then try again",
            Refusal::NodeStillThere(_) => {
                "only unreachable nodes can be removed: stop it first, and wait until `quoin node list` says `unreachable`"
            }
            Refusal::NodeHoldsReplicas { .. } => "`quoin node drain` moves them to other nodes",
            Refusal::LastResort { .. } => {
                "bring those back; or start the node with that disk and run `quoin volume salvage`; if all are lost, delete the volume"
            }
            Refusal::NodeNotOnline(_) => "`quoin node list` shows which nodes are online",
            Refusal::LabelMissing { .. } => "choose another node, or label this one with `quoin node label`",
            Refusal::NodeClosed(_) => "choose another node, or open it again with `quoin node uncordon`",
            Refusal::MayNotShrink { .. } => {
                "only volumes created with `--min-replicas 1` can go on with one of two copies; bring the other one back"
            }
            Refusal::NoStewardNeeded(_) => "nothing needs to be done",
            Refusal::SnapshotUnknown { .. } => "`quoin snapshot list` shows which snapshots exist",
            Refusal::SnapshotExists { .. } => "choose another name, or delete that snapshot first",
            Refusal::TooManySnapshots(_) => "delete snapshots that you no longer need",
            Refusal::SnapshotEnded => "take it again",
            Refusal::ClusterExists(_) => "nothing needs to be done",
            Refusal::OtherManagers => "check `quoin manager list` and try again",
            Refusal::ClusterNotInitialised => "try again in a moment",
        }
    }
}

fn quota_of(prefix: &str) -> String {
    if prefix.is_empty() { "all volumes ".to_owned() } else { format!("the volumes `{prefix}…` ") }
}
