//! What failover reads from a Node and writes on it, as merge patches. This is all the state that it keeps.

use k8s_openapi::api::core::v1::{Node, Taint};
use kube::ResourceExt;
use kube::api::ObjectMeta;
use quoin_csi::DRIVER;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The annotation with the UIDs of the pods that lose their volumes. It is written before the first fence, so that
/// they are restarted even if the operator dies and the machine returns.
const MARK: &str = "csi.quoin.io/failed-over";
/// The annotation that exempts a pod or a node if it is `false`.
const FAILOVER: &str = "csi.quoin.io/failover";
/// Only keeps new pods away, since the node looks ready to the scheduler for most of a minute.
const FAILED: &str = "csi.quoin.io/failed";
/// The value that distinguishes our taints from an administrator's.
const OURS: &str = "quoin";

pub(super) fn is_marked(node: &ObjectMeta) -> bool {
    node.annotations.as_ref().is_some_and(|annotations| annotations.contains_key(MARK))
}

pub(super) fn is_exempt(object: &impl ResourceExt) -> bool {
    object.annotations().get(FAILOVER).is_some_and(|value| value.eq_ignore_ascii_case("false"))
}

pub(super) fn marked_pods(node: &Node) -> BTreeSet<String> {
    node.annotations()
        .get(MARK)
        .into_iter()
        .flat_map(|uids| uids.split_whitespace())
        .map(str::to_owned)
        .collect()
}

pub(super) fn is_ready(node: &Node) -> bool {
    readiness(node) == Some("True")
}

/// Whether Kubernetes has stopped hearing from kubelet, which takes it most of a minute.
pub(super) fn is_unreachable(node: &Node) -> bool {
    readiness(node) == Some("Unknown")
}

fn readiness(node: &Node) -> Option<&str> {
    let conditions = node.status.as_ref()?.conditions.as_ref()?;
    Some(&conditions.iter().find(|condition| condition.type_ == "Ready")?.status)
}

/// The handles of the Quoin volumes that are attached or mounted there.
pub(super) fn volumes(node: &Node) -> impl Iterator<Item = &str> {
    node.status.iter().flat_map(|status| {
        let attached = status.volumes_attached.iter().flatten().map(|volume| &volume.name);
        attached.chain(status.volumes_in_use.iter().flatten()).filter_map(|name| handle(name))
    })
}

pub(super) fn mark(node: &Node, pods: &BTreeSet<String>) -> Option<Value> {
    let is_done = is_marked(&node.metadata) && pods.is_subset(&marked_pods(node));
    let uids: Vec<_> = pods.iter().map(String::as_str).collect();
    (!is_done).then(|| json!({ "metadata": { "annotations": { MARK: uids.join(" ") } } }))
}

/// The taint evicts no pod: the plan decides which are deleted.
pub(super) fn taint(node: &Node) -> Option<Value> {
    let (ours, mut all) = taints(node);
    if !ours.is_empty() || all.iter().any(|taint| taint.key == FAILED && taint.effect != "PreferNoSchedule") {
        return None;
    }
    all.push(Taint {
        key: FAILED.to_owned(),
        value: Some(OURS.to_owned()),
        effect: "NoSchedule".to_owned(),
        time_added: None,
    });
    // Another operator may just have removed the mark, and a taint without one would stay for ever.
    let mark = node.annotations().get(MARK).map_or("", String::as_str);
    Some(json!({ "metadata": { "annotations": { MARK: mark } }, "spec": { "taints": all } }))
}

/// Reports on kubelet's behalf that these volumes are unmounted, which is all that a detach waits for.
pub(super) fn release(node: &Node, fenced: &BTreeSet<&str>) -> Option<Value> {
    let before = node.status.as_ref()?.volumes_in_use.as_ref()?;
    let after: Vec<_> =
        before.iter().filter(|name| !handle(name).is_some_and(|volume| fenced.contains(volume))).collect();
    (after.len() < before.len()).then(|| json!({ "status": { "volumesInUse": after } }))
}

pub(super) fn clear(node: &Node) -> Option<Value> {
    let (_, others) = taints(node);
    is_marked(&node.metadata)
        .then(|| json!({ "metadata": { "annotations": { MARK: null } }, "spec": { "taints": others } }))
}

/// Ours, and the others.
fn taints(node: &Node) -> (Vec<Taint>, Vec<Taint>) {
    let is_ours = |taint: &Taint| taint.key == FAILED && taint.value.as_deref() == Some(OURS);
    node.spec.iter().flat_map(|spec| spec.taints.iter().flatten()).cloned().partition(is_ours)
}

fn handle(unique_name: &str) -> Option<&str> {
    unique_name.strip_prefix("kubernetes.io/csi/")?.strip_prefix(DRIVER)?.strip_prefix('^')
}
