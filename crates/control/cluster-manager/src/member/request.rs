//! The requests that managers answer, each declared once in [`requests!`](crate::requests).

use super::handlers;
use super::refused::Refused;
use super::step::{Context, Next};
use quoin_api::v1;
use quoin_cluster::{Command, Outcome, RequestId};
use quoin_types::{DirectoryId, Moment};

/// Passes the table of all requests to another macro. From it, this module makes the enums and the dispatch, and
/// `quoin_manager_shell` makes the gRPC services.
///
/// A line has the method's name in Rust and in `proto/`, its request and its reply, its handler in `handlers/`, the
/// [`Role`] that may call it, and its [`Effect`]. A method without a line does not compile, nor does a handler with
/// other types. The format that a change needs is declared with its [`Command`].
#[macro_export]
macro_rules! requests {
    ($generate:ident) => {
        $generate! {
            Cluster {
                create_volume CreateVolume(v1::CreateVolumeRequest) -> v1::Volume = volumes::create, Admin, Grows;
                get_volume GetVolume(v1::GetVolumeRequest) -> v1::Volume = volumes::get, Viewer, Reads;
                list_volumes ListVolumes(v1::ListVolumesRequest) -> v1::ListVolumesReply = volumes::list, Viewer, Reads;
                delete_volume DeleteVolume(v1::DeleteVolumeRequest) -> v1::DeleteVolumeReply = volumes::delete, Admin, Changes;
                resize_volume ResizeVolume(v1::ResizeVolumeRequest) -> v1::Volume = volumes::resize, Admin, Grows;
                modify_volume ModifyVolume(v1::ModifyVolumeRequest) -> v1::Volume = volumes::modify, Admin, Changes;
                limit_volume LimitVolume(v1::LimitVolumeRequest) -> v1::Volume = volumes::limit, Admin, Changes;
                rewrap_volume RewrapVolume(v1::RewrapVolumeRequest) -> v1::Volume = encryption::rewrap, Admin, Changes;
                rename_volume RenameVolume(v1::RenameVolumeRequest) -> v1::Volume = volumes::rename, Admin, Changes;
                get_capacity GetCapacity(v1::GetCapacityRequest) -> v1::Capacity = volumes::capacity, Viewer, Reads;

                retain_volume RetainVolume(v1::RetainVolumeRequest) -> v1::DeleteVolumeReply = volumes::retain, Admin, Changes;
                clone_volume CloneVolume(v1::CloneVolumeRequest) -> v1::Volume = clones::create, Admin, Grows;
                flatten_volume FlattenVolume(v1::FlattenVolumeRequest) -> v1::Volume = clones::flatten, Admin, Changes;
                forget_source ForgetSource(v1::ForgetSourceRequest) -> v1::Volume = clones::forget_source, Admin, Changes;
                roll_back RollBack(v1::RollBackRequest) -> v1::RollBackReply = rollback::roll_back, Admin, Grows;
                hold_snapshot HoldSnapshot(v1::HoldSnapshotRequest) -> v1::HoldSnapshotReply = snapshots::hold, Admin, Changes;

                publish_volume PublishVolume(v1::PublishVolumeRequest) -> v1::Volume = publications::publish, Admin, Changes;
                fence Fence(v1::FenceRequest) -> v1::FenceReply = publications::fence, Admin, Changes;
                set_content SetContent(v1::SetContentRequest) -> v1::Volume = publications::set_content, Admin, Changes;
                hand_over HandOver(v1::HandOverRequest) -> v1::Volume = iscsi::hand_over, Admin, Changes;
                clear_reservations ClearReservations(v1::ClearReservationsRequest) -> v1::Volume = iscsi::clear_reservations, Admin, Changes;

                move_replica MoveReplica(v1::MoveReplicaRequest) -> v1::Volume = changes::move_replica, Admin, Changes;
                spread_replicas SpreadReplicas(v1::SpreadReplicasRequest) -> v1::Volume = changes::spread, Admin, Changes;
                set_replicas SetReplicas(v1::SetReplicasRequest) -> v1::Volume = changes::set_replicas, Admin, Changes;
                abort_change AbortChange(v1::AbortChangeRequest) -> v1::Volume = changes::abort, Admin, Changes;
                salvage_volume SalvageVolume(v1::SalvageVolumeRequest) -> v1::SalvagePlan = salvage::salvage, Admin, Changes;

                create_snapshot CreateSnapshot(v1::CreateSnapshotRequest) -> v1::Snapshot = snapshots::create, Admin, Grows;
                delete_snapshot DeleteSnapshot(v1::DeleteSnapshotRequest) -> v1::DeleteSnapshotReply = snapshots::delete, Admin, Changes;
                list_snapshots ListSnapshots(v1::ListSnapshotsRequest) -> v1::ListSnapshotsReply = snapshots::list, Viewer, Reads;
                locate Locate(v1::LocateRequest) -> v1::Location = locate::locate, Viewer, Reads;
                create_snapshot_group CreateSnapshotGroup(v1::CreateSnapshotGroupRequest) -> v1::CreateSnapshotGroupReply = groups::create, Admin, Grows;
                delete_snapshots DeleteSnapshots(v1::DeleteSnapshotsRequest) -> v1::DeleteSnapshotReply = groups::delete, Admin, Changes;

                list_gateways ListGateways(v1::ListGatewaysRequest) -> v1::ListGatewaysReply = gateway_admin::list, Viewer, Reads;
                detach_volume DetachVolume(v1::DetachVolumeRequest) -> v1::Volume = gateway_admin::detach, Admin, Changes;
                forget_gateway ForgetGateway(v1::ForgetGatewayRequest) -> v1::ForgetGatewayReply = gateway_admin::forget, Admin, Changes;

                list_nodes ListNodes(v1::ListNodesRequest) -> v1::ListNodesReply = node_admin::list, Viewer, Reads;
                get_node GetNode(v1::GetNodeRequest) -> v1::Node = node_admin::get, Viewer, Reads;
                remove_node RemoveNode(v1::RemoveNodeRequest) -> v1::RemoveNodeReply = node_admin::remove, Admin, Changes;
                set_node_mode SetNodeMode(v1::SetNodeModeRequest) -> v1::Node = node_admin::set_mode, Admin, Changes;
                label_node LabelNode(v1::LabelNodeRequest) -> v1::Node = node_admin::label, Admin, Changes;
                announce_maintenance AnnounceMaintenance(v1::AnnounceMaintenanceRequest) -> v1::AnnounceMaintenanceReply = node_admin::announce_maintenance, Admin, Changes;

                list_managers ListManagers(v1::ListManagersRequest) -> v1::ListManagersReply = status::managers, Viewer, Reads;
                add_manager AddManager(v1::AddManagerRequest) -> v1::ChangeManagersReply = managers::add, Admin, ChangesManagers;
                replace_manager ReplaceManager(v1::ReplaceManagerRequest) -> v1::ChangeManagersReply = managers::replace, Admin, ChangesManagers;
                remove_manager RemoveManager(v1::RemoveManagerRequest) -> v1::ChangeManagersReply = managers::remove, Admin, ChangesManagers;
                transfer_leader TransferLeader(v1::TransferLeaderRequest) -> v1::ChangeManagersReply = managers::transfer_leader, Admin, Changes;

                get_status GetStatus(v1::GetStatusRequest) -> v1::ClusterStatus = status::get, Viewer, Reads;
                list_events ListEvents(v1::ListEventsRequest) -> v1::ListEventsReply = status::events, Viewer, Reads;
                get_quotas GetQuotas(v1::GetQuotasRequest) -> v1::Quotas = quotas::get, Viewer, Reads;
                set_quota SetQuota(v1::SetQuotaRequest) -> v1::Quotas = quotas::set, Admin, Changes;
                set_overcommit SetOvercommit(v1::SetOvercommitRequest) -> v1::Quotas = quotas::set_overcommit, Admin, Changes;

                list_policies ListPolicies(v1::ListPoliciesRequest) -> v1::ListPoliciesReply = policies::list, Viewer, Reads;
                set_policy SetPolicy(v1::SetPolicyRequest) -> v1::SetPolicyReply = policies::set, Admin, Changes;
                delete_policy DeletePolicy(v1::DeletePolicyRequest) -> v1::DeletePolicyReply = policies::delete, Admin, Changes;
                report_filesystem ReportFilesystem(v1::ReportFilesystemRequest) -> v1::ReportFilesystemReply = filesystems::report, Admin, Changes;
                get_filesystems GetFilesystems(v1::GetFilesystemsRequest) -> v1::GetFilesystemsReply = filesystems::get, Viewer, Reads;

                create_backup CreateBackup(v1::CreateBackupRequest) -> v1::BackupJobStatus = backups::create, Admin, Grows;
                delete_backup DeleteBackup(v1::DeleteBackupRequest) -> v1::BackupJobStatus = backups::delete, Admin, Changes;
                delete_series DeleteSeries(v1::DeleteSeriesRequest) -> v1::BackupJobStatus = series::delete, Admin, Changes;
                repair_series RepairSeries(v1::RepairSeriesRequest) -> v1::BackupJobStatus = series::repair, Admin, Changes;
                restore_volume RestoreVolume(v1::RestoreVolumeRequest) -> v1::Volume = restores::create, Admin, Grows;
                unpin_backup UnpinBackup(v1::UnpinBackupRequest) -> v1::BackupJobStatus = restores::unpin, Admin, Changes;
                list_backup_jobs ListBackupJobs(v1::ListBackupJobsRequest) -> v1::ListBackupJobsReply = backups::jobs, Viewer, Reads;
                cancel_backup_job CancelBackupJob(v1::CancelBackupJobRequest) -> v1::BackupJobStatus = backups::cancel, Admin, Changes;
                find_repository FindRepository(v1::FindRepositoryRequest) -> v1::FindRepositoryReply = backups::find, Viewer, Reads;
                list_due_drills ListDueDrills(v1::ListDueDrillsRequest) -> v1::ListDueDrillsReply = drills::due, Viewer, Reads;
                record_drill RecordDrill(v1::RecordDrillRequest) -> v1::RecordDrillReply = drills::record, Admin, Changes;

                create_standby CreateStandby(v1::CreateStandbyRequest) -> v1::Volume = standbys::create, Admin, Grows;
                convert_to_standby ConvertToStandby(v1::ConvertToStandbyRequest) -> v1::Volume = standbys::convert, Admin, Grows;
                list_standbys ListStandbys(v1::ListStandbysRequest) -> v1::ListStandbysReply = standbys::list, Viewer, Reads;
                promote_standbys PromoteStandbys(v1::PromoteStandbysRequest) -> v1::PromoteStandbysReply = standbys::promote, Admin, Changes;
                demote_volume DemoteVolume(v1::DemoteVolumeRequest) -> v1::BackupJobStatus = standbys::demote, Admin, Changes;
                undo_demotion UndoDemotion(v1::UndoDemotionRequest) -> v1::Volume = standbys::undo_demotion, Admin, Changes;
                dismiss_notices DismissNotices(v1::DismissNoticesRequest) -> v1::Volume = standbys::dismiss, Admin, Changes;
            }
            Agent {
                register_node RegisterNode(v1::RegisterNodeRequest) -> v1::RegisterNodeReply = nodes::register, Node, Changes;
                node_heartbeat NodeHeartbeat(v1::NodeHeartbeatRequest) -> v1::HeartbeatReply = nodes::heartbeat, Node, Changes;
                report_replicas ReportReplicas(v1::ReportReplicasRequest) -> v1::ReportReplicasReply = nodes::report_replicas, Node, Changes;

                attach Attach(v1::AttachRequest) -> v1::AttachReply = gateways::attach, Gateway, Changes;
                detach Detach(v1::DetachRequest) -> v1::DetachReply = gateways::detach, Gateway, Changes;
                gateway_heartbeat GatewayHeartbeat(v1::GatewayHeartbeatRequest) -> v1::HeartbeatReply = gateways::heartbeat, Gateway, Changes;
                set_reservations SetReservations(v1::SetReservationsRequest) -> v1::SetReservationsReply = iscsi::set_reservations, Gateway, Changes;
                announce_login AnnounceLogin(v1::AnnounceLoginRequest) -> v1::AnnounceLoginReply = iscsi::announce_login, Gateway, Changes;

                mover_heartbeat MoverHeartbeat(v1::MoverHeartbeatRequest) -> v1::HeartbeatReply = movers::heartbeat, Mover, Changes;
            }
            // No service offers these.
            Internal {
                admit_manager AdmitManager(AdmitManager) -> v1::ChangeManagersReply = managers::admit, Leader, Changes;
                confirm_members ConfirmMembers(ConfirmMembers) -> v1::ChangeManagersReply = managers::confirm, Leader, Changes;
                propose Propose(Command) -> Outcome = managers::propose, Leader, Changes;
            }
        }
    };
}

