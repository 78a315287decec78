//! Checks which images the chart names, also when it is packed, and that their pods stay on nodes that can run them.

use super::{VERSIONS, cases, ensure, helm, helm_for, items, pack};
use crate::workspace;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::Path;

const REPOSITORY: &str = "registry.example.net:5000/quoin";

pub(super) fn check_packed(scratch: &Path) -> Result<(), String> {
    let [digest, nfs, own] = ["a", "b", "c"].map(|digit| format!("sha256:{}", digit.repeat(64)));
    let archive = pack(REPOSITORY, &digest, &nfs, &["arm64"], scratch, scratch)?;
    let render = |values: &str| {
        let mut template = helm_for(&archive, "template", VERSIONS[0]);
        workspace::output(
            template.args(["--set", values, "--values"]).arg(cases().join("values-shares.yaml")),
        )
    };
    // This is what `--reuse-values` keeps of an earlier release.
    let reused = format!("image.digest={own},releaseDigests.{own}=0.0.1");
    for (values, of_quoin, of_shares) in [
        (String::new(), format!("@{digest}"), format!("@{nfs}")),
        ("image.tag=next".to_owned(), ":next".to_owned(), format!("@{nfs}")),
        (format!("image.tag=next,image.digest={own},shareImage.tag=x"), format!("@{own}"), ":x".to_owned()),
        (reused, format!(":{}", env!("CARGO_PKG_VERSION")), format!("@{nfs}")),
    ] {
        let rendered = render(&values)?;
        let images = rendered.lines().filter_map(|line| line.trim().strip_prefix("image: "));
        let found: BTreeSet<_> = images.filter(|image| !image.contains("/sig-storage/")).collect();
        let expected = [format!("\"{REPOSITORY}-nfs{of_shares}\""), format!("\"{REPOSITORY}{of_quoin}\"")];
        ensure(found.iter().eq(&expected), &format!("with `{values}`, the packed chart runs {found:?}"))?;
    }
    let conflict = render(r"storage.nodeSelector.kubernetes\.io/arch=amd64");
    let is_refused = conflict.is_err_and(|reason| reason.contains("image.architectures has only arm64"));
    ensure(is_refused, "the packed chart accepts a nodeSelector for another architecture")
}

/// Checks the pods of `values-everything.yaml`.
pub(super) fn check_architectures(objects: &[Value]) -> Result<(), String> {
    let wanted = json!({"key": "kubernetes.io/arch", "operator": "In", "values": ["amd64", "arm64"]});
    for object in objects.iter().filter(|object| object["metadata"]["name"] != "quoin-example") {
        let workload = object["spec"].get("jobTemplate").unwrap_or(object);
        let Some(pod) = workload.pointer("/spec/template/spec") else { continue };
        let required = &pod["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
        // A node needs to match only one of the terms.
        let terms = &required["nodeSelectorTerms"];
        let fits = terms.is_array()
            && items(terms).all(|term| items(&term["matchExpressions"]).any(|one| *one == wanted));
        ensure(fits, &format!("{} ignores image.architectures", object["metadata"]["name"]))?;
    }
    Ok(())
}

pub(super) fn check_sidecars() -> Result<(), String> {
    // Providers add suffixes, which look like those of versions before a release.
    for (version, is_older) in [("1.33.5-gke.1", true), ("1.34.0-eks-1", false)] {
        let rendered = workspace::output(&mut helm("template", version))?;
        let older = ["csi-provisioner:v5.", "csi-resizer:v1."].map(|image| rendered.contains(image));
        ensure(older == [is_older; 2], &format!("the sidecars do not fit Kubernetes {version}"))?;
    }
    Ok(())
}
