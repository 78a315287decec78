//! The commands that change the state. Each is a struct in the file of its subject, with its stored form and an `apply`,
//! and has a line in the table below.
//!
//! `apply` checks everything before it changes anything, so a refused command leaves no trace. It must give the same
//! result in every version that knows the state's format: a change to what it does needs a [`Feature`](crate::Feature).

mod attachments;
mod authorities;
mod backups;
mod changes;
mod clones;
mod comparisons;
mod deletion;
mod demotion;
mod disk_errors;
mod drills;
mod encryption;
mod enrollment;
mod groups;
mod growth;
mod health;
mod hosts;
mod iscsi;
mod limits;
mod managers;
mod members;
mod move_events;
mod name;
mod node_modes;
mod nodes;
mod notes;
mod outdated;
mod policies;
mod promotion;
mod publications;
mod quotas;
mod reached;
mod record_member;
mod remove_node;
mod replicas;
mod requested;
mod reserve;
mod restores;
mod retake;
mod retire;
mod rollback;
mod salvage;
mod series;
mod snapshots;
mod standbys;
mod stranded;
mod turns;
mod volumes;

pub use attachments::*;
pub use authorities::*;
pub use backups::*;
pub use changes::*;
pub use clones::*;
pub use comparisons::*;
pub use deletion::*;
pub use demotion::{Demote, DismissNotices, UndoDemotion, WithdrawDemotion};
pub use disk_errors::*;
pub use drills::*;
pub use encryption::*;
pub use enrollment::*;
pub use groups::*;
pub use growth::*;
pub use health::*;
pub use hosts::*;
pub use iscsi::*;
pub use limits::*;
pub use managers::*;
pub use members::*;
pub use name::*;
pub use node_modes::*;
pub use nodes::*;
pub use notes::*;
pub use outdated::*;
pub use policies::*;
pub use promotion::{Promote, PromoteTarget};
pub use publications::*;
pub use quotas::*;
pub use reached::*;
pub use record_member::*;
pub use remove_node::*;
pub use replicas::*;
pub use reserve::*;
pub use restores::*;
pub use retire::*;
pub use rollback::*;
pub use salvage::*;
pub use snapshots::*;
pub use standbys::*;
pub use stranded::*;
pub use turns::*;
pub use volumes::*;

use crate::Format::{self, V4, V5, V6, V7, V8};
use crate::backups::Task;
use crate::codec::{Codec, CodecError};
use crate::{Refusal, State, Volume};
use prost::Message as _;
use quoin_api::v1::amend_volume_command::Amendment;
use quoin_api::v1::{self, proposal};
use quoin_types::{Epoch, InstanceId, NodeId, SnapshotId, VolumeId};

/// Generates [`Command`] with its dispatch and its codec. A line names the struct, its variant in `state.proto`, and the
/// oldest format whose managers know it. The second group is stored inside `AmendVolumeCommand`.
macro_rules! commands {
    (
        $($name:ident($this:pat) = $stored:ident, $needs:expr;)*
        ---
        $($amending:ident $(($that:pat))? = $amendment:ident, $amendment_needs:expr;)*
    ) => {
        /// A change of the state.
        #[derive(Clone, PartialEq, Eq, Debug)]
        #[allow(missing_docs, reason = "each is described by its struct")]
        pub enum Command {
            $($name($name),)*
            $($amending($amending),)*
        }

        $(impl From<$name> for Command {
            fn from(command: $name) -> Self {
                Self::$name(command)
            }
        })*

        $(impl From<$amending> for Command {
            fn from(command: $amending) -> Self {
                Self::$amending(command)
            }
        })*

        impl Command {
            /// The oldest format in which this command may be in the log. A manager that does not know it would stop.
            pub fn needs(&self) -> Format {
                match self {
                    $(Self::$name($this) => $needs,)*
                    $(Self::$amending($($that,)? ..) => $amendment_needs,)*
                }
            }

            fn dispatch(&self, state: &mut State) -> Result<Outcome, Refusal> {
                match self {
                    $(Self::$name(command) => command.apply(state),)*
                    $(Self::$amending(command) => command.apply(state).map(|()| Outcome::Volume(command.volume)),)*
                }
            }
        }

        impl Codec<proposal::Command> for Command {
            fn to_message(&self) -> proposal::Command {
                match self {
                    $(Self::$name(command) => proposal::Command::$stored(command.to_message()),)*
                    $(Self::$amending(command) => {
                        let (volume, rest) = command.to_message();
                        let amendment = Some(Amendment::$amendment(rest));
                        proposal::Command::AmendVolume(v1::AmendVolumeCommand { volume, amendment })
                    })*
                }
            }

            fn from_message(message: proposal::Command) -> Result<Self, CodecError> {
                match message {
                    $(proposal::Command::$stored(message) => Codec::from_message(message).map(Self::$name),)*
                    proposal::Command::AmendVolume(v1::AmendVolumeCommand { volume, amendment }) => {
                        match amendment.ok_or(CodecError::Unknown("command"))? {
                            $(Amendment::$amendment(rest) => Codec::from_message((volume, rest)).map(Self::$amending),)*
                        }
                    }
                }
            }
        }
    };
}

