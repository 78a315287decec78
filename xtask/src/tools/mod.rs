//! Provides the programs that checks, packages and benchmarks need. Whatever is not installed on the system goes into
//! cargo's build directory.
//!
//! Everything is fetched by its package's name, through clients that follow the machine's settings for mirrors.

pub(crate) mod apt;
pub(crate) mod arm64;
pub(crate) mod backups;
pub(crate) mod chart;
pub(crate) mod conda;
pub(crate) mod grpc;
pub(crate) mod guest;
pub(crate) mod iscsi;
pub(crate) mod machines;
pub(crate) mod python;
pub(crate) mod rust;
mod system;
mod unpacked;
pub(crate) mod web;
pub(crate) mod zig;

pub(crate) use system::is_installed;

use crate::workspace::{self, at};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Provides everything that `cargo xtask test` needs.
pub(crate) fn all() -> Result<(), String> {
    components()?;
    for_full_run()?;
    if machines::obstacle_to_building().is_none() {
        machines::provide_for_guests()?;
        guest::fetch_for_shares()?;
    }
    if machines::obstacle_to_emulating().is_none() {
        machines::provide_for_emulating()?;
        machines::provide_for_lifecycle()?;
    }
    if machines::obstacle().is_none() { machines::provide() } else { Ok(()) }
}

/// What every full run needs after its build.
pub(crate) fn for_full_run() -> Result<(), String> {
    conda::NEXTEST.provide()?;
    conda::DENY.provide()?;
    conda::ACTIONLINT.provide()?;
    conda::MDBOOK.provide()?;
    chart::provide()?;
    python::provide()?;
    for_perl()?;
    for_end_to_end()
}

pub(crate) fn for_end_to_end() -> Result<(), String> {
    system::provide(system::FOR_TESTS, "the end-to-end tests")?;
    for_postgres()?;
    backups::provide()?;
    grpc::provide()?;
    iscsi::provide()?;
    web::provide()?;
    guest::fetch()
}

/// Whether a test can mount a volume without a guest: as root, through FUSE and a loop device.
pub(crate) fn may_mount() -> bool {
    system::is_root()
        && ["/dev/fuse", "/dev/loop-control"].iter().all(|device| fs::File::open(device).is_ok())
}

pub(crate) fn for_benchmarks() -> Result<(), String> {
    system::provide(system::FOR_BENCHMARKS, "the benchmarks")
}

pub(crate) fn for_postgres() -> Result<(), String> {
    if may_mount() { system::provide(system::FOR_POSTGRES, "running PostgreSQL") } else { Ok(()) }
}

/// Ceph is only unpacked, because installing it would add a user and start services.
pub(crate) fn ceph() -> Result<(), String> {
    let programs = ["ceph-conf", "ceph-mon", "ceph-osd", "monmaptool", "rbd", "python3", "fio"];
    unpacked::provide_apart("quoin-ceph", &["ceph-mon", "ceph-osd", "fio"], &programs)
}

pub(crate) fn for_perl() -> Result<(), String> {
    system::provide(system::PERL_CRITIC, "checking Perl")
}

pub(crate) fn for_releases() -> Result<(), String> {
    system::provide(system::FOR_RELEASES, "making a release")?;
    conda::HELM.provide()
}

pub(crate) fn for_counting() -> Result<(), String> {
    system::provide(system::VALGRIND, "counting instructions")
}

/// Installs the parts of the Rust toolchain that its minimal profile lacks.
pub(crate) fn components() -> Result<(), String> {
    for component in ["fmt", "clippy"] {
        let mut version = workspace::cargo(&[component, "--version"]);
        if version.stdout(Stdio::null()).stderr(Stdio::null()).status().is_ok_and(|status| status.success()) {
            continue;
        }
        let name = if component == "fmt" { "rustfmt" } else { component };
        workspace::run(Command::new("rustup").args(["component", "add", name])).map_err(|reason| {
            format!("cargo {component} is missing: `rustup component add {name}` installs it ({reason})")
        })?;
    }
    Ok(())
}

fn dir() -> PathBuf {
    workspace::target().join("quoin-tools")
}

/// Creates `path` unless it exists, so that it exists only when its content is complete. `download` gets an empty
/// directory, and returns the part of it to keep.
fn fetch(path: &Path, download: impl FnOnce(&Path) -> Result<PathBuf, String>) -> Result<(), String> {
    if path.exists() {
        return Ok(());
    }
    println!("fetching {}", path.display());
    let partial = path.with_added_extension("partial");
    workspace::empty_dir(&partial)?;
    fs::rename(download(&partial)?, path).and_then(|()| fs::remove_dir_all(&partial)).map_err(at(path))
}

/// A command for a program that was fetched to `path`, or else for the system's.
fn fetched_or_system(path: PathBuf, name: &str) -> Command {
    Command::new(if path.exists() { path } else { name.into() })
}

/// Runs a command of pip whose last option takes a directory.
fn pip(command: &[&str], into: &Path, packages: &[&str]) -> Result<(), String> {
    system::provide(system::PIP, "fetching Python packages")?;
    workspace::output(Command::new("python3").args(["-m", "pip"]).args(command).arg(into).args(packages))
        .map(drop)
}
