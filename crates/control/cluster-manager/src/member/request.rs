//! The requests that managers answer, each declared once in [`requests!`](crate::requests).

use super::access::{Audience, Caller};
use super::handlers;
use super::step::{Context, Next};
use crate::refused::Refused;
use quoin_api::v1;
use quoin_cluster::{Command, Outcome, RequestId};
use quoin_types::{DirectoryId, Moment};

/// Passes the table of all requests to another macro. From it, this module makes the enums and the dispatch, and
/// `quoin_manager_shell` makes the gRPC services.
///
/// A line has the method's name in Rust and in `proto/`, its request and its reply, its handler in `handlers/`, the
/// [`Audience`] that may call it, and its [`Effect`]. A method without a line does not compile, nor does a handler with
/// other types. The format that a change needs is declared with its [`Command`].
#[macro_export]
macro_rules! requests {
    ($generate:ident) => {
        $generate! {
            Cluster {
                create_volume CreateVolume(v1::CreateVolumeRequest) -> v1::Volume = volumes::create, Controllers, Grows;
                check_sharing CheckSharing(v1::CheckSharingRequest) -> v1::CheckSharingReply = volumes::check_sharing, Viewers, Reads;
                get_volume GetVolume(v1::GetVolumeRequest) -> v1::Volume = volumes::get, Viewers, Reads;
                list_volumes ListVolumes(v1::ListVolumesRequest) -> v1::ListVolumesReply = volumes::list, Viewers, Reads;
                list_volume_summaries ListVolumeSummaries(v1::ListVolumeSummariesRequest) -> v1::ListVolumeSummariesReply = volumes::summaries, Viewers, Reads;
                delete_volume DeleteVolume(v1::DeleteVolumeRequest) -> v1::DeleteVolumeReply = deletion::delete, Borrowers, Changes;
                undelete_volume UndeleteVolume(v1::UndeleteVolumeRequest) -> v1::Volume = deletion::undelete, Admins, Changes;
                resize_volume ResizeVolume(v1::ResizeVolumeRequest) -> v1::Volume = volumes::resize, Controllers, Grows;
                modify_volume ModifyVolume(v1::ModifyVolumeRequest) -> v1::Volume = volumes::modify, Controllers, Changes;
                limit_volume LimitVolume(v1::LimitVolumeRequest) -> v1::Volume = volumes::limit, Controllers, Changes;
                rewrap_volume RewrapVolume(v1::RewrapVolumeRequest) -> v1::Volume = encryption::rewrap, Controllers, Changes;
                rename_volume RenameVolume(v1::RenameVolumeRequest) -> v1::Volume = volumes::rename, Controllers, Changes;
                get_capacity GetCapacity(v1::GetCapacityRequest) -> v1::Capacity = volumes::capacity, Viewers, Reads;

                retain_volume RetainVolume(v1::RetainVolumeRequest) -> v1::DeleteVolumeReply = deletion::retain, Controllers, Changes;
                clone_volume CloneVolume(v1::CloneVolumeRequest) -> v1::Volume = clones::create, Borrowers, Grows;
                begin_import BeginImport(v1::BeginImportRequest) -> v1::Volume = imports::begin, Admins, Grows;
                finish_import FinishImport(v1::FinishImportRequest) -> v1::Volume = imports::finish, Admins, Changes;
                flatten_volume FlattenVolume(v1::FlattenVolumeRequest) -> v1::Volume = clones::flatten, Controllers, Changes;
                verify_volume VerifyVolume(v1::VerifyVolumeRequest) -> v1::Volume = verify::verify, Admins, Changes;
                forget_source ForgetSource(v1::ForgetSourceRequest) -> v1::Volume = clones::forget_source, Admins, Changes;
                roll_back RollBack(v1::RollBackRequest) -> v1::RollBackReply = rollback::roll_back, Controllers, Grows;
                hold_snapshot HoldSnapshot(v1::HoldSnapshotRequest) -> v1::HoldSnapshotReply = snapshots::hold, Controllers, Changes;

                publish_volume PublishVolume(v1::PublishVolumeRequest) -> v1::Volume = publications::publish, Controllers, Changes;
                fence Fence(v1::FenceRequest) -> v1::FenceReply = publications::fence, Controllers, Changes;
                set_content SetContent(v1::SetContentRequest) -> v1::Volume = publications::set_content, Mounters, Changes;
                hand_over HandOver(v1::HandOverRequest) -> v1::Volume = iscsi::hand_over, Admins, Changes;
                clear_reservations ClearReservations(v1::ClearReservationsRequest) -> v1::Volume = iscsi::clear_reservations, Admins, Changes;

                move_replica MoveReplica(v1::MoveReplicaRequest) -> v1::Volume = changes::move_replica, Admins, Changes;
                spread_replicas SpreadReplicas(v1::SpreadReplicasRequest) -> v1::Volume = changes::spread, Admins, Changes;
                set_replicas SetReplicas(v1::SetReplicasRequest) -> v1::Volume = changes::set_replicas, Controllers, Changes;
                abort_change AbortChange(v1::AbortChangeRequest) -> v1::Volume = changes::abort, Admins, Changes;
                salvage_volume SalvageVolume(v1::SalvageVolumeRequest) -> v1::SalvagePlan = salvage::salvage, Admins, Changes;

                create_snapshot CreateSnapshot(v1::CreateSnapshotRequest) -> v1::Snapshot = snapshots::create, Controllers, Grows;
                delete_snapshot DeleteSnapshot(v1::DeleteSnapshotRequest) -> v1::DeleteSnapshotReply = snapshots::delete, Controllers, Changes;
                list_snapshots ListSnapshots(v1::ListSnapshotsRequest) -> v1::ListSnapshotsReply = snapshots::list, Viewers, Reads;
                locate Locate(v1::LocateRequest) -> v1::Location = locate::locate, Readers, Reads;
                create_snapshot_group CreateSnapshotGroup(v1::CreateSnapshotGroupRequest) -> v1::CreateSnapshotGroupReply = groups::create, Controllers, Grows;
                delete_snapshots DeleteSnapshots(v1::DeleteSnapshotsRequest) -> v1::DeleteSnapshotReply = groups::delete, Controllers, Changes;

                list_gateways ListGateways(v1::ListGatewaysRequest) -> v1::ListGatewaysReply = gateway_admin::list, Viewers, Reads;
                detach_volume DetachVolume(v1::DetachVolumeRequest) -> v1::Volume = gateway_admin::detach, Admins, Changes;
                forget_gateway ForgetGateway(v1::ForgetGatewayRequest) -> v1::ForgetGatewayReply = gateway_admin::forget, Admins, Changes;

                list_nodes ListNodes(v1::ListNodesRequest) -> v1::ListNodesReply = node_admin::list, Viewers, Reads;
                get_node GetNode(v1::GetNodeRequest) -> v1::Node = node_admin::get, Viewers, Reads;
                remove_node RemoveNode(v1::RemoveNodeRequest) -> v1::RemoveNodeReply = node_admin::remove, Owners, Changes;
                set_node_mode SetNodeMode(v1::SetNodeModeRequest) -> v1::Node = node_admin::set_mode, Owners, Changes;
                label_node LabelNode(v1::LabelNodeRequest) -> v1::Node = node_admin::label, Admins, Changes;
                clear_disk_errors ClearDiskErrors(v1::ClearDiskErrorsRequest) -> v1::Node = node_admin::clear_disk_errors, Admins, Changes;
                report_shutdown ReportShutdown(v1::ReportShutdownRequest) -> v1::ReportShutdownReply = shutdowns::report, Hosts, Reports;
                announce_maintenance AnnounceMaintenance(v1::AnnounceMaintenanceRequest) -> v1::AnnounceMaintenanceReply = node_admin::announce_maintenance, Admins, Changes;

                get_machine GetMachine(v1::GetMachineRequest) -> v1::MachineRoles = enrollment::get, Machines, Reads;
                admit_role AdmitRole(v1::AdmitRoleRequest) -> v1::Issued = enrollment::admit_role, Machines, Changes;
                // It changes who has the keys, which belongs in the log of changes.
                fetch_authorities FetchAuthorities(v1::FetchAuthoritiesRequest) -> v1::AuthorityFiles = enrollment::fetch_authorities, Machines, Changes;
                drain_machine DrainMachine(v1::DrainMachineRequest) -> v1::MachineRoles = enrollment::drain, Machines, Changes;
                remove_machine RemoveMachine(v1::RemoveMachineRequest) -> v1::RemoveMachineReply = enrollment::remove, Machines, Changes;

                list_managers ListManagers(v1::ListManagersRequest) -> v1::ListManagersReply = status::managers, Viewers, Reads;
                add_manager AddManager(v1::AddManagerRequest) -> v1::ChangeManagersReply = managers::add, Admins, ChangesManagers;
                replace_manager ReplaceManager(v1::ReplaceManagerRequest) -> v1::ChangeManagersReply = managers::replace, Admins, ChangesManagers;
                remove_manager RemoveManager(v1::RemoveManagerRequest) -> v1::ChangeManagersReply = managers::remove, Admins, ChangesManagers;
                transfer_leader TransferLeader(v1::TransferLeaderRequest) -> v1::ChangeManagersReply = managers::transfer_leader, Admins, Changes;

                get_status GetStatus(v1::GetStatusRequest) -> v1::ClusterStatus = status::get, Viewers, Reads;
                forecast_loss ForecastLoss(v1::ForecastLossRequest) -> v1::LossForecast = status::forecast, Viewers, Reads;
                measure Measure(v1::MeasureRequest) -> v1::Measurements = inquiries::measure, Viewers, Reads;
                describe_members DescribeMembers(v1::DescribeMembersRequest) -> v1::DescribeMembersReply = inquiries::describe, Admins, Reads;
                get_last_known GetLastKnown(v1::GetLastKnownRequest) -> v1::LastKnown = status::last_known, Viewers, Reads;
                list_events ListEvents(v1::ListEventsRequest) -> v1::ListEventsReply = status::events, Viewers, Reads;
                report_alerts ReportAlerts(v1::ReportAlertsRequest) -> v1::ReportAlertsReply = warnings::report_alerts, Hosts, Reports;
                report_claims ReportClaims(v1::ReportClaimsRequest) -> v1::ReportClaimsReply = warnings::report_claims, Controllers, Reports;
                dismiss Dismiss(v1::DismissRequest) -> v1::DismissReply = warnings::dismiss, Admins, Changes;
                get_quotas GetQuotas(v1::GetQuotasRequest) -> v1::Quotas = quotas::get, Viewers, Reads;
                set_quota SetQuota(v1::SetQuotaRequest) -> v1::Quotas = quotas::set, Admins, Changes;
                set_overcommit SetOvercommit(v1::SetOvercommitRequest) -> v1::Quotas = quotas::set_overcommit, Admins, Changes;
                rename_cluster RenameCluster(v1::RenameClusterRequest) -> v1::RenameClusterReply = name::rename, Admins, Changes;

                list_policies ListPolicies(v1::ListPoliciesRequest) -> v1::ListPoliciesReply = policies::list, Viewers, Reads;
                set_policy SetPolicy(v1::SetPolicyRequest) -> v1::SetPolicyReply = policies::set, Controllers, Changes;
                delete_policy DeletePolicy(v1::DeletePolicyRequest) -> v1::DeletePolicyReply = policies::delete, Controllers, Changes;
                run_policy RunPolicy(v1::RunPolicyRequest) -> v1::PolicyRun = policies::run, Controllers, Grows;
                get_policy_run GetPolicyRun(v1::GetPolicyRunRequest) -> v1::PolicyRunStatus = policies::get_run, Viewers, Reads;
                report_filesystem ReportFilesystem(v1::ReportFilesystemRequest) -> v1::ReportFilesystemReply = filesystems::report, Mounters, Reports;
                get_filesystems GetFilesystems(v1::GetFilesystemsRequest) -> v1::GetFilesystemsReply = filesystems::get, Viewers, Reads;

                create_backup CreateBackup(v1::CreateBackupRequest) -> v1::BackupJobStatus = backups::create, Controllers, Grows;
                delete_backup DeleteBackup(v1::DeleteBackupRequest) -> v1::BackupJobStatus = backups::delete, Controllers, Changes;
                delete_series DeleteSeries(v1::DeleteSeriesRequest) -> v1::BackupJobStatus = series::delete, Admins, Changes;
                repair_series RepairSeries(v1::RepairSeriesRequest) -> v1::BackupJobStatus = series::repair, Admins, Changes;
                restore_volume RestoreVolume(v1::RestoreVolumeRequest) -> v1::Volume = restores::create, Borrowers, Grows;
                plan_restore PlanRestore(v1::PlanRestoreRequest) -> v1::RestorePlan = restores::rehearse, Controllers, Grows;
                unpin_backup UnpinBackup(v1::UnpinBackupRequest) -> v1::BackupJobStatus = restores::unpin, Admins, Changes;
                list_backup_jobs ListBackupJobs(v1::ListBackupJobsRequest) -> v1::ListBackupJobsReply = backups::jobs, Viewers, Reads;
                cancel_backup_job CancelBackupJob(v1::CancelBackupJobRequest) -> v1::BackupJobStatus = backups::cancel, Controllers, Changes;
                find_repository FindRepository(v1::FindRepositoryRequest) -> v1::FindRepositoryReply = backups::find, Viewers, Reads;
                list_due_drills ListDueDrills(v1::ListDueDrillsRequest) -> v1::ListDueDrillsReply = drills::due, Viewers, Reads;
                record_drill RecordDrill(v1::RecordDrillRequest) -> v1::RecordDrillReply = drills::record, Controllers, Changes;

                create_standby CreateStandby(v1::CreateStandbyRequest) -> v1::Volume = standbys::create, Admins, Grows;
                convert_to_standby ConvertToStandby(v1::ConvertToStandbyRequest) -> v1::Volume = standbys::convert, Admins, Grows;
                list_standbys ListStandbys(v1::ListStandbysRequest) -> v1::ListStandbysReply = standbys::list, Viewers, Reads;
                promote_standbys PromoteStandbys(v1::PromoteStandbysRequest) -> v1::PromoteStandbysReply = standbys::promote, Admins, Changes;
                demote_volume DemoteVolume(v1::DemoteVolumeRequest) -> v1::BackupJobStatus = standbys::demote, Admins, Changes;
                withdraw_demotion WithdrawDemotion(v1::WithdrawDemotionRequest) -> v1::BackupJobStatus = standbys::withdraw_demotion, Admins, Changes;
                undo_demotion UndoDemotion(v1::UndoDemotionRequest) -> v1::Volume = standbys::undo_demotion, Admins, Changes;
                dismiss_notices DismissNotices(v1::DismissNoticesRequest) -> v1::Volume = standbys::dismiss, Admins, Changes;

                create_token CreateToken(v1::CreateTokenRequest) -> v1::CreateTokenReply = identities::create_token, KnownAdmins, Changes;
                delete_token DeleteToken(v1::DeleteTokenRequest) -> v1::Identities = identities::delete_token, KnownAdmins, Changes;
                list_identities ListIdentities(v1::ListIdentitiesRequest) -> v1::Identities = identities::list, Auditors, Reads;
                revoke_identity RevokeIdentity(v1::RevokeIdentityRequest) -> v1::Identities = identities::revoke, KnownAdmins, Changes;
                plan_revocation PlanRevocation(v1::PlanRevocationRequest) -> v1::RevocationPlan = identities::plan_revocation, KnownAdmins, Reads;
                require_identities RequireIdentities(v1::RequireIdentitiesRequest) -> v1::Identities = identities::require, KnownAdmins, Changes;
                rotate_authority RotateAuthority(v1::RotateAuthorityRequest) -> v1::RotateAuthorityReply = rotation::step, KnownAdmins, Changes;
            }
            Agent {
                register_node RegisterNode(v1::RegisterNodeRequest) -> v1::RegisterNodeReply = nodes::register, Nodes, Changes;
                node_heartbeat NodeHeartbeat(v1::NodeHeartbeatRequest) -> v1::HeartbeatReply = nodes::heartbeat, Nodes, Reports;
                report_replicas ReportReplicas(v1::ReportReplicasRequest) -> v1::ReportReplicasReply = nodes::report_replicas, Nodes, Changes;

                attach Attach(v1::AttachRequest) -> v1::AttachReply = gateways::attach, Gateways, Changes;
                detach Detach(v1::DetachRequest) -> v1::DetachReply = gateways::detach, Gateways, Changes;
                gateway_heartbeat GatewayHeartbeat(v1::GatewayHeartbeatRequest) -> v1::HeartbeatReply = gateways::heartbeat, Gateways, Reports;
                set_reservations SetReservations(v1::SetReservationsRequest) -> v1::SetReservationsReply = iscsi::set_reservations, Gateways, Changes;
                announce_login AnnounceLogin(v1::AnnounceLoginRequest) -> v1::AnnounceLoginReply = iscsi::announce_login, Gateways, Changes;

                mover_heartbeat MoverHeartbeat(v1::MoverHeartbeatRequest) -> v1::HeartbeatReply = movers::heartbeat, Movers, Reports;

                answer Answer(v1::AnswerRequest) -> v1::AnswerReply = inquiries::answer, Agents, Reports;
            }
            Identity {
                join Join(v1::JoinRequest) -> v1::Issued = join_attempts::join, Anybody, Changes;
                renew Renew(v1::RenewRequest) -> v1::Issued = joining::renew, Members, Reports;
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
        $($method:ident $name:ident($request:ty) -> $reply:ty = $module:ident::$handler:ident, $audience:ident, $effect:ident;)*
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
            /// The name of its method in `proto/`.
            pub fn method(&self) -> &'static str {
                match self {
                    $($(Self::$name(_) => stringify!($name),)*)*
                }
            }

            /// Who may make this request.
            pub fn audience(&self) -> Audience {
                match self {
                    $($(Self::$name(_) => Audience::$audience,)*)*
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

        impl Audience {
            /// Who may call the method with this gRPC path, if the table has it.
            pub fn of_path(path: &str) -> Option<Self> {
                match path {
                    $($(concat!("/quoin.v1.", stringify!($service), "/", stringify!($name)) => Some(Self::$audience),)*)*
                    _ => None,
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
    /// It tells the leader how its caller is doing, again and again.
    Reports,
    /// It changes the state.
    Changes,
    /// It makes the state larger for good, so it is refused while the managers' disks are full. Nothing that may help to
    /// free space belongs here.
    Grows,
    /// It changes the members, so it interrupts the leader's own work on them.
    ChangesManagers,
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