commands! {
    InitCluster(_) = InitCluster, V4;
    // These two are only proposed when every member has said that it knows the next format.
    Upgrade(_) = Upgrade, V4;
    RaiseFormat(_) = RaiseFormat, V5;
    RelocateManager(_) = RelocateManager, V5;
    Note(_) = Note, V6;

    RegisterNode(command) = RegisterNode, command.needs();
    ReportReplicas(_) = ReportReplicas, V4;
    ChangeHealth(_) = ChangeHealth, V4;
    RecordHosts(_) = RecordHosts, V7;
    RecordStranded(_) = RecordStranded, V8;
    RemoveNode(_) = RemoveNode, V5;
    SetNodeMode(_) = SetNodeMode, V5;
    LabelNode(_) = LabelNode, V5;
    RecordDiskErrors(_) = RecordDiskErrors, V8;
    ClearDiskErrors(_) = ClearDiskErrors, V8;
    AnnounceMaintenance(command) = AnnounceMaintenance, if command.owner.is_empty() { V5 } else { V8 };
    AnnounceManagerMaintenance(command) = AnnounceManagerMaintenance, if command.owner.is_empty() { V7 } else { V8 };

    CreateVolume(command) = CreateVolume, command.needs();
    ResizeVolume(command) = ResizeVolume, command.needs();
    RenameVolume(_) = RenameVolume, V6;
    DeleteVolume(_) = DeleteVolume, V4;
    RetainVolume(_) = RetainVolume, V6;
    CloneVolume(command) = CloneVolume, command.create.needs().max(V6);
    BeginCloneSnapshot(_) = BeginCloneSnapshot, V6;
    BeginRollback(_) = BeginRollback, V6;
    SetQuota(_) = SetQuota, V5;
    SetOvercommit(_) = SetOvercommit, V5;
    RenameCluster(_) = RenameCluster, V7;

    SetPolicy(command) = SetPolicy, command.policy.needs();
    DeletePolicy(_) = DeletePolicy, V6;
    BeginScheduled(_) = BeginScheduled, V6;

    Attach(command) = Attach, if command.knows_sources { V6 } else { V4 };
    Detach(command) = Detach, if command.unless_awaited { V6 } else { V4 };
    ForceDetach(command) = ForceDetach, if command.revoke { V7 } else { V6 };
    AssignSteward(command) = AssignSteward, if command.knows_sources { V6 } else { V4 };
    MarkLossy(_) = MarkLossy, V4;

    BeginChange(_) = BeginChange, V4;
    EnterJoint(_) = EnterJoint, V4;
    FinishChange(_) = FinishChange, V4;
    AbortChange(_) = AbortChange, V4;
    Shrink(_) = Shrink, V4;

    BeginSnapshot(_) = BeginSnapshot, V4;
    CommitSnapshot(command) = CommitSnapshot, command.needs();
    DeleteSnapshot(_) = DeleteSnapshot, V4;
    OpenSnapshotReserve(_) = OpenSnapshotReserve, V7;

    BeginGroup(_) = BeginGroup, V6;
    PlaceGroup(_) = PlaceGroup, V6;
    ReleaseGroup(_) = ReleaseGroup, V6;
    CommitGroup(command) = CommitGroup, command.needs();
    FailGroup(_) = FailGroup, V6;
    DeleteSnapshots(_) = DeleteSnapshots, V6;

    BeginPin(command) = BeginPin, if command.terms.is_some() { V7 } else { V6 };
    ReleasePin(_) = ReleasePin, V6;
    RestoreVolume(command) = RestoreVolume, command.needs();
    RestoreInPlace(_) = RestoreInPlace, V6;
    RecordDrill(_) = RecordDrill, V6;

    CreateStandby(command) = CreateStandby, command.restore.needs();
    BeginRound(_) = BeginRound, V6;
    AdvanceRound(_) = AdvanceRound, V6;
    GrowStandby(_) = GrowStandby, V7;
    Promote(_) = Promote, V6;
    Demote(_) = Demote, V6;
    WithdrawDemotion(_) = WithdrawDemotion, V8;
    UndoDemotion(_) = UndoDemotion, V6;
    DismissNotices(_) = DismissNotices, V6;

    BeginBackup(_) = BeginBackup, V6;
    BeginBackupJob(command) = BeginBackupJob, if matches!(command.task, Task::Expire { .. }) { V7 } else { V6 };
    BeginAttempt(_) = BeginAttempt, V6;
    EndAttempt(_) = EndAttempt, V6;
    AbandonBackupJob(_) = AbandonBackupJob, V6;

    RecordAuthority(_) = RecordAuthority, V6;
    AddAuthority(_) = AddAuthority, V6;
    SwitchAuthority(_) = SwitchAuthority, V6;
    RetireAuthorities(_) = RetireAuthorities, V6;
    Require(_) = Require, V6;
    CreateToken(command) = CreateToken, if command.for_machines || command.managers > 0 { V7 } else { V6 };
    AdmitMachine(_) = AdmitMachine, V7;
    AdmitRole(_) = AdmitRole, V7;
    RemoveMachine(_) = RemoveMachine, V7;
    DeleteToken(_) = DeleteToken, V6;
    AdmitMember(_) = AdmitMember, V6;
    ConfirmMember(_) = ConfirmMember, V6;
    RecordMember(_) = RecordMember, V7;
    Revoke(_) = Revoke, V6;
    ---
    ModifyVolume(command) = Modify, command.needs();
    LimitVolume = Limit, V6;
    Rewrap = Rewrap, V6;
    DeleteUnused = DeleteUnused, V5;
    PublishVolume = Publish, V5;
    WithdrawPublication = WithdrawFrom, V5;
    FinishFence = FencedByEpoch, V5;
    FinishSharedFence = FinishSharedFence, V7;
    NameSuccessor = NameSuccessor, V7;
    SetContent = SetContent, V5;
    SetReservations = SetReservations, V5;
    ClearReservations = ClearReservations, V5;
    HandOver = HandOverTo, V5;
    Readmit = Readmit, V6;
    DropOutdated = DropOutdated, V6;
    Salvage = Salvage, V6;
    PlaceAgain(command) = PlaceAgain, if command.left_out.is_empty() { V6 } else { V8 };
    HoldSnapshot = Hold, V6;
    RetainUnused = RetainUnused, V6;
    MarkTrimmed = MarkTrimmed, V6;
    AbandonClone = AbandonCloneOf, V6;
    Flatten = Flatten, V6;
    FinishFill = FinishFill, V6;
    ForgetSource = ForgetSource, V6;
    FinishRollback = FinishRollback, V6;
    RecordReached = RecordReached, V8;
    FinishAndKeep = FinishAndKeep, V8;
    BeginComparison = BeginComparisonOfData, V8;
    EndComparison = EndComparison, V8;
}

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
    /// Who has asked for it, likewise for the events. Empty before format 7.
    pub actor: String,
    /// The command to carry out.
    pub command: Command,
}

