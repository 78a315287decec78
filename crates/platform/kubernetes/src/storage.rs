//! The operator's requests to the cluster managers.

use quoin_api::v1::{FenceReply, FenceRequest, ListGatewaysReply, ListGatewaysRequest, Publication};
use quoin_csi::VolumeHandle;
use quoin_rpc::Managers;
use std::collections::BTreeMap;
use tonic::{Code, Result};

/// The cluster managers, as far as the operator needs them.
#[tonic::async_trait(?Send)]
pub trait Storage {
    /// How long each gateway has been silent.
    async fn gateways(&self) -> Result<ListGatewaysReply>;

    /// Starts or continues fencing a volume's gateway.
    async fn fence(&self, request: FenceRequest) -> Result<FenceReply>;

    /// The gateway that may open a volume. `None` also if there is no such volume.
    async fn publication(&self, volume: VolumeHandle) -> Result<Option<Publication>>;

    /// Why a claim of this size does not fit, if its class has these parameters.
    async fn claim_obstacle(
        &self,
        parameters: &BTreeMap<String, String>,
        bytes: u64,
    ) -> Result<Option<String>>;
}

#[tonic::async_trait(?Send)]
impl Storage for Managers {
    async fn gateways(&self) -> Result<ListGatewaysReply> {
        quoin_rpc::ask!(self, list_gateways, ListGatewaysRequest::default()).await
    }

    async fn fence(&self, request: FenceRequest) -> Result<FenceReply> {
        quoin_rpc::ask!(self, fence, request).await
    }

    async fn publication(&self, volume: VolumeHandle) -> Result<Option<Publication>> {
        match volume.get(self).await {
            Err(status) if status.code() == Code::NotFound => Ok(None),
            found => Ok(found?.publication),
        }
    }

    async fn claim_obstacle(
        &self,
        parameters: &BTreeMap<String, String>,
        bytes: u64,
    ) -> Result<Option<String>> {
        quoin_csi::controller::claim_obstacle(self, parameters, bytes).await
    }
}
