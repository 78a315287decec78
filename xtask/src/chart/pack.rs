//! Packs the chart of a release.

use super::{VERSIONS, chart, ensure, helm_for};
use crate::tools::conda;
use crate::workspace;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Command;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Packs a copy of the chart whose defaults name `REPOSITORY` and `REPOSITORY-nfs` by these digests (`sha256:…`).
/// The copy is made in `scratch/packed-chart`. Returns the archive, which is in the directory `into`.
pub(crate) fn pack(
    repository: &str,
    digest: &str,
    nfs_digest: &str,
    architectures: &[&str],
    scratch: &Path,
    into: &Path,
) -> Result<PathBuf, String> {
    conda::HELM.provide()?;
    let copy = scratch.join("packed-chart");
    workspace::empty_dir(&copy)?;
    workspace::run(Command::new("cp").arg("-RT").arg(chart()).arg(&copy))?;
    let file = copy.join("values.yaml");
    let mut values = workspace::read(&file)?;
    // The shares' repository stays empty, so that it follows `image.repository` to a mirror.
    for (path, value) in [
        ("image.repository", json!(repository)),
        ("image.digest", json!(digest)),
        ("image.architectures", json!(architectures)),
        ("shareImage.digest", json!(nfs_digest)),
        ("releaseDigests", json!({digest: VERSION, nfs_digest: VERSION})),
    ] {
        set(&mut values, path, &value).ok_or_else(|| format!("values.yaml has no {path}"))?;
    }
    workspace::write(&file, values)?;
    // Packing alone would not compare the values with their schema.
    workspace::output(&mut helm_for(&copy, "template", VERSIONS[0]))?;
    workspace::output(conda::HELM.command().arg("package").arg(&copy).arg("--destination").arg(into))?;
    let archive = into.join(format!("quoin-{VERSION}.tgz"));
    ensure(archive.exists(), &format!("the chart's version is not {VERSION}"))?;
    Ok(archive)
}

/// Replaces a value that takes one line. A library for YAML would drop the comments.
fn set(values: &mut String, path: &str, value: &Value) -> Option<()> {
    let mut start = 0;
    for (depth, key) in path.split('.').enumerate() {
        let line = format!("\n{}{key}:", "  ".repeat(depth));
        start += values[start..].find(&line)? + line.len();
    }
    let end = start + values[start..].find('\n')?;
    values.replace_range(start..end, &format!(" {value}"));
    Some(())
}
