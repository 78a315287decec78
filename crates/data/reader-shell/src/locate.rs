//! Asks the cluster managers where a snapshot is.

use quoin_api::v1;
use quoin_replication::reader::{Located, Location, SnapshotRef, convert};
use quoin_rpc::{Managers, Refusal};
use quoin_types::{ClusterId, SnapshotId, VolumeId, WrappedKey};
use tonic::Status;

/// A snapshot that the managers have found.
#[derive(Clone, Debug)]
pub struct Found {
    /// Its cluster.
    pub cluster: ClusterId,
    /// Its ids.
    pub of: SnapshotRef,
    /// Where it is.
    pub location: Location,
    /// The earlier snapshots of its volume, with their names.
    pub earlier: Vec<(String, SnapshotId)>,
    /// Its data key, if it is encrypted. What is read from it is then ciphertext.
    pub wrapped_key: Option<WrappedKey>,
}

impl Found {
    /// Asks the managers.
    ///
    /// # Errors
    /// They refuse, or none answers.
    pub async fn ask(managers: &Managers, request: v1::LocateRequest) -> Result<Self, Status> {
        let location = quoin_rpc::ask!(managers, locate, request).await?;
        managers.security().learn_nodes(location.nodes.iter().map(|node| (node.node, node.name.as_str())));
        location.try_into()
    }
}

impl TryFrom<v1::Location> for Found {
    type Error = Status;

    fn try_from(message: v1::Location) -> Result<Self, Status> {
        let location = convert::location(&message);
        let cluster = ClusterId::from_slice(&message.cluster_id);
        let (Some(location), Some(cluster), Some(first)) = (location, cluster, message.levels.first()) else {
            return Err(Status::internal(
                "a cluster manager has named an impossible location for the snapshot",
            ));
        };
        let of = SnapshotRef { volume: VolumeId(first.volume), snapshot: SnapshotId(first.snapshot) };
        let earlier = message.earlier.into_iter().map(|one| (one.name, SnapshotId(one.id))).collect();
        let wrapped_key = WrappedKey::parse_optional(&message.wrapped_key)
            .map_err(|error| Status::internal(error.to_string()))?;
        Ok(Self { cluster, of, location, earlier, wrapped_key })
    }
}

/// Asks once where an open snapshot is now. `None` if the answer proves nothing; its reader asks again.
pub async fn refresh(managers: &Managers, cluster: ClusterId, of: SnapshotRef) -> Option<Located> {
    match Found::ask(managers, v1::LocateRequest::by_ids(cluster, of.volume, of.snapshot)).await {
        Ok(found) => Some(Located::At(found.location)),
        Err(status) => convert::means_deleted(&Refusal::from(&status).code).then_some(Located::Deleted),
    }
}
