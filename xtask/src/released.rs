//! `cargo xtask released`: builds the last release from git's history, for the tests that run it beside this version.

use crate::package;
use crate::workspace::{self, PROFILE, at};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The last release.
const VERSION: &str = "0.5.0";
const COMMIT: &str = "d345549f";
const PROFILES: &str = "\n[profile.";

/// Where [`build`] leaves the release's program. Its Debian package is beside it, as `quoin.deb`.
pub(crate) fn program() -> PathBuf {
    dir().join("quoin")
}

/// The archive with the release's Markdown.
pub(crate) fn manual() -> PathBuf {
    workspace::root().join("tests/data/released").join(COMMIT).join("manual.tar.zst")
}

fn dir() -> PathBuf {
    workspace::target().join("released").join(COMMIT)
}

/// Whether the release's sources are available. A shallow clone or an exported tree lacks them.
pub(crate) fn is_in_history() -> bool {
    workspace::output(&mut git(&["cat-file", "-e", &format!("{COMMIT}^{{commit}}")])).is_ok()
}

/// Builds the release's program and its package, unless they exist.
pub(crate) fn build() -> Result<(), String> {
    if program().exists() {
        return Ok(());
    }
    let scratch = workspace::target().join("released/scratch");
    let (source, target) = (scratch.join("source"), scratch.join("target"));
    workspace::empty_dir(&scratch)?;
    reuse_dependencies(&target)?;
    extract(&source)?;
    let built = compile(&source, &target)?;
    let package = package::of_release(&scratch.join("package"), &source, &built, VERSION)?;
    let dir = dir();
    workspace::empty_dir(&dir)?;
    fs::rename(package, dir.join("quoin.deb")).map_err(at(&dir))?;
    // This comes last, so that an interrupted build counts as missing.
    fs::rename(built, program()).map_err(at(&dir))?;
    fs::remove_dir_all(&scratch).map_err(at(&scratch))
}

/// Unpacks the release's sources, and gives them today's profiles.
fn extract(source: &Path) -> Result<(), String> {
    workspace::empty_dir(source)?;
    workspace::output(git(&["archive", COMMIT, "--output"]).arg(source.join("source.tar")))?;
    // The files get the present time, so that cargo does not mistake a build of other sources for theirs.
    let mut tar = Command::new("tar");
    workspace::output(tar.args(["--extract", "--touch", "--file", "source.tar"]).current_dir(source))?;
    let manifest = source.join("Cargo.toml");
    let today = workspace::read(&workspace::root().join("Cargo.toml"))?;
    workspace::write(&manifest, with_profiles(&workspace::read(&manifest)?, &today))
}

fn compile(source: &Path, target: &Path) -> Result<PathBuf, String> {
    let mut cargo = workspace::cargo(&["build", "--locked", "--bin", "quoin", "--profile", PROFILE]);
    // A dependency is only reused if it has the same features as in the full test run. There are no examples, but
    // asking for them adds the features that tests need.
    cargo.args(["--workspace", "--examples", "--target-dir"]).arg(target).current_dir(source);
    cargo.env("QUOIN_COMMIT", COMMIT).env_remove("CARGO_BUILD_TARGET");
    workspace::run(&mut cargo)?;
    Ok(target.join(PROFILE).join("quoin"))
}

/// Most of the work is in dependencies that this version has too. With today's profiles and a copy of what has been
/// built, cargo builds them only once. In the directory itself, a release would replace this version's program.
fn reuse_dependencies(target: &Path) -> Result<(), String> {
    let (built, copy) = (workspace::target().join(PROFILE), target.join(PROFILE));
    let Ok(entries) = fs::read_dir(built.join("deps")) else { return Ok(()) };
    // Programs and our own libraries are most of the bytes, and of no use there.
    let is_dependency = |name: &str| name.starts_with("lib") && !name.starts_with("libquoin");
    let libraries = entries.flatten().filter(|entry| entry.file_name().to_str().is_some_and(is_dependency));
    let copy_into = |dir: &Path, paths: Vec<PathBuf>| {
        workspace::empty_dir(dir)?;
        workspace::output(Command::new("cp").arg("--archive").args(paths).arg(dir))
    };
    copy_into(&copy, vec![built.join(".fingerprint"), built.join("build")])?;
    copy_into(&copy.join("deps"), libraries.map(|entry| entry.path()).collect()).map(drop)
}

/// A manifest with the profiles of another, which are its last part. Optimizing our own crates would only cost time.
/// The same goes for `raft`, which is built again because it depends on our shims.
fn with_profiles(manifest: &str, other: &str) -> String {
    let profiles = other.find(PROFILES).map_or("", |start| &other[start..]);
    let profiles = profiles
        .split_inclusive('\n')
        .filter(|line| !line.starts_with("quoin") && !line.starts_with("raft."));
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
