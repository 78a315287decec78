//! Checks that each pod can get its identity, that no pod mounts a CA's Secret, and that GitOps tools can render the
//! chart.

use super::pods::containers;
use super::{VERSIONS, ensure, helm, items, text};
use crate::workspace;
use serde_json::Value;
use std::path::Path;
use std::process::Command;

/// The commands that talk to the managers.
const MEMBERS: [&str; 8] =
    ["console", "storage-node", "gateway", "mover", "controller", "node", "operator", "drill"];

/// Checks the chart with its defaults, and without identities.
pub(super) fn check_rendering() -> Result<(), String> {
    let render = |value: &str| workspace::output(helm("template", VERSIONS[0]).args(["--set", value]));
    let secure = render("identity.enabled=true")?;
    ensure(secure == render("identity.enabled=true")?, "the chart does not render identically twice")?;
    ensure(!secure.contains("helm.sh/hook"), "the chart has a hook")?;
    ensure(secure.contains("QUOIN_CA"), "the managers have no CA")?;
    let open = render("identity.enabled=false")?;
    let traces = ["QUOIN_CA", "QUOIN_JOIN", "QUOIN_IDENTITY", "quoin-ca", "tokenreviews"];
    ensure(!traces.iter().any(|trace| open.contains(trace)), "identity.enabled=false leaves something on")
}

/// Makes a CA that stands for those of the managers' pods.
pub(super) fn write_ca(program: &Path, file: &Path) -> Result<(), String> {
    if !file.exists() {
        workspace::output(Command::new(program).args(["identity", "init", "--to"]).arg(file).env_clear())?;
    }
    Ok(())
}

pub(super) fn check(objects: &[Value]) -> Result<(), String> {
    let Some(files) = objects.iter().flat_map(containers).find_map(|one| variable(one, "QUOIN_CA")) else {
        return Ok(());
    };
    let secrets: Vec<_> = files.split(',').filter_map(|file| Path::new(file).file_stem()?.to_str()).collect();
    let rules = objects.iter().flat_map(|object| items(&object["rules"]));
    for rule in rules.filter(|rule| items(&rule["resources"]).any(|resource| *resource == "secrets")) {
        let is_limited = items(&rule["resourceNames"]).map(text).eq(secrets.iter().copied());
        let only_creates = items(&rule["verbs"]).all(|verb| *verb == "create");
        ensure(is_limited || only_creates, "a role reaches other Secrets than the CAs'")?;
    }
    for object in objects {
        let workload = object["spec"].get("jobTemplate").unwrap_or(object);
        check_pod(workload, &secrets)
            .map_err(|reason| format!("{}: {reason}", object["metadata"]["name"]))?;
    }
    Ok(())
}

fn check_pod(workload: &Value, secrets: &[&str]) -> Result<(), String> {
    for volume in items(&workload["spec"]["template"]["spec"]["volumes"]) {
        let is_ca = secrets.contains(&text(&volume["secret"]["secretName"]));
        ensure(!is_ca, "its kubelet can read a CA's key")?;
        for map in items(&volume["projected"]["sources"]).filter_map(|source| source.get("configMap")) {
            ensure(map["optional"] == true, "it waits for the managers, which may wait for it")?;
        }
    }
    for container in containers(workload) {
        let is_member = items(&container["args"]).take(2).any(|word| MEMBERS.contains(&text(word)));
        let has_identity = variable(container, "QUOIN_IDENTITY").is_some();
        ensure(has_identity || !is_member, &format!("{} has no identity", container["name"]))?;
        let names = ["QUOIN_CA", "QUOIN_JOIN", "QUOIN_JOIN_CA", "QUOIN_IDENTITY"];
        for file in
            names.into_iter().filter_map(|name| variable(container, name)).flat_map(|list| list.split(','))
        {
            let mut dirs = items(&container["volumeMounts"]).map(|mount| text(&mount["mountPath"]));
            ensure(
                dirs.any(|dir| Path::new(file).starts_with(dir)),
                &format!("nothing is mounted for {file}"),
            )?;
        }
    }
    Ok(())
}

fn variable<'a>(container: &'a Value, name: &str) -> Option<&'a str> {
    items(&container["env"]).find(|one| one["name"] == name).map(|one| text(&one["value"]))
}
