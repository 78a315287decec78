//! Says on a Node why it gets no pods with Quoin volumes. The node plugin cannot, because it has no rights in the API.

use crate::Kubernetes;
use crate::api::{Reason, node_ref};
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use kube::api::ListParams;
use quoin_csi::{DRIVER, TOPOLOGY_ATTACH};
use quoin_os::clock;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// Kubelet's annotation with the drivers that have registered, as a JSON object.
const REGISTERED: &str = "csi.volume.kubernetes.io/nodeid";
const PAUSE: Duration = Duration::from_secs(60);
/// Kubernetes forgets events after an hour.
const REPEAT_AFTER: Duration = Duration::from_secs(50 * 60);
const REMEDY: &str =
    "Quoin cannot attach volumes here. Load the kernel module nbd, then delete this node's quoin-node pod";

/// Never returns.
pub(crate) async fn run(kubernetes: &Kubernetes) {
    let unlabelled = ListParams::default().match_any().labels(&format!("!{TOPOLOGY_ATTACH}"));
    let mut told = BTreeMap::new();
    loop {
        told.retain(|_, at| clock::now().since(*at) < REPEAT_AFTER);
        let nodes =
            kubernetes.ask(async || kubernetes.global::<Node>().list_metadata(&unlabelled).await).await;
        let nodes = nodes.inspect_err(|error| tracing::warn!(%error, "cannot look for nodes without nbd"));
        for node in nodes.into_iter().flatten() {
            let drivers = node.annotations().get(REGISTERED).and_then(|text| text.parse::<Value>().ok());
            if drivers.is_some_and(|drivers| drivers.get(DRIVER).is_some())
                && !told.contains_key(&node.name_any())
            {
                told.insert(node.name_any(), clock::now());
                kubernetes.event(node_ref(&node.name_any()), Reason::Warning("NbdMissing"), REMEDY).await;
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}
