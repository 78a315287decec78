//! Checks the command lines and variables of a workload with the real program, as kubelet would pass them.

use super::pods::{PROBES, containers};
use super::{ensure, items, text};
use crate::workspace;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

type Variables<'a> = BTreeMap<&'a str, String>;

/// Returns how many command lines the program has accepted. `mover_config` stands for the movers' ConfigMap,
/// and `ca` for the managers' CAs.
pub(super) fn check(
    workload: &Value,
    program: &Path,
    mover_config: &Path,
    ca: &Path,
) -> Result<usize, String> {
    let mut accepted = 0;
    for container in containers(workload).filter(|container| text(&container["image"]).contains("/quoin:")) {
        let mut variables = variables(workload, container)?;
        check_machine(container, &variables)?;
        // The pod's files are not here.
        variables.insert("QUOIN_SETTINGS_ONLY", "true".to_owned());
        if let Some(files) = variables.get_mut("QUOIN_CA") {
            *files = ca.display().to_string();
        }
        for line in lines(container, &variables, mover_config)? {
            workspace::output(Command::new(program).args(&line).env_clear().envs(&variables))
                .map_err(|reason| format!("quoin {}: {reason}", line.join(" ")))?;
            accepted += 1;
        }
    }
    Ok(accepted)
}

/// A pod's host name and address do not tell which other pods stop together with it.
fn check_machine(container: &Value, variables: &Variables<'_>) -> Result<(), String> {
    let role = text(&container["args"][0]);
    let is_role = ["cluster-manager", "storage-node", "gateway", "mover"].contains(&role);
    let has_flag = items(&container["args"]).any(|argument| text(argument) == "--machine=$(NODE_NAME)");
    let has_variable =
        variables.get("QUOIN_MACHINE").is_some_and(|name| Some(name) == variables.get("NODE_NAME"));
    ensure(!is_role || has_flag || has_variable, &format!("the {role} is not told its machine"))
}

/// The arguments of the container and of its probes, each with a last one that keeps the program from acting.
fn lines(
    container: &Value,
    variables: &Variables<'_>,
    mover_config: &Path,
) -> Result<Vec<Vec<String>>, String> {
    let mut lines = Vec::new();
    if container["command"].is_null() {
        let arguments = items(&container["args"]).map(text).chain(["--check-config"]);
        let arguments = arguments.map(|word| match word.strip_prefix("--config=") {
            Some("/config/mover.toml") => Ok(format!("--config={}", mover_config.display())),
            // Init containers write the file, with the name and perhaps a zone.
            Some(_) => Ok("--name=example".to_owned()),
            None => expand(word, variables),
        });
        lines.push(arguments.collect::<Result<_, _>>()?);
    }
    for command in PROBES.iter().filter_map(|probe| container[probe]["exec"].get("command")) {
        let words = items(command).map(text).flat_map(str::split_whitespace);
        let arguments = words.skip_while(|word| *word != "quoin").skip(1);
        lines.push(arguments.chain(["--help"]).map(str::to_owned).collect());
    }
    Ok(lines)
}

/// The variables of a container in the workload's first pod.
fn variables<'a>(workload: &Value, container: &'a Value) -> Result<Variables<'a>, String> {
    let index = workload["spec"]["ordinals"]["start"].as_u64().unwrap_or(0);
    let is_ipv6 = items(&container["args"]).any(|argument| text(argument).contains("[::]"));
    let mut variables = Variables::new();
    for variable in items(&container["env"]) {
        let value = match text(&variable["valueFrom"]["fieldRef"]["fieldPath"]) {
            "" => expand(text(&variable["value"]), &variables)?,
            "metadata.name" => format!("{}-{index}", text(&workload["metadata"]["name"])),
            "metadata.labels['apps.kubernetes.io/pod-index']" => index.to_string(),
            "spec.nodeName" => "worker-1.example.net".to_owned(),
            "status.podIP" => if is_ipv6 { "::1" } else { "127.0.0.1" }.to_owned(),
            // Like the zone before Kubernetes 1.35, a label that the pod lacks is empty.
            field if field.starts_with("metadata.labels[") => String::new(),
            field => return Err(format!("this check has no example for the field {field}")),
        };
        variables.insert(text(&variable["name"]), value);
    }
    Ok(variables)
}

/// Replaces `$(NAME)` and `$$` like kubelet. An unknown name, which kubelet leaves as it is, is an error.
fn expand(word: &str, variables: &Variables<'_>) -> Result<String, String> {
    let Some((before, after)) = word.split_once('$') else { return Ok(word.to_owned()) };
    let (value, rest) = match after.strip_prefix('(').and_then(|after| after.split_once(')')) {
        Some((name, rest)) => {
            (variables.get(name).ok_or(format!("there is no variable {name}"))?.as_str(), rest)
        }
        None => ("$", after.strip_prefix('$').unwrap_or(after)),
    };
    Ok(format!("{before}{value}{}", expand(rest, variables)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_are_expanded_like_kubelet_does() {
        let variables = Variables::from([("A", "$(B)".to_owned())]);
        assert_eq!(expand("/$(A)/$$(A)/$A$", &variables).as_deref(), Ok("/$(B)/$(A)/$A$"));
        assert!(expand("$(B)", &variables).is_err());
    }
}
