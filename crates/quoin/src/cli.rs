//! The command line: a contract, described in docs/reference/cli.md.

use crate::options::RoleArgs;
use crate::options::gateway::GatewayOptions;
use crate::options::manager::ManagerOptions;
use crate::options::storage_node::StorageNodeOptions;
use crate::units::duration::Period;
use crate::{command, dev};
use clap::{Args, Parser, Subcommand, ValueEnum};

/// Replicated block storage: virtual disks that survive the loss of any machine
#[derive(Debug, Parser)]
#[command(name = "quoin", version = env!("QUOIN_VERSION"), max_term_width = 110, arg_required_else_help = true)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a whole cluster on this machine, for trials and development
    Dev(dev::DevArgs),
    /// Create, list, show, resize, move and delete volumes
    Volume(VolumeArgs),
    /// Create, list and delete snapshots of volumes
    Snapshot(SnapshotArgs),
    /// List, show, label, cordon, drain and remove storage nodes
    Node(NodeArgs),
    /// Limit the size of volumes
    Quota(QuotaArgs),
    /// Show what has happened to storage nodes, volumes and managers
    Events(command::events::EventsArgs),
    /// List, add, replace, remove and recover cluster managers
    Manager(ManagerArgs),
    /// Show the health of the cluster and of every copy of every volume
    Status(StatusArgs),
    /// Replace the disk of a storage node, or examine one that is not in use
    Disk(DiskArgs),
    /// Attach a volume as a disk of this machine, through the kernel's NBD client
    Attach(command::attach::AttachArgs),
    /// Detach a volume that is a disk of this machine
    Detach(command::detach::DetachArgs),
    /// List the volumes that are disks of this machine
    Devices(command::devices::DevicesArgs),
    /// Attach a volume and mount it; an empty one gets a filesystem
    Mount(command::mount::MountArgs),
    /// Unmount a volume and detach it
    Umount(command::umount::UmountArgs),
    /// Run one process that serves all disks of this machine
    AttachDaemon(command::attach_daemon::AttachDaemonArgs),
    /// Run a cluster manager
    ClusterManager(RoleArgs<ManagerOptions>),
    /// Run a storage node
    StorageNode(RoleArgs<StorageNodeOptions>),
    /// Run a gateway
    Gateway(Box<RoleArgs<GatewayOptions>>),
    /// Run the parts of the driver for Kubernetes
    #[command(subcommand)]
    Csi(command::csi::CsiCommand),
    /// Print a script that completes the command line in a shell
    Completions(command::completions::CompletionsArgs),
    /// Write a manual page for each command
    #[command(hide = true)]
    ManPages(command::man_pages::ManPagesArgs),
}

/// The output format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, ValueEnum)]
pub(crate) enum Output {
    /// For people
    #[default]
    Table,
    /// For scripts
    Json,
}

