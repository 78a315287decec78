//! iSCSI initiators: libiscsi's tools, QEMU, and a [`raw`] one for what those never send.

pub mod raw;

use crate::command::{Ran, run, target};
use crate::dev::PATIENCE;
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
