//! Builds the program for packages and images.

use super::glibc;
use crate::architecture::Architecture;
use crate::tools::{rust, zig};
use crate::workspace;
use std::path::{Path, PathBuf};
use std::process::Command;

/// How the program is built.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Build {
    /// For users.
    Release(Architecture),
    /// Like the tests.
    Debug,
}

/// A program that has been built.
pub(crate) struct Program {
    pub(crate) file: PathBuf,
    pub(crate) architecture: Architecture,
}

/// Fetches the compilers, and returns `cargo build` for programs that run on other machines.
pub(crate) fn portable_build(architecture: Architecture) -> Result<Command, String> {
    zig::cargo_build(architecture, glibc::PROMISED)
}

impl Program {
    pub(crate) fn build(build: Build) -> Result<Self, String> {
        let Build::Release(architecture) = build else {
            // With a test among the targets, dependencies have the same features as in the build of all tests.
            workspace::run(&mut workspace::full_build(&["build", "--bin", "quoin", "--test", "e2e"]))?;
            return Ok(Self { file: workspace::built("quoin"), architecture: Architecture::native()? });
        };
        workspace::run(portable_build(architecture)?.args([
            "--profile",
            "dist",
            "--package",
            "quoin",
            "--bin",
            "quoin",
        ]))?;
        let file = zig::build_dir().join(architecture.target()).join("dist/quoin");
        glibc::check(&file, glibc::PROMISED)?;
        Ok(Self { file, architecture })
    }

    /// The same program for this machine, which may have to be built.
    pub(super) fn native(&self) -> Result<PathBuf, String> {
        let native = Architecture::native()?;
        Ok(if self.architecture == native {
            self.file.clone()
        } else {
            Self::build(Build::Release(native))?.file
        })
    }

    /// A copy without its debug information, which is most of it. Backtraces keep the functions' names.
    pub(crate) fn stripped(&self, dir: &Path) -> Result<PathBuf, String> {
        let copy = dir.join("quoin");
        super::tree::make_dir(dir)?;
        workspace::run(rust::objcopy(self.architecture)?.arg("--strip-debug").args([&self.file, &copy]))?;
        Ok(copy)
    }
}
