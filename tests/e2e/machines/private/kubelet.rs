//! Starts the chart's containers on a machine, with the users, volumes, modes and umask that kubelet would give them. They
//! share the machine's network and programs.

use quoin_e2e::machines::Machine;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::Write;

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// The first pod of a workload.
pub(super) struct Pod<'a> {
    machine: &'a Machine,
    name: String,
    pub(super) spec: &'a Value,
    /// The directory of each volume on the machine.
    volumes: BTreeMap<&'a str, String>,
}

impl<'a> Pod<'a> {
    /// Creates its volumes. `files_of` returns the names and texts of the files in one that the API server fills.
    pub(super) fn new(
        machine: &'a Machine,
        workload: &'a Value,
        files_of: impl Fn(&Value) -> Vec<(String, String)>,
    ) -> Self {
        let (name, spec) = (text(&workload["metadata"]["name"]), &workload["spec"]["template"]["spec"]);
        let mut pod = Self { machine, name: format!("{name}-1"), spec, volumes: BTreeMap::new() };
        let group = spec["securityContext"]["fsGroup"].as_u64();
        let create = |dir: &str, mode: &str, group: Option<u64>| {
            let share =
                group.map(|group| format!("chgrp {group} {dir}; chmod g+rwxs {dir}")).unwrap_or_default();
            machine.sh(&format!("umask 022; mkdir -p -m {mode} {dir}; {share}")).ok();
        };
        create("/var/lib/kubelet/pods", "750", None);
        for claim in items(&workload["spec"]["volumeClaimTemplates"]) {
            let dir = format!("/var/lib/quoin/{name}");
            create(&dir, "755", group);
            pod.volumes.insert(text(&claim["metadata"]["name"]), dir);
        }
        for volume in items(&spec["volumes"]) {
            let own = format!("/var/lib/kubelet/pods/{name}/{}", text(&volume["name"]));
            let dir = volume["hostPath"]["path"].as_str().map_or(own, str::to_owned);
            match volume.get("hostPath") {
                Some(_) => create(&dir, "755", None),
                None => create(&dir, "777", group),
            }
            let mut sources =
                ["secret", "configMap", "projected"].into_iter().filter_map(|kind| volume.get(kind));
            let Some(source) = sources.next() else {
                pod.volumes.insert(text(&volume["name"]), dir);
                continue;
            };
            let is_token = source["sources"][0]["serviceAccountToken"].is_object();
            let mode = if is_token { 0o600 } else { source["defaultMode"].as_u64().unwrap_or(0o644) };
            let mode = if group.is_some() { mode | 0o440 } else { mode };
            for (file, content) in files_of(volume) {
                machine
                    .sh_with_input(&format!("cat >{dir}/{file}; chmod {mode:o} {dir}/{file}"), &content)
                    .ok();
            }
            pod.volumes.insert(text(&volume["name"]), dir);
        }
        pod
    }

    /// Runs an init container to its end, perhaps with this script in place of its command.
    pub(super) fn run(&self, container: &Value, stand_in: Option<&str>) {
        self.machine
            .sh(&format!("unshare --mount sh -ec {}", quoted(&self.script(container, stand_in))))
            .ok();
    }

    /// Starts a container, and lets it run.
    pub(super) fn start(&self, container: &Value) {
        let unit = format!("{}-{}", self.name, text(&container["name"]));
        self.machine.write(&format!("/srv/test/{unit}"), &self.script(container, None));
        self.machine
            .sh(&format!(
                "systemd-run --unit={unit} -p Restart=always unshare --mount sh -e /srv/test/{unit}"
            ))
            .ok();
    }

    fn script(&self, container: &Value, stand_in: Option<&str>) -> String {
        let mut script = "umask 022\n".to_owned();
        for mount in items(&container["volumeMounts"]) {
            let (from, to) = (&self.volumes[text(&mount["name"])], text(&mount["mountPath"]));
            if from != to {
                writeln!(script, "mkdir -p {to}; mount --bind {from} {to}").unwrap();
            }
        }
        let id = |key: &str| {
            let of = |owner: &Value| owner["securityContext"][key].as_u64();
            of(container).or(of(self.spec)).unwrap_or(0)
        };
        let (user, group) = (id("runAsUser"), id("runAsGroup"));
        write!(script, "cd /; exec setpriv --reuid={user} --regid={group} --groups={} env", id("fsGroup"))
            .unwrap();

        let mut variables = Vec::<(&str, String)>::new();
        let expand = |word: &str, variables: &[(&str, String)]| {
            variables
                .iter()
                .fold(word.to_owned(), |word, (name, value)| word.replace(&format!("$({name})"), value))
        };
        for variable in items(&container["env"]) {
            let value = match text(&variable["valueFrom"]["fieldRef"]["fieldPath"]) {
                "" => expand(text(&variable["value"]), &variables),
                "metadata.name" => self.name.clone(),
                "metadata.labels['apps.kubernetes.io/pod-index']" => "1".to_owned(),
                "spec.nodeName" => self.machine.name().to_owned(),
                "status.podIP" => self.machine.address().to_string(),
                _ => String::new(),
            };
            variables.push((text(&variable["name"]), value));
        }
        let command: Vec<&str> = match (stand_in, container.get("command")) {
            (Some(script), _) => vec!["sh", "-ec", script],
            (None, Some(command)) => items(command).map(text).collect(),
            (None, None) => std::iter::once("quoin").chain(items(&container["args"]).map(text)).collect(),
        };
        let settings = variables.iter().map(|(name, value)| format!("{name}={value}"));
        let words = settings.chain(command.iter().map(|word| expand(word, &variables)));
        // No API server reviews the tokens of service accounts, so the pods join with Quoin's own.
        let is_for_reviews = |word: &String| {
            ["QUOIN_JOIN_CA=", "QUOIN_JOIN_NAMESPACE=", "--join-ca="]
                .iter()
                .any(|start| word.starts_with(start))
        };
        words.filter(|word| !is_for_reviews(word)).fold(script, |script, word| script + " " + &quoted(&word))
    }
}
