//! Builds the program for other machines than this one.
//!
//! A program needs at least the C library that it was linked with, so only linking is different here: Zig's linker knows
//! the symbols of every version. It comes from PyPI into cargo's build directory.

use super::Build;
use crate::workspace;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The oldest C library that works: that of Debian 10, Ubuntu 20.04 and RHEL 8.
pub(crate) const GLIBC: &str = "2.28";
/// Python packages with fixed versions, so that every build is the same.
const TOOLS: [&str; 2] = ["cargo-zigbuild==0.24.1", "ziglang==0.17.1"];

/// Builds the program, and returns its path.
pub(crate) fn build(build: Build) -> Result<PathBuf, String> {
    let linker = linker()?;
    let program = ["--package", "quoin", "--bin", "quoin"];
    let (mut cargo, path) = match build {
        Build::Release => {
            (workspace::cargo(&["rustc", "--release"]), workspace::target().join("release/quoin"))
        }
        Build::Debug => (workspace::linted(&["rustc"]), workspace::built("quoin")),
    };
    workspace::run(cargo.args(program).args(["--", "-C"]).arg(format!("linker={}", linker.display())))?;
    Ok(path)
}

/// Provides the linker, which is a script.
pub(crate) fn linker() -> Result<PathBuf, String> {
    let dir = workspace::target().join("quoin-tools/zig");
    let script = dir.join("linker");
    if !script.exists() {
        println!("installing {} in {}", TOOLS.join(" and "), dir.display());
        let mut pip = Command::new("python3");
        pip.args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--upgrade", "--target"]);
        workspace::output(pip.arg(&dir).args(TOOLS))?;
        write_script(&script).map_err(|error| format!("{}: {error}", script.display()))?;
    }
    Ok(script)
}

fn write_script(path: &Path) -> std::io::Result<()> {
    let target = format!("{}-linux-gnu.{GLIBC}", std::env::consts::ARCH);
    let text = format!(
        "#!/bin/sh\ndir=$(dirname \"$0\")\nexport PYTHONPATH=\"$dir\"\n\
         exec \"$dir/bin/cargo-zigbuild\" zig cc -- -g -target {target} \"$@\"\n"
    );
    // The script must be complete as soon as it exists.
    let new = path.with_extension("new");
    fs::write(&new, text)?;
    fs::set_permissions(&new, fs::Permissions::from_mode(0o755))?;
    fs::rename(new, path)
}
