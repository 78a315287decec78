//! `cargo xtask released`: builds releases from git's history, for the tests that run them beside this version.

use crate::package;
use crate::workspace::{self, PROFILE, at};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A released version.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Release {
    version: &'static str,
    commit: &'static str,
}

pub(crate) const LAST: Release = Release { version: "0.4.0", commit: "81f4ca6e" };
const V0_3: Release = Release { version: "0.3.0", commit: "4ea71646" };
/// The releases that the upgrade tests run.
pub(crate) const ALL: [Release; 3] = [LAST, V0_3, Release { version: "0.2.0", commit: "b35ac35" }];
/// The releases whose programs must accept the chart's command lines.
pub(crate) const FOR_THE_CHART: [Release; 2] = [LAST, V0_3];
const PROFILES: &str = "\n[profile.";

impl Release {
    /// Reads a version on the command line.
    pub(crate) fn parse(version: &str) -> Result<Self, String> {
        let found = ALL.into_iter().find(|release| release.version == version);
        found.ok_or_else(|| format!("the tests run {}", ALL.map(|release| release.version).join(", ")))
    }

    /// Where [`build`] leaves its program.
    pub(crate) fn program(self) -> PathBuf {
        self.dir().join("quoin")
    }

    fn dir(self) -> PathBuf {
        workspace::target().join("released").join(self.commit)
    }
}

/// Whether the releases' sources are available. A shallow clone or an exported tree lacks them.
pub(crate) fn is_in_history() -> bool {
    ALL.iter().all(|Release { commit, .. }| {
        workspace::output(&mut git(&["cat-file", "-e", &format!("{commit}^{{commit}}")])).is_ok()
    })
}

/// Builds those of these releases that are missing: `target/released/COMMIT/quoin`, and beside it `quoin.deb` for the
/// last release.
pub(crate) fn build(releases: &[Release]) -> Result<(), String> {
    let missing: Vec<Release> =
        releases.iter().copied().filter(|release| !release.program().exists()).collect();
    if missing.is_empty() {
        return Ok(());
    }
    let scratch = workspace::target().join("released/scratch");
    let (source, target) = (scratch.join("source"), scratch.join("target"));
    workspace::empty_dir(&scratch)?;
    reuse_dependencies(&target)?;
    for release in missing {
        extract(release.commit, &source)?;
        let program = compile(release.commit, &source, &target)?;
        let dir = release.dir();
        workspace::empty_dir(&dir)?;
        if release == LAST {
            let package = package::of_release(&scratch.join("package"), &source, &program, release.version)?;
            fs::rename(package, dir.join("quoin.deb")).map_err(at(&dir))?;
        }
        // This comes last, so that an interrupted build counts as missing.
        fs::rename(program, release.program()).map_err(at(&dir))?;
    }
    fs::remove_dir_all(&scratch).map_err(at(&scratch))
}

/// Unpacks a release's sources, and gives them today's profiles.
fn extract(commit: &str, source: &Path) -> Result<(), String> {
    workspace::empty_dir(source)?;
    workspace::output(git(&["archive", commit, "--output"]).arg(source.join("source.tar")))?;
    // The files get the present time, so that cargo does not mistake a build of other sources for theirs.
    let mut tar = Command::new("tar");
    workspace::output(tar.args(["--extract", "--touch", "--file", "source.tar"]).current_dir(source))?;
    let manifest = source.join("Cargo.toml");
    let today = workspace::read(&workspace::root().join("Cargo.toml"))?;
    workspace::write(&manifest, with_profiles(&workspace::read(&manifest)?, &today))
}

fn compile(commit: &str, source: &Path, target: &Path) -> Result<PathBuf, String> {
    let mut cargo = workspace::cargo(&["build", "--locked", "--bin", "quoin", "--profile", PROFILE]);
    // A dependency is only reused if it has the same features as in the full test run. There are no examples, but
    // asking for them adds the features that tests need.
    cargo.args(["--workspace", "--examples", "--target-dir"]).arg(target).current_dir(source);
    cargo.env("QUOIN_COMMIT", commit).env_remove("CARGO_BUILD_TARGET");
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
