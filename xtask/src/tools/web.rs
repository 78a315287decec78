//! The tools that check the console's script and its accessibility. None of them becomes part of the program.

use super::{fetch, system};
use crate::workspace;
use std::path::PathBuf;
use std::process::Command;

/// If one of them changes, so must the number in [`dir`].
const TOOLS: [&str; 3] = ["axe-core@4.14.1", "oxlint@1.99.0", "typescript@7.1.2"];
/// Of the script that the tests run in their pages.
const AXE_SHA256: &str = "29348999450cdf2849a8e70b7912fc2da85a849da39c0d0d5394f51d4a9ed95c";

/// Fetches what is missing.
pub(crate) fn provide() -> Result<(), String> {
    system::provide(system::NPM, "checking the console")?;
    fetch(&dir(), |dir| {
        let mut npm = Command::new("npm");
        npm.args(["install", "--no-save", "--ignore-scripts", "--no-audit", "--no-fund", "--prefix"]);
        workspace::output(npm.arg(dir).args(TOOLS))?;
        let modules = dir.join("node_modules");
        match workspace::sha256(&modules.join("axe-core/axe.min.js"))? {
            sum if sum == AXE_SHA256 => Ok(modules),
            sum => Err(format!("axe-core has the checksum {sum}, but {AXE_SHA256} is expected")),
        }
    })
}

/// Runs one of them in the project's root.
pub(crate) fn tool(name: &str) -> Command {
    workspace::in_root(Command::new(dir().join(".bin").join(name)))
}

/// The tests know this path, too. Node.js finds packages only in a directory of this name.
fn dir() -> PathBuf {
    super::dir().join("web-1/node_modules")
}
