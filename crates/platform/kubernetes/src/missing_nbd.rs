//! Keeps pods with Quoin volumes off nodes without `nbd`, and says why on the Node. The node plugin cannot, because it
//! has no rights in the API.
//!
//! Kubelet labels a node whose plugin can attach volumes, but never takes the label away, for example after a boot
//! into a kernel without the module. So this updates the label to what the plugin last registered.

use crate::api::{Reason, node_ref};
use crate::metrics::NODE_LABELS;
use crate::{Kubernetes, Operator, Result};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::storage::v1::CSINode;
use kube::ResourceExt;
use kube::api::ListParams;
use quoin_csi::{DRIVER, TOPOLOGY_ATTACH};
use quoin_os::clock;
use quoin_types::Moment;
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;

const PAUSE_MIN: Duration = Duration::from_secs(10);
const PAUSE_PER_NODE: Duration = Duration::from_millis(100);
const REMEDY: &str =
    "Quoin cannot attach volumes here. Load the kernel module nbd, then delete this node's quoin-node pod";

/// Never returns.
pub(crate) async fn run(operator: &Operator<'_>) {
    let mut reported = BTreeMap::new();
    loop {
        reported.retain(|_, at| clock::now().since(*at) < crate::api::REPEAT_EVENT_AFTER);
        let nodes = check_all(operator.kubernetes, &mut reported).await.unwrap_or_else(|error| {
            operator.metrics.failed(NODE_LABELS, "look for nodes without nbd", &error);
            0
        });
        tokio::time::sleep(PAUSE_MIN.max(PAUSE_PER_NODE * nodes as u32)).await;
    }
}

/// Returns the number of nodes.
async fn check_all(kubernetes: &Kubernetes, reported: &mut BTreeMap<String, Moment>) -> Result<usize> {
    let labels = kubernetes.attach_labels().await?;
    let cached = ListParams::default().match_any();
    let nodes = kubernetes.retry(async || kubernetes.global::<CSINode>().list(&cached).await).await?.items;
    for node in &nodes {
        let Some(driver) = node.spec.drivers.iter().find(|driver| driver.name == DRIVER) else { continue };
        let (name, attaches) =
            (node.name_any(), driver.topology_keys.iter().flatten().any(|key| key == TOPOLOGY_ATTACH));
        if labels.get(&name) == Some(&!attaches) {
            let patch = json!({ "metadata": { "labels": { TOPOLOGY_ATTACH: attaches.then_some("true") } } });
            kubernetes.patch(&kubernetes.global::<Node>(), &name, patch).await?;
        }
        if !attaches && !reported.contains_key(&name) {
            kubernetes.event(node_ref(&name), Reason::Warning("NbdMissing"), REMEDY).await;
            reported.insert(name, clock::now());
        }
    }
    Ok(nodes.len())
}
