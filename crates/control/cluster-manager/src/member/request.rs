//! The requests to a member, and its answers.

use quoin_api::v1;
use quoin_cluster::{Command, Outcome, Refusal, RefusalKind, RequestId};
use quoin_types::{DirectoryId, Moment};

/// A request's number, chosen by the caller. The answer carries it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Ticket(pub u64);

/// A request with its id and deadline.
#[derive(Clone, PartialEq, Debug)]
pub struct Asked {
    /// The same for all retries, whichever member they go to, so that the request is carried out once.
    pub request_id: RequestId,
    /// The request is answered by then, if only with [`Answer::TryAgain`].
    pub deadline: Moment,
    /// The request itself.
    pub request: Request,
}

/// The requests that a leader answers.
#[derive(Clone, PartialEq, Debug)]
#[allow(missing_docs, reason = "each is the method of the same name in proto/quoin/v1")]
pub enum Request {
    RegisterNode(v1::RegisterNodeRequest),
    NodeHeartbeat(v1::NodeHeartbeatRequest),
    ReportReplicas(v1::ReportReplicasRequest),
    RemoveNode(v1::RemoveNodeRequest),
    SetNodeMode(v1::SetNodeModeRequest),
    AnnounceMaintenance(v1::AnnounceMaintenanceRequest),
    LabelNode(v1::LabelNodeRequest),
    SetQuota(v1::SetQuotaRequest),
    SetOvercommit(v1::SetOvercommitRequest),
    TransferLeader(v1::TransferLeaderRequest),
    Attach(v1::AttachRequest),
    Detach(v1::DetachRequest),
    SetReservations(v1::SetReservationsRequest),
    AnnounceLogin(v1::AnnounceLoginRequest),
    GatewayHeartbeat(v1::GatewayHeartbeatRequest),
    CreateVolume(v1::CreateVolumeRequest),
    ResizeVolume(v1::ResizeVolumeRequest),
    DeleteVolume(v1::DeleteVolumeRequest),
    ModifyVolume(v1::ModifyVolumeRequest),
    PublishVolume(v1::PublishVolumeRequest),
    Fence(v1::FenceRequest),
    SetContent(v1::SetContentRequest),
    HandOver(v1::HandOverRequest),
    ClearReservations(v1::ClearReservationsRequest),
    MoveReplica(v1::MoveReplicaRequest),
    SpreadReplicas(v1::SpreadReplicasRequest),
    SetReplicas(v1::SetReplicasRequest),
    AbortChange(v1::AbortChangeRequest),
    SalvageVolume(v1::SalvageVolumeRequest),
    CreateSnapshot(v1::CreateSnapshotRequest),
    DeleteSnapshot(v1::DeleteSnapshotRequest),
    /// Proposes a command as it is.
    Propose(Command),
    /// Answered when this member has applied everything that was committed when the request came. Reading its state is
    /// linearizable then.
    Read,
    /// Takes in a manager under a new number; answered when it votes. This request and the next ones may be repeated at
    /// any time, and continue where they were.
    AddManager {
        /// Its number.
        number: u64,
        /// Its address (`host:port`), where it waits with an empty directory.
        address: String,
    },
    /// Replaces a manager with one on another machine.
    ReplaceManager {
        /// The manager's number.
        number: u64,
        /// The address where the new one waits.
        address: String,
    },
    /// Removes a manager.
    RemoveManager {
        /// Its number.
        number: u64,
    },
    /// Makes sure that a majority of the managers knows who they are. Used only by the leader itself.
    SettleManagers,
    /// Gives a place to a directory. Used only by the leader itself.
    SeatManager {
        /// The number of the place.
        number: u64,
        /// The address of the directory's manager.
        address: String,
        /// The directory.
        directory: DirectoryId,
    },
}

impl Request {
    /// Whether an operator asks to change the managers.
    pub(super) fn changes_managers(&self) -> bool {
        matches!(self, Self::AddManager { .. } | Self::ReplaceManager { .. } | Self::RemoveManager { .. })
    }
}

/// The replies of a leader.
#[derive(Clone, PartialEq, Debug)]
#[allow(missing_docs, reason = "each is the reply to the request of the same name")]
pub enum Reply {
    RegisterNode(v1::RegisterNodeReply),
    /// To a storage node or a gateway.
    Heartbeat(v1::HeartbeatReply),
    ReportReplicas(v1::ReportReplicasReply),
    RemoveNode(v1::RemoveNodeReply),
    /// The node as it is now.
    Node(Box<v1::Node>),
    AnnounceMaintenance(v1::AnnounceMaintenanceReply),
    /// All quotas.
    Quotas(v1::Quotas),
    Attach(Box<v1::AttachReply>),
    Detach(v1::DetachReply),
    SetReservations(v1::SetReservationsReply),
    AnnounceLogin(v1::AnnounceLoginReply),
    /// The volume was created, grown or otherwise changed, or will be: its state says which.
    Volume(Box<v1::Volume>),
    DeleteVolume(v1::DeleteVolumeReply),
    Fence(v1::FenceReply),
    SalvageVolume(v1::SalvagePlan),
    /// The snapshot was taken, or will be: its state says which.
    Snapshot(v1::Snapshot),
    DeleteSnapshot(v1::DeleteSnapshotReply),
    /// The outcome of a command.
    Applied(Outcome),
    /// This member's state is current.
    Current(Current),
    /// The managers are as requested.
    MembersChanged(MembersChanged),
}

