//! `cargo xtask package`: builds a Debian package, an RPM, a tarball for other systems, and the plugin for Proxmox VE.
//!
//! The first three have the same program, which runs with any C library since [`glibc::PROMISED`]. The end-to-end tests
//! run packages of their own, whose program comes from the build of the other tests. It has assertions, and may need a
//! C library as new as this machine's.

mod debian;
mod glibc;
pub(crate) mod licenses;
mod program;
mod reuse;
mod rpm;
mod tree;

pub(crate) use program::{Build, Program, portable_build};
pub(crate) use reuse::provide_for_tests;
pub(crate) use tree::ignore_umask;

use crate::architecture::Architecture;
use crate::{tools, workspace};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Thorough compression takes half a minute, which is wasted on the tests' packages.
const QUICK_COMPRESSION: u8 = 1;

/// Writes a package into a directory, and returns its file.
type Write = fn(&Path, &Contents) -> Result<PathBuf, String>;

/// Each package, and the tool that it needs.
const FORMATS: [(&str, &str, Write); 4] = [
    ("the tarball", "tar", tarball),
    ("the Debian package", "dpkg-deb", debian::write),
    ("the plugin for Proxmox VE", "dpkg-deb", debian::write_proxmox),
    ("the RPM", "rpmbuild", rpm::write),
];

/// What packages are made from.
struct Contents {
    /// These may be the sources of the last release.
    sources: PathBuf,
    version: &'static str,
    architecture: Architecture,
    program: PathBuf,
    /// The same program for this machine, which writes the manual pages and the completions.
    native: PathBuf,
    licenses: String,
    /// The level of compression.
    level: u8,
}

impl Contents {
    /// Leaves the packages' program in `dir`.
    fn new(program: &Program, version: &'static str, level: u8, dir: &Path) -> Result<Self, String> {
        Ok(Self {
            sources: workspace::root(),
            version,
            architecture: program.architecture,
            program: program.stripped(dir)?,
            native: program.native()?,
            licenses: licenses::text()?,
            level,
        })
    }
}

/// Builds the program and its packages.
pub(crate) fn run(build: Build) -> Result<(), String> {
    for package in write(build, &dir())? {
        let bytes = fs::metadata(&package).map_or(0, |file| file.len());
        println!("{} ({} MiB)", package.display(), bytes.div_ceil(1 << 20));
    }
    Ok(())
}

fn dir() -> PathBuf {
    workspace::target().join("package")
}

/// Builds the program, and replaces `dir` with the packages that this machine has the tools for. Returns their files.
pub(crate) fn write(build: Build, dir: &Path) -> Result<Vec<PathBuf>, String> {
    let program = Program::build(build)?;
    let (version, level) = match build {
        Build::Release(_) => (env!("CARGO_PKG_VERSION"), 6),
        Build::Debug => (concat!(env!("CARGO_PKG_VERSION"), "+debug"), QUICK_COMPRESSION),
    };
    workspace::empty_dir(dir)?;
    let (contents, mut files) = (Contents::new(&program, version, level, dir)?, Vec::new());
    for (package, tool, write) in FORMATS {
        if tools::is_installed(tool) {
            files.push(write(dir, &contents)?);
        } else {
            println!("{package} is left out, because {tool} is not installed");
        }
    }
    Ok(files)
}

/// Writes a release's Debian package into `dir`, from its own sources and program, for the tests that upgrade it.
pub(crate) fn of_release(
    dir: &Path,
    sources: &Path,
    built: &Path,
    version: &'static str,
) -> Result<PathBuf, String> {
    let program = Program { file: built.to_owned(), architecture: Architecture::native()? };
    debian::write(
        dir,
        &Contents {
            sources: sources.to_owned(),
            ..Contents::new(&program, version, QUICK_COMPRESSION, dir)?
        },
    )
}

/// The tarball: everything in one directory, which may be anywhere.
fn tarball(dir: &Path, contents: &Contents) -> Result<PathBuf, String> {
    let name = format!("quoin-{}-{}-linux", contents.version, contents.architecture.machine());
    tree::write(&dir.join(&name), contents, "site-functions")?;
    ignore_umask(&dir.join(&name))?;
    let file = dir.join(format!("{name}.tar.gz"));
    let mut tar = Command::new("tar");
    tar.arg(format!("--use-compress-program=gzip -{}", contents.level));
    tar.args(["--create", "--owner=0", "--group=0", "--sort=name", "--file"]).arg(&file);
    workspace::run(tar.arg("--directory").arg(dir).arg(&name))?;
    Ok(file)
}
