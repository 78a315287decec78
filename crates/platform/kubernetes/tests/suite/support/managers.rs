//! Fake managers, whose view of the gateways a test sets.

use quoin_api::v1::{
    Capacity, FenceReply, FenceRequest, Filesystem, FilesystemUsage, Gateway, ListGatewaysReply, Publication,
    Volume,
};
use quoin_cluster::Labels;
use quoin_cluster::policy::Policy;
use quoin_csi::VolumeHandle;
use quoin_csi::v1::VolumeHealth;
use quoin_kubernetes::Storage;
use quoin_os::clock;
use quoin_types::Moment;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tonic::{Result, Status};

/// All volumes are published to the gateway `a` until they are fenced, and are shared with `b`.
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
    pub(crate) policies: RefCell<Vec<String>>,
    /// The next request to set a policy fails.
    pub(crate) refuses_policy: Cell<bool>,
    pub(crate) labels: RefCell<BTreeMap<u64, Labels>>,
    /// The volumes that do not exist.
    pub(crate) gone: RefCell<BTreeSet<u64>>,
    /// The claims that were last reported to lack theirs.
    pub(crate) missing: RefCell<Vec<String>>,
    pub(crate) label_reads: Cell<u64>,
    /// The volumes that cannot grow to any size.
    pub(crate) room_bytes: RefCell<BTreeMap<u64, u64>>,
    pub(crate) health: RefCell<Vec<VolumeHealth>>,
    pub(crate) retained: RefCell<Vec<Volume>>,
    pub(crate) retained_reads: Cell<u64>,
    /// The deleted snapshots, as `VOLUME@NAME`.
    pub(crate) deleted: RefCell<BTreeSet<String>>,
    /// How full each filesystem was, in percent, and when.
    measured: RefCell<BTreeMap<u64, (u64, Moment)>>,
}

impl Managers {
    pub(crate) fn measure(&self, volume: u64, percent: u64, ago: Duration) {
        self.measured.borrow_mut().insert(volume, (percent, clock::now() - ago));
    }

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
        assert!(request.gateway == "a" && !request.all, "{request:?}");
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

    async fn publications(&self, volume: VolumeHandle) -> Result<Vec<Publication>> {
        let withdrawn = self.withdrawn.borrow().contains(&volume.volume.0);
        let to = |gateway: &str, withdrawn| Publication {
            gateway: gateway.to_owned(),
            opened: true,
            withdrawn,
            ..Default::default()
        };
        Ok(vec![to("b", false), to("a", withdrawn)])
    }

    async fn policies(&self) -> Result<Vec<String>> {
        Ok(self.policies.borrow().clone())
    }

    async fn set_policy(&self, policy: &Policy) -> Result<()> {
        if self.refuses_policy.take() {
            return Err(Status::unavailable("no cluster manager answers"));
        }
        self.policies.borrow_mut().push(policy.name.clone());
        Ok(())
    }

    async fn labels(&self, volume: VolumeHandle) -> Result<Option<Labels>> {
        self.label_reads.update(|reads| reads + 1);
        let labels = self.labels.borrow().get(&volume.volume.0).cloned().unwrap_or_default();
        Ok((!self.gone.borrow().contains(&volume.volume.0)).then_some(labels))
    }

    async fn report_missing(&self, claims: &[String]) -> Result<()> {
        self.missing.replace(claims.to_vec());
        Ok(())
    }

    async fn relabel(&self, volume: VolumeHandle, set: Labels, remove: Vec<String>) -> Result<()> {
        let mut all = self.labels.borrow_mut();
        let labels = all.entry(volume.volume.0).or_default();
        labels.retain(|key, _| !remove.contains(key));
        labels.extend(set);
        Ok(())
    }

    async fn filesystems(&self, volumes: &[VolumeHandle]) -> Result<Vec<Filesystem>> {
        let of = |volume: &VolumeHandle| {
            let (percent, at) = *self.measured.borrow().get(&volume.volume.0)?;
            let usage = Some(FilesystemUsage { used_bytes: percent, available_bytes: 100 - percent });
            let age_ms = clock::now().since(at).as_millis() as u64;
            Some(Filesystem { volume: Some((*volume).into()), usage, age_ms })
        };
        Ok(volumes.iter().filter_map(of).collect())
    }

    async fn room_to_grow(&self, volume: VolumeHandle) -> Result<Capacity> {
        let bytes = self.room_bytes.borrow().get(&volume.volume.0).copied().unwrap_or(u64::MAX);
        Ok(Capacity { bytes, full: false, limit: "a quota allows no more".to_owned() })
    }

    async fn health(&self) -> Result<Vec<VolumeHealth>> {
        Ok(self.health.borrow().clone())
    }

    async fn hold_snapshot(&self, request: quoin_api::v1::HoldSnapshotRequest) -> Result<()> {
        let mut volumes = self.retained.borrow_mut();
        let snapshots = volumes.iter_mut().flat_map(|volume| &mut volume.snapshots);
        for snapshot in snapshots.filter(|one| one.id == request.snapshot.as_ref().unwrap().id) {
            snapshot.holds.retain(|hold| *hold != request.hold);
            snapshot.holds.extend((!request.release).then(|| request.hold.clone()));
        }
        Ok(())
    }

    async fn volumes_with_snapshots(&self) -> Result<Vec<Volume>> {
        self.retained_reads.update(|reads| reads + 1);
        Ok(self.retained.borrow().clone())
    }

    async fn delete_snapshot(&self, volume: &str, name: &str) -> Result<()> {
        self.deleted.borrow_mut().insert(format!("{volume}@{name}"));
        Ok(())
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
