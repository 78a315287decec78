//! Errors of attaching and detaching.

use crate::device::Device;
use quoin_nbd::client::OpenError;
use std::io;
use std::path::PathBuf;
use std::process::ExitStatus;

/// A volume could not be attached, mounted or detached.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The kernel has no NBD client, or its module is not loaded.
    #[error("the kernel has no NBD client: the module `nbd` is not loaded")]
    NoModule,
    /// This needs root or CAP_SYS_ADMIN.
    #[error("only root may attach and detach disks")]
    NotPermitted,
    /// The kernel does not keep the device's backend identifier.
    #[error("this kernel is too old: its NBD client does not keep a backend identifier")]
    OldKernel,
    /// Nothing answers at the gateway's address.
    #[error("no gateway answers at {address}: {error}")]
    NoGateway {
        /// The gateway's address.
        address: String,
        /// The cause.
        error: io::Error,
    },
    /// The gateway did not open the volume.
    #[error("the gateway at {address} did not open volume {volume}: {error}")]
    Open {
        /// The gateway's address.
        address: String,
        /// The volume's name.
        volume: String,
        /// The gateway's answer.
        error: OpenError,
    },
    /// The gateway has the volume, but the kernel's cache of it may be wrong.
    #[error(
        "volume {0} was served by another gateway meanwhile, has lost writes, or was rolled back or replaced: \
         this machine's cache of it may be stale"
    )]
    Interrupted(String),
    /// The server does not say whether the kernel's cache is still valid, as every gateway does.
    #[error(
        "the server at {address} is not a gateway, and cannot confirm that nobody else used volume {volume}"
    )]
    Unconfirmed {
        /// The gateway's address.
        address: String,
        /// The volume's name.
        volume: String,
    },
    /// Several connections were requested, but the export does not support that.
    #[error("the gateway does not allow several connections to one volume")]
    OneConnectionOnly,
    /// The device is in use by something else.
    #[error("{0} is already in use")]
    DeviceInUse(Device),
    /// There is no such device.
    #[error("there is no device {0}")]
    NoDevice(Device),
    /// Another process serves the volume.
    #[error(
        "volume {volume} is already attached on this machine{}{}",
        optional(" as ", device),
        optional(", by process ", pid)
    )]
    AttachedHere {
        /// The volume's name.
        volume: String,
        /// The device, if there is one already.
        device: Option<Device>,
        /// The process, if known.
        pid: Option<u32>,
    },
    /// The volume is already attached as another device.
    #[error("volume {volume} is attached as {device}, not as {requested}")]
    OtherDevice {
        /// The volume's name.
        volume: String,
        /// The current device.
        device: Device,
        /// The requested device.
        requested: Device,
    },
    /// The device is mounted, or used by LVM, swap or the like.
    #[error("{0} is mounted or otherwise in use")]
    Busy(Device),
    /// The volume's name does not work as a path.
    #[error("volume {0} cannot have a link in /dev/quoin")]
    NoLink(String),
    /// No process serves the device.
    #[error("no process is serving {0}, so its requests are waiting")]
    Unattended(Device),
    /// The device did not go away.
    #[error("{0} still exists {1} s after the kernel was told to detach it")]
    Stuck(Device, u64),
    /// A program uses the mount.
    #[error("cannot unmount {}: it is busy", .0.display())]
    MountInUse(PathBuf),
    /// A system program is missing.
    #[error("cannot {action}: the program {program} is not installed")]
    NoProgram {
        /// What it is needed for.
        action: String,
        /// Its name.
        program: String,
    },
    /// A system program failed.
    #[error("cannot {action}: {program}: {output} ({status})")]
    Program {
        /// What it was run for.
        action: String,
        /// Its name.
        program: String,
        /// Its output, on one line.
        output: String,
        /// How it ended.
        status: ExitStatus,
    },
    /// The kernel refused a request.
    #[error("the kernel refused to {action}: {error}")]
    Kernel {
        /// The request.
        action: &'static str,
        /// The kernel's answer.
        error: io::Error,
    },
    /// Another failure of the operating system.
    #[error("cannot {action}: {error}")]
    Io {
        /// The failed action.
        action: String,
        /// The cause.
        error: io::Error,
    },
}

impl Error {
    /// Whether another attempt may succeed without any change on this machine: when a gateway or the cluster managers
    /// start, or another machine releases the volume.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::NoGateway { .. } | Self::Unconfirmed { .. } => true,
            Self::Open { error, .. } => match error {
                OpenError::Unavailable(_) | OpenError::Refused(_) | OpenError::Elsewhere { .. } => true,
                OpenError::Unknown(_) | OpenError::Protocol(_) => false,
            },
            _ => false,
        }
    }

    /// A program could not be started.
    pub(crate) fn program(program: &str, action: &str) -> impl FnOnce(io::Error) -> Self {
        move |error| match error.kind() {
            io::ErrorKind::NotFound => {
                Self::NoProgram { action: action.to_owned(), program: program.to_owned() }
            }
            _ => Self::io(action)(error),
        }
    }

    pub(crate) fn io(action: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        let action = action.into();
        |error| match error.kind() {
            io::ErrorKind::PermissionDenied => Self::NotPermitted,
            _ => Self::Io { action, error },
        }
    }
}

fn optional(before: &str, what: &Option<impl std::fmt::Display>) -> String {
    what.as_ref().map(|what| format!("{before}{what}")).unwrap_or_default()
}
