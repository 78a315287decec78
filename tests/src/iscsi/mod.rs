//! iSCSI initiators: libiscsi's tools, QEMU, and a [`raw`] one for what those never send.

pub mod raw;

use crate::command::{Background, Ran, run, target};
use crate::dev::PATIENCE;
use crate::roles::free_address;
use crate::{Nbd, until};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;

/// Where `cargo xtask tools` unpacks the iSCSI programs.
///
/// # Panics
/// If it has not done so.
pub fn unpacked() -> PathBuf {
    let dir = target().join("quoin-iscsi");
    assert!(dir.exists(), "{} does not exist: run `cargo xtask tools`", dir.display());
    dir
}

/// A command for one of those programs. The system's own QEMU may lack the iSCSI driver.
pub fn tool(name: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(unpacked().join("bin").join(name));
    command.args(arguments);
    command
}

/// Runs one of those programs to its end.
#[track_caller]
pub fn run_tool(name: &str, arguments: &[&str]) -> Ran {
    run(&mut tool(name, arguments), PATIENCE)
}

/// A target, and the portal at which an initiator asks for it.
#[derive(Clone, Debug)]
pub struct Disk {
    /// A gateway's iSCSI address.
    pub portal: SocketAddr,
    /// The target's name.
    pub target: String,
}

impl Disk {
    /// The same target at another portal.
    pub fn at(&self, portal: SocketAddr) -> Self {
        Self { portal, target: self.target.clone() }
    }

    /// The URI for libiscsi and QEMU.
    pub fn uri(&self) -> String {
        format!("iscsi://{}/{}/0", self.portal, self.target)
    }

    /// QEMU's options, for an initiator of this name.
    pub fn options(&self, initiator: &str) -> String {
        let Self { portal, target } = self;
        format!("driver=iscsi,transport=tcp,portal={portal},target={target},lun=0,initiator-name={initiator}")
    }
}

/// QEMU as the initiator, as in a virtual machine. It exports the disk again by NBD, for the tests' loads.
pub struct Qemu {
    _process: Background,
    /// The address of the export.
    pub address: SocketAddr,
}

impl Qemu {
    /// The name of the export.
    pub const EXPORT: &str = "disk";

    /// Starts QEMU, and waits until it has logged in.
    #[track_caller]
    pub fn start(disk: &Disk, initiator: &str) -> Self {
        let address = free_address();
        let disk = format!("{},node-name=disk", disk.options(initiator));
        let serve = format!("addr.type=inet,addr.host={},addr.port={}", address.ip(), address.port());
        let export = format!("type=nbd,id=export,node-name=disk,name={},writable=on", Self::EXPORT);
        let arguments = ["--blockdev", &disk, "--nbd-server", &serve, "--export", &export];
        let mut process = Background::start(&mut tool("qemu-storage-daemon", &arguments));
        until("QEMU to serve the disk", PATIENCE, || match Nbd::open(address, Self::EXPORT) {
            Err(error) if process.is_running() => Err(error.to_string()),
            _ => Ok(()),
        });
        assert!(process.is_running(), "{:?}", process.finish(PATIENCE));
        Self { _process: process, address }
    }

    /// A new connection to the export.
    #[track_caller]
    pub fn nbd(&self) -> Nbd {
        Nbd::open(self.address, Self::EXPORT).expect("QEMU serves the disk")
    }
}
