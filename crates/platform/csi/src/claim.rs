//! What a CSI volume is in Quoin: a volume, or for `ReadOnlyMany` only a hold on a snapshot.

use crate::{SnapshotHandle, VolumeHandle};
use quoin_api::v1::Snapshot;
use quoin_attach::device::Backend;
use quoin_cluster::rules;
use quoin_rpc::Managers;
use quoin_types::SnapshotName;
use std::fmt;
use tonic::{Result, Status};

/// What a `volume_id` stands for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Claim {
    Volume(VolumeHandle),
    ReadOnly(HoldHandle),
}

/// `CLUSTER.VOLUME.SNAPSHOT.NAME`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct HoldHandle {
    pub(crate) snapshot: SnapshotHandle,
    /// The hold's name.
    pub(crate) name: String,
}

impl Claim {
    /// `None` if Quoin cannot have issued this id.
    pub(crate) fn parse(id: &str) -> Option<Self> {
        VolumeHandle::parse(id).map(Self::Volume).or_else(|| HoldHandle::parse(id).map(Self::ReadOnly))
    }

    /// The `volume_id` of a request whose volume has to exist.
    pub(crate) fn of_request(id: &str) -> Result<Self> {
        HoldHandle::parse(id)
            .map_or_else(|| VolumeHandle::of_request(id).map(Self::Volume), |hold| Ok(Self::ReadOnly(hold)))
    }

    /// The claim that a device was attached for. A snapshot that was attached by hand has none.
    pub(crate) fn of_device(backend: &Backend) -> Option<Self> {
        let origin = backend.origin?;
        match SnapshotName::parse(&backend.volume) {
            None => Some(Self::Volume(VolumeHandle { cluster: origin.cluster, volume: origin.volume })),
            Some(_) => {
                let rest = backend.volume.strip_prefix('@')?;
                HoldHandle::parse(&format!("{}.{rest}", origin.cluster)).map(Self::ReadOnly)
            }
        }
    }
}

impl HoldHandle {
    pub(crate) fn parse(id: &str) -> Option<Self> {
        let (end, _) = id.match_indices('.').nth(2)?;
        let handle = Self { snapshot: SnapshotHandle::parse(&id[..end])?, name: id[end + 1..].to_owned() };
        // Calls are queued by id, so it must have only one spelling.
        (rules::check_snapshot_name(&handle.name).is_ok() && handle.to_string() == id).then_some(handle)
    }

    /// The export's name. It has the ids, because the snapshot's names change when it or its volume is deleted, and the
    /// hold's name, so that each claim has its own device.
    pub(crate) fn export(&self) -> String {
        format!("{}.{}", SnapshotName::Ids(self.snapshot.volume.volume, self.snapshot.snapshot), self.name)
    }

    /// Asks the managers for the snapshot. `NOT_FOUND` unless it has this hold.
    pub(crate) async fn get(&self, managers: &Managers) -> Result<Snapshot> {
        let snapshot = self.snapshot.get_even_if_hidden(managers).await?;
        let deleted = || Status::not_found(format!("volume {self} was deleted"));
        Some(snapshot).filter(|snapshot| snapshot.holds.contains(&self.name)).ok_or_else(deleted)
    }
}

impl fmt::Display for HoldHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.snapshot, self.name)
    }
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Volume(handle) => handle.fmt(f),
            Self::ReadOnly(handle) => handle.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshots_device_is_never_taken_for_that_of_its_volume_or_of_another_claim() {
        let cluster = "a0".repeat(16);
        let claim = |rest: &str| Claim::parse(&format!("{cluster}.{rest}"));
        let of_device =
            |export: &str| Claim::of_device(&format!("quoin:a:1#{cluster}.7.12/{export}").parse().unwrap());
        let Some(Claim::ReadOnly(hold)) = claim("7.12.pvc.a") else { panic!() };
        assert_eq!(of_device(&hold.export()), Some(Claim::ReadOnly(hold)));
        assert_eq!(of_device("db"), claim("7"));
        assert_eq!([of_device("db@monday"), of_device("@7.12")], [None, None]);
        assert_eq!(["7.12", "7.12.", "7.012.a", "7.12.a/b"].map(claim), [None, None, None, None]);
    }
}
