//! The bugs that the simulator hardly ever reaches. Each names a test, which must fail with it and pass without it.

use super::table::{Mutant, Test};
use crate::workspace;
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

/// The tests in the copy of the sources.
pub(super) struct Tests<'a> {
    sources: &'a Path,
    /// Every command names all of them, because cargo would build their dependencies anew for another selection.
    packages: BTreeSet<&'a str>,
}

impl<'a> Tests<'a> {
    /// Builds those that these mutants name.
    pub(super) fn build(sources: &'a Path, mutants: &[&'a Mutant]) -> Result<Self, String> {
        let packages = mutants
            .iter()
            .flat_map(|it| it.test.iter().chain(&it.exhaustive))
            .map(|test| test.package.as_str());
        let tests = Self { sources, packages: packages.collect() };
        if !tests.packages.is_empty() {
            workspace::run(tests.cargo().arg("--no-run"))?;
        }
        Ok(tests)
    }

    /// Whether the test fails because of the mutant.
    pub(super) fn finds(&self, test: &Test, mutant: &str) -> Result<bool, String> {
        if !self.ends_with("ok", test, "")? {
            return Err(format!("{} does not exist, or fails without the bug", test.name));
        }
        self.ends_with("FAILED", test, mutant)
    }

    /// The exit code would not tell a failed test from a failed build, or a passed test from a missing one.
    fn ends_with(&self, verdict: &str, test: &Test, mutant: &str) -> Result<bool, String> {
        let ran = self.cargo().args(["--", "--exact", &test.name]).env("QUOIN_MUTANT", mutant).output();
        let output = ran.map_err(|error| format!("cargo cannot be started: {error}"))?.stdout;
        Ok(String::from_utf8_lossy(&output).contains(&format!("test {} ... {verdict}", test.name)))
    }

    fn cargo(&self) -> Command {
        let mut cargo = workspace::cargo(&["test", "--profile", workspace::PROFILE, "--tests"]);
        cargo.args(self.packages.iter().flat_map(|package| ["--package", package]));
        cargo.current_dir(self.sources).env("CARGO_TARGET_DIR", self.sources.with_file_name("build"));
        cargo
    }
}