macro_rules! enums {
    ($($service:ident {
        $($method:ident $name:ident($request:ty) -> $reply:ty = $module:ident::$handler:ident, $role:ident, $effect:ident;)*
    })*) => {
        /// A request to the managers.
        #[derive(Clone, PartialEq, Debug)]
        #[allow(missing_docs, reason = "each is the method of the same name in proto/quoin/v1")]
        pub enum Request {
            $($($name($request),)*)*
        }

        /// The reply to the request of the same name.
        #[derive(Clone, PartialEq, Debug)]
        #[allow(missing_docs, clippy::large_enum_variant, reason = "it is moved only once or twice")]
        pub enum Reply {
            $($($name($reply),)*)*
        }

        impl Request {
            /// Who may make this request.
            pub fn role(&self) -> Role {
                match self {
                    $($(Self::$name(_) => Role::$role,)*)*
                }
            }

            /// What it does to the cluster.
            pub fn effect(&self) -> Effect {
                match self {
                    $($(Self::$name(_) => Effect::$effect,)*)*
                }
            }

            /// Decides its next step.
            pub(super) fn handle(&self, cx: &mut Context<'_>) -> Next<Reply> {
                match self {
                    $($(Self::$name(request) => Ok(handlers::$module::$handler(request, cx)?.map(Reply::$name)),)*)*
                }
            }
        }

        $($(
            impl From<$request> for Request {
                fn from(request: $request) -> Self {
                    Self::$name(request)
                }
            }

            impl Method for $request {
                type Reply = $reply;

                fn reply(reply: Reply) -> Option<$reply> {
                    if let Reply::$name(reply) = reply { Some(reply) } else { None }
                }
            }
        )*)*
    };
}

