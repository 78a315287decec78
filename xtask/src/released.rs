//! `cargo xtask released`: builds the last release from git's history, for the tests that run it beside this version.

use crate::workspace;
use std::fs;
use std::path::Path;
use std::process::Command;

/// The last release.
pub(crate) const COMMIT: &str = "e965937";

/// Whether the release's sources are at hand. A shallow clone or an exported tree lacks them.
pub(crate) fn is_in_history() -> bool {
    workspace::output(&mut git(&["cat-file", "-e", &format!("{COMMIT}^{{commit}}")])).is_ok()
}

/// Provides `target/released/quoin`. It is built once, on processors that have nothing else to do.
pub(crate) fn build() -> Result<(), String> {
    let dir = workspace::target().join("released");
    let (source, built) = (dir.join("source"), dir.join(COMMIT));
    let failed = |error: std::io::Error| format!("{}: {error}", dir.display());
    if built.exists() {
        return Ok(());
    }
    fs::create_dir_all(&source).map_err(failed)?;
    workspace::output(git(&["archive", COMMIT, "--output"]).arg(source.join("source.tar")))?;
    workspace::output(Command::new("tar").args(["--extract", "--file", "source.tar"]).current_dir(&source))?;
    remove_profiles(&source.join("Cargo.toml")).map_err(failed)?;
    let mut cargo = Command::new("chrt");
    cargo.args(["--idle", "0"]).arg(workspace::cargo(&[]).get_program());
    cargo.args(["build", "--locked", "--package", "quoin", "--target-dir", "target"]).current_dir(&source);
    cargo
        .env("CARGO_PROFILE_DEV_DEBUG", "false")
        .env("CARGO_INCREMENTAL", "0")
        .env_remove("CARGO_BUILD_TARGET");
    workspace::output(&mut cargo)?;
    fs::rename(source.join("target/debug/quoin"), dir.join("quoin")).map_err(failed)?;
    fs::remove_dir_all(&source).and_then(|()| fs::write(built, "")).map_err(failed)
}

/// The release optimizes some crates for its randomized tests, which would only cost time here.
fn remove_profiles(manifest: &Path) -> std::io::Result<()> {
    let text = fs::read_to_string(manifest)?;
    fs::write(manifest, text.split("\n[profile.").next().unwrap_or(&text))
}

fn git(arguments: &[&str]) -> Command {
    let mut command = Command::new("git");
    command.args(arguments).current_dir(workspace::root());
    command
}