/// What became of a request.
#[derive(Clone, PartialEq, Debug)]
pub enum Answer {
    /// It was carried out.
    Reply(Reply),
    /// It cannot be carried out; nothing was changed.
    Refused(Refused),
    /// This member does not lead, has just lost leadership, or ran out of time. The request may or may not have been
    /// carried out. Repeat it under the same id at the present leader.
    TryAgain {
        /// The member id of the leader, as far as this member knows.
        leader: Option<u64>,
    },
}

/// Why a request cannot be carried out.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refused {
    /// For programs.
    pub kind: RefusalKind,
    /// For people: what is wrong.
    pub message: String,
    /// For people: what to do about it. May be empty.
    pub hint: String,
}

impl Refused {
    /// The request is wrong in any state.
    pub(crate) fn invalid(message: &str) -> Self {
        Self { kind: RefusalKind::Invalid, message: message.to_owned(), hint: String::new() }
    }

    /// Something that the request names does not exist.
    pub(crate) fn not_found(message: String, hint: &str) -> Self {
        Self { kind: RefusalKind::NotFound, message, hint: hint.to_owned() }
    }

    /// The request cannot be carried out now.
    pub(crate) fn precondition(message: String, hint: &str) -> Self {
        Self { kind: RefusalKind::Precondition, message, hint: hint.to_owned() }
    }
}

impl From<Refusal> for Refused {
    fn from(refusal: Refusal) -> Self {
        Self { kind: refusal.kind(), message: refusal.to_string(), hint: refusal.hint().to_owned() }
    }
}

/// The reply to [`Request::Read`]: this member's state is current.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Current;

/// The managers are as requested, and a majority of them knows it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MembersChanged;

/// The reply belongs to another kind of request, which is a bug in this program.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OtherReply;

macro_rules! replies {
    ($($variant:ident: $message:ty, $wrap:expr, $unwrap:expr;)*) => {$(
        impl From<$message> for Reply {
            fn from(message: $message) -> Self {
                Reply::$variant($wrap(message))
            }
        }

        impl TryFrom<Reply> for $message {
            type Error = OtherReply;

            fn try_from(reply: Reply) -> Result<Self, OtherReply> {
                match reply {
                    Reply::$variant(message) => Ok($unwrap(message)),
                    _ => Err(OtherReply),
                }
            }
        }
    )*};
}

replies! {
    RegisterNode: v1::RegisterNodeReply, std::convert::identity, std::convert::identity;
    Heartbeat: v1::HeartbeatReply, std::convert::identity, std::convert::identity;
    ReportReplicas: v1::ReportReplicasReply, std::convert::identity, std::convert::identity;
    RemoveNode: v1::RemoveNodeReply, std::convert::identity, std::convert::identity;
    Node: v1::Node, Box::new, |boxed: Box<v1::Node>| *boxed;
    AnnounceMaintenance: v1::AnnounceMaintenanceReply, std::convert::identity, std::convert::identity;
    Quotas: v1::Quotas, std::convert::identity, std::convert::identity;
    Attach: v1::AttachReply, Box::new, |boxed: Box<v1::AttachReply>| *boxed;
    Detach: v1::DetachReply, std::convert::identity, std::convert::identity;
    SetReservations: v1::SetReservationsReply, std::convert::identity, std::convert::identity;
    AnnounceLogin: v1::AnnounceLoginReply, std::convert::identity, std::convert::identity;
    Volume: v1::Volume, Box::new, |boxed: Box<v1::Volume>| *boxed;
    DeleteVolume: v1::DeleteVolumeReply, std::convert::identity, std::convert::identity;
    Fence: v1::FenceReply, std::convert::identity, std::convert::identity;
    SalvageVolume: v1::SalvagePlan, std::convert::identity, std::convert::identity;
    Snapshot: v1::Snapshot, std::convert::identity, std::convert::identity;
    DeleteSnapshot: v1::DeleteSnapshotReply, std::convert::identity, std::convert::identity;
    Current: Current, std::convert::identity, std::convert::identity;
    MembersChanged: MembersChanged, std::convert::identity, std::convert::identity;
    Applied: Outcome, std::convert::identity, std::convert::identity;
}
