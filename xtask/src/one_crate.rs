//! `cargo xtask test CRATE [NAME]`: the quick check while editing. It builds incrementally and without optimization.

use crate::checks::{check, step};
use crate::libtest::{self, Times};
use crate::outcome::Outcome;
use crate::{tools, workspace};
use serde_json::Value;

const END_TO_END: &str = "quoin-e2e";
/// The end-to-end tests that need more than the program.
const NEED_MORE: [&str; 2] = ["packages::", "upgrade::"];
/// Unoptimized, the longest randomized tests would take many minutes, so they try only their first cases here.
const FEWER_CASES: [(&str, &str, &str); 3] = [
    ("quoin-fuzz-bodies", "QUOIN_FUZZ_INPUTS", "100"),
    ("quoin-replication", "QUOIN_SEEDS", "200"),
    ("quoin-store", "PROPTEST_CASES", "200"),
];

/// Checks the format and the lints of a crate, and runs its tests, or those that have `filter` in their name.
pub(crate) fn run(name: &str, filter: Option<&str>) -> Outcome {
    let package = match packages().and_then(|packages| find(name, &packages)) {
        Ok(package) => package,
        Err(reason) => return Outcome::failed(reason),
    };
    let cargo = |command: &str, more: &[&str]| {
        check(workspace::run(workspace::cargo(&[command, "--package", &package]).args(more)))
    };
    step("format", || cargo("fmt", &["--check"]))
        .and(step("clippy", || cargo("clippy", &["--all-targets", "--quiet", "--", "-Dwarnings"])))
        .and(step(&format!("tests of {package}"), || test(&package, filter)))
}

fn test(package: &str, filter: Option<&str>) -> Outcome {
    let mut tests = workspace::cargo(&["test", "--package", package, "--no-fail-fast", "--"]);
    tests.args(filter);
    let mut not_run = Vec::new();
    if package == END_TO_END {
        let built = tools::for_end_to_end().and_then(|()| workspace::run(&mut workspace::cargo(&["build"])));
        if let Err(reason) = built {
            return Outcome::failed(reason);
        }
        tests.arg("--test-threads=1");
        if filter.is_none() {
            tests.args(NEED_MORE.iter().flat_map(|name| ["--skip", name]));
            not_run.push("the tests of packages and upgrades, which `cargo xtask test` runs".to_owned());
        }
    }
    for (_, variable, cases) in FEWER_CASES.iter().filter(|(of, ..)| *of == package) {
        if std::env::var_os(variable).is_none() {
            tests.env(variable, cases);
            not_run.push(format!("random cases beyond {variable}={cases}, which `cargo xtask test` runs"));
        }
    }
    match (libtest::run(&mut tests, Times::Hidden), filter) {
        (ran, Some(filter)) if ran == Outcome::default() => {
            Outcome::failed(format!("no test has `{filter}` in its name"))
        }
        (ran, _) => Outcome { not_run, ..ran },
    }
}

fn packages() -> Result<Vec<String>, String> {
    let text = workspace::output(&mut workspace::cargo(&["metadata", "--no-deps", "--format-version=1"]))?;
    let metadata: Value = serde_json::from_str(&text).map_err(|error| format!("cargo metadata: {error}"))?;
    let packages = metadata["packages"].as_array().into_iter().flatten();
    Ok(packages.filter_map(|package| package["name"].as_str()).map(str::to_owned).collect())
}

/// The package that is meant by its name, with or without the prefix, or by its directory in `crates`.
fn find(name: &str, packages: &[String]) -> Result<String, String> {
    let short = name.trim_end_matches('/').rsplit('/').next().unwrap_or(name);
    let found =
        packages.iter().find(|package| *package == short || package.strip_prefix("quoin-") == Some(short));
    found.cloned().ok_or_else(|| format!("there is no crate `{name}`, only {}", packages.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crate_is_found_by_its_name_or_directory() {
        let packages = packages().unwrap();
        for name in ["cluster", "quoin-cluster", "crates/control/cluster/"] {
            assert_eq!(find(name, &packages).as_deref(), Ok("quoin-cluster"));
        }
        for name in FEWER_CASES.iter().map(|(name, ..)| *name).chain(["quoin", "xtask", END_TO_END]) {
            assert_eq!(find(name, &packages).as_deref(), Ok(name));
        }
        assert!(find("clustre", &packages).unwrap_err().contains("quoin-store"));
    }
}
