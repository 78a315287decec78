//! The parts of Rust's toolchain that work for another architecture.

use super::apt::{self, Apt, Suite};
use super::unpacked;
use crate::architecture::Architecture;
use crate::workspace::{self, at};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Provides the standard library for an architecture. Returns the compiler that has it, unless that is the usual one.
pub(super) fn compiler_for(architecture: Architecture) -> Result<Option<PathBuf>, String> {
    let target = architecture.target();
    if place(&["target-libdir", "--target", &target])?.exists() {
        return Ok(None);
    }
    let debian = super::dir().join(format!("rustc-{}", architecture.name()));
    if !debian.exists() {
        match workspace::output(Command::new("rustup").args(["target", "add", &target])) {
            Ok(_) => return Ok(None),
            Err(_) if apt::is_debian_12() => {
                println!("rustup cannot add {target}, so Debian's compiler is used for it");
            }
            Err(reason) => {
                return Err(format!(
                    "Rust's library is missing: `rustup target add {target}` installs it\n  {reason}"
                ));
            }
        }
    }
    super::fetch(&debian, |dir| fetch_from_debian(architecture, dir))?;
    Ok(Some(debian.join("bin/rustc")))
}

/// A library only works with the compiler that has built it, so both come from Debian.
fn fetch_from_debian(architecture: Architecture, dir: &Path) -> Result<PathBuf, String> {
    let files = Apt::for_architecture(Suite::Updated, architecture)?.extract("libstd-rust-web-dev", dir)?;
    let (compiler, library) =
        (dir.join("compiler"), Path::new("usr/lib/rustlib").join(architecture.target()));
    unpacked::provide_in(&compiler, Suite::Updated, &["rustc-web"], &["rustc"])?;
    fs::rename(files.join(&library), compiler.join("root").join(&library)).map_err(at(&library))?;
    Ok(compiler)
}

/// An `objcopy` for this architecture. The system's may only know its own.
pub(crate) fn objcopy(architecture: Architecture) -> Result<Command, String> {
    if architecture == Architecture::native()? {
        return Ok(Command::new("objcopy"));
    }
    let mut command = Command::new(place(&["target-libdir"])?.with_file_name("bin/rust-objcopy"));
    command.env("LD_LIBRARY_PATH", sysroot()?.join("lib"));
    Ok(command)
}

/// The toolchain's directory.
pub(crate) fn sysroot() -> Result<PathBuf, String> {
    place(&["sysroot"])
}

fn place(question: &[&str]) -> Result<PathBuf, String> {
    let mut rustc = Command::new(std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
    Ok(workspace::output(rustc.arg("--print").args(question))?.trim_end().into())
}
