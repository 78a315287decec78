//! Requests to the API server: time limits, retries, preconditions and events.
//!
//! Nothing is watched or cached. Objects are read when something has happened, so memory does not grow with the number
//! of pods, and no decision rests on a watch that has silently died with its server.

use crate::{Error, Result};
use k8s_openapi::api::core::v1::{
    Event, EventSource, Node, ObjectReference, PersistentVolumeClaim, Pod, Volume,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::{ClusterResourceScope, NamespaceResourceScope};
use kube::api::{
    ApiResource, DeleteParams, DynamicObject, GroupVersionKind, ListParams, ObjectMeta, PartialObjectMeta,
    Patch, PatchParams, PostParams, Preconditions,
};
use kube::{Api, Client, Resource, ResourceExt};
use quoin_csi::TOPOLOGY_ATTACH;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io::ErrorKind;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::time::Duration;
use tokio::sync::Semaphore;

/// The dead machine may have run an API server, to which the Service keeps sending connections for a while. So
/// attempts are short, and there are several.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const READ_TIMEOUT: Duration = Duration::from_secs(3);
const ATTEMPTS: usize = 4;
const REQUESTS_AT_ONCE: usize = 16;
/// Kubernetes forgets events after an hour.
pub(crate) const REPEAT_EVENT_AFTER: Duration = Duration::from_secs(50 * 60);
/// An object gets only one event of a kind in a minute.
pub(crate) const UPDATE_EVENT_AFTER: Duration = Duration::from_secs(60);
/// A longer message of an event is cut short.
pub(crate) const EVENT_CHARS_MAX: usize = 1000;
/// The annotation of a claim that names the node which the scheduler has chosen for its pod.
pub(crate) const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";

/// A client of the API server.
pub struct Kubernetes {
    client: Client,
    permits: Semaphore,
}

/// The type and the reason of an event.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reason {
    Normal(&'static str),
    Warning(&'static str),
}

/// The library reads a kubeconfig without a limit. Other failures are left to it, and so is a pipe, which can only be read
/// once.
fn check_size(path: &Path) -> Result<()> {
    if path.metadata().is_ok_and(|found| found.file_type().is_fifo()) {
        return Ok(());
    }
    match quoin_input::read(path, quoin_input::TEXT_BYTES_MAX) {
        Err(error) if matches!(error.kind(), ErrorKind::FileTooLarge | ErrorKind::InvalidInput) => {
            Err(Error::Unconfigured(format!("cannot read {}: {error}", path.display())))
        }
        _ => Ok(()),
    }
}

impl Kubernetes {
    /// Uses the kubeconfig if there is one, and otherwise the pod's service account.
    ///
    /// # Errors
    /// Neither is usable.
    pub async fn from_environment() -> Result<Self> {
        std::env::split_paths(&std::env::var_os("KUBECONFIG").unwrap_or_default())
            .try_for_each(|path| check_size(&path))?;
        Self::new(kube::Config::infer().await.map_err(|error| Error::Unconfigured(error.to_string()))?)
    }

    /// Connects on first use. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// The certificates or credentials are unusable.
    pub fn new(mut config: kube::Config) -> Result<Self> {
        config.connect_timeout = Some(CONNECT_TIMEOUT);
        config.read_timeout = Some(READ_TIMEOUT);
        config.reset_reader_on_write = true;
        // The library retries for minutes, and would carry out a decision that no longer holds.
        config.default_retry = false;
        Ok(Self { client: Client::try_from(config)?, permits: Semaphore::new(REQUESTS_AT_ONCE) })
    }

    /// The value of a node's label, unless it is missing or empty.
    ///
    /// # Errors
    /// The node cannot be read.
    pub async fn node_label(&self, node: &str, label: &str) -> Result<Option<String>> {
        Ok(self.node(node).await?.labels_mut().remove(label).filter(|value| !value.is_empty()))
    }

    pub(crate) fn global<K: Resource<DynamicType = (), Scope = ClusterResourceScope>>(&self) -> Api<K> {
        Api::all(self.client.clone())
    }

    pub(crate) fn within<K: Resource<DynamicType = (), Scope = NamespaceResourceScope>>(
        &self,
        namespace: &str,
    ) -> Api<K> {
        Api::namespaced(self.client.clone(), namespace)
    }

    pub(crate) fn all_pods(&self) -> Api<Pod> {
        Api::all(self.client.clone())
    }

    pub(crate) fn all_claims(&self) -> Api<PersistentVolumeClaim> {
        Api::all(self.client.clone())
    }

    pub(crate) fn snapshot_contents(&self) -> Api<DynamicObject> {
        let kind = GroupVersionKind::gvk("snapshot.storage.k8s.io", "v1", "VolumeSnapshotContent");
        Api::all_with(
            self.client.clone(),
            &ApiResource::from_gvk_with_plural(&kind, "volumesnapshotcontents"),
        )
    }

    /// Makes a request that is safe to repeat, and repeats it if no answer comes.
    pub(crate) async fn retry<T>(&self, request: impl AsyncFn() -> kube::Result<T>) -> Result<T> {
        let _permit = self.permits.acquire().await;
        let mut attempts = 1;
        loop {
            match Box::pin(request()).await.map_err(Error::from) {
                Err(Error::Unanswered(_)) if attempts < ATTEMPTS => attempts += 1,
                answer => return answer,
            }
        }
    }

    /// Makes a change. `false` if somebody else has created, changed or deleted the object first.
    pub(crate) async fn change<T>(&self, request: impl AsyncFn() -> kube::Result<T>) -> Result<bool> {
        match self.retry(request).await {
            Err(Error::Refused(status)) if matches!(status.code, 404 | 409) => Ok(false),
            answer => answer.map(|_| true),
        }
    }

    /// Applies a merge patch, as a [change](Self::change).
    pub(crate) async fn patch<K: Clone + DeserializeOwned + Debug>(
        &self,
        objects: &Api<K>,
        name: &str,
        patch: Value,
    ) -> Result<bool> {
        self.change(async || objects.patch(name, &PatchParams::default(), &Patch::Merge(&patch)).await).await
    }

    pub(crate) async fn node(&self, name: &str) -> Result<Node> {
        self.retry(async || self.global().get(name).await).await
    }

    /// The metadata of all nodes, from the API server's cache.
    pub(crate) async fn all_nodes(&self) -> Result<Vec<PartialObjectMeta<Node>>> {
        let cached = ListParams::default().match_any();
        Ok(self.retry(async || self.global().list_metadata(&cached).await).await?.items)
    }

    /// The names of all nodes, each with whether it [can attach](can_attach) volumes.
    pub(crate) async fn attach_labels(&self) -> Result<BTreeMap<String, bool>> {
        Ok(self.all_nodes().await?.iter().map(|node| (node.name_any(), can_attach(node))).collect())
    }

    /// Applies the merge patch that `edit` makes for the node as it is, if any, and says whether there was one. A patch
    /// changes either the status or the rest.
    pub(crate) async fn edit_node(&self, name: &str, edit: &dyn Fn(&Node) -> Option<Value>) -> Result<bool> {
        let (nodes, params) = (self.global::<Node>(), PatchParams::default());
        let mut attempts = 1;
        loop {
            let node = self.node(name).await?;
            let Some(mut patch) = edit(&node) else { return Ok(false) };
            // A merge patch replaces whole lists, which would drop what others have just added.
            patch["metadata"]["resourceVersion"] = node.resource_version().into();
            let patched = self.retry(async || match patch.get("status") {
                Some(_) => nodes.patch_status(name, &params, &Patch::Merge(&patch)).await,
                None => nodes.patch(name, &params, &Patch::Merge(&patch)).await,
            });
            match patched.await {
                Err(Error::Refused(status)) if status.is_conflict() && attempts < ATTEMPTS => attempts += 1,
                answer => return answer.map(|_| true),
            }
        }
    }

    /// Applies a merge patch to the status of this pod. `false` if it has changed or is gone.
    pub(crate) async fn patch_pod_status(&self, pod: &Pod, mut patch: Value) -> Result<bool> {
        patch["metadata"]["resourceVersion"] = pod.resource_version().into();
        let (pods, params) =
            (self.within::<Pod>(&pod.namespace().unwrap_or_default()), PatchParams::default());
        self.change(async || pods.patch_status(&pod.name_any(), &params, &Patch::Merge(&patch)).await).await
    }

    /// Deletes this pod, and never its successor of the same name. `false` if it is gone already.
    pub(crate) async fn delete_pod(&self, pod: &Pod, grace_period_seconds: Option<u32>) -> Result<bool> {
        let preconditions = Some(Preconditions { uid: pod.uid(), resource_version: None });
        let params = DeleteParams { grace_period_seconds, preconditions, ..Default::default() };
        let pods = self.within::<Pod>(&pod.namespace().unwrap_or_default());
        self.change(async || pods.delete(&pod.name_any(), &params).await).await
    }

    /// Logs something, and records it for `kubectl describe`. A lost event is not an error.
    pub(crate) async fn event(&self, object: ObjectReference, reason: Reason, message: &str) {
        self.try_event(object, reason, message).await;
    }

    /// The same, and says whether the event was recorded.
    pub(crate) async fn try_event(&self, object: ObjectReference, reason: Reason, message: &str) -> bool {
        let (kind, reason) = match reason {
            Reason::Normal(reason) => ("Normal", reason),
            Reason::Warning(reason) => ("Warning", reason),
        };
        tracing::info!(kind = object.kind, object = object.name, reason, "{message}");
        let Time(now) = now();
        // Operators that see the same thing in the same minute choose the same name, so it is recorded once.
        let name = format!(
            "{}.{}.{:x}",
            object.uid.as_deref().unwrap_or_default(),
            reason.to_lowercase(),
            now.as_second() / 60
        );
        let events = self.within::<Event>(object.namespace.as_deref().unwrap_or("default"));
        let event = Event {
            metadata: ObjectMeta { name: Some(name), ..Default::default() },
            involved_object: object,
            type_: Some(kind.to_owned()),
            reason: Some(reason.to_owned()),
            message: Some(format!("{message:.EVENT_CHARS_MAX$}")),
            source: Some(EventSource { component: Some("quoin-operator".to_owned()), host: None }),
            first_timestamp: Some(Time(now)),
            last_timestamp: Some(Time(now)),
            count: Some(1),
            ..Default::default()
        };
        let created = self.change(async || events.create(&PostParams::default(), &event).await).await;
        created.inspect_err(|error| tracing::warn!(%error, "cannot record an event")).is_ok()
    }
}

/// Like kubelet, this gives the name as the UID, which is where `kubectl describe node` looks for events.
pub(crate) fn node_ref(name: &str) -> ObjectReference {
    let [kind, api_version, uid, name] = ["Node", "v1", name, name].map(|text| Some(text.to_owned()));
    ObjectReference { kind, api_version, uid, name, ..Default::default() }
}

/// Whether a node's label lets the scheduler send pods with Quoin volumes there.
pub(crate) fn can_attach(node: &PartialObjectMeta<Node>) -> bool {
    node.labels().get(TOPOLOGY_ATTACH).is_some_and(|value| value == "true")
}

/// The time of day.
pub(crate) fn now() -> Time {
    Time(jiff::Timestamp::from_millisecond(quoin_os::clock::unix_ms().cast_signed()).unwrap_or_default())
}

/// The claim behind one of a pod's volumes.
pub(crate) fn claim_name(pod: &Pod, volume: &Volume) -> Option<String> {
    match &volume.persistent_volume_claim {
        Some(source) => Some(source.claim_name.clone()),
        None => volume.ephemeral.as_ref().map(|_| format!("{}-{}", pod.name_any(), volume.name)),
    }
}
