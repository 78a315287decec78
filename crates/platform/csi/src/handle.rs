//! The ids under which Kubernetes knows volumes and snapshots. They include the cluster's id, so that an id from an
//! earlier installation never names a new volume.

use quoin_api::v1::{GetVolumeRequest, Volume, VolumeRef};
use quoin_rpc::Managers;
use quoin_types::{ClusterId, SnapshotId, VolumeId};
use std::fmt;
use tonic::Status;

/// `CLUSTER.VOLUME`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct VolumeHandle {
    /// The cluster.
    pub cluster: ClusterId,
    /// The volume's number there.
    pub volume: VolumeId,
}

impl VolumeHandle {
    /// `None` if Quoin cannot have issued this id.
    pub fn parse(id: &str) -> Option<Self> {
        let (cluster, volume) = id.split_once('.')?;
        let handle = Self { cluster: cluster.parse().ok()?, volume: VolumeId(volume.parse().ok()?) };
        // Calls are queued by id, so a volume must have only one spelling.
        Some(handle).filter(|handle| handle.to_string() == id)
    }

    /// The `volume_id` of a request whose volume has to exist.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if it is empty, `NOT_FOUND` if Quoin cannot have issued it.
    pub(crate) fn of_request(id: &str) -> Result<Self, Status> {
        Self::parse(crate::required(id, "volume_id")?)
            .ok_or_else(|| Status::not_found(format!("{id:?} is not the id of a Quoin volume")))
    }

    /// Asks the managers for the volume.
    ///
    /// # Errors
    /// `NOT_FOUND`, or `UNAVAILABLE` if no manager answers.
    pub async fn get(self, managers: &Managers) -> Result<Volume, Status> {
        let request = GetVolumeRequest { volume: Some(self.into()), ..Default::default() };
        quoin_rpc::ask!(managers, get_volume, request).await
    }
}

impl From<VolumeHandle> for VolumeRef {
    fn from(handle: VolumeHandle) -> Self {
        Self { cluster_id: handle.cluster.0.to_vec(), id: handle.volume.0 }
    }
}

impl From<VolumeRef> for VolumeHandle {
    fn from(known: VolumeRef) -> Self {
        Self {
            cluster: ClusterId::from_slice(&known.cluster_id).unwrap_or_default(),
            volume: VolumeId(known.id),
        }
    }
}

impl fmt::Display for VolumeHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.cluster, self.volume)
    }
}

/// `CLUSTER.VOLUME.SNAPSHOT`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SnapshotHandle {
    /// The volume.
    pub volume: VolumeHandle,
    /// The snapshot's number in the cluster.
    pub snapshot: SnapshotId,
}

impl SnapshotHandle {
    /// `None` if Quoin cannot have issued this id.
    pub(crate) fn parse(id: &str) -> Option<Self> {
        let (volume, snapshot) = id.rsplit_once('.')?;
        Some(Self { volume: VolumeHandle::parse(volume)?, snapshot: SnapshotId(snapshot.parse().ok()?) })
    }
}

impl fmt::Display for SnapshotHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.volume, self.snapshot)
    }
}
