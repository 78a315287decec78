//! Checks the objects and values of shares, and packs a server for the end-to-end tests, which check its configuration.

use super::pods::containers;
use super::{VERSIONS, cases, ensure, helm, items, text};
use crate::architecture::Architecture;
use crate::image;
use crate::workspace::{self, at};

use serde_json::{Value, json};
use std::fs;
use std::process::Command;

const BY_SCHEMA: &str = "specifications of the schema";
/// Changes to `values-shares.yaml`, each with a part of its refusal.
const MISTAKES: [(&str, &str); 11] = [
    ("shares.new.size=1Gi", BY_SCHEMA),
    ("shares.files.size=200GiB", BY_SCHEMA),
    ("shares.files.clients={*}", BY_SCHEMA),
    ("shares.files.clients={0.0.0.0/0}", BY_SCHEMA),
    ("shares.files.clients={192.0.2.256}", BY_SCHEMA),
    ("shares.files.clients={2001:db8::1/128}", BY_SCHEMA),
    ("shares.files.clients={192.0.2.1; Squash}", BY_SCHEMA),
    ("shares.Files.size=1Gi,shares.Files.clients={192.0.2.1}", BY_SCHEMA),
    ("shares.retain.size=1Gi,shares.retain.clients={192.0.2.1}", BY_SCHEMA),
    ("storageClass.create=false", "set shares.files.class"),
    ("storageClass.fsType=xfs", "a class with ext4"),
];

fn template() -> Command {
    let mut template = helm("template", VERSIONS[0]);
    template.arg("--values").arg(cases().join("values-shares.yaml"));
    template
}

pub(super) fn check_values() -> Result<(), String> {
    for (mistake, refusal) in MISTAKES {
        let output = template().args(["--set", mistake]).output();
        let stderr = output.map_err(|error| format!("helm cannot be started: {error}"))?.stderr;
        ensure(String::from_utf8_lossy(&stderr).contains(refusal), &format!("the chart accepts {mistake}"))?;
    }
    let render = |value: &str| {
        workspace::output(template().args(["--show-only=templates/shares.yaml", "--set", value]))
    };
    let servers_that_check = |value| render(value).map(|text| text.matches("PrivilegedPort = true;").count());
    let counts = [
        servers_that_check("shares.files.size=1Gi")?,
        servers_that_check("shares.files.privilegedPorts=false")?,
    ];
    ensure(counts == [1, 0], "only `privilegedPorts: false` may let a node's ordinary users in")?;
    ensure(render("image.tag=this")? == render("image.tag=next")?, "a new Quoin changes the shares")
}

pub(super) fn is_server(object: &Value) -> bool {
    object["spec"]["template"]["metadata"]["labels"]["app.kubernetes.io/name"] == "quoin-nfs"
}

pub(super) fn check_server(workload: &Value) -> Result<(), String> {
    let pod = workload["spec"]["template"].to_string();
    ensure(!pod.contains(env!("CARGO_PKG_VERSION")), "an upgrade of Quoin restarts it")?;
    for word in ["privileged", "SYS_ADMIN", "hostPath", "hostNetwork"] {
        ensure(!pod.contains(word), &format!("a file server needs no {word}"))?;
    }
    ensure(!pod.contains("fsGroup"), "kubelet would change the owners of the clients' files")?;
    ensure(pod.contains("Unconfined"), "the runtime's seccomp profile may deny it file handles")?;
    let is_left_alone =
        containers(workload).all(|one| one["livenessProbe"].is_null() && one["startupProbe"].is_null());
    ensure(is_left_alone, "kubelet may kill it while it waits for its disk")
}

/// Checks what belongs to each server.
pub(super) fn check(objects: &[Value]) -> Result<(), String> {
    let find = |kind: &str, name: &str| {
        let found = objects.iter().find(|one| one["kind"] == kind && one["metadata"]["name"] == name);
        found.ok_or_else(|| format!("there is no {kind} {name}"))
    };
    for server in objects.iter().filter(|object| is_server(object)) {
        let name = text(&server["metadata"]["name"]);
        let pod = &server["spec"]["template"];
        find("ServiceAccount", text(&pod["spec"]["serviceAccountName"]))?;
        let claim = find("PersistentVolumeClaim", name)?;
        ensure(
            claim["spec"]["accessModes"] == json!(["ReadWriteOncePod"]),
            "two servers can use one volume",
        )?;
        let service = find("Service", name)?;
        ensure(
            service["spec"]["publishNotReadyAddresses"] == true,
            "a slow probe can cost clients their locks",
        )?;
        for kept in [claim, service] {
            let is_kept = kept["metadata"]["annotations"]["helm.sh/resource-policy"] == "keep";
            ensure(is_kept, &format!("an uninstall deletes the {} {name}", text(&kept["kind"])))?;
        }
        let policy = &find("NetworkPolicy", name)?["spec"];
        for selector in [&service["spec"]["selector"], &policy["podSelector"]["matchLabels"]] {
            ensure(*selector == pod["metadata"]["labels"], &format!("{selector} does not select {name}"))?;
        }
        let is_closed = items(&policy["ingress"]).all(|rule| rule["from"][0]["ipBlock"].is_object());
        ensure(is_closed, "a share's NetworkPolicy admits everybody")?;
        let class = find("StorageClass", &name.replacen("share-", "", 1))?;
        let address = format!("{name}.quoin-system.svc");
        ensure(class["parameters"]["server"] == address, "a share's class names another server")?;
        ensure(items(&class["mountOptions"]).any(|option| *option == "hard"), "a failover can lose writes")?;
    }
    Ok(())
}

/// Writes `target/quoin-share/pod.tar`, with the image's files and the chart's objects.
pub(crate) fn pack_for_tests() -> Result<(), String> {
    let dir = workspace::target().join("quoin-share");
    workspace::empty_dir(&dir)?;
    let packages = dir.join("packages");
    image::nfs::write(&dir.join("files"), Architecture::native()?, &packages)?;
    fs::remove_dir_all(&packages).map_err(at(&packages))?;
    super::write_objects("values-shares.yaml", &dir)?;
    workspace::run(Command::new("tar").args(["-cf", "pod.tar", "files", "objects.json"]).current_dir(dir))
}