requests!(enums);

/// A request that knows the type of its reply.
pub trait Method: Into<Request> {
    /// That type.
    type Reply;

    /// Unwraps the reply; `None` if it belongs to another kind of request.
    fn reply(reply: Reply) -> Option<Self::Reply>;
}

/// The leader makes a waiting manager a member, in place of one with the same number.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AdmitManager {
    pub(super) number: u64,
    pub(super) address: String,
    pub(super) directory: DirectoryId,
}

/// The leader makes sure that a majority of the managers knows who the members are.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ConfirmMembers;

/// What a request does to the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Effect {
    /// Nothing.
    Reads,
    /// It changes the state, or what the leader knows.
    Changes,
    /// It makes the state larger for good, so it is refused while the managers' disks are full. Nothing that may help to
    /// free space belongs here.
    Grows,
    /// It changes the members, so it interrupts the leader's own work on them.
    ChangesManagers,
}

/// Who may make a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// People and tools that only look.
    Viewer,
    /// People and tools that manage the cluster.
    Admin,
    /// A storage node.
    Node,
    /// A gateway.
    Gateway,
    /// A mover.
    Mover,
    /// The leader itself.
    Leader,
}

/// Who has made a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Caller {
    /// Anybody who reaches a manager's port.
    Anonymous,
    /// The leader itself.
    Leader,
}

impl Caller {
    /// Whether the caller may make the requests of a role.
    pub(super) fn has(&self, role: Role) -> bool {
        match self {
            Self::Anonymous => role != Role::Leader,
            Self::Leader => true,
        }
    }
}

/// A request with its id, its caller and its deadline.
#[derive(Clone, PartialEq, Debug)]
pub struct Call {
    /// The same for all retries, whichever member they go to, so that the request is carried out once.
    pub request_id: RequestId,
    /// Who has made it.
    pub caller: Caller,
    /// The request is answered by then, if only with [`Answer::TryAgain`].
    pub deadline: Moment,
    /// The request itself.
    pub request: Request,
}

impl Call {
    /// A call by an [anonymous](Caller::Anonymous) caller.
    pub fn new(request_id: RequestId, deadline: Moment, request: impl Into<Request>) -> Self {
        Self { request_id, caller: Caller::Anonymous, deadline, request: request.into() }
    }
}

/// A call's number, chosen by whoever runs the member. The answer carries it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Ticket(pub u64);

/// What became of a request.
#[derive(Clone, PartialEq, Debug)]
#[allow(clippy::large_enum_variant, reason = "it is moved only once or twice")]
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
