//! The commands that change the state. Each is a struct in the file of its subject, with its stored form and an `apply`,
//! and has a line in the table below.
//!
//! `apply` checks everything before it changes anything, so a refused command leaves no trace. It must give the same
//! result in every version that knows the state's format: a change to what it does needs a `Feature`.

mod adoption;
mod attachments;
mod authorities;
mod backups;
mod bin;
mod changes;
mod clones;
mod comparisons;
mod deletion;
mod demotion;
mod disk_errors;
mod dismissals;
mod drills;
mod encryption;
mod enrollment;
mod groups;
mod growth;
mod health;
mod hosts;
mod imports;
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
mod read_back;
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

pub use adoption::*;
pub use attachments::*;
pub use authorities::*;
pub use backups::*;
pub use bin::*;
pub use changes::*;
pub use clones::*;
pub use comparisons::*;
pub use deletion::*;
pub use demotion::{Demote, DismissNotices, UndoDemotion, WithdrawDemotion};
pub use disk_errors::*;
pub use dismissals::*;
pub use drills::*;
pub use encryption::*;
pub use enrollment::*;
pub use groups::*;
pub use growth::*;
pub use health::*;
pub use hosts::*;
pub use imports::*;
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

use crate::Format::{self, V4, V5, V9};
use crate::codec::{Codec, CodecError};
use crate::{Refusal, State, Volume};
use prost::Message as _;
use quoin_api::v1::amend_volume_command::Amendment;
use quoin_api::v1::{self, proposal};
use quoin_types::{Epoch, InstanceId, NodeId, SnapshotId, VolumeId};

