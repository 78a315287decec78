//! The linker for programs that run on other machines than this one.
//!
//! A program needs at least the C library that it was linked with, so only linking has to differ: Zig's linker knows
//! the symbols of every version. It comes from PyPI.

use crate::workspace::at;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// The oldest C library that works: that of Debian 10, Ubuntu 20.04 and RHEL 8.
pub(crate) const GLIBC: &str = "2.28";
/// Python packages with fixed versions, so that every build is the same.
const PACKAGES: [&str; 2] = ["cargo-zigbuild==0.24.1", "ziglang==0.17.1"];

/// Where [`provide`] puts the linker, which is a script.
pub(crate) fn path() -> PathBuf {
    dir().join("linker")
}

pub(crate) fn provide() -> Result<(), String> {
    super::fetch(&dir(), |partial| {
        let into = partial.join("packages");
        super::pip(&["install", "--no-compile", "--target"], &into, &PACKAGES)?;
        write_script(&into.join("linker")).map_err(at(&into))?;
        Ok(into)
    })
}

fn dir() -> PathBuf {
    super::dir().join("zig")
}

fn write_script(path: &Path) -> std::io::Result<()> {
    let target = format!("{}-linux-gnu.{GLIBC}", std::env::consts::ARCH);
    let text = format!(
        "#!/bin/sh\ndir=$(dirname \"$0\")\nexport PYTHONPATH=\"$dir\"\n\
         exec \"$dir/bin/cargo-zigbuild\" zig cc -- -g -target {target} \"$@\"\n"
    );
    fs::write(path, text)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o755))
}
