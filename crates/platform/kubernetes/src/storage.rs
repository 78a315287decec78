//! The operator's requests to the cluster managers.

use futures_util::TryStreamExt;
use quoin_api::v1::{
    self, Capacity, FenceReply, FenceRequest, Filesystem, ListGatewaysReply, ListGatewaysRequest, Publication,
};
use quoin_cluster::Labels;
use quoin_cluster::codec::Codec;
use quoin_cluster::policy::Policy;
use quoin_csi::v1::VolumeHealth;
use quoin_csi::{CLAIM_LABEL, VolumeHandle};
use quoin_rpc::Managers;
use std::collections::BTreeMap;
use std::future::ready;
use tonic::{Code, Result};

/// The cluster managers, as far as the operator needs them.
#[tonic::async_trait(?Send)]
pub trait Storage {
    /// How long each gateway has been silent.
    async fn gateways(&self) -> Result<ListGatewaysReply>;

    /// Starts or continues fencing a volume's gateway.
    async fn fence(&self, request: FenceRequest) -> Result<FenceReply>;

    /// The gateways that may open a volume. Empty also if there is no such volume.
    async fn publications(&self, volume: VolumeHandle) -> Result<Vec<Publication>>;

    /// Why a claim of this size does not fit, if its class has these parameters.
    async fn claim_obstacle(
        &self,
        parameters: &BTreeMap<String, String>,
        bytes: u64,
    ) -> Result<Option<String>>;

    /// The names of all policies.
    async fn policies(&self) -> Result<Vec<String>>;

    /// Creates a policy, or replaces the one with its name.
    async fn set_policy(&self, policy: &Policy) -> Result<()>;

    /// A volume's labels. `None` if there is no such volume.
    async fn labels(&self, volume: VolumeHandle) -> Result<Option<Labels>>;

    /// Sets some of a volume's labels, and removes others.
    async fn relabel(&self, volume: VolumeHandle, set: Labels, remove: Vec<String>) -> Result<()>;

    /// How full the filesystems on these volumes are, as far as they were measured lately.
    async fn filesystems(&self, volumes: &[VolumeHandle]) -> Result<Vec<Filesystem>>;

    /// How large a volume can become.
    async fn room_to_grow(&self, volume: VolumeHandle) -> Result<Capacity>;

    /// The health of all volumes that have a claim.
    async fn health(&self) -> Result<Vec<VolumeHealth>>;

    /// Tells the status which claims are bound to volumes that do not exist, as `NAMESPACE/NAME`.
    async fn report_missing(&self, claims: &[String]) -> Result<()>;

    /// The volumes that have snapshots, including those that are deleted and only kept for them.
    async fn volumes_with_snapshots(&self) -> Result<Vec<v1::Volume>>;

    /// Places or releases a hold on a snapshot, if that exists.
    async fn hold_snapshot(&self, request: v1::HoldSnapshotRequest) -> Result<()>;

    /// Deletes a snapshot, if it exists.
    async fn delete_snapshot(&self, volume: &str, name: &str) -> Result<()>;
}

#[tonic::async_trait(?Send)]
impl Storage for Managers {
    async fn gateways(&self) -> Result<ListGatewaysReply> {
        quoin_rpc::ask!(self, list_gateways, ListGatewaysRequest::default()).await
    }

    async fn fence(&self, request: FenceRequest) -> Result<FenceReply> {
        quoin_rpc::ask!(self, fence, request).await
    }

    async fn publications(&self, volume: VolumeHandle) -> Result<Vec<Publication>> {
        match volume.get(self).await {
            Err(status) if status.code() == Code::NotFound => Ok(Vec::new()),
            found => Ok(found?.all_publications().to_vec()),
        }
    }

    async fn claim_obstacle(
        &self,
        parameters: &BTreeMap<String, String>,
        bytes: u64,
    ) -> Result<Option<String>> {
        quoin_csi::controller::claim_obstacle(self, parameters, bytes).await
    }

    async fn policies(&self) -> Result<Vec<String>> {
        let listed = quoin_rpc::ask!(self, list_policies, v1::ListPoliciesRequest {}).await?.policies;
        Ok(listed.into_iter().filter_map(|listed| Some(listed.policy?.name)).collect())
    }

    async fn set_policy(&self, policy: &Policy) -> Result<()> {
        let request = v1::SetPolicyRequest { policy: policy.to_message() };
        quoin_rpc::ask!(self, set_policy, request).await.map(drop)
    }

    async fn labels(&self, volume: VolumeHandle) -> Result<Option<Labels>> {
        match volume.get(self).await {
            Err(status) if status.code() == Code::NotFound => Ok(None),
            found => Ok(Some(found?.labels)),
        }
    }

    async fn relabel(
        &self,
        volume: VolumeHandle,
        set_labels: Labels,
        remove_labels: Vec<String>,
    ) -> Result<()> {
        let volume = Some(volume.into());
        let request = v1::ModifyVolumeRequest { volume, set_labels, remove_labels, ..Default::default() };
        quoin_rpc::ask!(self, modify_volume, request).await.map(drop)
    }

    async fn filesystems(&self, volumes: &[VolumeHandle]) -> Result<Vec<Filesystem>> {
        let request =
            v1::GetFilesystemsRequest { volumes: volumes.iter().copied().map(Into::into).collect() };
        Ok(quoin_rpc::ask!(self, get_filesystems, request).await?.filesystems)
    }

    async fn room_to_grow(&self, volume: VolumeHandle) -> Result<Capacity> {
        let v1::Volume { name, replicas, placement, .. } = volume.get(self).await?;
        let request = v1::GetCapacityRequest {
            replicas,
            placement,
            name,
            volume: Some(volume.into()),
            ..Default::default()
        };
        quoin_rpc::ask!(self, get_capacity, request).await
    }

    async fn health(&self) -> Result<Vec<VolumeHealth>> {
        let query = v1::ListVolumesRequest { labels: vec![CLAIM_LABEL.to_owned()], ..Default::default() };
        self.volumes(query).map_ok(|volume| quoin_csi::controller::health(&volume)).try_collect().await
    }

    async fn report_missing(&self, claims: &[String]) -> Result<()> {
        let request = v1::ReportClaimsRequest {
            missing: claims.len() as u64,
            first_missing: claims.first().cloned().unwrap_or_default(),
        };
        match quoin_rpc::ask!(self, report_claims, request).await {
            // The managers are upgraded after the operator, and may start after it.
            Err(status) if claims.is_empty() || status.code() == Code::Unimplemented => Ok(()),
            reported => reported.map(drop),
        }
    }

    async fn volumes_with_snapshots(&self) -> Result<Vec<v1::Volume>> {
        let query =
            v1::ListVolumesRequest { without_segments: true, with_retained: true, ..Default::default() };
        self.volumes(query).try_filter(|volume| ready(!volume.snapshots.is_empty())).try_collect().await
    }

    async fn hold_snapshot(&self, request: v1::HoldSnapshotRequest) -> Result<()> {
        match quoin_rpc::ask!(self, hold_snapshot, request).await {
            Err(status) if status.code() == Code::NotFound => Ok(()),
            held => held.map(drop),
        }
    }

    async fn delete_snapshot(&self, volume: &str, name: &str) -> Result<()> {
        let request = v1::DeleteSnapshotRequest { volume: volume.to_owned(), name: name.to_owned() };
        match quoin_rpc::ask!(self, delete_snapshot, request).await {
            Err(status) if status.code() == Code::NotFound => Ok(()),
            deleted => deleted.map(drop),
        }
    }
}