/// The arguments of every command that asks the cluster managers.
#[derive(Clone, Debug, Args)]
pub(crate) struct ClientArgs {
    /// The output format, also for errors
    #[arg(long, value_enum, default_value_t, global = true)]
    pub(crate) output: Output,
    /// The cluster managers: HOST:PORT,HOST:PORT,… [default: those of the dev cluster in ./quoin-dev, or of the roles in /etc/quoin]
    #[arg(long, env = "QUOIN_MANAGER", value_name = "ADDR", global = true)]
    pub(crate) manager: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct VolumeArgs {
    #[command(flatten)]
    pub(crate) client: ClientArgs,
    #[command(subcommand)]
    pub(crate) command: VolumeCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum VolumeCommand {
    /// Create a volume; it takes space only as it is written
    Create(command::volume_create::CreateArgs),
    /// List all volumes
    List(command::volume_list::ListArgs),
    /// Show one volume and its copies
    Show(command::volume_show::ShowArgs),
    /// Delete a volume and all its data
    Delete(command::volume_delete::DeleteArgs),
    /// Grow a volume, even while it is in use
    Resize(command::volume_resize::ResizeArgs),
    /// Change a volume's durability or labels, even while it is in use
    Set(command::volume_set::SetArgs),
    /// Let only one gateway open a volume
    Publish(command::volume_publish::PublishArgs),
    /// Take a published volume from its gateway, even one that does not answer; its clients get errors
    Unpublish(command::volume_publish::UnpublishArgs),
    /// Send a volume's iSCSI initiators to another gateway, even while they use it
    HandOver(command::volume_hand_over::HandOverArgs),
    /// Remove a volume's persistent SCSI reservation and all registrations
    ClearReservations(command::volume_clear_reservations::ClearArgs),
    /// Move the copies that a volume has on one storage node to another, even while it is in use
    Move(command::volume_move::MoveArgs),
    /// Move copies that share a machine apart, even while the volume is in use
    Spread(command::volume_spread::SpreadArgs),
    /// Change how many copies a volume has, even while it is in use
    SetReplicas(command::volume_set_replicas::SetReplicasArgs),
    /// Cancel a move, or a change of the number of copies, while the new copies do not count yet
    AbortChange(command::volume_abort_change::AbortChangeArgs),
    /// Continue a volume that has lost most of its copies from the best one left; writes may be missing
    Salvage(command::volume_salvage::SalvageArgs),
}

#[derive(Debug, Args)]
pub(crate) struct SnapshotArgs {
    #[command(flatten)]
    pub(crate) client: ClientArgs,
    #[command(subcommand)]
    pub(crate) command: SnapshotCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Take a snapshot of a volume, even while it is in use
    Create(command::snapshot_create::CreateArgs),
    /// List the snapshots of one volume, or of all
    List(command::snapshot_list::ListArgs),
    /// Delete a snapshot
    Delete(command::snapshot_delete::DeleteArgs),
}

#[derive(Debug, Args)]
pub(crate) struct NodeArgs {
    #[command(flatten)]
    pub(crate) client: ClientArgs,
    #[command(subcommand)]
    pub(crate) command: NodeCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// List all storage nodes
    List,
    /// Show one storage node and what it holds
    Show(command::node_show::ShowArgs),
    /// Set or remove labels of a storage node, which volumes can ask for
    Label(command::node_label::LabelArgs),
    /// Give a storage node no new copies
    Cordon(command::node_mode::ModeArgs),
    /// Give a storage node new copies again, and move no more off it
    Uncordon(command::node_mode::ModeArgs),
    /// Move all copies off a storage node, even while they are in use
    Drain(command::node_drain::DrainArgs),
    /// Announce that a machine will be away, so that no copies are rebuilt because of that
    Maintenance(command::node_maintenance::MaintenanceArgs),
    /// Remove a storage node that is gone for good, after rebuilding its copies elsewhere
    Remove(command::node_remove::RemoveArgs),
}

#[derive(Debug, Args)]
pub(crate) struct QuotaArgs {
    #[command(flatten)]
    pub(crate) client: ClientArgs,
    #[command(subcommand)]
    pub(crate) command: command::quota::QuotaCommand,
}

#[derive(Debug, Args)]
pub(crate) struct ManagerArgs {
    #[command(flatten)]
    pub(crate) client: ClientArgs,
    #[command(subcommand)]
    pub(crate) command: ManagerCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ManagerCommand {
    /// List the cluster managers, and those waiting to join
    List,
    /// Add a manager under a new number
    Add(command::manager_change::AddArgs),
    /// Replace a manager with one on another machine
    Replace(command::manager_change::ReplaceArgs),
    /// Remove a manager
    Remove(command::manager_change::RemoveArgs),
    /// Make another manager the leader
    TransferLeader(command::manager_change::TransferArgs),
    /// Start again from the data of one manager, when a majority of them is lost for good
    Recover(command::manager_recover::RecoverArgs),
    /// Start again from the storage nodes' disks, when all managers are lost for good
    Rebuild(command::manager_rebuild::RebuildArgs),
}

#[derive(Debug, Args)]
pub(crate) struct DiskArgs {
    #[command(flatten)]
    pub(crate) client: ClientArgs,
    #[command(subcommand)]
    pub(crate) command: DiskCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum DiskCommand {
    /// Get a storage node ready for another disk: its copies move elsewhere, or are made again on the new disk
    Replace(command::disk_replace::ReplaceArgs),
    /// Verify everything on a disk, without changing it
    Check(command::disk_check::CheckArgs),
    /// Print the contents of a disk as text: its records and the entries of its maps
    Dump(command::disk_dump::DumpArgs),
    /// Write down which copies a disk has, for `quoin manager rebuild`
    Inventory(command::disk_inventory::InventoryArgs),
}

#[derive(Debug, Args)]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    pub(crate) client: ClientArgs,
    /// Repeat it every second until Ctrl-C
    #[arg(long)]
    pub(crate) watch: bool,
    /// Wait until the cluster is healthy: any one machine may stop without clients noticing
    #[arg(long, conflicts_with = "watch")]
    pub(crate) wait: bool,
    /// How long to wait [default: as long as it takes]
    #[arg(long, value_name = "DURATION", requires = "wait")]
    pub(crate) timeout: Option<Period>,
}
