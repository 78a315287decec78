//! The builds of the slow groups `release-…`. Their tests are in `tests/e2e/release`, and use what is left in
//! `target/release-trial`.

use super::Options;
use crate::architecture::Architecture;
use crate::package::{self, Build, Program};
use crate::tools::{self, machines};
use crate::workspace::{self, at};
use serde_json::Value;
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// Why the groups cannot run on this machine.
pub(crate) fn obstacle() -> Option<&'static str> {
    let fits = tools::apt::is_debian_12()
        && Architecture::native() == Ok(Architecture::Amd64)
        && machines::has_linux([6, 7]);
    if fits { machines::obstacle() } else { Some("needs Debian 12 on amd64, with Linux 6.7 or newer") }
}

fn dir() -> PathBuf {
    workspace::target().join("release-trial")
}

/// A script that runs the release's program for arm64.
pub(crate) fn emulated_program() -> PathBuf {
    dir().join("emulated-quoin")
}

/// Builds only the program, which is most of the work of [`build`].
pub(crate) fn build_program(architecture: Architecture) -> Result<(), String> {
    Program::build(Build::Release(architecture)).map(drop)
}

/// Builds a release of the tree as it is, and the tests that depend on the size of pages for arm64.
pub(crate) fn build() -> Result<(), String> {
    tools::arm64::provide()?;
    super::build(
        &Options { image: "registry.example.org/quoin".to_owned(), arch: Architecture::ALL.to_vec() },
        &dir(),
    )?;
    let script = workspace::root().join("xtask/scripts/emulated-quoin.sh");
    fs::copy(&script, emulated_program()).map_err(at(&script))?;

    let mut cargo = package::portable_build(Architecture::Arm64)?;
    cargo.args([
        "--tests",
        "--package=quoin-disk",
        "--package=quoin-os",
        "--message-format=json-render-diagnostics",
    ]);
    let (messages, tests) = (workspace::output(cargo.stderr(Stdio::inherit()))?, dir().join("tests"));
    workspace::empty_dir(&tests)?;
    for message in messages.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()) {
        if let Some((program, name)) = message["executable"].as_str().zip(message["target"]["name"].as_str())
        {
            fs::copy(program, tests.join(name)).map_err(at(&tests))?;
        }
    }
    Ok(())
}

/// Runs `cargo xtask package` in a system with a newer C library.
pub(crate) fn package_on_debian_13() -> Result<(), String> {
    // That system has no network, so Zig and the crates are fetched first.
    package::portable_build(Architecture::Amd64)?;
    workspace::run(&mut workspace::cargo(&["fetch", "--locked"]))?;
    let mut command = workspace::in_root(Command::new("unshare"));
    command.args(["--mount", "--net", "sh", "xtask/scripts/package-in.sh"]);
    command.args([machines::provide_for_building()?, tools::rust::sysroot()?, workspace::target()]);
    workspace::run(&mut command)
}
