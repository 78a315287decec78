//! Has the managers create a volume: an empty one, a clone, or one that is restored from a backup.

use super::parameters::sizes;
use super::source::{Contents, Source};
use super::{ask, capacity, refused_with};
use crate::v1::CapacityRange;
use quoin_api::v1 as api;
use quoin_cluster::Labels;
use quoin_rpc::{Managers, Refusal};
use tonic::{Code, Result, Status};

/// The volume that a request asks for.
pub(super) struct Order<'a> {
    pub(super) managers: &'a Managers,
    pub(super) wanted: api::CreateVolumeRequest,
    pub(super) range: CapacityRange,
}

impl Order<'_> {
    /// Creates it from the source that the request names.
    pub(super) async fn copy_of(&self, source: &Source, flatten: bool) -> Result<api::Volume> {
        self.create(source.label(), Some(source.find(self.managers, flatten).await?)).await
    }

    /// Creates it with further labels. `from` is where its data comes from, and the size of that.
    pub(super) async fn create(&self, labels: Labels, from: Option<(Contents, u64)>) -> Result<api::Volume> {
        let (managers, mut wanted) = (self.managers, self.wanted.clone());
        wanted.labels.extend(labels);
        if let Some((_, source_bytes)) = from {
            wanted.size_bytes = self.size_for(source_bytes)?;
        }
        let query = api::GetCapacityRequest {
            min_replicas: wanted.min_replicas,
            replicas: wanted.replicas,
            placement: wanted.placement.clone(),
            name: wanted.name.clone(),
            volume: None,
        };
        if let Some(why) = capacity::obstacle(managers, query, wanted.size_bytes).await? {
            return Err(Status::resource_exhausted(why));
        }
        let created = match from {
            Some((Contents::Restore(backup), _)) => {
                ask!(managers, restore_volume, restoring(wanted, backup)).await
            }
            Some((Contents::Clone { from, flatten }, _)) => {
                // A class names its key for all its claims, and their clones must stay thin.
                let request = api::CloneVolumeRequest {
                    volume: Some(wanted),
                    from: Some(from),
                    flatten,
                    may_share_data_key: true,
                };
                ask!(managers, clone_volume, request).await
            }
            None => ask!(managers, create_volume, wanted).await,
        };
        created.map_err(|status| match Refusal::from(&status).code.as_str() {
            "pin_pending" => Status::aborted(status.message()),
            // The provisioner would try other nodes, which is of no use here.
            "pin_failed" | "pin_refused" | "backup_incomplete" => status,
            _ => refused_with(Code::ResourceExhausted)(status),
        })
    }

    /// The size of its source, unless more is asked for.
    fn size_for(&self, source_bytes: u64) -> Result<u64> {
        if source_bytes > *sizes(self.range)?.end() {
            return Err(Status::out_of_range(format!(
                "the volume cannot be smaller than its source, which has {source_bytes} bytes"
            )));
        }
        Ok(if self.range.required_bytes == 0 {
            source_bytes
        } else {
            source_bytes.max(self.wanted.size_bytes)
        })
    }
}

/// The backup's settings and labels are those of another claim, so only its data is taken.
pub(super) fn restoring(
    volume: api::CreateVolumeRequest,
    backup: api::BackupRef,
) -> api::RestoreVolumeRequest {
    api::RestoreVolumeRequest {
        volume: Some(volume),
        backup: Some(backup),
        data_only: true,
        ..Default::default()
    }
}
