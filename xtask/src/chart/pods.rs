//! Checks what schemas cannot: that the names in a workload refer to something, and that it can be upgraded safely.

use super::{ensure, items, pools, shares, text};
use serde_json::{Value, json};

pub(super) const PROBES: [&str; 3] = ["startupProbe", "livenessProbe", "readinessProbe"];

pub(super) fn containers(workload: &Value) -> impl Iterator<Item = &Value> {
    let pod = &workload["spec"]["template"]["spec"];
    items(&pod["initContainers"]).chain(items(&pod["containers"]))
}

pub(super) fn check(workload: &Value) -> Result<(), String> {
    let spec = &workload["spec"];
    let pod = &spec["template"]["spec"];
    containers(workload).try_for_each(|container| check_references(spec, container))?;
    let selects = spec["selector"]["matchLabels"] == spec["template"]["metadata"]["labels"];
    ensure(selects, "the selector differs from the pods' labels")?;
    let immutable = format!("{}{}", spec["selector"], spec["volumeClaimTemplates"]);
    ensure(!immutable.contains(env!("CARGO_PKG_VERSION")), "an immutable field contains the version")?;
    let surge = &spec["updateStrategy"]["rollingUpdate"]["maxSurge"];
    ensure(surge.is_null(), "an upgrade continues before a new pod has shown that it works")?;
    containers(workload).try_for_each(check_reactions)?;
    if workload["kind"] == "DaemonSet" {
        let stays = pod["tolerations"] == json!([{"operator": "Exists"}]);
        return ensure(stays || pools::makes_dirs(workload), "a taint can evict its pods");
    }
    if shares::is_server(workload) {
        return shares::check_server(workload);
    }
    // The sockets are an exception, and `pools` checks that only a data network brings them.
    let is_restricted = pod["securityContext"]["runAsNonRoot"] == true
        && pod["securityContext"]["seccompProfile"]["type"] == "RuntimeDefault"
        && items(&pod["volumes"]).all(|volume| volume["hostPath"].is_null() || volume["name"] == "sockets")
        && containers(workload).all(|container| {
            let security = &container["securityContext"];
            security["allowPrivilegeEscalation"] == false
                && (security["capabilities"] == json!({"drop": ["ALL"]}) || is_flusher(container))
        });
    ensure(is_restricted, "only DaemonSets and shares may need more than the security level `restricted`")
}

fn is_on_the_way_to_disk(container: &Value) -> bool {
    ["gateway", "storage-node", "cluster-manager", "mover"].contains(&text(&container["args"][0]))
}

fn is_flusher(container: &Value) -> bool {
    let capabilities = &container["securityContext"]["capabilities"];
    let opens_sockets =
        container["name"] == "gateway" && pools::flag(container, "--local-sockets=").is_some();
    let added = if opens_sockets { json!(["SYS_RESOURCE", "DAC_OVERRIDE"]) } else { json!(["SYS_RESOURCE"]) };
    is_on_the_way_to_disk(container) && *capabilities == json!({"drop": ["ALL"], "add": added})
}

/// Checks which roles may become flushers, given the text of the values.
pub(super) fn check_flushers(objects: &[Value], values: &str) -> Result<(), String> {
    let is_wanted = |role: &Value| {
        values.contains("\nioFlusher: true")
            && (role["name"] == "gateway" || !values.contains("\nopenshift: {enabled: true"))
    };
    let mut roles = objects.iter().flat_map(containers).filter(|container| is_on_the_way_to_disk(container));
    ensure(
        roles.all(|role| is_flusher(role) == is_wanted(role)),
        "a role's capabilities do not follow `ioFlusher`",
    )
}

/// Whether a container copes with a shutdown of its own machine, and with the loss of the API server.
fn check_reactions(container: &Value) -> Result<(), String> {
    let has_argument = |start| items(&container["args"]).any(|argument| text(argument).starts_with(start));
    let variables =
        |start| items(&container["env"]).filter(|one| text(&one["name"]).starts_with(start)).count();
    if ["attach-daemon", "gateway", "storage-node"].into_iter().any(has_argument) {
        ensure(
            variables("QUOIN_SHUTDOWN_WAIT") == 1,
            "a shutdown stops it before the disks are written back",
        )?;
        let announces = container["lifecycle"]["preStop"].to_string().contains("USR1");
        ensure(announces, "it mistakes its replacement for a shutdown")?;
    }
    ensure(!has_argument("--leader-election") || variables("HTTP2_") == 2, "it waits for a dead API server")
}

fn check_references(spec: &Value, container: &Value) -> Result<(), String> {
    let claims = items(&spec["volumeClaimTemplates"]).map(|claim| &claim["metadata"]);
    let volumes: Vec<_> = items(&spec["template"]["spec"]["volumes"]).chain(claims).collect();
    for name in items(&container["volumeMounts"]).map(|mount| &mount["name"]) {
        ensure(volumes.iter().any(|volume| volume["name"] == *name), &format!("there is no volume {name}"))?;
    }
    for name in PROBES.iter().filter_map(|probe| container[probe]["httpGet"].get("port")) {
        let is_declared = items(&container["ports"]).any(|port| port["name"] == *name);
        ensure(is_declared, &format!("there is no port {name}"))?;
    }
    for port in items(&container["ports"]).map(|port| format!(":{}", port["containerPort"])) {
        let mut arguments = items(&container["args"]).map(text);
        let listens = arguments.any(|argument| argument.contains("listen=") && argument.ends_with(&port));
        ensure(listens, &format!("nothing listens on {port}"))?;
    }
    Ok(())
}

/// Checks what must work without any values: `helm upgrade --wait`, and GKE's admission of critical pods.
pub(super) fn check_defaults(objects: &[Value]) -> Result<(), String> {
    let quotas = objects.iter().filter(|object| object["kind"] == "ResourceQuota");
    let scopes = quotas.flat_map(|quota| items(&quota["spec"]["scopeSelector"]["matchExpressions"]));
    let allowed: Vec<_> = scopes.flat_map(|scope| items(&scope["values"])).collect();
    for spec in objects.iter().map(|object| &object["spec"]) {
        ensure(
            spec["updateStrategy"]["type"] != "OnDelete",
            "Helm 4 waits forever for pods that are not replaced",
        )?;
        let class = &spec["template"]["spec"]["priorityClassName"];
        ensure(class.is_null() || allowed.contains(&class), &format!("no quota admits the class {class}"))?;
    }
    Ok(())
}

/// Checks that the NetworkPolicy, if there is one, lets Prometheus reach every admin port.
pub(super) fn check_metrics(objects: &[Value]) -> Result<(), String> {
    let Some(policy) = objects.iter().find(|object| object["metadata"]["name"] == "quoin-network") else {
        return Ok(());
    };
    let open: Vec<_> = items(&policy["spec"]["ingress"]).flat_map(|rule| items(&rule["ports"])).collect();
    let ports = objects.iter().flat_map(containers).flat_map(|container| items(&container["ports"]));
    for port in ports.filter(|port| text(&port["name"]).ends_with("admin")).map(|port| &port["containerPort"])
    {
        ensure(
            open.iter().any(|open| open["port"] == *port),
            &format!("the NetworkPolicy closes port {port}"),
        )?;
    }
    Ok(())
}
