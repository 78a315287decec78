//! `cargo xtask package`: builds a Debian package and a tarball for other systems.
//!
//! Both have the same program. It runs with any C library since [`crate::tools::linker::GLIBC`], and is what the end-to-end tests
//! run. Their own packages share the build of the other tests: that saves a second build of all dependencies, and the
//! program has assertions.

mod debian;
pub(crate) mod portable;
mod tree;

use crate::workspace;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// How the program is built.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Build {
    /// For users.
    Release,
    /// Like the tests.
    Debug,
}

/// Builds the program and both packages.
pub(crate) fn run(build: Build) -> Result<(), String> {
    let built = portable::build(build)?;
    let dir = workspace::target().join("package");
    workspace::empty_dir(&dir)?;
    let program = stripped(&built, &dir)?;
    let version = match build {
        Build::Release => env!("CARGO_PKG_VERSION"),
        Build::Debug => concat!(env!("CARGO_PKG_VERSION"), "+debug"),
    };
    for package in [debian::write(&dir, &program, version)?, tarball(&dir, &program, version)?] {
        let bytes = fs::metadata(&package).map_or(0, |file| file.len());
        println!("{} ({} MiB)", package.display(), bytes >> 20);
    }
    Ok(())
}

/// What Debian and container images call this machine's architecture.
pub(crate) fn architecture() -> Result<&'static str, String> {
    match std::env::consts::ARCH {
        "x86_64" => Ok("amd64"),
        "aarch64" => Ok("arm64"),
        other => Err(format!("Debian's name for {other} is not known")),
    }
}

/// A copy of the program without the tables for debuggers, which are most of it. Backtraces keep the functions' names.
pub(crate) fn stripped(built: &Path, dir: &Path) -> Result<PathBuf, String> {
    let program = dir.join("quoin");
    tree::make_dir(dir)?;
    workspace::run(Command::new("objcopy").arg("--strip-debug").args([built, &program]))?;
    Ok(program)
}

/// The tarball: everything in one directory, which may be anywhere.
fn tarball(dir: &Path, program: &Path, version: &str) -> Result<PathBuf, String> {
    let name = format!("quoin-{version}-{}-linux", std::env::consts::ARCH);
    tree::write(&dir.join(&name), program, "site-functions")?;
    let file = dir.join(format!("{name}.tar.gz"));
    let mut tar = Command::new("tar");
    tar.args(["--create", "--gzip", "--owner=0", "--group=0", "--sort=name", "--file"]).arg(&file);
    workspace::run(tar.arg("--directory").arg(dir).arg(&name))?;
    Ok(file)
}
