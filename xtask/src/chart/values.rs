//! Checks that the chart refuses mistakes in its values, keeps their defaults, and chooses a layout that fits the cluster.

use super::{OPTIONAL_APIS, VERSIONS, cases, chart, check_helpers, ensure, helm};
use crate::workspace;
use std::path::{Path, PathBuf};

const MISTAKES: [&str; 31] = [
    "image.digest=0123abcd",
    "image.architectures={aarch64}",
    "kubeletdir=/var/lib/k0s/kubelet",
    "dataDir=var/lib/quoin",
    "dataDir=/",
    "hostNetwork=yes",
    "manager.replicas=2",
    "storage.replica=5",
    "storage.replicas=0",
    "storage.settings.capacty=1TiB",
    "storage.volume.size=100GiB",
    "storage.volume.storageClass=quoin",
    "gateway.resources.request.cpu=1",
    "attach.updateStrategy=Recreate",
    "failover.after=6",
    "storageClass.durability=writethrough",
    "storageClass.encrypt=true",
    "snapshots.deleteLeftovers=no",
    "monitoring.rules.enable=true",
    "console.enable=true",
    "console.ingress.host=https://quoin.example.net",
    "identity.enable=false",
    "identity.caSecrets=quoin-ca",
    "identity.caSecrets={../a}",
    "backup.settings.upload_rat=1MiB",
    "backup.repositories.a.url=s3://b,backup.repositories.a.region=r",
    "backup.repositories.a.url=s3://b,backup.repositories.a.secret=s",
    "backup.repositories.a.url=file:///b,backup.repositories.a.region=r,backup.repositories.a.secret=s",
    "backup.repositories.a.url=s3://b/\nc,backup.repositories.a.region=r,backup.repositories.a.secret=s",
    "backup.repositories.a.url=s3://b,backup.repositories.a.region=r,backup.repositories.a.secret=../s",
    "backup.repositories.a b.url=s3://b,backup.repositories.a b.region=r,backup.repositories.a b.secret=s",
];

pub(super) fn check(scratch: &Path) -> Result<(), String> {
    for mistake in MISTAKES {
        let output = helm("template", VERSIONS[0]).args(["--set", mistake]).output();
        let stderr = output.map_err(|error| format!("helm cannot be started: {error}"))?.stderr;
        let is_refused = String::from_utf8_lossy(&stderr).contains("specifications of the schema");
        ensure(is_refused, &format!("values.schema.json accepts {mistake}"))?;
    }
    println!("{} mistakes in values are refused", MISTAKES.len());
    check_released_defaults()?;
    check_group_snapshots()?;
    check_classes()?;
    check_leftovers()?;
    check_min_replicas()?;
    check_helpers("_layout.tpl", "layouts.tpl", scratch)
}

/// Naming the defaults of the last release changes nothing, except that the sidecars may have become newer.
fn check_released_defaults() -> Result<(), String> {
    let render = |values: PathBuf| {
        workspace::output(helm("template", VERSIONS[0]).args([OPTIONAL_APIS, "--values"]).arg(values))
    };
    let (today, released) =
        (render(chart().join("values.yaml"))?, render(cases().join("values-released.yaml"))?);
    let differs = |(today, released): &(&str, &str)| today != released && !today.contains("/sig-storage/");
    match today.lines().zip(released.lines()).find(differs) {
        Some((today, released)) => Err(format!("a default has changed: `{released}` is now `{today}`")),
        None => Ok(()),
    }
}

/// With its feature gate but without the API, the sidecar takes no snapshots at all.
fn check_group_snapshots() -> Result<(), String> {
    for (more, is_on) in [("", false), (",groupsnapshot.storage.k8s.io/v1", true)] {
        let apis = format!("--api-versions=snapshot.storage.k8s.io/v1{more}");
        let rendered = workspace::output(helm("template", VERSIONS[0]).arg(&apis))?;
        let fits = rendered.contains(&format!("CSIVolumeGroupSnapshot={is_on}"))
            && rendered.contains("groupsnapshot.storage.k8s.io") == is_on;
        ensure(fits, &format!("group snapshots do not follow {apis}"))?;
    }
    Ok(())
}

/// The classes for volumes and those for snapshots are turned off separately.
fn check_classes() -> Result<(), String> {
    for (value, expected) in
        [("storageClass.create=false", [0, 4, 1]), ("snapshots.createClasses=false", [2, 0, 0])]
    {
        let mut template = helm("template", VERSIONS[0]);
        template.args([OPTIONAL_APIS, "--set", value, "--values"]).arg(cases().join("values-backups.yaml"));
        let rendered = workspace::output(&mut template)?;
        let counts =
            ["provisioner: csi.quoin.io", "kind: VolumeSnapshotClass", "kind: VolumeGroupSnapshotClass"]
                .map(|wanted| rendered.lines().filter(|line| *line == wanted).count());
        ensure(
            counts == expected,
            &format!("{value} gives {counts:?} classes for volumes, snapshots and groups"),
        )?;
    }
    Ok(())
}

/// The operator only deletes snapshots if it is told to.
fn check_leftovers() -> Result<(), String> {
    for (value, deletes) in [("enabled=auto", false), ("deleteLeftovers=true", true)] {
        let rendered =
            workspace::output(helm("template", VERSIONS[0]).arg(format!("--set=snapshots.{value}")))?;
        let fits = rendered.contains("QUOIN_DELETE_LEFTOVERS") == deletes;
        ensure(fits, &format!("the operator does not follow snapshots.{value}"))?;
    }
    Ok(())
}

/// The classes only get the parameter if it is wanted, because an upgrade cannot add one.
fn check_min_replicas() -> Result<(), String> {
    for (value, expected) in [("1", 2), ("auto", 0), ("null", 0)] {
        let values = format!("storageClass.replicas=2,storageClass.minReplicas={value}");
        let rendered = workspace::output(helm("template", VERSIONS[0]).args(["--set", values.as_str()]))?;
        let count = rendered.matches("minReplicas:").count();
        ensure(count == expected, &format!("{values} gives {count} classes with minReplicas"))?;
    }
    Ok(())
}
