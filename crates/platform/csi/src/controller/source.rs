//! What a volume is made from. The managers forget that when a clone is flattened, so it is kept in a label.

use super::backups;
use crate::v1::VolumeContentSource;
use crate::v1::volume_content_source::{SnapshotSource, Type, VolumeSource};
use crate::{BackupHandle, Claim, SnapshotHandle, VolumeHandle};
use quoin_api::v1 as api;
use quoin_cluster::Labels;
use quoin_rpc::Managers;
use tonic::{Result, Status};

const LABEL: &str = "csi.quoin.io/source";

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Source {
    Snapshot(SnapshotHandle),
    Claim(Claim),
    Backup(BackupHandle),
}

/// A source as the managers name it.
pub(super) enum Contents {
    Clone { from: api::SnapshotRef, flatten: bool },
    Restore(api::BackupRef),
}

impl Source {
    pub(super) fn of_request(source: Option<&VolumeContentSource>) -> Result<Option<Self>> {
        let Some(source) = source else { return Ok(None) };
        Ok(Some(match &source.r#type {
            Some(Type::Snapshot(from)) => match BackupHandle::parse(&from.snapshot_id) {
                Some(handle) => Self::Backup(handle),
                None => Self::Snapshot(SnapshotHandle::of_request(&from.snapshot_id, "snapshot_id")?),
            },
            Some(Type::Volume(from)) => Self::Claim(Claim::of_request(&from.volume_id)?),
            None => {
                return Err(Status::invalid_argument(
                    "`volume_content_source` names no snapshot and no volume",
                ));
            }
        }))
    }

    pub(super) fn of_volume(volume: &api::Volume) -> Option<Self> {
        let id = volume.labels.get(LABEL)?;
        let own = Claim::parse(id).map(Self::Claim).or_else(|| SnapshotHandle::parse(id).map(Self::Snapshot));
        own.or_else(|| BackupHandle::parse(id).map(Self::Backup))
    }

    pub(super) fn label(&self) -> Labels {
        let id = match self {
            Self::Snapshot(handle) => handle.to_string(),
            Self::Claim(claim) => claim.to_string(),
            Self::Backup(handle) => handle.to_string(),
        };
        [(LABEL.to_owned(), id)].into()
    }

    /// What the managers are to clone or restore, and its size. `NOT_FOUND` if it is deleted.
    pub(super) async fn find(&self, managers: &Managers, flatten: bool) -> Result<(Contents, u64)> {
        let of_volume =
            |handle: VolumeHandle| api::SnapshotRef { volume: Some(handle.into()), ..Default::default() };
        let (snapshot, size_bytes) = match self {
            Self::Backup(handle) => {
                let (backup, size_bytes) = backups::source(managers, handle).await?;
                return Ok((Contents::Restore(backup), size_bytes));
            }
            Self::Snapshot(handle) => ((*handle).into(), handle.get(managers).await?.size_bytes),
            Self::Claim(Claim::Volume(handle)) => {
                (of_volume(*handle), handle.get(managers).await?.size_bytes)
            }
            Self::Claim(Claim::ReadOnly(hold)) => {
                (hold.snapshot.into(), hold.get(managers).await?.size_bytes)
            }
        };
        Ok((Contents::Clone { from: snapshot, flatten }, size_bytes))
    }
}

impl From<Source> for VolumeContentSource {
    fn from(source: Source) -> Self {
        let kind = match source {
            Source::Snapshot(handle) => Type::Snapshot(SnapshotSource { snapshot_id: handle.to_string() }),
            Source::Backup(handle) => Type::Snapshot(SnapshotSource { snapshot_id: handle.to_string() }),
            Source::Claim(claim) => Type::Volume(VolumeSource { volume_id: claim.to_string() }),
        };
        Self { r#type: Some(kind) }
    }
}
