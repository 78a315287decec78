//! Zig, the C compiler and linker for programs that run on other machines than this one. It comes from PyPI.
//!
//! Zig knows the headers and the symbols of every version of the C library. Its linker alone is not enough: from glibc
//! 2.38 on, the system's headers rename functions such as `strtol` to symbols that older versions lack.

use crate::architecture::Architecture;
use crate::workspace;
use std::path::PathBuf;
use std::process::Command;

/// Python packages with fixed versions, so that every build is the same.
const PACKAGES: [&str; 2] = ["cargo-zigbuild==0.24.1", "ziglang==0.17.1"];

/// Where it builds. In cargo's own directory, this build and a plain one would replace each other's build scripts.
pub(crate) fn build_dir() -> PathBuf {
    workspace::target().join("portable")
}

/// Fetches what is missing, and returns `cargo build` for this architecture and version of glibc.
pub(crate) fn cargo_build(architecture: Architecture, glibc: &str) -> Result<Command, String> {
    let (tools, dir) = (super::dir().join("zig"), build_dir());
    super::fetch(&tools, |partial| {
        let into = partial.join("packages");
        super::pip(&["install", "--no-compile", "--target"], &into, &PACKAGES).map(|()| into)
    })?;
    // It is called by its path, because `cargo zigbuild` may find another version first.
    let mut command = workspace::in_root(Command::new(tools.join("bin/cargo-zigbuild")));
    command
        .args(["zigbuild", "--locked", &format!("--target={}.{glibc}", architecture.target())])
        .env("PYTHONPATH", tools)
        .env("CARGO_TARGET_DIR", &dir)
        .env("CARGO_ZIGBUILD_CACHE_DIR", dir.join("zigbuild"))
        .env("ZIG_GLOBAL_CACHE_DIR", dir.join("zig"))
        .envs(super::rust::compiler_for(architecture)?.map(|compiler| ("RUSTC", compiler)));
    Ok(command)
}
