//! What the two plugins of the Container Storage Interface share: its messages, the ids of volumes, the meaning of
//! capabilities, the socket, and how calls are run.

mod access;
mod calls;
mod handle;
mod identity;
mod socket;

pub use access::{Access, Mount};
pub use calls::{Calls, required};
pub use handle::{SnapshotHandle, VolumeHandle};
pub use socket::serve;

/// Package `csi.v1`.
#[allow(missing_docs, clippy::all, unused_qualifications, unreachable_pub)]
pub mod v1 {
    tonic::include_proto!("csi.v1");
}

/// The driver's name. It is stored in every PersistentVolume, so it can never change.
pub const DRIVER: &str = "csi.quoin.io";
/// The topology key that is `true` on machines that can attach volumes.
pub const TOPOLOGY_ATTACH: &str = "csi.quoin.io/attach";
