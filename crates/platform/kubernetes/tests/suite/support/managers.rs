//! Fake managers, whose view of the gateways a test sets.

use quoin_api::v1::{FenceReply, FenceRequest, Gateway, ListGatewaysReply, Publication};
use quoin_csi::VolumeHandle;
use quoin_kubernetes::Storage;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use tonic::{Result, Status};

/// All volumes are published to the gateway `a` until they are fenced.
#[derive(Default)]
pub(crate) struct Managers {
    /// While there are none, the managers are down.
    pub(crate) gateways: RefCell<BTreeMap<String, Gateway>>,
    pub(crate) others_silent_ms: Cell<u64>,
    pub(crate) polls: Cell<u64>,
    /// The volumes whose fence has begun.
    pub(crate) withdrawn: RefCell<BTreeSet<u64>>,
    /// The volumes whose fence cannot finish.
    pub(crate) stuck: RefCell<BTreeSet<u64>>,
    /// The gateway reports again just as the first fence arrives.
    pub(crate) returns_in_time: Cell<bool>,
}

impl Managers {
    pub(crate) fn hear(&self, id: &str, silent_ms: u64, stopped: bool) {
        let gateway =
            Gateway { id: id.to_owned(), online: silent_ms == 0, silent_ms, stopped, ..Default::default() };
        self.gateways.borrow_mut().insert(id.to_owned(), gateway);
    }
}

#[tonic::async_trait(?Send)]
impl Storage for Managers {
    async fn gateways(&self) -> Result<ListGatewaysReply> {
        self.polls.update(|polls| polls + 1);
        match self.gateways.borrow().values().cloned().collect::<Vec<_>>() {
            gateways if gateways.is_empty() => Err(Status::unavailable("no cluster manager answers")),
            gateways => Ok(ListGatewaysReply { gateways, others_silent_ms: self.others_silent_ms.get() }),
        }
    }

    async fn fence(&self, request: FenceRequest) -> Result<FenceReply> {
        assert_eq!(request.gateway, "a");
        if self.returns_in_time.take() {
            self.hear("a", 0, false);
        }
        if request.if_silent && self.gateways.borrow().get("a").is_some_and(|gateway| gateway.online) {
            return Err(Status::failed_precondition("the gateway still reports"));
        }
        let volume = request.volume.unwrap().id;
        let done = !self.withdrawn.borrow_mut().insert(volume) && !self.stuck.borrow().contains(&volume);
        Ok(FenceReply { done, detail: "no majority".to_owned() })
    }

    async fn publication(&self, volume: VolumeHandle) -> Result<Option<Publication>> {
        let withdrawn = self.withdrawn.borrow().contains(&volume.volume.0);
        Ok(Some(Publication { gateway: "a".to_owned(), opened: true, withdrawn, read_only: false }))
    }

    async fn claim_obstacle(
        &self,
        parameters: &BTreeMap<String, String>,
        bytes: u64,
    ) -> Result<Option<String>> {
        Ok((bytes > 1 << 30)
            .then(|| format!("{bytes} bytes do not fit with replicas={}", parameters["replicas"])))
    }
}
