//! `cargo xtask test`: runs all checks, step by step, and lists the failures at the end.

mod nextest;
mod one_crate;
pub(crate) mod python;
pub(crate) mod script;
mod steps;

use crate::package::{self, Build};
use crate::threads::join;
use crate::tools::{self, conda};
use crate::workspace::{self, PROFILE};
use crate::{chart, lint, mutants, released, sim};
use std::thread::{self, ScopedJoinHandle};
use steps::{Outcome, check, step, summarize};

/// The tests that need the last release, as a filter of nextest.
const UPGRADES: &str = "(package(quoin-e2e) & test(/^upgrade::/))";
/// The tests that mount filesystems on this machine.
const AS_ROOT: &str = "(package(quoin-e2e) & test(/::as_root_/))";

/// Runs all steps, even if one fails, unless the others need it. Returns `true` if none failed.
pub(crate) fn run() -> bool {
    summarize(|| {
        check("the project's own lints", lint::run)
            .and(check("format", || workspace::run(&mut workspace::cargo(&["fmt", "--all", "--check"]))))
            .and(prepare().and_then(|| {
                check("dependencies", deny)
                    .and(check("Python", python::run))
                    .and(check("JavaScript", script::run))
                    .and(check("canaries", mutants::canaries))
                    .and(test())
            }))
    })
}

/// The same as [`run`] for one crate, and perhaps only some of its tests.
pub(crate) fn run_for(name: &str, filter: Option<&str>) -> bool {
    summarize(|| one_crate::run(name, filter))
}

/// Runs a single step.
pub(crate) fn report(name: &str, run: impl FnOnce() -> Result<(), String>) -> bool {
    check(name, run).has_passed()
}

/// Checks the licenses, versions and sources of the dependencies against `deny.toml`. Advisories are left out, because
/// they need the network, and a new one would fail an unrelated change.
pub(crate) fn deny() -> Result<(), String> {
    conda::DENY.provide()?;
    let mut command = workspace::in_root(conda::DENY.command());
    workspace::run(command.args(["--workspace", "--locked", "check", "licenses", "bans", "sources"]))
}

/// Builds everything that the other steps run, and the benchmarks, and fetches the tools meanwhile. A warning fails the
/// build.
fn prepare() -> Outcome {
    check("linker", tools::linker::provide).and_then(|| {
        thread::scope(|scope| {
            let tools = scope.spawn(tools::for_full_run);
            let mut build = workspace::full_build(&["test", "--all-targets", "--no-run", "--quiet"]);
            check("build and clippy", || workspace::run(&mut build)).and(check("tools", || join(tools)))
        })
    })
}

/// Many tests mostly wait, so the simulator runs meanwhile, and the last release is built. These get a processor only
/// when nothing else wants it.
fn test() -> Outcome {
    thread::scope(|scope| {
        let simulator = scope.spawn(sim::check);
        let release = released::is_in_history().then(|| scope.spawn(released::build));
        let mut doc_tests = workspace::full_build(&["test", "--doc", "--no-fail-fast", "--quiet"]);
        check("doc tests", || workspace::run(&mut doc_tests))
            .and(check("chart", || chart::check(&workspace::built("quoin"))))
            .and(check("packages", || package::run(Build::Debug)))
            .and(step("tests", most_tests))
            .and(upgrade(release))
            .and(check("simulator", || {
                let (output, result) = join(simulator);
                print!("{output}");
                result
            }))
    })
}

/// All but the upgrade tests, as far as this machine can run them.
fn most_tests() -> Outcome {
    if tools::may_mount() {
        return tests(&format!("not {UPGRADES}"));
    }
    let left_out = "the tests with PostgreSQL, which need root, /dev/fuse and loop devices".to_owned();
    tests(&format!("not {UPGRADES} and not {AS_ROOT}")).and(Outcome::not_run(left_out))
}

fn tests(filter: &str) -> Outcome {
    nextest::run(|command| {
        workspace::with_clippy(command).args([
            "--workspace",
            "--cargo-profile",
            PROFILE,
            "--filterset",
            filter,
        ])
    })
}

fn upgrade(release: Option<ScopedJoinHandle<'_, Result<(), String>>>) -> Outcome {
    let Some(release) = release else {
        return Outcome::not_run(format!(
            "the upgrade from {}, which this checkout lacks (`git fetch --unshallow`)",
            released::COMMIT
        ));
    };
    check("build of the last release", || join(release)).and_then(|| {
        step("upgrade from the last release", || tests(UPGRADES))
            .and(check("chart with the last release", || chart::check_older(&released::program())))
    })
}
