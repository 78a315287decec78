//! The commands that make volumes disks of this machine. They are at the top level of the command line.

pub(super) mod background;
mod daemon;
mod detach;
mod devices;
mod disk;
pub(super) mod error;
mod freeze;
mod helper;
mod mount;
mod options;
mod permanent;
mod publication;
mod publish;
mod source;
pub(super) mod temporary;
mod umount;
mod unit;

pub(super) use options::GatewayFlag;
pub(super) use publication::GatewayName;

use crate::failure::Failure;
use crate::runtime::block_on;
use clap::{ArgMatches, Subcommand};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Attach a volume as a disk of this machine, through the kernel's NBD client
    Attach(disk::AttachArgs),
    /// Detach a volume from this machine
    Detach(detach::DetachArgs),
    /// List the volumes that are attached to this machine
    Devices(devices::DevicesArgs),
    /// Attach and mount a volume, creating a filesystem if it is empty, or mount a snapshot
    Mount(mount::MountArgs),
    /// Unmount a volume and detach it
    Umount(umount::UmountArgs),
    /// Serve all volumes attached to this machine from one process
    AttachDaemon(daemon::AttachDaemonArgs),
    /// Freeze a disk's filesystem for a snapshot
    #[command(name = quoin_attach::freeze::child::COMMAND, hide = true)]
    Freeze(freeze::FreezeArgs),
    /// Mount a line of /etc/fstab with the type `quoin`
    #[command(hide = true)]
    MountHelper(helper::HelperArgs),
}

/// `matches` are those of the command.
pub(crate) fn run(command: Command, matches: &ArgMatches) -> Result<(), Failure> {
    match command {
        Command::Attach(args) => block_on(disk::run(args)),
        Command::Detach(args) => block_on(detach::run(&args))?.print(args.output),
        Command::Devices(args) => block_on(devices::run(&args))?.print(args.output),
        Command::Mount(args) => block_on(mount::run(&args))?.print(args.output),
        Command::Umount(args) => block_on(umount::run(&args))?.print(args.output),
        Command::AttachDaemon(args) => daemon::run(args, matches),
        Command::Freeze(args) => freeze::run(args),
        Command::MountHelper(args) => block_on(helper::run(&args)),
    }
}
