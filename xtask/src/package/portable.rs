//! Builds the program for other machines than this one.

use super::Build;
use crate::tools::linker;
use crate::workspace;
use std::path::PathBuf;

/// Builds the program, and returns its path.
pub(crate) fn build(build: Build) -> Result<PathBuf, String> {
    linker::provide()?;
    let program = ["--package", "quoin", "--bin", "quoin"];
    let (mut cargo, path) = match build {
        Build::Release => {
            (workspace::cargo(&["rustc", "--release"]), workspace::target().join("release/quoin"))
        }
        Build::Debug => (workspace::linted(&["rustc"]), workspace::built("quoin")),
    };
    workspace::run(
        cargo.args(program).args(["--", "-C"]).arg(format!("linker={}", linker::path().display())),
    )?;
    Ok(path)
}
