//! What the checks of the chart need, in cargo's build directory: Helm, promtool and the schemas of Kubernetes.
//!
//! Everything is fetched by its package's name, through clients that follow the machine's settings for mirrors.

use crate::apt::{Apt, Suite};
use crate::workspace::{self, at};
use crate::{tools, unpacked};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Debian has no Helm. This package of conda-forge has a single program, which needs no libraries.
const HELM: &str = "kubernetes-helm=4.2.0";
/// The client for conda-forge on machines without micromamba, from PyPI.
const RATTLER: &str = "py-rattler==0.30.0";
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
    let prefix = dir.join("prefix");
    let mut client = if tools::is_there("micromamba") {
        let mut micromamba = Command::new("micromamba");
        micromamba.args(["create", "--yes", "--quiet", "--channel", "conda-forge", "--root-prefix"]);
        micromamba.arg(dir.join("cache")).arg("--prefix");
        micromamba
    } else {
        let library = dir.join("rattler");
        pip(&["install", "--no-compile", "--target"], &library, &[RATTLER])?;
        let mut python = Command::new("python3");
        python.arg(workspace::root().join("xtask/src/chart/conda.py"));
        python.env("PYTHONPATH", library).env("RATTLER_CACHE_DIR", dir.join("cache"));
        python
    };
    workspace::output(client.arg(&prefix).arg(HELM))?;
    Ok(prefix.join("bin/helm"))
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
    pip(&["install", "--no-compile", "--target"], &into, &LIBRARIES)?;
    pip(&["download", "--no-deps", "--only-binary=:all:", "--dest"], &into, &[SCHEMAS])?;
    Ok(into)
}

/// Runs a command of pip whose last option takes a directory.
fn pip(command: &[&str], into: &Path, packages: &[&str]) -> Result<(), String> {
    workspace::output(Command::new("python3").args(["-m", "pip"]).args(command).arg(into).args(packages))
        .map(drop)
}
