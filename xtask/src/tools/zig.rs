//! Zig, the C compiler and linker for programs that run on other machines than this one. It comes from PyPI.
//!
//! Zig knows the headers and the symbols of every version of the C library. Its linker alone is not enough: from glibc
//! 2.38 on, the system's headers rename functions such as `strtol` to symbols that older versions lack.

use crate::workspace;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Python packages with fixed versions, so that every build is the same.
const PACKAGES: [&str; 2] = ["cargo-zigbuild==0.24.1", "ziglang==0.17.1"];

/// Builds a release of the program for this version of glibc, and returns its path.
pub(crate) fn build(glibc: &str) -> Result<PathBuf, String> {
    let tools = super::dir().join("zig");
    super::fetch(&tools, |partial| {
        let into = partial.join("packages");
        super::pip(&["install", "--no-compile", "--target"], &into, &PACKAGES).map(|()| into)
    })?;
    // In cargo's own directory, this build and a plain one would replace each other's build scripts.
    let dir = workspace::target().join("portable");
    let target = format!("{}-unknown-linux-gnu", std::env::consts::ARCH);
    let mut cargo = zigbuild(&tools, &dir);
    cargo.args(["--release", "--package", "quoin", "--bin", "quoin"]);
    workspace::run(cargo.arg(format!("--target={target}.{glibc}")))?;
    Ok(dir.join(target).join("release/quoin"))
}

/// It is called by its path, because `cargo zigbuild` may find another version first. All that it writes is in `dir`.
fn zigbuild(tools: &Path, dir: &Path) -> Command {
    let mut command = workspace::in_root(Command::new(tools.join("bin/cargo-zigbuild")));
    command.arg("zigbuild").env("PYTHONPATH", tools).env("CARGO_TARGET_DIR", dir);
    command
        .env("CARGO_ZIGBUILD_CACHE_DIR", dir.join("zigbuild"))
        .env("ZIG_GLOBAL_CACHE_DIR", dir.join("zig"));
    command
}