impl Proposal {
    /// Encodes the proposal as a log entry.
    pub fn encode(&self) -> Vec<u8> {
        let (request_id, command) = (self.request.to_message(), Some(self.command.to_message()));
        v1::Proposal { request_id, command, unix_ms: self.unix_ms, actor: self.actor.clone() }.encode_to_vec()
    }

    /// Decodes a log entry.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let message = v1::Proposal::decode(bytes)?;
        // The decoder skips fields that it does not know.
        if message.encoded_len() != bytes.len() {
            return Err(CodecError::Unknown("field of a command"));
        }
        let command = Command::from_message(message.command.ok_or(CodecError::Unknown("command"))?)?;
        Ok(Self {
            request: RequestId::from_message(message.request_id)?,
            unix_ms: message.unix_ms,
            actor: message.actor,
            command,
        })
    }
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
    /// The job in a repository of backups that was begun or ended.
    BackupJob(u64),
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

/// Carries out an entry of the log. A request that was proposed several times is carried out once.
pub fn apply_proposal(state: &mut State, proposal: &Proposal) -> Result<Outcome, Refusal> {
    if let Some(outcome) = state.answered.get(proposal.request) {
        return Ok(outcome);
    }
    state.events.unix_ms = proposal.unix_ms;
    let outcome = match proposal.actor.as_str() {
        "" => apply(state, &proposal.command)?,
        actor => state.on_behalf_of(actor, |state| requested::apply(state, &proposal.command))?,
    };
    state.answered.insert(proposal.request, outcome);
    Ok(outcome)
}

/// Carries out a command. If it is refused, the state stays as it was.
pub fn apply(state: &mut State, command: &Command) -> Result<Outcome, Refusal> {
    // Changes are marked with the new revision; a refused command gives it back.
    state.revision += 1;
    let outcome = command.dispatch(state).inspect_err(|_| state.revision -= 1)?;
    state.drop_released();
    Ok(outcome)
}

/// Refuses a command if the volume has been attached again since its proposer looked.
fn check_epoch(volume: &Volume, epoch: Epoch) -> Result<(), Refusal> {
    if volume.epoch == epoch { Ok(()) } else { Err(Refusal::AttachedMeanwhile(volume.name.clone())) }
}
