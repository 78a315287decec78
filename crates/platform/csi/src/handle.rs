//! The ids under which Kubernetes knows volumes and snapshots. They include the cluster's id, so that an id from an
//! earlier installation never names a new volume.

use quoin_api::v1::{GetVolumeRequest, Snapshot, SnapshotRef, Volume, VolumeRef};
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
        let volume = self.get_even_if_retained(managers).await?;
        if volume.retained {
            Err(Status::not_found(format!("volume {self} was deleted")))
        } else {
            Ok(volume)
        }
    }

    /// Also finds a volume that is deleted, and only kept for its snapshots.
    pub(crate) async fn get_even_if_retained(self, managers: &Managers) -> Result<Volume, Status> {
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

    /// The id in a request whose snapshot has to exist.
    pub(crate) fn of_request(id: &str, field: &str) -> Result<Self, Status> {
        if crate::BackupHandle::parse(id).is_some() {
            return Err(Status::invalid_argument(format!(
                "`{field}` names a backup, which can only be restored"
            )));
        }
        Self::parse(crate::required(id, field)?)
            .ok_or_else(|| Status::not_found(format!("{id:?} is not the id of a Quoin snapshot")))
    }

    /// Asks the managers for the snapshot, and finds it even if it is deleted but still needed.
    pub(crate) async fn get_even_if_hidden(self, managers: &Managers) -> Result<Snapshot, Status> {
        let snapshots = self.volume.get_even_if_retained(managers).await?.snapshots;
        snapshots.into_iter().find(|known| known.id == self.snapshot.0).ok_or_else(|| self.not_found())
    }

    /// Asks the managers for the snapshot.
    pub(crate) async fn get(self, managers: &Managers) -> Result<Snapshot, Status> {
        Some(self.get_even_if_hidden(managers).await?)
            .filter(crate::imports::is_offered)
            .ok_or_else(|| self.not_found())
    }

    fn not_found(self) -> Status {
        Status::not_found(format!("there is no snapshot {self}"))
    }
}

impl From<SnapshotHandle> for SnapshotRef {
    fn from(handle: SnapshotHandle) -> Self {
        Self { volume: Some(handle.volume.into()), id: handle.snapshot.0, ..Self::default() }
    }
}

impl fmt::Display for SnapshotHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.volume, self.snapshot)
    }
}
