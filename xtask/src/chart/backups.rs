//! Checks the movers' file, and who gets the Secrets of repositories.

use super::pods::containers;
use super::{check_helpers, check_refusals, ensure, items, render, text};
use crate::workspace;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Command;

/// What `values-backups.yaml` has, as the program lists it.
const REPOSITORIES: [&str; 3] = [
    r##"1.10: s3://example-backups/it's "#1" \n $(POD_IP) {{ . }} <é>: [a]"##,
    "amazon: s3://example-backups",
    "same-secret: s3://other/",
];

/// Changes to `values-returning.yaml`, and words of their refusals.
const MISTAKES: [(&str, &str); 9] = [
    ("backup.repositories.new.secret=s", "exactly one of"),
    ("backup.repositories.disk.url=s3://b,backup.repositories.disk.region=r", "exactly one of"),
    ("backup.repositories.disk.region=r", "takes no region"),
    ("backup.repositories.disk.claim=quoin-share-files", "stored by Quoin"),
    ("backup.repositories.disk.claim=data-quoin-storage-1", "stored by Quoin"),
    (r"backup.repositories.1\.10.nfs.server=quoin-share-files.quoin-system.svc", "share of Quoin"),
    (r"backup.repositories.1\.10.nfs.server=nas:/export", "schema"),
    (r"backup.repositories.1\.10.nfs.path=export", "schema"),
    (
        "backup.repositories.new.secret=s,backup.repositories.new.nfs.server=2001:db8::1,backup.repositories.new.nfs.path=/it's #1",
        "same directory",
    ),
];

/// Checks the values of repositories in directories.
pub(super) fn check_directories(scratch: &Path) -> Result<(), String> {
    check_refusals("values-returning.yaml", &MISTAKES)?;
    let rendered = render("values-returning.yaml", "backup.movers=1")?;
    let movers: Vec<_> =
        rendered.split("---").filter(|one| one.contains("serviceAccountName: quoin-mover")).collect();
    let are_apart =
        movers.len() == 2 && movers.iter().all(|one| one.matches("mountPath: \"/repositories/").count() == 1);
    ensure(are_apart, "a directory that cannot be mounted would stop the movers of another")?;
    let lets_go = movers.iter().any(|one| one.contains("claimName") && one.contains("maxSurge: 0"));
    ensure(lets_go, "a new mover waits for a claim that the old one keeps")?;
    check_helpers("_backup.tpl", "claims.tpl", scratch)
}

/// The names of the groups of movers.
fn groups(objects: &[Value]) -> impl Iterator<Item = &str> {
    let movers = objects.iter().filter(|object| is_mover(object));
    movers.map(|object| text(&object["metadata"]["name"]))
}

fn is_mover(object: &Value) -> bool {
    object["spec"]["template"]["spec"]["serviceAccountName"] == "quoin-mover"
}

fn of_movers<'a>(objects: &'a [Value], group: &str, kind: &str) -> Option<&'a Value> {
    objects.iter().find(|object| object["kind"] == kind && object["metadata"]["name"] == group)
}

fn config_of<'a>(objects: &'a [Value], group: &str) -> &'a str {
    of_movers(objects, group, "ConfigMap").map_or("", |map| text(&map["data"]["mover.toml"]))
}

/// The files of all groups as one.
fn config(objects: &[Value]) -> String {
    groups(objects).map(|group| config_of(objects, group)).collect()
}

/// Writes the movers' file into `dir`. It is empty if there are none.
pub(super) fn write_config(objects: &[Value], dir: &Path) -> Result<PathBuf, String> {
    let file = dir.join("mover.toml");
    workspace::write(&file, config(objects)).map(|()| file)
}

/// The chart makes no Secret, and only movers mount those of repositories, at the paths that their file names.
pub(super) fn check_secrets(objects: &[Value]) -> Result<(), String> {
    ensure(objects.iter().all(|object| object["kind"] != "Secret"), "the chart makes a Secret")?;
    groups(objects).try_for_each(|group| check_group(objects, group))
}

fn check_group(objects: &[Value], group: &str) -> Result<(), String> {
    let movers = of_movers(objects, group, "Deployment").ok_or("movers are no Deployment")?;
    for secret in secrets(movers) {
        let mut users = objects.iter().filter(|object| secrets(object).any(|other| other == secret));
        ensure(users.all(is_mover), &format!("not only movers mount the Secret {secret}"))?;
    }
    let mounts: Vec<_> = containers(movers).flat_map(|container| items(&container["volumeMounts"])).collect();
    for (_, file) in config_of(objects, group).lines().filter_map(|line| line.split_once("_file = ")) {
        let dir = Path::new(file.trim_matches('"')).parent();
        let is_mounted = mounts.iter().any(|mount| dir == Some(Path::new(text(&mount["mountPath"]))));
        ensure(is_mounted, &format!("nothing is mounted for {file}"))?;
    }
    for (_, dir) in config_of(objects, group).lines().filter_map(|line| line.split_once("url = \"file://")) {
        let is_its =
            |mount: &&Value| mount["mountPath"] == dir.trim_matches('"') && mount["readOnly"] != true;
        ensure(mounts.iter().any(is_its), &format!("nothing is mounted for writing at {dir}"))?;
    }
    ensure(of_movers(objects, group, "PodDisruptionBudget").is_some(), "a drain can stop all movers at once")
}

/// If the chart has classes for snapshots, each repository has one, under a name that Kubernetes accepts.
pub(super) fn check_classes(objects: &[Value]) -> Result<(), String> {
    let classes: Vec<_> = objects.iter().filter(|object| object["kind"] == "VolumeSnapshotClass").collect();
    let config = config(objects);
    let tables = config.lines().filter_map(|line| line.strip_prefix("[repositories."));
    for repository in tables.map(|rest| rest.trim_matches(['"', ']'])).filter(|_| !classes.is_empty()) {
        let class = classes.iter().find(|class| class["parameters"]["repository"] == repository);
        let name = class.map_or("", |class| text(&class["metadata"]["name"]));
        let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        let is_valid = name.starts_with("quoin-backup-") && name.chars().all(is_allowed);
        ensure(is_valid, &format!("repository {repository} has no valid VolumeSnapshotClass"))?;
    }
    Ok(())
}

fn secrets(workload: &Value) -> impl Iterator<Item = &Value> {
    let volumes = items(&workload["spec"]["template"]["spec"]["volumes"]);
    volumes.filter_map(|volume| volume["secret"].get("secretName"))
}

/// The names and URLs in `values-backups.yaml` reach the program unchanged.
pub(super) fn check_text(program: &Path, config: &Path) -> Result<(), String> {
    let mut mover = Command::new(program);
    mover.args(["mover", "--name=example", "--managers=example:7400", "--check-config", "--config"]);
    let printed = workspace::output(mover.arg(config).env_clear().env("QUOIN_SETTINGS_ONLY", "true"))?;
    let listed: Vec<_> = printed.lines().filter_map(|line| line.strip_prefix("# repository ")).collect();
    ensure(listed == REPOSITORIES, &format!("the mover gets other repositories: {listed:?}"))
}
