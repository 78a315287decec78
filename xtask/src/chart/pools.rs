//! Checks pools and the data network: what is refused, what a new pool leaves alone, and that its objects fit together.

use super::pods::containers;
use super::{VERSIONS, check_refusals, ensure, helm, items, render, text};
use crate::workspace;
use serde_json::{Value, json};
use std::path::Path;

/// Changes to `values-pools.yaml`, and words of their refusals.
const MISTAKES: [(&str, &str); 19] = [
    ("pools.HDD.replicas=3", "schema"),
    ("pools.new.dataDir=/mnt/new/quoin", "replicas"),
    ("pools.hdd.settings.pool=ssd", "schema"),
    ("pools.10.volume.storageClass=quoin-pool-hdd", "schema"),
    ("pools.default.replicas=3", "another name"),
    ("pools.new.replicas=3", "either dataDir or"),
    ("pools.hdd.dataDir=/dev/sdc", "mount it"),
    ("pools.hdd.dataDir=/var/lib//quoin/", "another disk"),
    ("pools.hdd.dataDir=/var/lib/quoin/disk", "another disk"),
    ("pools.hdd.dataDir=/var/lib/quoin/manager/hdd", "another disk"),
    ("pools.hdd.port=7511", "uses port 7512"),
    ("pools.new.replicas=3,pools.new.dataDir=/mnt/new/quoin", "set pools.new.port"),
    ("pools.hdd.replicas=2", "too few"),
    ("pools.hdd.storageClass.minReplicas=4", "only 3 copies"),
    ("pools.hdd.names.quoin-storage-1=a", "quoin-pool-hdd-1"),
    ("shares.pool-hdd.size=1Gi,shares.pool-hdd.clients={192.0.2.0/24}", "another name"),
    ("dataNetwork=198.51.100.1", "schema"),
    ("dataNetwork=fe80::/64", "link-local"),
    ("hostNetwork=false,podAnnotations=null", "no address"),
];

pub(super) fn check_values() -> Result<(), String> {
    check_refusals("values-pools.yaml", &MISTAKES)?;
    let render = |values: &str| workspace::output(helm("template", VERSIONS[0]).args(["--set", values]));
    // An upgrade with `--reuse-values` lacks these.
    let before = render("pools=null,dataNetwork=null,podAnnotations=null")?;
    let after = render("pools.hdd.replicas=3,pools.hdd.dataDir=/mnt/hdd/quoin")?;
    let mut changed = before.split("\n---\n").filter(|object| !after.contains(object.trim()));
    ensure(
        changed.all(|object| object.contains("templates/controller.yaml")),
        "a new pool changes more than the controller",
    )
}

/// A canary holds back all storage pods but one in each pool that has it, and turning it off restarts nothing else.
pub(super) fn check_canaries() -> Result<(), String> {
    let with = render("values-returning.yaml", "")?;
    let without = render("values-returning.yaml", "storage.canary=false")?;
    let changed = with.lines().zip(without.lines()).filter(|(with, without)| with != without);
    let changed: Vec<_> = changed.map(|(with, _)| with.trim()).collect();
    let expected = [2, 4]
        .map(|kept| format!("updateStrategy: {{type: RollingUpdate, rollingUpdate: {{partition: {kept}}}}}"));
    ensure(changed == expected && !without.contains("partition"), &format!("a canary changes {changed:?}"))
}

/// Whether this workload creates the directories of a pool.
pub(super) fn makes_dirs(workload: &Value) -> bool {
    text(&workload["metadata"]["name"]).starts_with("quoin-dirs-")
}

/// The value of a container's flag, which is given with its `=`.
pub(super) fn flag<'a>(container: &'a Value, name: &str) -> Option<&'a str> {
    items(&container["args"]).find_map(|argument| text(argument).strip_prefix(name))
}

pub(super) fn check(objects: &[Value]) -> Result<(), String> {
    for set in objects {
        let Some(node) = containers(set).find(|one| one["args"][0] == "storage-node") else { continue };
        let named = |reason| format!("{}: {reason}", set["metadata"]["name"]);
        let budgets = objects.iter().filter(|one| one["kind"] == "PodDisruptionBudget");
        let own = budgets.filter(|budget| budget["spec"]["selector"] == set["spec"]["selector"]);
        ensure(own.count() == 1, "its pods need exactly one budget").map_err(named)?;
        check_sockets(objects, set).map_err(named)?;
        if let Some(pool) = flag(node, "--pool=") {
            check_pool(objects, &set["spec"], pool).map_err(named)?;
        }
    }
    Ok(())
}

fn check_pool(objects: &[Value], set: &Value, pool: &str) -> Result<(), String> {
    let pod = &set["template"]["spec"];
    ensure(pod["serviceAccountName"] == "quoin-storage", "the managers would give it no identity")?;
    let apart = &pod["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    ensure(apart[0]["labelSelector"] == set["selector"], "a machine can get two of its pods")?;
    let class = text(&set["volumeClaimTemplates"][0]["spec"]["storageClassName"]);
    if !class.starts_with("quoin-local-") {
        return Ok(());
    }
    let find = |name: &str| {
        objects.iter().find(|one| one["metadata"]["name"] == name).ok_or_else(|| format!("{name} is missing"))
    };
    find(class)?;
    let served = objects.iter().flat_map(containers).find_map(|one| flag(one, "--local-classes="));
    let dir =
        served.unwrap_or_default().split(',').find_map(|pair| pair.strip_prefix(class)?.strip_prefix('='));
    let maker = &find(&format!("quoin-dirs-{pool}"))?["spec"]["template"]["spec"];
    let parent = &maker["volumes"][0]["hostPath"];
    let made = text(&maker["initContainers"][0]["command"][2]).replacen("/parent", text(&parent["path"]), 1);
    ensure(dir == Some(made.as_str()), "the operator does not use the directory that is created")?;
    ensure(parent["type"] == "Directory", "its directory is created even without the disk")?;
    let is_beside = ["nodeSelector", "tolerations"].iter().all(|key| maker[key] == pod[key]);
    ensure(is_beside, "its directory is created on other machines")
}

fn check_sockets(objects: &[Value], set: &Value) -> Result<(), String> {
    let has_gateway = |one: &&Value| containers(one).any(|container| container["name"] == "gateway");
    let gateways = objects.iter().find(has_gateway).ok_or("there are no gateways")?;
    let has_network = containers(set).any(|one| flag(one, "--advertise-network=").is_some());
    let is_openshift = set["spec"]["template"]["spec"]["securityContext"]["runAsUser"].is_null();
    ensure(
        sockets(set) == sockets(gateways) && sockets(set).is_some() == (has_network && !is_openshift),
        "it must share sockets with its gateway if there is a data network, and only then",
    )
}

/// The directory of a workload's local sockets, if it is one of the machine.
fn sockets(workload: &Value) -> Option<&str> {
    containers(workload).find_map(|container| {
        let dir = flag(container, "--local-sockets=")?;
        let mount = items(&container["volumeMounts"]).find(|one| Path::new(dir).starts_with(text(&one["mountPath"])))?;
        let volume = json!({"name": mount["name"], "hostPath": {"path": mount["mountPath"], "type": "DirectoryOrCreate"}});
        items(&workload["spec"]["template"]["spec"]["volumes"]).any(|one| *one == volume).then_some(dir)
    })
}
