//! Explains in a claim's events why its pod is not scheduled. The scheduler knows only one number for each class, so it
//! reports every mistake as a lack of free storage, and the provisioner is never asked.
//!
//! Claims cannot be listed by their state, so they are found through the pods that wait for a node.

use crate::api::{REPEAT_EVENT_AFTER, Reason, SELECTED_NODE, UPDATE_EVENT_AFTER, claim_name};
use crate::metrics::CLAIMS;
use crate::{Operator, Result, quantity};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::ListParams;
use kube::{Resource, ResourceExt};
use quoin_csi::DRIVER;
use quoin_os::clock;
use quoin_types::Moment;
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;

/// The pause grows with the number of listed pods and nodes, so that a large cluster costs no more than a small one.
const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_PER_OBJECT: Duration = Duration::from_millis(100);
const PAGE_PODS: u32 = 200;
const NO_NBD: &str = "Quoin cannot create this volume: no node can attach it. Load the kernel module nbd on some \
                      nodes, then delete their quoin-node pods";
const ELSEWHERE: &str = "There is room for this volume, but its pod needs a node with the kernel module nbd. Such \
                         nodes have the label csi.quoin.io/attach";
/// What the scheduler says about a node for which no capacity is published.
const LACKS_STORAGE: &str = "enough free storage";

/// The last message for each claim, by its UID.
type Reported = BTreeMap<String, (String, Moment)>;

/// The namespaces and names of claims, and whether the scheduler blames each for a lack of free storage on some node.
type Claims = BTreeMap<(String, String), bool>;

/// Never returns.
pub(crate) async fn run(operator: &Operator<'_>) {
    let mut reported = Reported::new();
    loop {
        reported.retain(|_, (_, at)| clock::now().since(*at) < REPEAT_EVENT_AFTER);
        let listed = explain_all(operator, &mut reported).await.unwrap_or_else(|error| {
            operator.metrics.failed(CLAIMS, "find out why claims are pending", &error);
            0
        });
        tokio::time::sleep(PAUSE_MIN.max(PAUSE_PER_OBJECT * listed as u32)).await;
    }
}

/// Returns how many pods and nodes it has listed.
async fn explain_all(operator: &Operator<'_>, reported: &mut Reported) -> Result<usize> {
    let kubernetes = operator.kubernetes;
    let (pods, claims) = waiting(operator).await?;
    if claims.is_empty() {
        return Ok(pods);
    }
    let cached = ListParams::default().match_any();
    let mut classes =
        kubernetes.retry(async || kubernetes.global::<StorageClass>().list(&cached).await).await?.items;
    classes.retain(|class| class.provisioner == DRIVER);
    let mut nodes = BTreeMap::new();
    for ((namespace, name), is_blamed) in claims {
        let claims = kubernetes.within::<PersistentVolumeClaim>(&namespace);
        let Some(claim) = kubernetes.retry(async || claims.get_opt(&name).await).await? else { continue };
        let Some((class, bytes)) = request(&claim, &classes) else { continue };
        if nodes.is_empty() {
            nodes = kubernetes.attach_labels().await?;
        }
        let why = match claim.annotations().get(SELECTED_NODE) {
            // From here on, the provisioner says what is wrong.
            Some(node) if nodes.get(node) != Some(&false) => None,
            // It would try this node for ever. Without the annotation, the scheduler chooses again.
            Some(_) => {
                let annotations = json!({ SELECTED_NODE: null });
                let metadata =
                    json!({ "resourceVersion": claim.resource_version(), "annotations": annotations });
                kubernetes.patch(&claims, &name, json!({ "metadata": metadata })).await?;
                None
            }
            None if !nodes.values().any(|attaches| *attaches) => Some(NO_NBD.to_owned()),
            None => {
                let parameters = class.parameters.clone().unwrap_or_default();
                let obstacle = operator.storage.claim_obstacle(&parameters, bytes).await?;
                let is_kept_off = is_blamed && nodes.values().any(|attaches| !attaches);
                let message = obstacle.map(|why| format!("Quoin cannot create this volume: {why}"));
                message.or_else(|| is_kept_off.then(|| ELSEWHERE.to_owned()))
            }
        };
        let Some(why) = why else { continue };
        let uid = claim.uid().unwrap_or_default();
        if reported
            .get(&uid)
            .is_none_or(|(last, at)| *last != why && clock::now().since(*at) >= UPDATE_EVENT_AFTER)
        {
            kubernetes.event(claim.object_ref(&()), Reason::Warning("ProvisioningFailed"), &why).await;
            reported.insert(uid, (why, clock::now()));
        }
    }
    Ok(pods + nodes.len())
}

/// The number of pods without a node, and their claims.
async fn waiting(operator: &Operator<'_>) -> Result<(usize, Claims)> {
    let kubernetes = operator.kubernetes;
    let mut params = ListParams::default().fields("spec.nodeName=,status.phase=Pending").limit(PAGE_PODS);
    let (mut pods, mut claims) = (0, Claims::new());
    loop {
        let page = kubernetes.retry(async || kubernetes.all_pods().list(&params).await).await?;
        pods += page.items.len();
        for pod in &page.items {
            let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
            let names: Vec<_> = volumes.filter_map(|volume| claim_name(pod, volume)).collect();
            let conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
            let lacks_storage =
                conditions.flat_map(|one| &one.message).any(|text| text.contains(LACKS_STORAGE));
            let is_blamed = lacks_storage && names.len() == 1;
            claims.extend(
                names.into_iter().map(|name| ((pod.namespace().unwrap_or_default(), name), is_blamed)),
            );
        }
        match page.metadata.continue_.filter(|token| !token.is_empty()) {
            Some(token) => params = params.continue_token(&token),
            None => return Ok((pods, claims)),
        }
    }
}

/// The class and the size of a claim that has no volume yet, if the class is one of these and waits for the scheduler.
fn request<'a>(
    claim: &PersistentVolumeClaim,
    classes: &'a [StorageClass],
) -> Option<(&'a StorageClass, u64)> {
    let spec = claim.spec.as_ref().filter(|spec| spec.volume_name.is_none())?;
    let class = classes.iter().find(|class| class.metadata.name == spec.storage_class_name)?;
    let bytes = quantity::bytes(&spec.resources.as_ref()?.requests.as_ref()?.get("storage")?.0)?;
    (class.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer")).then_some((class, bytes))
}
