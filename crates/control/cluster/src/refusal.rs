//! Why a command was refused: a kind and a code for programs, a message and a hint for people. A refused command changes nothing.

use quoin_types::units::size::Size;
use quoin_types::{ClusterId, DiskId, GatewayId, NodeId, ReplicaId, SegmentId, VolumeId};
use std::fmt;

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
    /// The caller has no certificate that counts.
    Unauthenticated,
    /// The caller, or its token, is not allowed to do this.
    Denied,
}

/// Generates [`Refusal`]. An entry has its fields, its kind, its code, its message and its hint. Those that
/// `quoin status` repeats also have the command that the hint suggests.
macro_rules! refusals {
    ($(
        $name:ident $(($($unnamed:ident: $unnamed_type:ty),*))? $({ $($field:ident: $type:ty),* })?
            = $kind:ident, $code:literal, $message:literal, $hint:expr $(, $command:literal)?;
    )*) => {
        /// Why a command was refused.
        #[derive(Clone, PartialEq, Eq, Debug)]
        #[allow(missing_docs, reason = "the messages explain them")]
        pub enum Refusal {
            $($name $(($($unnamed_type),*))? $({ $($field: $type),* })?,)*
        }

        #[allow(unused_variables, reason = "hints use few of the fields")]
        impl Refusal {
            /// The kind of refusal.
            pub fn kind(&self) -> RefusalKind {
                match self {
                    $(Self::$name { .. } => RefusalKind::$kind,)*
                }
            }

            /// The word by which programs recognise it. It never changes.
            pub fn code(&self) -> &'static str {
                match self {
                    $(Self::$name { .. } => $code,)*
                }
            }

            /// The command that `quoin status` offers with the hint; empty if there is none.
            pub fn command(&self) -> &'static str {
                match self {
                    $(Self::$name { .. } => concat!($($command)?),)*
                }
            }

            /// What to do about it.
            pub fn hint(&self) -> &'static str {
                match self {
                    $(Self::$name $(($($unnamed),*))? $({ $($field),* })? => $hint,)*
                }
            }
        }

        #[allow(unused_variables, reason = "a hint is no part of the message")]
        impl fmt::Display for Refusal {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self {
                    $(Self::$name $(($($unnamed),*))? $({ $($field),* })? => write!(f, $message),)*
                }
            }
        }
    };
}

impl std::error::Error for Refusal {}

const NEW_TOKEN: &str = "an admin creates a new one with `quoin token create`";

