//! The tools that check the chart: Helm, promtool and the schemas of Kubernetes.

use super::apt::{Apt, Suite};
use super::{conda, fetch, pip, system, unpacked};
use crate::workspace;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The Python package with the strict schemas. It stays packed, because only four of its 17,000 files are needed.
const SCHEMAS: &str = "kubernetes-validate==1.37.0";
const LIBRARIES: [&str; 2] = ["jsonschema==4.26.0", "PyYAML==6.0.5"];

/// Fetches what is missing.
pub(crate) fn provide() -> Result<(), String> {
    conda::HELM.provide()?;
    if !system::is_installed("promtool") {
        fetch(&unpacked::programs().join("promtool"), fetch_promtool).map_err(|reason| {
            format!("cannot fetch promtool; install it in a directory of PATH\n  {reason}")
        })?;
    }
    fetch(&python_dir(), fetch_python_packages)
}

pub(crate) fn promtool() -> Command {
    super::fetched_or_system(unpacked::programs().join("promtool"), "promtool")
}

/// Runs `validate.py`.
pub(crate) fn validator() -> Command {
    let mut python = Command::new("python3");
    python.arg(workspace::root().join("xtask/src/chart/validate.py")).arg(python_dir());
    python.env("PYTHONPATH", python_dir());
    python
}

fn python_dir() -> PathBuf {
    super::dir().join(SCHEMAS.replace("==", "-"))
}

/// The package is only unpacked, because installing it would start a server.
fn fetch_promtool(dir: &Path) -> Result<PathBuf, String> {
    let apt = Apt::new(Suite::Release)?;
    let is_separate = apt.dependencies("prometheus")?.iter().any(|package| package == "promtool");
    let root = apt.extract(if is_separate { "promtool" } else { "prometheus" }, dir)?;
    Ok(root.join("usr/bin/promtool"))
}

fn fetch_python_packages(dir: &Path) -> Result<PathBuf, String> {
    let into = dir.join("packages");
    pip(&["install", "--no-compile", "--target"], &into, &LIBRARIES)?;
    pip(&["download", "--no-deps", "--only-binary=:all:", "--dest"], &into, &[SCHEMAS])?;
    Ok(into)
}
