//! `cargo xtask released`: builds the last release from git's history, for the tests that run it beside this version.

use crate::workspace::{self, PROFILE, at};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The last release.
pub(crate) const COMMIT: &str = "b35ac35";
const PROFILES: &str = "\n[profile.";

/// Whether the release's sources are available. A shallow clone or an exported tree lacks them.
pub(crate) fn is_in_history() -> bool {
    workspace::output(&mut git(&["cat-file", "-e", &format!("{COMMIT}^{{commit}}")])).is_ok()
}

/// Where [`build`] leaves the release's program.
pub(crate) fn program() -> PathBuf {
    workspace::target().join("released/quoin")
}

/// Provides the [`program`]. It is built once, on processors that have nothing else to do.
pub(crate) fn build() -> Result<(), String> {
    let dir = workspace::target().join("released");
    let (source, built) = (dir.join("source"), dir.join(COMMIT));
    if built.exists() {
        return Ok(());
    }
    workspace::empty_dir(&dir)?;
    extract(&source)?;
    reuse_dependencies(&source)?;
    let mut cargo = workspace::cargo(&["build", "--locked", "--package", "quoin", "--profile", PROFILE]);
    cargo.args(["--target-dir", "target"]).current_dir(&source);
    workspace::output(&mut workspace::when_idle(
        cargo.env("QUOIN_COMMIT", COMMIT).env_remove("CARGO_BUILD_TARGET"),
    ))?;
    fs::rename(source.join("target").join(PROFILE).join("quoin"), program())
        .and_then(|()| fs::remove_dir_all(&source))
        .map_err(at(&dir))?;
    workspace::write(&built, "")
}

fn extract(source: &Path) -> Result<(), String> {
    workspace::empty_dir(source)?;
    workspace::output(git(&["archive", COMMIT, "--output"]).arg(source.join("source.tar")))?;
    // The files get the present time, so that cargo does not mistake a build of today's sources for theirs.
    let mut tar = Command::new("tar");
    workspace::output(tar.args(["--extract", "--touch", "--file", "source.tar"]).current_dir(source))
        .map(drop)
}

/// Most of the work is in dependencies that this version has too. With today's profiles and a copy of what has been
/// built, cargo builds them only once. Sharing the directory itself would lock out the tests that run meanwhile.
fn reuse_dependencies(source: &Path) -> Result<(), String> {
    let manifest = source.join("Cargo.toml");
    let today = workspace::read(&workspace::root().join("Cargo.toml"))?;
    workspace::write(&manifest, with_profiles(&workspace::read(&manifest)?, &today))?;
    let (built, copy) = (workspace::target().join(PROFILE), source.join("target").join(PROFILE));
    let Ok(entries) = fs::read_dir(built.join("deps")) else { return Ok(()) };
    // Programs and our own libraries are most of the bytes, and of no use there.
    let is_dependency = |name: &str| name.starts_with("lib") && !name.starts_with("libquoin");
    let libraries = entries.flatten().filter(|entry| entry.file_name().to_str().is_some_and(is_dependency));
    let copy_into = |dir: &Path, paths: Vec<PathBuf>| {
        workspace::empty_dir(dir)?;
        workspace::output(&mut workspace::when_idle(Command::new("cp").arg("--archive").args(paths).arg(dir)))
    };
    copy_into(&copy, vec![built.join(".fingerprint"), built.join("build")])?;
    copy_into(&copy.join("deps"), libraries.map(|entry| entry.path()).collect()).map(drop)
}

/// A manifest with the profiles of another, which are its last part. Optimizing our own crates would only cost time.
fn with_profiles(manifest: &str, other: &str) -> String {
    let profiles = other.find(PROFILES).map_or("", |start| &other[start..]);
    let profiles = profiles.split_inclusive('\n').filter(|line| !line.starts_with("quoin-"));
    manifest.split(PROFILES).take(1).chain(profiles).collect()
}

fn git(arguments: &[&str]) -> Command {
    let mut command = Command::new("git");
    command.args(arguments).current_dir(workspace::root());
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_release_optimizes_the_same_dependencies_but_no_crate_of_its_own() {
        let today = workspace::read(&workspace::root().join("Cargo.toml")).unwrap();
        let manifest = with_profiles("[workspace]\nmembers = []\n\n[profile.dev]\nopt-level = 3\n", &today);
        let manifest: toml::Table = manifest.parse().unwrap();
        assert_eq!(manifest["workspace"].as_table().unwrap().len(), 1);
        assert!(manifest["profile"]["dev"].get("opt-level").is_none());
        let optimized = manifest["profile"][PROFILE]["package"].as_table().unwrap();
        assert!(optimized.contains_key("bytes") && !optimized.contains_key("quoin-store"));
    }
}
