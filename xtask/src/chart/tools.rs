//! What the checks of the chart need, in cargo's build directory: Helm, promtool and the schemas of Kubernetes.

use super::ensure;
use crate::apt::{Apt, Suite};
use crate::workspace::{self, at};
use crate::{tools, unpacked};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Debian has no Helm. This package of conda-forge has no dependencies, so it needs no package manager.
const HELM: &str = "kubernetes-helm-4.2.0-h519d9b9_0";
const HELM_SHA256: &str = "3ffe57d53a8e727ac8c896efad0c2cd334bda2aa9d79332a0b63beccbbff693b";
const CONDA_FORGE: &str = "https://conda.anaconda.org/conda-forge/linux-64";
/// The Python package with the strict schemas. It stays packed, because only four of its 17,000 files are needed.
const SCHEMAS: &str = "kubernetes-validate==1.37.0";
const LIBRARIES: [&str; 2] = ["jsonschema==4.26.0", "PyYAML==6.0.5"];

/// Fetches what is missing. Programs that the system has are used as they are.
pub(crate) fn provide() -> Result<(), String> {
    provide_program("helm", fetch_helm)?;
    provide_program("promtool", fetch_promtool)?;
    if python_dir().exists() { Ok(()) } else { install(&python_dir(), fetch_python_packages) }
}

/// A program that was unpacked, or else the system's.
pub(super) fn program(name: &str) -> Command {
    let own = unpacked::programs().join(name);
    Command::new(if own.exists() { own } else { name.into() })
}

/// Runs `validate.py`.
pub(super) fn validator() -> Command {
    let mut python = Command::new("python3");
    python.arg(workspace::root().join("xtask/src/chart/validate.py")).arg(python_dir());
    python.env("PYTHONPATH", python_dir());
    python
}

fn python_dir() -> PathBuf {
    unpacked::programs().with_file_name(SCHEMAS.replace("==", "-"))
}

/// Downloads something into an empty directory, and returns the part of it to keep.
type Fetch = fn(&Path) -> Result<PathBuf, String>;

fn provide_program(name: &str, fetch: Fetch) -> Result<(), String> {
    if tools::is_there(name) {
        return Ok(());
    }
    install(&unpacked::programs().join(name), fetch)
        .map_err(|reason| format!("cannot fetch {name}; install it in a directory of PATH\n  {reason}"))
}

/// The path exists only when its content is complete.
fn install(path: &Path, fetch: Fetch) -> Result<(), String> {
    println!("fetching {}", path.display());
    let partial = path.with_added_extension("partial");
    workspace::empty_dir(&partial)?;
    fs::rename(fetch(&partial)?, path).and_then(|()| fs::remove_dir_all(&partial)).map_err(at(path))
}

fn fetch_helm(dir: &Path) -> Result<PathBuf, String> {
    ensure(cfg!(target_arch = "x86_64"), "the known package is for x86-64")?;
    let run =
        |name: &str, arguments: &[&str]| workspace::output(program(name).args(arguments).current_dir(dir));
    let url = format!("{CONDA_FORGE}/{HELM}.conda");
    run(
        "curl",
        &["--fail", "--silent", "--show-error", "--location", "--retry", "3", "-o", "helm.zip", &url],
    )?;
    ensure(workspace::sha256(&dir.join("helm.zip"))? == HELM_SHA256, &format!("{url} has a wrong checksum"))?;
    run("python3", &["-m", "zipfile", "--extract", "helm.zip", "."])?;
    run("zstd", &["--decompress", &format!("pkg-{HELM}.tar.zst"), "-o", "helm.tar"])?;
    run("tar", &["--extract", "--file", "helm.tar", "bin/helm"])?;
    Ok(dir.join("bin/helm"))
}

/// The package is only unpacked, because installing it would start a server.
fn fetch_promtool(dir: &Path) -> Result<PathBuf, String> {
    let apt = Apt::new(Suite::Release)?;
    let is_separate = apt.dependencies("prometheus")?.iter().any(|package| package == "promtool");
    apt.download(if is_separate { "promtool" } else { "prometheus" }, dir)?;
    let file = fs::read_dir(dir).map_err(at(dir))?.flatten().next().ok_or("apt has downloaded nothing")?;
    workspace::output(Command::new("dpkg-deb").arg("--extract").arg(file.path()).arg(dir))?;
    Ok(dir.join("usr/bin/promtool"))
}

fn fetch_python_packages(dir: &Path) -> Result<PathBuf, String> {
    let into = dir.join("packages");
    let pip = |command: &[&str], packages: &[&str]| {
        workspace::output(Command::new("python3").args(["-m", "pip"]).args(command).arg(&into).args(packages))
    };
    pip(&["install", "--no-compile", "--target"], &LIBRARIES)?;
    pip(&["download", "--no-deps", "--only-binary=:all:", "--dest"], &[SCHEMAS])?;
    Ok(into)
}
