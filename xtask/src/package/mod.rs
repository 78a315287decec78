//! `cargo xtask package`: builds a Debian package, a tarball for other systems, and the plugin for Proxmox VE.
//!
//! The first two have the same program, which runs with any C library since [`glibc::PROMISED`]. The end-to-end tests
//! run packages of their own, whose program comes from the build of the other tests. It has assertions, and may need a
//! C library as new as this machine's.

mod debian;
mod glibc;
mod tree;

use crate::tools::zig;
use crate::workspace;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Thorough compression takes half a minute, which is wasted on the tests' packages.
const QUICK_COMPRESSION: u8 = 1;

/// How the program is built.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Build {
    /// For users.
    Release,
    /// Like the tests.
    Debug,
}

/// Builds the program, and returns its path.
pub(crate) fn program(build: Build) -> Result<PathBuf, String> {
    match build {
        Build::Release => {
            let program = zig::build(glibc::PROMISED)?;
            glibc::check(&program, glibc::PROMISED).map(|()| program)
        }
        Build::Debug => {
            // With a test among the targets, dependencies have the same features as in the build of all tests.
            workspace::run(&mut workspace::full_build(&["build", "--bin", "quoin", "--test", "e2e"]))?;
            Ok(workspace::built("quoin"))
        }
    }
}

/// Builds the program and all packages.
pub(crate) fn run(build: Build) -> Result<(), String> {
    let built = program(build)?;
    let dir = workspace::target().join("package");
    workspace::empty_dir(&dir)?;
    let program = stripped(&built, &dir)?;
    let (version, level) = match build {
        Build::Release => (env!("CARGO_PKG_VERSION"), 6),
        Build::Debug => (concat!(env!("CARGO_PKG_VERSION"), "+debug"), QUICK_COMPRESSION),
    };
    for package in [
        debian::write(&dir, &workspace::root(), &program, version, level)?,
        debian::write_proxmox(&dir, version, level)?,
        tarball(&dir, &program, version, level)?,
    ] {
        let bytes = fs::metadata(&package).map_or(0, |file| file.len());
        println!("{} ({} MiB)", package.display(), bytes.div_ceil(1 << 20));
    }
    Ok(())
}

/// Writes a release's Debian package into `dir`, from its own sources and program, for the tests that upgrade it.
pub(crate) fn of_release(dir: &Path, sources: &Path, built: &Path, version: &str) -> Result<PathBuf, String> {
    debian::write(dir, sources, &stripped(built, dir)?, version, QUICK_COMPRESSION)
}

/// What Debian and container images call this machine's architecture.
pub(crate) fn architecture() -> Result<&'static str, String> {
    match std::env::consts::ARCH {
        "x86_64" => Ok("amd64"),
        "aarch64" => Ok("arm64"),
        other => Err(format!("Debian's name for {other} is not known")),
    }
}

/// A copy of the program without its debug information, which is most of it. Backtraces keep the functions' names.
pub(crate) fn stripped(built: &Path, dir: &Path) -> Result<PathBuf, String> {
    let program = dir.join("quoin");
    tree::make_dir(dir)?;
    workspace::run(Command::new("objcopy").arg("--strip-debug").args([built, &program]))?;
    Ok(program)
}

/// The tarball: everything in one directory, which may be anywhere.
fn tarball(dir: &Path, program: &Path, version: &str, level: u8) -> Result<PathBuf, String> {
    let name = format!("quoin-{version}-{}-linux", std::env::consts::ARCH);
    tree::write(&dir.join(&name), &workspace::root(), program, "site-functions")?;
    let file = dir.join(format!("{name}.tar.gz"));
    let mut tar = Command::new("tar");
    tar.arg(format!("--use-compress-program=gzip -{level}"));
    tar.args(["--create", "--owner=0", "--group=0", "--sort=name", "--file"]).arg(&file);
    workspace::run(tar.arg("--directory").arg(dir).arg(&name))?;
    Ok(file)
}