/// Generates [`Command`] with its dispatch and its codec. A line names the struct and its variant in `state.proto`, and
/// then the format that it needs, unless that is [`Format::BASE`]. If that depends on its fields, the line binds the
/// command: `Name(command) = Stored, command.needs();`. The second group is stored inside `AmendVolumeCommand`.
macro_rules! commands {
    (@needs) => { Format::BASE };
    (@needs $needs:expr) => { $needs };
    (
        $($name:ident $(($this:pat))? = $stored:ident $(, $needs:expr)?;)*
        ---
        $($amending:ident $(($that:pat))? = $amendment:ident $(, $amendment_needs:expr)?;)*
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
                    $(Self::$name($($this,)? ..) => commands!(@needs $($needs)?),)*
                    $(Self::$amending($($that,)? ..) => commands!(@needs $($amendment_needs)?),)*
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
    InitCluster = InitCluster, V4;
    Upgrade = Upgrade, V4;
    RaiseFormat = RaiseFormat, V5;
    RelocateManager = RelocateManager;
    Note = Note;
    Adopt = Adopt, V9;

    RegisterNode(command) = RegisterNode, if command.device.is_empty() { Format::BASE } else { V9 };
    ReportReplicas = ReportReplicas;
    ChangeHealth = ChangeHealth;
    RecordHosts = RecordHosts;
    RecordStranded = RecordStranded;
    RemoveNode = RemoveNode;
    SetNodeMode = SetNodeMode;
    LabelNode = LabelNode;
    RecordDiskErrors = RecordDiskErrors;
    ClearDiskErrors = ClearDiskErrors;
    AnnounceMaintenance = AnnounceMaintenance;
    AnnounceManagerMaintenance = AnnounceManagerMaintenance;

    CreateVolume = CreateVolume;
    ResizeVolume = ResizeVolume;
    RenameVolume = RenameVolume;
    DeleteVolume(command) = DeleteVolume, needs_for_bin(command.bin_ms);
    RetainVolume(command) = RetainVolume, needs_for_bin(command.bin_ms);
    CloneVolume = CloneVolume;
    CreateForImport = CreateForImport, V9;
    BeginCloneSnapshot = BeginCloneSnapshot;
    BeginRollback = BeginRollback;
    SetQuota = SetQuota;
    SetOvercommit = SetOvercommit;
    RenameCluster = RenameCluster;

    SetPolicy = SetPolicy;
    DeletePolicy = DeletePolicy;
    BeginScheduled = BeginScheduled;
    RequestRun = RequestRun, V9;
    DismissAlerts = DismissAlerts, V9;
    DismissBackups = DismissBackups, V9;

    Attach = Attach;
    Detach = Detach;
    ForceDetach = ForceDetach;
    AssignSteward = AssignSteward;
    MarkLossy = MarkLossy;

    BeginChange = BeginChange;
    EnterJoint = EnterJoint;
    FinishChange = FinishChange;
    AbortChange = AbortChange;
    Shrink = Shrink;

    BeginSnapshot = BeginSnapshot;
    CommitSnapshot = CommitSnapshot;
    DeleteSnapshot = DeleteSnapshot;
    OpenSnapshotReserve = OpenSnapshotReserve;

    BeginGroup = BeginGroup;
    PlaceGroup = PlaceGroup;
    ReleaseGroup = ReleaseGroup;
    CommitGroup = CommitGroup;
    FailGroup = FailGroup;
    DeleteSnapshots = DeleteSnapshots;

    BeginPin = BeginPin;
    ReleasePin = ReleasePin;
    RestoreVolume = RestoreVolume;
    RestoreInPlace = RestoreInPlace;
    RecordDrill = RecordDrill;

    CreateStandby = CreateStandby;
    BeginRound = BeginRound;
    AdvanceRound = AdvanceRound;
    GrowStandby = GrowStandby;
    Promote = Promote;
    Demote = Demote;
    WithdrawDemotion = WithdrawDemotion;
    UndoDemotion = UndoDemotion;
    DismissNotices = DismissNotices;

    BeginBackup = BeginBackup;
    BeginBackupJob(command) = BeginBackupJob, if command.task.is_about_read_back() { V9 } else { Format::BASE };
    BeginAttempt = BeginAttempt;
    EndAttempt(command) = EndAttempt, if command.result.findings.is_some() { V9 } else { Format::BASE };
    AbandonBackupJob = AbandonBackupJob;

    RecordAuthority = RecordAuthority;
    AddAuthority = AddAuthority;
    SwitchAuthority = SwitchAuthority;
    RetireAuthorities = RetireAuthorities;
    Require = Require;
    CreateToken = CreateToken;
    AdmitMachine = AdmitMachine;
    AdmitRole = AdmitRole;
    RemoveMachine = RemoveMachine;
    DeleteToken = DeleteToken;
    AdmitMember = AdmitMember;
    ConfirmMember = ConfirmMember;
    RecordMember = RecordMember;
    Revoke = Revoke;
    ---
    ModifyVolume = Modify;
    LimitVolume = Limit;
    Rewrap = Rewrap;
    DeleteUnused(command) = DeleteUnused, needs_for_bin(command.bin_ms);
    PublishVolume = Publish;
    WithdrawPublication = WithdrawFrom;
    FinishFence = FencedByEpoch;
    FinishSharedFence = FinishSharedFence;
    NameSuccessor = NameSuccessor;
    SetContent = SetContent;
    SetReservations = SetReservations;
    ClearReservations = ClearReservations;
    HandOver = HandOverTo;
    Readmit = Readmit;
    DropOutdated = DropOutdated;
    Salvage = Salvage;
    PlaceAgain = PlaceAgain;
    HoldSnapshot = Hold;
    RetainUnused(command) = RetainUnused, needs_for_bin(command.bin_ms);
    Undelete = UndeleteAs, V9;
    Discard = Discard, V9;
    BeginPass = BeginPass, V9;
    FinishImport = FinishImportAfter, V9;
    MarkTrimmed = MarkTrimmed;
    AbandonClone = AbandonCloneOf;
    Flatten = Flatten;
    FinishFill = FinishFill;
    ForgetSource = ForgetSource;
    FinishRollback = FinishRollback;
    RecordReached = RecordReached;
    FinishAndKeep = FinishAndKeep;
    BeginComparison = BeginComparisonOfData;
    EndComparison = EndComparison;
}

fn needs_for_bin(bin_ms: u64) -> Format {
    if bin_ms == 0 { Format::BASE } else { V9 }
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
    /// The proposer's [elapsed time](State::elapsed_ms); 0 before format 9.
    pub elapsed_ms: u64,
    /// Who has asked for it, likewise for the events. Empty before format 7.
    pub actor: String,
    /// The command to carry out.
    pub command: Command,
}

impl Proposal {
    /// Encodes the proposal as a log entry.
    pub fn encode(&self) -> Vec<u8> {
        let (request_id, command) = (self.request.to_message(), Some(self.command.to_message()));
        let Self { unix_ms, elapsed_ms, .. } = *self;
        v1::Proposal { request_id, command, unix_ms, elapsed_ms, actor: self.actor.clone() }.encode_to_vec()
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
            elapsed_ms: message.elapsed_ms,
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
    let elapsed_before = state.elapsed_ms;
    state.elapsed_ms = elapsed_before.max(proposal.elapsed_ms);
    let result = match proposal.actor.as_str() {
        "" => apply(state, &proposal.command),
        actor => state.on_behalf_of(actor, |state| requested::apply(state, &proposal.command)),
    };
    let outcome = result.inspect_err(|_| state.elapsed_ms = elapsed_before)?;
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
