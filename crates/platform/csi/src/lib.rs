//! The two plugins of the Container Storage Interface: [`controller`] and [`node`].
//!
//! The other modules hold what they share: the ids of volumes, the supported capabilities, the socket, and how calls
//! are run.

mod access;
mod backup_handle;
mod calls;
mod claim;
pub mod controller;
mod deadline;
mod handle;
mod identity;
pub mod imports;
pub mod node;
mod server;

pub use handle::{SnapshotHandle, VolumeHandle};
pub use quoin_cluster::rules::DELETED_LABEL;
pub use quoin_restore::{CLAIM_LABEL, ClaimRecord, NAMESPACE_LABEL, returning};

use access::Access;
use backup_handle::BackupHandle;
use calls::{Calls, bounds, required};
use claim::{Claim, HoldHandle};
use deadline::Deadline;

/// The label with the readahead of a volume's disk. Unlike its PersistentVolume, an operator can change that.
const READAHEAD_LABEL: &str = "quoin.io/readahead";

/// Package `csi.v1`.
#[allow(missing_docs, clippy::all, unused_qualifications, unreachable_pub)]
pub mod v1 {
    tonic::include_proto!("csi.v1");
}

/// The driver's name. It is stored in every PersistentVolume, so it can never change.
pub const DRIVER: &str = "csi.quoin.io";
/// The topology key that is `true` on machines that can attach volumes.
pub const TOPOLOGY_ATTACH: &str = "csi.quoin.io/attach";

/// The topology of those machines.
fn attach_topology() -> v1::Topology {
    v1::Topology { segments: [(TOPOLOGY_ATTACH.to_owned(), "true".to_owned())].into() }
}
