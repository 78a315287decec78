//! `cargo xtask test CRATE [NAME]`: the quick check while editing. It builds incrementally and without optimization.

use super::nextest;
use super::steps::{Outcome, check, step};
use crate::tools::{self, conda};
use crate::workspace;
use serde::Deserialize;

const END_TO_END: &str = "quoin-e2e";
/// The end-to-end tests that need only the program, as a filter of nextest.
const WITHOUT_PACKAGES: &str = "not test(/^(lifecycle|machines|migration|pacemaker|packages|shares|upgrade)::|::udev_|^proxmox::disks_/)";
/// Unoptimized, the longest randomized tests would take many minutes, so they try only their first cases here.
const FEWER_CASES: [(&str, &str, &str); 4] = [
    ("quoin-fuzz-bodies", "QUOIN_FUZZ_INPUTS", "100"),
    ("quoin-replication", "QUOIN_SEEDS", "200"),
    ("quoin-fleet", "QUOIN_VOLUMES", "1000"),
    ("quoin-store", "PROPTEST_CASES", "200"),
];

/// The part of `cargo metadata` that matters here.
#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    targets: Vec<Target>,
}

#[derive(Deserialize)]
struct Target {
    doctest: bool,
}

/// Checks the format and the lints of a crate, and runs its tests, or those that have `filter` in their name.
pub(super) fn run(name: &str, filter: Option<&str>) -> Outcome {
    let Package { name, targets } = match find(name) {
        Ok(package) => package,
        Err(reason) => return Outcome::failed(reason),
    };
    let cargo = |command: &str, more: &[&str]| {
        workspace::run(workspace::cargo(&[command, "--package", &name]).args(more))
    };
    let mut outcome = check("format", || cargo("fmt", &["--check"]))
        .and(check("clippy", || cargo("clippy", &["--all-targets", "--", "-Dwarnings"])));
    if filter.is_none() && targets.iter().any(|target| target.doctest) {
        outcome = outcome.and(check("doc tests", || cargo("test", &["--doc", "--quiet"])));
    }
    outcome.and(check("tools", || prepare(&name)).and_then(|| step("tests", || test(&name, filter))))
}

fn prepare(package: &str) -> Result<(), String> {
    conda::NEXTEST.provide()?;
    if package == END_TO_END {
        tools::for_end_to_end()?;
        if std::env::var_os("QUOIN_BINARY").is_none() {
            workspace::run(&mut workspace::cargo(&["build"]))?;
        }
    }
    Ok(())
}

fn test(package: &str, filter: Option<&str>) -> Outcome {
    let mut arguments = vec!["--package", package];
    arguments.extend(filter);
    let mut not_run = Vec::new();
    if package == END_TO_END && filter.is_none() {
        arguments.extend(["--filterset", WITHOUT_PACKAGES]);
        not_run.push(
            "the tests that need packages, a Debian system or a release, which `cargo xtask test --all` runs"
                .to_owned(),
        );
    }
    let mut variables = Vec::new();
    for (_, variable, cases) in FEWER_CASES.iter().filter(|(of, ..)| *of == package) {
        if std::env::var_os(variable).is_none() {
            variables.push((variable, cases));
            not_run.push(format!("random cases beyond {variable}={cases}, which `cargo xtask test` runs"));
        }
    }
    nextest::run(|command| command.args(&arguments).envs(variables.iter().copied()))
        .and(Outcome { not_run, ..Outcome::default() })
}

/// Finds a package by its name, with or without the prefix, or by its directory.
fn find(name: &str) -> Result<Package, String> {
    let text = workspace::output(&mut workspace::cargo(&["metadata", "--no-deps", "--format-version=1"]))?;
    let Metadata { packages } =
        serde_json::from_str(&text).map_err(|error| format!("cargo metadata: {error}"))?;
    let all = packages.iter().map(|package| package.name.as_str()).collect::<Vec<_>>().join(", ");
    let short = name.trim_end_matches('/').rsplit('/').next().unwrap_or(name);
    let matches =
        |package: &Package| package.name == short || package.name.strip_prefix("quoin-") == Some(short);
    packages.into_iter().find(matches).ok_or_else(|| format!("there is no crate `{name}`, only {all}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crate_is_found_by_its_name_or_directory() {
        let find = |name| find(name).map(|package| package.name);
        for name in ["cluster", "quoin-cluster", "crates/control/cluster/"] {
            assert_eq!(find(name).as_deref(), Ok("quoin-cluster"));
        }
        for name in FEWER_CASES.iter().map(|(name, ..)| *name).chain(["quoin", "xtask", END_TO_END]) {
            assert_eq!(find(name).as_deref(), Ok(name));
        }
        assert!(find("clustre").unwrap_err().contains("quoin-store"));
    }
}