refusals! {
    Invalid(message: String, hint: &'static str) = Invalid, "invalid",
        "{message}",
        hint;
    VolumeUnknown(volume: String) = NotFound, "volume_unknown",
        "there is no volume `{volume}`",
        "`quoin volume list` shows which volumes exist";
    VolumeExists(volume: String) = AlreadyExists, "volume_exists",
        "volume `{volume}` already exists",
        "choose another name, or delete that volume first";
    Published(volume: String, gateway: GatewayId) = Precondition, "published",
        "volume `{volume}` is published to gateway {gateway}",
        "stop using it there; outside Kubernetes, then run `quoin volume unpublish`";
    PublishedOtherwise(volume: String, gateway: GatewayId) = AlreadyExists, "published_otherwise",
        "volume `{volume}` is already published to gateway {gateway}, in the other mode",
        "unpublish it before you switch between read-only and writable";
    NotPublished(volume: String, gateway: GatewayId) = Precondition, "not_published",
        "volume `{volume}` is not published to gateway {gateway}",
        "Kubernetes does that for its pods; otherwise use `quoin volume publish`";
    Fencing(volume: String, gateway: GatewayId) = Precondition, "fencing",
        "volume `{volume}` is still being unpublished from gateway {gateway}",
        "that needs a running gateway and a majority of the copies: see `quoin status`";
    TooManyPublished(gateway: GatewayId, count: u32) = Exhausted, "too_many_published",
        "gateway {gateway} already has {count} volumes, which is its limit",
        "use another machine, or raise `volumes_per_node`";
    TooManyPublications(volume: String, count: usize) = Exhausted, "too_many_publications",
        "volume `{volume}` is already published to {count} gateways, which is the limit",
        "`quoin volume show` lists them; run `quoin volume unpublish` for one that no longer needs it";
    Shared(volume: String, consequence: &'static str) = Precondition, "shared",
        "volume `{volume}` is shared, so {consequence}",
        "use a volume that is not shared; `quoin volume create NEW --from VOLUME` makes one with the same contents";
    Guarded(volume: String) = Precondition, "guarded",
        "volume `{volume}` is guarded, so it cannot be handed over",
        "unpublish it, and publish it to the other gateway";
    GuardedKeepsName(volume: String) = Precondition, "guarded_keeps_name",
        "volume `{volume}` is guarded and may belong to Kubernetes, so it cannot be renamed",
        "Kubernetes finds its volumes by name; for any other volume, run `quoin volume set --unguarded` first";
    SnapshotInProgress(volume: String) = Precondition, "snapshot_in_progress",
        "a snapshot of volume `{volume}` is being taken",
        "wait until `quoin snapshot list` shows it as ready, or delete it";
    ReservationsOutdated(volume: String) = Precondition, "reservations_outdated",
        "the attachment or the reservations of volume `{volume}` have changed",
        "the gateway must attach the volume again";
    MayNotFormat(volume: String) = Precondition, "may_not_format",
        "volume `{volume}` is read-only or was handed out before, so it must not be formatted",
        "for an empty filesystem, create a new volume";
    Attached(volume: String, gateway: GatewayId) = Precondition, "attached",
        "volume `{volume}` is attached to gateway {gateway}",
        "`quoin volume delete` deletes it once its clients are gone";
    HasSnapshots(volume: String) = Precondition, "has_snapshots",
        "volume `{volume}` has snapshots, which cannot outlive it",
        "delete its snapshots first";
    VolumeNotReady(volume: String) = Precondition, "volume_not_ready",
        "volume `{volume}` is not ready: some of its copies have not been created yet",
        "wait until its storage nodes are online and have created the copies";
    VolumeGrowing { name: String, growing_to_bytes: u64 } = Precondition, "volume_growing",
        "volume `{name}` is already growing to {growing_to_bytes} bytes",
        "wait until that is done, then resize again";
    Shrinking { name: String, size_bytes: u64, requested_bytes: u64 } = Invalid, "shrinking",
        "volume `{name}` has {size_bytes} bytes, and cannot shrink to {requested_bytes}",
        "shrinking would discard data: create a smaller volume and copy what you need";
    TooFewNodes { replicas: u32, candidates: usize } = Precondition, "too_few_nodes",
        "too few storage nodes for {replicas} copies: {candidates} can take one now",
        "start more storage nodes, bring back those that are unreachable or cordoned, or ask for fewer copies";
    TooFewOtherNodes { replicas: u32, candidates: usize } = Precondition, "too_few_other_nodes",
        "too few storage nodes without a copy of that segment: {replicas} are needed, and {candidates} can take \
         one now",
        "start more storage nodes, or bring back those that are unreachable or cordoned";
    PolicyUnknown(name: String) = NotFound, "policy_unknown",
        "there is no policy `{name}`",
        "`quoin policy list` shows which policies exist";
    PolicyKeepsNothing(name: String) = Invalid, "policy_keeps_nothing",
        "policy `{name}` would keep no snapshots",
        "say which to keep, for example `--keep last=24` or `--keep daily=7,weekly=4`";
    PolicyKeepsTooMany { name: String, most: u64 } = Invalid, "policy_keeps_too_many",
        "policy `{name}` would keep up to {most} snapshots of a volume, but at most 1000 are allowed",
        "thin out the older ones, for example with `--keep last=60,hourly=48,daily=30`";
    TooManyCopies = Exhausted, "too_many_copies",
        "the storage nodes cannot hold so many copies",
        "each segment (16 GiB by default) has its own copies, even while it is empty; ask for less, delete \
         volumes, add storage nodes, or raise the limit (`LimitNOFILE` or `ulimit -Hn`, `vm.max_map_count`, memory) \
         and restart the nodes";
    OverQuota { prefix: String, limit: Size, used: Size } = Precondition, "over_quota",
        "the volumes `{prefix}*` would exceed their quota of {limit}, of which {used} are used",
        "delete volumes, or raise the quota with `quoin quota set`";
    Overcommitted { percent: u32 } = Precondition, "overcommitted",
        "the provisioned size, including copies, would exceed {percent} % of all disks in the pool",
        "delete volumes, add disks, or raise the limit with `quoin quota overcommit`";
    OtherPool { node: String, pool: String } = Precondition, "other_pool",
        "storage node {node} is not in the volume's pool, {pool}",
        "choose another node, or move the whole volume with `quoin volume set --pool`";
    NodeUnknown(node: NodeId) = NotFound, "node_unknown",
        "there is no storage node {node}",
        "the storage node must register first";
    OtherCluster { disk_of: ClusterId, this: ClusterId } = Precondition, "other_cluster",
        "the disk belongs to cluster {disk_of}, but this is cluster {this}",
        "point the node at its own cluster's managers, or wipe the disk to use it here";
    StartCountNotAbove { name: String, disk: DiskId, start_count: u64, known: u64 } = Precondition, "start_count_not_above",
        "disk {disk} of node `{name}` reports start {start_count}, but start {known} is already known: it was \
         rolled back or cloned",
        "start the node with the disk that it used last; keep this one until you have checked the volumes, because it \
         may have writes that the other lacks";
    DiskCloned { name: String, disk: DiskId, start_count: u64 } = Precondition, "disk_cloned",
        "start {start_count} of disk {disk} of node `{name}` was made by another copy of it: the disk was cloned",
        "start the node with the disk that it used last; keep this one until you have checked the volumes, because it \
         may have writes that the other lacks";
    DiskReplaced { name: String, disk: String, known: DiskId, replicas: usize } = Precondition, "disk_replaced",
        "node `{name}` came with {disk}, but its copies ({replicas}) are on disk {known}",
        "mount the old disk; if it is lost, run `quoin disk replace` with the node's name, and start the node \
         again: its copies are then rebuilt",
        "quoin disk replace";
    DiskStillNeeded { name: String, volume: String } = Precondition, "disk_still_needed",
        "volume `{volume}` has no majority of good copies without the old disk of `{name}`",
        "start the nodes of its other copies; if those are lost too, or it has no others, `quoin status` says what \
         can be saved",
        "quoin status";
    DiskOfOtherNode { disk: DiskId, owner: String, name: String } = Precondition, "disk_of_other_node",
        "disk {disk} belongs to node `{owner}`, not to `{name}`",
        "start it under its own node's name";
    DiskRetired(disk: DiskId) = Precondition, "disk_retired",
        "disk {disk} cannot come back: it was replaced or its node was removed, and its copies no longer count",
        "wipe the disk to use it again";
    DiskMismatch { node: NodeId, disk: DiskId, known: DiskId } = Precondition, "disk_mismatch",
        "node {node} has disk {known}, not {disk}",
        "the storage node must register again";
    AttachedMeanwhile(volume: String) = Stale, "attached_meanwhile",
        "volume `{volume}` has been attached again in the meantime",
        "check `quoin volume show` and try again";
    GatewayChanged(gateway: GatewayId) = Stale, "gateway_changed",
        "the volumes of gateway {gateway} have changed in the meantime",
        "check `quoin gateway list` and try again";
    GatewayHasPublications(gateway: GatewayId, count: u32) = Precondition, "gateway_has_publications",
        "volumes are still published to gateway {gateway} ({count} in all)",
        "in Kubernetes, delete its node; otherwise run `quoin volume unpublish` for each of them";
    VolumeGone(volume: VolumeId) = NotFound, "volume_gone",
        "volume {volume} no longer exists",
        "`quoin volume list` shows which volumes exist";
    SegmentUnknown(segment: SegmentId) = NotFound, "segment_unknown",
        "the volume has no segment {segment}",
        "`quoin volume show` shows where the copies are";
    ChangedMeanwhile(segment: SegmentId) = Stale, "changed_meanwhile",
        "segment {segment} has been changed in the meantime",
        "check `quoin volume show` and try again";
    Changing(segment: SegmentId) = Precondition, "changing",
        "the copies of segment {segment} are already being changed",
        "wait until that is done (`quoin volume show` shows its progress), or cancel it with `quoin volume \
         abort-change`";
    NotAtThisStep(segment: SegmentId) = Precondition, "not_at_this_step",
        "segment {segment} cannot take this step of a change now",
        "check `quoin volume show` and try again";
    JointAlready(segment: SegmentId) = Precondition, "joint_already",
        "the new copies of segment {segment} already count, so the change will be completed",
        "wait until it is done, then change it back";
    NoVoter { segment: SegmentId, replica: ReplicaId } = Precondition, "no_voter",
        "copy {replica} of segment {segment} has no vote",
        "`quoin volume show` shows where the copies are";
    NodeHasReplica { segment: SegmentId, node: String } = Precondition, "node_has_replica",
        "storage node `{node}` already has a copy of segment {segment}",
        "choose another node, or let the managers choose";
    NodeHasNoReplica { node: String } = Precondition, "node_has_no_replica",
        "storage node `{node}` has no copy of this volume",
        "`quoin volume show` shows where the copies are";
    NodeNotOnline(node: String) = Precondition, "node_not_online",
        "storage node `{node}` is not online",
        "`quoin node list` shows which nodes are online";
    NodeClosed(node: String) = Precondition, "node_closed",
        "storage node `{node}` is cordoned or drained",
        "choose another node, or open it again with `quoin node uncordon`";
    LabelMissing { node: String, label: String } = Precondition, "label_missing",
        "storage node `{node}` lacks the label {label}, which the volume asks for",
        "choose another node, or label this one with `quoin node label`";
    OtherZone { node: String, zones: String } = Precondition, "other_zone",
        "storage node `{node}` is not in the volume's zones ({zones})",
        "choose another node, or change the zones with `quoin volume set --zones`";
    NoOtherMachine(volume: String) = Precondition, "no_other_machine",
        "copies of volume `{volume}` share a machine, and no storage node on another machine has room",
        "start a storage node on another machine, then try again";
    NodeStillThere(node: String) = Precondition, "node_still_there",
        "storage node `{node}` is online, or has just been restarted",
        "only unreachable nodes can be removed: stop it first, and wait until `quoin node list` says `unreachable`";
    NodeHoldsReplicas { node: String, replicas: usize } = Precondition, "node_holds_replicas",
        "storage node `{node}` still has {replicas} copies that are needed",
        "`quoin node drain` moves them to other nodes";
    LastResort { node: String, volume: String } = Precondition, "last_resort",
        "the disk of `{node}` has an outdated copy of volume `{volume}`, whose other copies are missing",
        "bring those back; or start the node with that disk and run `quoin volume salvage`; if all are lost, \
         delete the volume";
    MayNotShrink { segment: SegmentId, why: &'static str } = Precondition, "may_not_shrink",
        "segment {segment} cannot continue with one copy: {why}",
        "bring the other copy back; `quoin volume set --min-copies 1` lets a volume continue with one of two";
    NoStewardNeeded(volume: VolumeId) = Precondition, "no_steward_needed",
        "volume {volume} is attached and needs no steward",
        "nothing needs to be done";
    SnapshotUnknown { volume: String, name: String } = NotFound, "snapshot_unknown",
        "volume `{volume}` has no snapshot `{name}`",
        "`quoin snapshot list` shows which snapshots exist";
    SnapshotExists { volume: String, name: String } = AlreadyExists, "snapshot_exists",
        "volume `{volume}` already has a snapshot `{name}`",
        "choose another name, or delete that snapshot first";
    TooManySnapshots(volume: String) = Precondition, "too_many_snapshots",
        "volume `{volume}` already has the maximum number of snapshots",
        "delete snapshots that you no longer need";
    SnapshotReserveClosed(volume: String) = Precondition, "too_many_snapshots",
        "volume `{volume}` has the maximum number of snapshots, and the reserve for backups and rollbacks is not open yet",
        "delete a snapshot";
    SnapshotEnded = Precondition, "snapshot_ended",
        "the snapshot was cancelled because the volume's attachment ended",
        "take it again";
    SnapshotNotReady { volume: String, name: String } = Precondition, "snapshot_not_ready",
        "snapshot `{name}` of volume `{volume}` is still being taken",
        "wait until `quoin snapshot list` shows it as ready";
    TooManyHolds { volume: String, name: String } = Exhausted, "too_many_holds",
        "snapshot `{name}` of volume `{volume}` already has the maximum number of holds",
        "release those that are no longer needed, or use another snapshot";
    Retained(volume: String) = Precondition, "volume_retained",
        "volume `{volume}` was deleted, and is only kept for its snapshots",
        "`quoin volume create NAME --from VOLUME@SNAPSHOT` makes a volume from one of them";
    InBin(volume: String) = NotFound, "volume_in_bin",
        "volume `{volume}` was deleted, and is in the bin",
        "`quoin volume undelete` brings it back, and `quoin volume delete --now` frees its space";
    NotInBin(volume: String) = NotFound, "not_in_bin",
        "there is no volume `{volume}` in the bin",
        "`quoin volume list --all` shows the bin, and `quoin events` what has left it";
    SeveralInBin { name: String, count: usize } = Precondition, "several_in_bin",
        "{count} volumes in the bin were called `{name}`",
        "name one of them as NAME~ID; `quoin volume list --all` shows when each was deleted";
    NameReused(volume: String) = AlreadyExists, "volume_exists",
        "another volume is called `{volume}` now",
        "undelete it under another name, or rename that volume first";
    SmallerThanSource { size_bytes: u64, source_bytes: u64 } = Invalid, "smaller_than_source",
        "a clone cannot have {size_bytes} bytes, because its source has {source_bytes}",
        "leave the size out to get that of the source, or choose a larger one";
    TooManySources { volume: String, name: String } = Precondition, "too_many_sources",
        "snapshot `{name}` of volume `{volume}` ends a chain of clones that cannot get longer",
        "wait until `quoin volume show` shows no source for that volume, then clone a new snapshot of it";
    SourceLost { volume: String, name: String } = Precondition, "source_lost",
        "snapshot `{name}` of volume `{volume}` inherits from a snapshot that is lost",
        "use a snapshot that `quoin snapshot list` shows as ready";
    VolumeLacksSource(volume: String) = Precondition, "source_lost",
        "volume `{volume}` has lost its source, at least in part, so a snapshot of it would be incomplete",
        "`quoin volume set VOLUME --forget-source` continues without the source";
    SourceChanged(volume: String) = Precondition, "source_changed",
        "volume `{volume}` does not have this source, or no longer",
        "check `quoin volume show` and try again";
    GatewayLacksSources(gateway: GatewayId) = Precondition, "gateway_too_old",
        "gateway {gateway} runs an older version, which cannot serve clones or volumes that are being rolled back",
        "upgrade it, or use another gateway";
    RollbackBeginning(volume: String) = Precondition, "rolling_back",
        "volume `{volume}` is being rolled back, and cannot be used yet",
        "try again in a few seconds; that needs a running gateway and a majority of the copies: see `quoin status`";
    RollbackUnfinished(volume: String) = Precondition, "rollback_unfinished",
        "volume `{volume}` takes no snapshots until its rollback has been copied",
        "a backup of its current contents needs one too; try again when `quoin volume show` no longer shows the copying, \
         or wait with `quoin volume flatten VOLUME --wait`, which for a clone also copies all that it inherits";
    RollbackLoses { volume: String, why: &'static str } = Precondition, "rollback_loses_data",
        "a rollback cannot keep what volume `{volume}` contains now, because {why}",
        "try again when `quoin volume show` no longer says so, or accept the loss with --allow-data-loss";
    RestoreUnfinished(volume: String) = Precondition, "restore_unfinished",
        "volume `{volume}` gets no snapshots, clones or backups until its restore has been copied",
        "`quoin volume show` shows the progress";
    SmallerThanBackup { size_bytes: u64, backup_bytes: u64 } = Invalid, "smaller_than_source",
        "the volume has {size_bytes} bytes, but the backup has {backup_bytes}",
        "leave out the size of a new volume, or grow an existing one with `quoin volume resize`";
    BackupHasOtherKey(volume: String) = Precondition, "other_data_key",
        "the backup and volume `{volume}` are not encrypted with the same data key",
        "restore it to a new volume instead";
    RekeyingUnfinished(volume: String) = Precondition, "rekeying_unfinished",
        "volume `{volume}` takes no snapshots until all of it has been encrypted with its own key",
        "`quoin volume show` shows the progress";
    NotEncrypted(volume: String) = Precondition, "not_encrypted",
        "volume `{volume}` is not encrypted",
        "`quoin volume create NEW --from VOLUME --encrypt KEY` makes an encrypted copy";
    OtherDataKey(volume: String) = Precondition, "other_data_key",
        "this is not the data key of volume `{volume}`",
        "only the key that wraps it can change; a clone can get a new data key";
    KeyNameTaken { key: String, volume: String } = Precondition, "key_name_taken",
        "this is not the key `{key}` that volume `{volume}` was encrypted with",
        "copy the same file to all gateways; a new key needs a new name";
    HasRegistrations(volume: String) = Precondition, "has_registrations",
        "iSCSI initiators are registered with volume `{volume}`",
        "stop their hosts, then run `quoin volume clear-reservations`";
    GroupChanged = Stale, "group_changed",
        "the group of snapshots has changed in the meantime",
        "check `quoin snapshot list` and try again";
    GroupFailed(name: String) = Precondition, "group_failed",
        "the snapshots `{name}` could not be taken together, so none was kept",
        "`quoin events` says why";
    BackupPending { volume: String, name: String } = AlreadyExists, "backup_pending",
        "backup `{name}` of volume `{volume}` is already being made",
        "`quoin backup jobs` shows how far it is";
    TooManyBackupJobs(most: usize) = Exhausted, "too_many_backup_jobs",
        "{most} backup jobs are pending, and no more are allowed",
        "`quoin backup jobs` shows what they wait for";
    BackupJobNotPending(job: u64) = Precondition, "backup_job_not_pending",
        "there is no backup job {job}, or it has already ended",
        "`quoin backup jobs` shows the jobs";
    Standby(volume: String) = Precondition, "standby",
        "volume `{volume}` is a standby: it follows the backups of another volume, and admits no clients",
        "`quoin standby promote` makes it an ordinary volume; to look at its data, clone its snapshot";
    Demoted(volume: String) = Precondition, "demoted",
        "volume `{volume}` was demoted in favour of another site, and admits no clients",
        "use it at that site; if no standby was promoted, run `quoin volume demote --undo`";
    Importing(volume: String) = Precondition, "importing",
        "volume `{volume}` is being imported, and cannot be used yet",
        "stop whatever uses the source, and repeat `quoin volume import` with --final";
    NotImporting(volume: String) = Precondition, "not_importing",
        "volume `{volume}` exists and is not being imported, so an import would overwrite its data",
        "import into a new name; `quoin volume show` says what this volume is";
    ImportOvertaken(volume: String) = Precondition, "import_overtaken",
        "another import into volume `{volume}` has begun since",
        "let that one end, and run the last pass again";
    NoStandby(volume: String) = Precondition, "no_standby",
        "volume `{volume}` is not a standby",
        "`quoin standby list` shows the standbys";
    NotDemoted(volume: String) = Precondition, "not_demoted",
        "volume `{volume}` is not demoted",
        "`quoin volume show` says what it is";
    NotFinal { volume: String, backup: String } = Precondition, "not_final",
        "backup `{backup}` is not known to be final, so promoting `{volume}` may lose writes",
        "run `quoin volume demote` at the other site first; if that site is lost, use --force";
    StandbyChanged(volume: String) = Stale, "standby_changed",
        "standby `{volume}` has changed in the meantime",
        "check `quoin standby list` and try again";
    TooManyStandbys(most: usize) = Exhausted, "too_many_standbys",
        "the cluster has {most} standbys, and no more are allowed",
        "delete those that are no longer needed";
    BackupJobChanged = Stale, "backup_job_changed",
        "the backup job has changed in the meantime",
        "check `quoin backup jobs` and try again";
    ClusterExists(cluster: ClusterId) = AlreadyExists, "cluster_exists",
        "this cluster is already initialised, as {cluster}",
        "nothing needs to be done";
    OtherManagers = Stale, "other_managers",
        "the cluster managers have changed in the meantime",
        "check `quoin manager list` and try again";
    NoAuthority = Precondition, "no_ca",
        "this cluster has no CA yet",
        "give every manager the same `ca`, and restart them one at a time; `quoin identity init` creates the file",
        "quoin identity init";
    AuthoritiesChanged = Stale, "ca_changed",
        "the cluster's CAs have changed in the meantime",
        "try again";
    TokenUnknown = Denied, "token_unknown",
        "the managers do not know this token: it was deleted, or is for another cluster",
        NEW_TOKEN,
        "quoin token create";
    TokenExpired(id: String) = Denied, "token_expired",
        "token {id} has expired",
        NEW_TOKEN,
        "quoin token create";
    TokenUsed(id: String) = Denied, "token_used",
        "token {id} has already been used as often as it may be",
        NEW_TOKEN,
        "quoin token create";
    TokenForOther(id: String, meant: String, asked: String) = Denied, "token_for_other",
        "token {id} is for {meant}, not for {asked}",
        NEW_TOKEN,
        "quoin token create";
    TokenForMachines(id: String) = Denied, "token_for_other",
        "token {id} is for whole machines",
        "give it to `quoin join`, or create a token with --role and without --machine",
        "quoin join";
    TokenNotForMachines(id: String) = Denied, "token_for_other",
        "token {id} is not for whole machines",
        "create one with `quoin token create --machine`";
    MachineNameTaken(name: String) = Denied, "name_taken",
        "the cluster already has a machine or role named {name}",
        "choose another --name; after a reinstall, use a token from `quoin token create --machine --name NAME`";
    MachineWasManager(name: String, number: u64) = Denied, "machine_was_manager",
        "machine {name} has manager {number}, and would join without it",
        "create its token with `--managers 1`, or run `quoin manager remove` first";
    ManagerAddressTaken(address: String) = Denied, "manager_address_taken",
        "the manager of another machine has the address {address}",
        "join under that machine's name, or remove it first with `quoin leave --machine NAME`";
    NoKeyForMachine(name: String) = Denied, "token_not_for_managers",
        "machine {name} has no valid token for managers, so it does not get the CA's key",
        "create one with `quoin token create --machine --name NAME --managers 1`, and give it to `quoin join --token-file`";
    RoleNotOfMachine(name: String, principal: String) = Denied, "not_own",
        "machine {name} may not run {principal}",
        "its token decides its roles: create another with `quoin token create --machine --name NAME`, and give it to `quoin join --token-file`",
        "quoin join --token-file";
    MachineUnknown(name: String) = NotFound, "machine_unknown",
        "the managers have no record that a machine named {name} has run `quoin init` or `quoin join`",
        "after `quoin manager rebuild`, repeat `quoin join` there, with a token from `quoin token create --machine --name NAME`";
    MachineInUse(name: String, role: String) = Precondition, "machine_in_use",
        "machine {name} still has {role}",
        "run `quoin leave` again";
    NameTaken(principal: String) = Denied, "name_taken",
        "{principal} has already joined, with another key",
        "choose another name; to replace that member, create a token with its --name";
    NameRevoked(principal: String) = Denied, "name_revoked",
        "{principal} was revoked after this token was created",
        NEW_TOKEN,
        "quoin token create";
    OtherKey(principal: String) = Unauthenticated, "other_key",
        "{principal} has joined with another key than this one",
        NEW_TOKEN,
        "quoin token create";
    ClusterNotInitialised = Precondition, "cluster_not_initialised",
        "this cluster is not initialised yet",
        "try again in a moment";
}
